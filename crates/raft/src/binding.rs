//! Binds openraft to Floe's journal, state machines and peer links.
//!
//! Invariants:
//! - No openraft type leaves this module, except the `Raft` instance inside a group's handle.
//! - A replica stores its votes, log and applied state in the journal, and never reports more than
//!   what is durable there.

pub(crate) mod acknowledged;
pub(crate) mod apply;
pub(crate) mod channel;
pub(crate) mod direct_appends;
pub(crate) mod direct_commits;
pub(crate) mod group_tasks;
pub(crate) mod layout;
pub(crate) mod log_store;
pub(crate) mod network;
pub(crate) mod responder;
pub(crate) mod runtime;
pub(crate) mod saved_state;
pub(crate) mod settings;
pub(crate) mod shared_applier;
pub(crate) mod type_config;
pub(crate) mod wake_queue;
pub(crate) mod watch;

#[cfg(test)]
pub(crate) mod sim_log;
#[cfg(test)]
mod suite;
#[cfg(test)]
pub(crate) mod traps;
