//! Configures, starts and supervises a node.

pub(crate) mod allocator;
pub(crate) mod closed_ports;
pub(crate) mod config;
pub(crate) mod local_key;
pub(crate) mod logging;
pub(crate) mod node;
mod resident;
pub(crate) mod start_error;
pub(crate) mod supervisor;
mod unwritable;
