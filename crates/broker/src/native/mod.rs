//! The server side of the native client protocol: listener, authentication, authorization and dispatch.

pub(crate) mod accept;
pub(crate) mod authentication;
pub(crate) mod authorization;
mod backups;
mod connection_limit;
mod fetch;
mod frame_limit;
mod groups;
mod init;
pub(crate) mod listener;
mod offsets;
mod probes;
mod produce;
mod queue_offsets;
mod queues;
mod requests;
pub(crate) mod service;
pub(crate) mod throttle;
mod topic_defaults;
mod topics;
mod transactions;
