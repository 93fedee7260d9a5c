//! What nodes and commands need to work with schemas: the child process that parses them, and the options that choose a
//! registry and turn decoding on.

pub(crate) mod decoding;
pub(crate) mod parser;
pub(crate) mod registry;
pub(crate) mod supervision;
