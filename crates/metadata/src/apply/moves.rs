//! Applies partition reassignments, which move replicas between nodes.
//!
//! A reassignment sets the desired replicas at once. The group's leader then changes the Raft
//! membership and reports completion. A new reassignment may start at any time, and cancelling one
//! is a reassignment back to the original nodes.
//!
//! Invariants:
//! - A leaving replica is kept until the leader reports that this particular reassignment is
//!   complete.
//! - A node that already has a replica, even a leaving one, keeps that replica's id. Other nodes
//!   get a new replica id.

use std::sync::Arc;

use floe_model::limits::REPLICATION_MAX;
use floe_model::{NodeId, PartitionIndex, RaftGroupId, ReplicaId, TopicIdPartition};

use super::nodes::reserve_replicas;
use super::topics::check_nodes;
use super::{Change, Reach, damage, reports};
use crate::{
    ConfigError, MembershipReport, MetadataEffect, MetadataRefusal, RaftGroupOwner, Replica,
    ReplicaMove, ReplicaSet, State, TopicConfig,
};

/// Reassigns a partition to `nodes`. `None` cancels the reassignment in progress.
pub(super) fn begin(
    state: &mut State,
    partition: TopicIdPartition,
    nodes: Option<Vec<NodeId>>,
) -> Change {
    let topic_id = partition.topic_id;
    let topic = state.topic(&topic_id);
    let topic = topic.ok_or(MetadataRefusal::UnknownTopic { topic_id })?;
    let found = topic.partition(partition.partition);
    let set = &found
        .ok_or(MetadataRefusal::UnknownPartition { partition })?
        .replica_set;
    let nodes = match nodes {
        Some(nodes) => nodes,
        None => before_move(set).ok_or(MetadataRefusal::NotMoving { partition })?,
    };
    check_nodes(state, &nodes).map_err(|fault| MetadataRefusal::InvalidAssignment {
        partition: partition.partition.0,
        fault,
    })?;
    check_count(&topic.config, nodes.len() as u32)?;
    let raft_group = set.raft_group;
    relocate(state, raft_group, &nodes)
}

/// Reassigns a group to the nodes `to`, provided that it is currently assigned to `from`.
pub(super) fn begin_group(
    state: &mut State,
    raft_group: RaftGroupId,
    from: &[NodeId],
    to: &[NodeId],
) -> Change {
    let owner = state.owner_of(raft_group);
    let set = state.replica_set(raft_group);
    let (Some(owner), Some(set)) = (owner, set) else {
        return Err(MetadataRefusal::UnknownRaftGroup { raft_group });
    };

    let index = match owner {
        // The metadata group cannot be reassigned, because every node has a replica of it.
        RaftGroupOwner::Metadata => return Err(MetadataRefusal::UnknownRaftGroup { raft_group }),
        RaftGroupOwner::Offsets(index) => index,
        RaftGroupOwner::Partition(id) => {
            if let Some(topic) = state.topic(&id.topic_id) {
                check_count(&topic.config, to.len() as u32)?;
            }
            id.partition.0
        }
    };

    if !set.replicas.iter().map(|one| &one.node_id).eq(from) {
        return Err(MetadataRefusal::ReplicasElsewhere { raft_group });
    }
    check_nodes(state, to).map_err(|fault| MetadataRefusal::InvalidAssignment {
        partition: index,
        fault,
    })?;

    relocate(state, raft_group, to)
}

/// Assigns a group's replicas to `nodes`, which the caller has validated.
pub(super) fn relocate(state: &mut State, raft_group: RaftGroupId, nodes: &[NodeId]) -> Change {
    let Some(set) = state.replica_set(raft_group) else {
        return Err(MetadataRefusal::UnknownRaftGroup { raft_group });
    };
    if set.replicas.iter().map(|one| &one.node_id).eq(nodes) {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }
    let mut changed = state.clone();
    let replicas = assign_replicas(&mut changed, set, nodes)?;
    let moving = moving(set, nodes, state.version + 1);
    changed.update_replica_set(raft_group, |set| {
        (set.replicas, set.moving) = (replicas, moving);
    });
    if let Some(RaftGroupOwner::Partition(id)) = state.owner_of(raft_group)
        && id.partition == PartitionIndex(0)
        && let Some(topic) = changed.topics.get_mut(&id.topic_id)
    {
        Arc::make_mut(topic).replication = nodes.len() as u32;
    }
    // The new assignment may include a damaged replica that has already left the Raft membership.
    damage::replace_removed(&mut changed, raft_group, None)?;
    *state = changed;
    Ok((MetadataEffect::Done, Reach::Layout))
}

