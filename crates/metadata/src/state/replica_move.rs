//! The record of a replica reassignment.

use floe_model::NodeId;
use serde::{Deserialize, Serialize};

use crate::Replica;

/// A reassignment that is in progress.
///
/// Invariant: a replica stays in `leaving` until the group's leader reports this reassignment as
/// complete, with a committed membership that excludes the replica. No leader makes it a voter
/// afterwards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaMove {
    /// A unique number, so that the completion of an earlier reassignment is not mistaken for this
    /// one's.
    pub number: u64,
    /// The original nodes, with the preferred leader first. A cancellation returns to them.
    pub from: Vec<NodeId>,
    /// The replicas that are no longer assigned but may still be Raft members.
    pub leaving: Vec<Replica>,
}
