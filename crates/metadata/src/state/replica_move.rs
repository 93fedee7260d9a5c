//! Replicas on their way from one set of nodes to another.

use floe_model::NodeId;
use serde::{Deserialize, Serialize};

use crate::Replica;

/// A move of replicas that is under way.
///
/// Invariant: what leaves a group is in `leaving` until the group's leader reports this very move
/// as over, with a committed membership without it. No leader makes it a voter after that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaMove {
    /// Which move it is, never used again: that an earlier one is over says nothing of this one.
    pub number: u64,
    /// The nodes before, preferred leader first: where a cancelled move returns to.
    pub from: Vec<NodeId>,
    /// Replicas that are wanted no more and may still be members.
    pub leaving: Vec<Replica>,
}
