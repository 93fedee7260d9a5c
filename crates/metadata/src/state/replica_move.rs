//! The record of a replica reassignment.

use floe_model::NodeId;
use serde::{Deserialize, Serialize};

use crate::Replica;

/// A reassignment that is in progress.
///
/// Invariant: a replica stays in `leaving` until the group's leader reports this reassignment as complete, with a
/// committed membership that excludes the replica. After that report, no leader makes the replica a voter again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaMove {
    /// A number that identifies this reassignment, so that a report that an earlier reassignment has completed is not
    /// applied to this reassignment.
    pub number: u64,
    /// The nodes that held the replicas before the reassignment, with the preferred leader first. Cancelling the
    /// reassignment moves the replicas back to these nodes.
    pub from: Vec<NodeId>,
    /// The replicas that are no longer assigned but may still be Raft members.
    pub leaving: Vec<Replica>,
}