/// The nodes that held the replicas before the current reassignment, or `None` if there is no reassignment to cancel.
fn before_move(set: &ReplicaSet) -> Option<Vec<NodeId>> {
    let from = &set.moving.as_ref()?.from;
    let is_back =
        from.len() == set.replicas.len() && from.iter().all(|&node| set.replica_on(node).is_some());
    (!is_back).then(|| from.clone())
}

/// Checks a replication factor against the maximum and against the topic's `min.insync.replicas`.
fn check_count(config: &TopicConfig, given: u32) -> Result<(), MetadataRefusal> {
    if given > REPLICATION_MAX {
        let max = REPLICATION_MAX;
        return Err(MetadataRefusal::InvalidReplication { given, max });
    }
    let (in_sync, majority) = (config.min_insync_replicas(), given / 2 + 1);
    if in_sync > majority {
        return Err(MetadataRefusal::InvalidConfig(ConfigError::AboveMajority {
            value: in_sync.into(),
            replication: given,
            majority,
        }));
    }
    Ok(())
}

/// The replicas for `nodes`. Existing replicas are reused, and the others get new ids.
fn assign_replicas(
    state: &mut State,
    set: &ReplicaSet,
    nodes: &[NodeId],
) -> Result<Vec<Replica>, MetadataRefusal> {
    let newcomers = nodes.iter().filter(|&&node| set.kept_on(node).is_none());
    let first = reserve_replicas(state, newcomers.count() as u64)?;
    let mut fresh = (first.0..).map(ReplicaId);
    let replicas = nodes.iter().filter_map(|&node_id| {
        let kept = set.kept_on(node_id).copied();
        kept.or_else(|| {
            let node_uuid = state.node(node_id)?.registration.node_uuid;
            let replica_id = fresh.next()?;
            Some(Replica {
                replica_id,
                node_id,
                node_uuid,
            })
        })
    });
    Ok(replicas.collect())
}

/// Builds the record that tracks a reassignment to `nodes`. Returns `None` if the replicas are only reordered and no
/// other reassignment is in progress. Cancelling a reassignment does need a record, because the leader may already have
/// changed the Raft membership.
fn moving(set: &ReplicaSet, nodes: &[NodeId], number: u64) -> Option<ReplicaMove> {
    let leaving = set.kept().filter(|one| !nodes.contains(&one.node_id));
    let leaving: Vec<Replica> = leaving.copied().collect();
    let from = match &set.moving {
        Some(moving) => moving.from.clone(),
        None => set.replicas.iter().map(|one| one.node_id).collect(),
    };
    let is_new = |node: &NodeId| !from.contains(node);
    let changes = !leaving.is_empty() || nodes.iter().any(is_new);
    (changes || set.moving.is_some()).then_some(ReplicaMove {
        number,
        from,
        leaving,
    })
}

/// Completes the reassignment with the given `number`. The report is refused if a newer reassignment has replaced that
/// one, or if `membership` still contains a replica that the reassignment removes.
pub(super) fn end(
    state: &mut State,
    raft_group: RaftGroupId,
    number: u64,
    membership: MembershipReport,
) -> Change {
    let set = state
        .replica_set(raft_group)
        .ok_or(MetadataRefusal::UnknownRaftGroup { raft_group })?;
    let is_over = |moving: &ReplicaMove| {
        let mut leaving = moving.leaving.iter();
        moving.number == number && !leaving.any(|one| membership.contains(one.replica_id))
    };
    if !set.moving.as_ref().is_some_and(is_over) {
        return Err(MetadataRefusal::StaleReport { raft_group });
    }
    reports::membership(state, raft_group, membership)?;
    state.update_replica_set(raft_group, |set| set.moving = None);
    damage::forget_unwanted(state);
    Ok((MetadataEffect::Done, Reach::Layout))
}
