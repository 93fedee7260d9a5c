//! Moves replicas back to a node whose drain or decommission was cancelled.

use floe_model::{NodeId, RaftGroupId};

use super::Reach;
use super::moves::relocate;
use crate::{ReplicaSet, State};

/// Reverses every reassignment that is moving a replica off the node.
pub(super) fn cancel_moves_off(state: &mut State, node_id: NodeId) -> Reach {
    let sets = state.replica_sets();
    let back: Vec<_> = sets
        .filter_map(|set| nodes_restored(set, node_id))
        .collect();
    let mut reach = Reach::Facts;
    for (raft_group, nodes) in back {
        // If the reassignment back to this node is refused, the reassignment away from the node continues.
        if let Ok((_, Reach::Layout)) = relocate(state, raft_group, &nodes) {
            reach = Reach::Layout;
        }
    }
    reach
}

/// The group's nodes with `node_id` restored to its former position, or `None` if no replica of the
/// group is leaving that node.
fn nodes_restored(set: &ReplicaSet, node_id: NodeId) -> Option<(RaftGroupId, Vec<NodeId>)> {
    let moving = set.moving.as_ref()?;
    let mut leaving = moving.leaving.iter();
    if !leaving.any(|one| one.node_id == node_id) {
        return None;
    }
    let mut nodes: Vec<NodeId> = set.replicas.iter().map(|one| one.node_id).collect();
    let index = moving.from.iter().position(|&one| one == node_id);
    match index.filter(|_| nodes.len() == moving.from.len()) {
        Some(index) => nodes[index] = node_id,
        None => nodes.clone_from(&moving.from),
    }
    Some((set.raft_group, nodes))
}
