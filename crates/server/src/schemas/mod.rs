//! The child process that parses schemas, and the connection to an external registry.

pub mod external;
pub mod parser;
pub mod supervision;
