//! Applies cluster formation and node registration: new nodes, restarts, new addresses and new
//! disks.

use std::collections::BTreeSet;
use std::sync::Arc;

use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::ordering::OrderBy as _;
use floe_model::{
    ClusterId, Incarnation, LeaderEpoch, Level, NodeId, NodeUuid, RaftGroupId, ReplicaId,
};

use super::topics::place;
use super::{Change, Reach, damage};
use crate::{
    DeadReplica, Formation, MetadataEffect, MetadataRefusal, NodeListeners, NodeRecord,
    NodeRegistration, OffsetsPartition, Replica, State,
};

/// The maximum number of metadata voters, as in `voters.rs`. In a cluster with fewer seed nodes, the number of voters
/// is the largest odd number that does not exceed the number of seed nodes.
const VOTERS_MAX: usize = 5;
/// The replication factor of offsets partitions, if the cluster has enough nodes. It is the lowest that tolerates a
/// failure.
const OFFSETS_REPLICATION: usize = 3;

pub(super) fn form(
    state: &mut State,
    cluster_id: ClusterId,
    name: String,
    mut seeds: Vec<NodeRegistration>,
    at_ms: i64,
) -> Change {
    if state.formation.is_some() {
        return Err(MetadataRefusal::AlreadyFormed);
    }

    seeds.order_by_key(|seed| seed.node_id);
    let ids: BTreeSet<_> = seeds.iter().map(|seed| seed.node_id).collect();
    let disks: BTreeSet<_> = seeds.iter().map(|seed| seed.node_uuid).collect();
    let are_distinct = ids.len() == seeds.len() && disks.len() == seeds.len();
    if seeds.is_empty() || !are_distinct || !ids.iter().all(|&id| is_node_id(id)) {
        return Err(MetadataRefusal::InvalidSeeds);
    }

    // An even number of voters tolerates no more failures than one voter fewer.
    let voters = match seeds.len().min(VOTERS_MAX) {
        even if even % 2 == 0 => even - 1,
        odd => odd,
    };
    state.formation = Some(Formation {
        cluster_id,
        name,
        seeds: seeds
            .iter()
            .map(|seed| (seed.node_id, seed.node_uuid))
            .collect(),
        voters: voters as u32,
        formed_at_ms: at_ms,
    });

    for (index, registration) in seeds.into_iter().enumerate() {
        admit(state, registration, ReplicaId(index as u64 + 1), at_ms);
    }
    state.metadata_set.founding = state.metadata_set.replicas[..voters].to_vec();

    let raft_groups: Vec<_> = (0..OFFSETS_PARTITIONS).map(RaftGroupId::offsets).collect();
    let replication = OFFSETS_REPLICATION.min(state.nodes.len());
    for replica_set in place(state, replication, &raft_groups)? {
        let coordinator_epoch = LeaderEpoch(0);
        state.offsets.push(Arc::new(OffsetsPartition {
            replica_set,
            coordinator_epoch,
        }));
    }
    for raft_group in raft_groups {
        state.log_group(raft_group);
    }

    Ok((MetadataEffect::Done, Reach::Layout))
}

pub(super) fn register(state: &mut State, node: NodeRegistration, at_ms: i64) -> Change {
    let node_id = node.node_id;
    let node_uuid = node.node_uuid;
    if !is_node_id(node_id) {
        return Err(MetadataRefusal::InvalidNodeId { node_id });
    }
    check_not_retired(state, node_id, node_uuid)?;

    let has_disk = move |other: &&NodeRecord| other.registration.node_uuid == node_uuid;
    let owner = state.nodes().find(has_disk).cloned();
    match owner {
        Some(other) if other.registration.node_id != node_id => {
            let owner = other.registration.node_id;
            return Err(MetadataRefusal::DiskOfAnotherNode { node_uuid, owner });
        }
        Some(known) => return restart(state, &known, node),
        None => {}
    }

    let metadata_replica = match state.node(node_id).map(|node| node.registration.node_uuid) {
        None => {
            let metadata_replica = reserve_replicas(state, 1)?;
            admit(state, node, metadata_replica, at_ms);
            metadata_replica
        }
        Some(former) => {
            check_dispensable(state, node_id)?;
            replace_disk(state, former, node, at_ms)?
        }
    };

    let effect = MetadataEffect::NodeRegistered {
        metadata_replica,
        new_disk: true,
    };
    Ok((effect, Reach::Layout))
}

