//! Keeps this node's replicas, and the Raft membership of the groups that it leads, consistent with the metadata.

pub(crate) mod reconciler;
pub(crate) mod reconfiguration;
pub(crate) mod relocations;
pub(crate) mod throttle;
