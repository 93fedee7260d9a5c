//! Keeps the replicas on this node, and the Raft membership of those it leads, in line with the metadata.

pub(crate) mod reconciler;
pub(crate) mod reconfiguration;
pub(crate) mod throttle;