/// An empty directory may only be a wrong mount, so it replaces a disk that a majority depends on only after the operator
/// has given that disk up (ADR 124).
fn check_dispensable(state: &State, node_id: NodeId) -> Result<(), MetadataRefusal> {
    if state.level() < Level::GUARDED_REPLACEMENTS {
        return Ok(());
    }

    // The seed that has forwarded the registration knows which nodes are running.
    match state.groups_needing_disk_of(node_id, &|_| true) as u64 {
        0 => Ok(()),
        groups => Err(MetadataRefusal::OldDiskNeeded { groups }),
    }
}

fn check_not_retired(
    state: &State,
    node_id: NodeId,
    node_uuid: NodeUuid,
) -> Result<(), MetadataRefusal> {
    if !state.retired_disks.contains(&node_uuid) {
        return Ok(());
    }
    Err(match state.node(node_id) {
        Some(now) if now.registration.node_uuid == node_uuid => {
            MetadataRefusal::DiskGivenUp { node_uuid }
        }
        Some(now) => MetadataRefusal::DiskReplaced {
            node_id,
            node_uuid,
            current: now.registration.node_uuid,
            since_ms: now.registered_at_ms,
        },
        None => MetadataRefusal::RetiredDisk { node_uuid },
    })
}

/// Registers a node on a restored disk, whose incarnation may be lower than the registered one, and marks its metadata
/// replica as damaged. The node reports its other replicas once it has current metadata.
pub(super) fn report_restored(
    state: &mut State,
    node: NodeRegistration,
    forgotten_max: Incarnation,
    outdated: Option<ReplicaId>,
) -> Change {
    let node_id = node.node_id;
    check_not_retired(state, node_id, node.node_uuid)?;

    let known = state.node(node_id);
    let known = known.filter(|known| known.registration.node_uuid == node.node_uuid);
    let known = known
        .ok_or(MetadataRefusal::UnknownNode { node_id })?
        .clone();
    if known.registration.incarnation > forgotten_max {
        return Err(MetadataRefusal::StaleIncarnation {
            node_id,
            known: known.registration.incarnation,
            given: node.incarnation,
        });
    }

    // Marking can fail, and a refused command must leave the state unchanged.
    let mut changed = state.clone();
    let mut reach = Reach::Nothing;
    if node != known.registration {
        let record = NodeRecord {
            registration: node,
            ..known
        };
        changed.nodes.insert(node_id, Arc::new(record));
        reach = Reach::Facts;
    }
    if outdated == Some(known.metadata_replica) && !state.is_damaged(known.metadata_replica) {
        damage::mark(&mut changed, RaftGroupId::METADATA, known.metadata_replica)?;
        reach = Reach::Layout;
    }
    *state = changed;

    let current = state.node(node_id).map(|node| node.metadata_replica);
    let metadata_replica = current.unwrap_or(known.metadata_replica);
    let effect = MetadataEffect::NodeRegistered {
        metadata_replica,
        new_disk: false,
    };
    Ok((effect, reach))
}

/// Replaces the named listeners of a node. They outlive a restart of the node, so that its clients see no gap.
pub(super) fn register_listeners(
    state: &mut State,
    node_id: NodeId,
    node_uuid: NodeUuid,
    incarnation: Incarnation,
    listeners: NodeListeners,
) -> Change {
    check_process(state, node_id, node_uuid, incarnation)?;
    if *state.listeners_of(node_id) == listeners {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }
    let all = Arc::make_mut(&mut state.listeners);
    match listeners.is_empty() {
        true => all.remove(&node_id),
        false => all.insert(node_id, listeners),
    };
    Ok((MetadataEffect::Done, Reach::Facts))
}

/// Checks that a command comes from the process that registered last under `node_id`. A process that has not
/// registered yet counts as an unknown node.
pub(super) fn check_process(
    state: &State,
    node_id: NodeId,
    node_uuid: NodeUuid,
    given: Incarnation,
) -> Result<(), MetadataRefusal> {
    let node = state.node(node_id).map(|node| &node.registration);
    let node = node.filter(|node| node.node_uuid == node_uuid && node.incarnation >= given);
    let known = node
        .ok_or(MetadataRefusal::UnknownNode { node_id })?
        .incarnation;
    if given < known {
        return Err(MetadataRefusal::StaleIncarnation {
            node_id,
            known,
            given,
        });
    }
    Ok(())
}

