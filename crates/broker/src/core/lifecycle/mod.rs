//! The shared state of this node's start and of its membership in the cluster.

pub(super) mod objections;
pub(super) mod relocations;
