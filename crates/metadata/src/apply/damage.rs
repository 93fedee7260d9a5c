//! Damaged replicas and their successors.
//!
//! A damaged replica keeps its place until its group's committed membership is reported without
//! it; then a successor with a fresh id takes the place, on the same disk. Raft itself proves by
//! that membership that a majority of the others went on: what the damaged replica still has is
//! needed no more. So the order of report and membership does not matter, nor how often either
//! comes. Invariant: every damaged replica has a place in its group, if only until it has left.

use floe_model::{Incarnation, NodeId, NodeUuid, RaftGroupId, ReplicaId};

use super::nodes::reserve_replicas;
use super::{Change, Reach};
use crate::{MembershipReport, MetadataEffect, Refusal, State};

/// Notes which replicas of a node are damaged.
pub(super) fn report(
    state: &mut State,
    node_id: NodeId,
    node_uuid: NodeUuid,
    given: Incarnation,
    replicas: &[(RaftGroupId, ReplicaId)],
) -> Change {
    let node = state.node(node_id).map(|node| &node.registration);
    let node = node.filter(|node| node.node_uuid == node_uuid);
    // A process that has not registered yet is unknown as well.
    let node = node.filter(|node| node.incarnation >= given);
    let known = node.ok_or(Refusal::UnknownNode { node_id })?.incarnation;
    if given < known {
        return Err(Refusal::StaleIncarnation {
            node_id,
            known,
            given,
        });
    }
    let fresh: Vec<_> = replicas
        .iter()
        .copied()
        .filter(|&(raft_group, replica)| {
            is_replaceable(state, node_id, raft_group, replica) && !state.is_damaged(replica)
        })
        .collect();
    if fresh.is_empty() {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }
    let mut changed = state.clone();
    for (raft_group, replica) in fresh {
        changed.damaged_replicas.insert_mut(replica, raft_group);
        changed.log_group(raft_group);
        replace_removed(&mut changed, raft_group, None)?;
    }
    *state = changed;
    Ok((MetadataEffect::Done, Reach::Layout))
}

/// Whether the replica is the one that its group has on the node. The metadata group is left out: a
/// node without a readable one takes no part in the cluster.
fn is_replaceable(
    state: &State,
    node_id: NodeId,
    raft_group: RaftGroupId,
    replica: ReplicaId,
) -> bool {
    let set = state.replica_set(raft_group);
    let kept = set.and_then(|set| set.kept_on(node_id));
    raft_group != RaftGroupId::METADATA && kept.is_some_and(|one| one.replica_id == replica)
}

/// Gives every damaged replica that is wanted and not in the membership a successor; `newest` is a report
/// about to be taken over. A group that never reported one has its founding replicas in it.
pub(super) fn replace_removed(
    state: &mut State,
    raft_group: RaftGroupId,
    newest: Option<&MembershipReport>,
) -> Result<(), Refusal> {
    let Some(set) = state.replica_set(raft_group) else {
        return Ok(());
    };
    let Some(membership) = newest.or(set.membership.as_ref()) else {
        return Ok(());
    };
    let removed: Vec<ReplicaId> = set
        .replicas
        .iter()
        .map(|one| one.replica_id)
        .filter(|&id| state.is_damaged(id) && !membership.contains(id))
        .collect();
    if removed.is_empty() {
        return Ok(());
    }
    let first = reserve_replicas(state, removed.len() as u64)?;
    let successors = (first.0..).map(ReplicaId);
    for (removed, successor) in removed.into_iter().zip(successors) {
        state.damaged_replicas.remove_mut(&removed);
        state.update_replica_set(raft_group, |set| {
            let mut places = set.replicas.iter_mut();
            if let Some(place) = places.find(|one| one.replica_id == removed) {
                place.replica_id = successor;
            }
        });
    }
    Ok(())
}

/// Forgets what a node said of its replicas.
pub(super) fn forget_on(state: &mut State, node_id: NodeId) -> Reach {
    let before = state.damaged_replicas.size();
    forget(state, |state, raft_group, replica| {
        is_replaceable(state, node_id, raft_group, replica)
    });
    if state.damaged_replicas.size() == before {
        Reach::Facts
    } else {
        Reach::Layout
    }
}

/// Forgets damaged replicas that were replaced or removed, or whose group is gone.
pub(super) fn forget_unwanted(state: &mut State) {
    forget(state, |state, raft_group, replica| {
        let set = state.replica_set(raft_group);
        !set.is_some_and(|set| set.kept().any(|one| one.replica_id == replica))
    });
}

fn forget(state: &mut State, is_gone: impl Fn(&State, RaftGroupId, ReplicaId) -> bool) {
    let damaged = state.damaged_replicas();
    let gone = damaged.filter(|&(replica, raft_group)| is_gone(state, raft_group, replica));
    let gone: Vec<_> = gone.collect();
    for (replica, raft_group) in gone {
        state.damaged_replicas.remove_mut(&replica);
        state.log_group(raft_group);
    }
}
