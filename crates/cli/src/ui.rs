//! Terminal input and output: tables, JSON, progress, error messages and exit codes.

pub(crate) mod escape;
pub(crate) mod failure;
pub(crate) mod nearest;
pub(crate) mod output;
pub(crate) mod program;
pub(crate) mod progress;
pub(crate) mod record_format;
pub(crate) mod record_renderer;
pub(crate) mod stderr;
