//! Replaces damaged replicas.
//!
//! A damaged replica stays in its replica set until the leader reports a committed membership without that replica.
//! Such a membership proves that a majority has continued, so the damaged data is no longer needed. A new replica with
//! a new id then takes the damaged replica's position, on the same disk.
//!
//! Damage reports and membership reports may arrive in any order, and more than once.
//!
//! Invariant: every replica that is marked as damaged belongs to its group's replica set, either as
//! an assigned or as a leaving replica.

use std::sync::Arc;

use floe_model::{Incarnation, NodeId, NodeUuid, RaftGroupId, ReplicaId};

use super::nodes::{check_process, reserve_replicas};
use super::{Change, Reach};
use crate::{MembershipReport, MetadataEffect, MetadataRefusal, State};

/// Marks replicas of a node as damaged.
pub(super) fn report(
    state: &mut State,
    node_id: NodeId,
    node_uuid: NodeUuid,
    given: Incarnation,
    replicas: &[(RaftGroupId, ReplicaId)],
) -> Change {
    check_process(state, node_id, node_uuid, given)?;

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

    // Marking can fail, and a refused command must leave the state unchanged.
    let mut changed = state.clone();
    for (raft_group, replica) in fresh {
        mark(&mut changed, raft_group, replica)?;
    }
    *state = changed;
    Ok((MetadataEffect::Done, Reach::Layout))
}

/// Marks one replica as damaged, and replaces it if its Raft group has already removed it.
pub(super) fn mark(
    state: &mut State,
    raft_group: RaftGroupId,
    replica: ReplicaId,
) -> Result<(), MetadataRefusal> {
    state.damaged_replicas.insert_mut(replica, raft_group);
    state.log_group(raft_group);
    replace_removed(state, raft_group, None)
}

/// Whether `replica` can be replaced when it is reported as damaged. It must be the Raft group's current replica on
/// `node_id`. Replicas of the metadata group are excluded, because only `ReportRestored` marks them.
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

/// Replaces each damaged replica that is no longer in the group's Raft membership. The membership is taken from
/// `newest`, a report that is about to be stored, or else from the stored report. If neither exists, nothing is
/// replaced, because all initial replicas still count as members.
pub(super) fn replace_removed(
    state: &mut State,
    raft_group: RaftGroupId,
    newest: Option<&MembershipReport>,
) -> Result<(), MetadataRefusal> {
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
            let mut replicas = set.replicas.iter_mut();
            if let Some(replica) = replicas.find(|one| one.replica_id == removed) {
                replica.replica_id = successor;
            }
        });

        let mut nodes = state.nodes.values_mut();
        if let Some(node) = nodes.find(|node| node.metadata_replica == removed)
            && raft_group == RaftGroupId::METADATA
        {
            Arc::make_mut(node).metadata_replica = successor;
        }
    }

    Ok(())
}

/// Clears the damage marks of a node's replicas.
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

/// Clears the damage marks of replicas that were replaced or removed, or whose group was deleted.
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
