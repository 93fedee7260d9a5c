//! What every `floe` process needs, whether it runs a node or a short command: errors with exit codes, stderr, signals
//! and the user's files.
//!
//! Invariant: nothing here knows about clusters, so that both the server and the commands can use it.

pub mod container;
mod environment;
pub mod failure;
pub mod nearest;
pub mod program;
pub mod secret_file;
mod signals;
pub mod stderr;
pub mod toml_text;
pub mod whole_file;

pub use environment::{check_platform_variable, real_env};
pub use signals::{Signals, exit_on_signals_if_first};
