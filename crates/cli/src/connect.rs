//! Selects the cluster that a command works on, and connects to it.

pub(crate) mod acl_advice;
mod confirmation;
pub(crate) mod connection;
pub(crate) mod errors;
pub(crate) mod identity;
pub(crate) mod node_directory;
pub(crate) mod offline;
pub(crate) mod profiles;
pub(crate) mod target;
mod token;