fn is_node_id(node_id: NodeId) -> bool {
    (1..=i32::MAX.unsigned_abs()).contains(&node_id.0)
}

/// Updates the registration of a known node that still has the same disk, after the node has restarted or changed its
/// addresses.
fn restart(state: &mut State, known: &NodeRecord, node: NodeRegistration) -> Change {
    let node_id = node.node_id;
    let given = node.incarnation;
    if given < known.registration.incarnation {
        let known = known.registration.incarnation;
        return Err(MetadataRefusal::StaleIncarnation {
            node_id,
            known,
            given,
        });
    }

    let applied = MetadataEffect::NodeRegistered {
        metadata_replica: known.metadata_replica,
        new_disk: false,
    };
    if node == known.registration {
        return Ok((applied, Reach::Nothing));
    }

    let record = NodeRecord {
        registration: node,
        ..known.clone()
    };
    state.nodes.insert(node_id, Arc::new(record));

    let reach = if given == known.registration.incarnation {
        Reach::Facts
    } else {
        // The node has restarted, so clear the damage marks of its replicas, which an operator may have repaired. The
        // new process reports any remaining damage again.
        damage::forget_on(state, node_id)
    };
    Ok((applied, reach))
}

/// Adds a new node and its replica of the metadata group.
fn admit(state: &mut State, node: NodeRegistration, metadata_replica: ReplicaId, at_ms: i64) {
    let (node_id, node_uuid) = (node.node_id, node.node_uuid);
    state.metadata_set.replicas.push(Replica {
        replica_id: metadata_replica,
        node_id,
        node_uuid,
    });
    let record = NodeRecord {
        registration: node,
        metadata_replica,
        registered_at_ms: at_ms,
    };
    state.nodes.insert(node_id, Arc::new(record));
}

/// Handles a node that returns with a new disk. All of its replicas are marked as dead and replaced
/// by new ones on that disk. Returns the id of the new metadata replica.
fn replace_disk(
    state: &mut State,
    former: NodeUuid,
    node: NodeRegistration,
    at_ms: i64,
) -> Result<ReplicaId, MetadataRefusal> {
    let node_id = node.node_id;
    let node_uuid = node.node_uuid;
    let hosted: Vec<_> = state.hosted_by(node_id).map(|set| set.raft_group).collect();
    let metadata_replica = reserve_replicas(state, hosted.len() as u64 + 1)?;

    let successors = (metadata_replica.0..).map(ReplicaId);
    let raft_groups = std::iter::once(RaftGroupId::METADATA).chain(hosted);
    for (raft_group, replica_id) in raft_groups.zip(successors) {
        let successor = Replica {
            replica_id,
            node_id,
            node_uuid,
        };
        let dead = state.update_replica_set(raft_group, |set| set.replace_on(node_id, successor));
        let Some(dead) = dead.flatten() else {
            continue;
        };

        let record = DeadReplica {
            raft_group,
            node_id,
            node_uuid: former,
        };
        state.add_dead_replica(dead.replica_id, record);
    }

    damage::forget_unwanted(state);
    retire_disk(state, node_id, former);

    let record = NodeRecord {
        registration: node,
        metadata_replica,
        registered_at_ms: at_ms,
    };
    state.nodes.insert(node_id, Arc::new(record));
    Ok(metadata_replica)
}

/// Permanently bans a disk from the cluster, forgets the named listeners of its node, and stops waiting for that node
/// to confirm the removal of deleted topics.
pub(super) fn retire_disk(state: &mut State, node_id: NodeId, disk: NodeUuid) {
    state.retired_disks.insert(disk);
    Arc::make_mut(&mut state.listeners).remove(&node_id);
    let unconfirmed: Vec<_> = state.to_delete_on(node_id).collect();
    for raft_group in unconfirmed {
        state.confirm_deleted(node_id, raft_group);
    }
}

/// Allocates `count` unused replica ids and returns the first.
pub(super) fn reserve_replicas(
    state: &mut State,
    count: u64,
) -> Result<ReplicaId, MetadataRefusal> {
    let first = state.next_replica;
    state.next_replica = ReplicaId(
        first
            .0
            .checked_add(count)
            .ok_or(MetadataRefusal::Exhausted)?,
    );
    Ok(first)
}
