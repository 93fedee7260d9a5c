//! Applies the commands that create, alter and delete topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_model::limits::{REPLICATION_MAX, TOPIC_PARTITIONS_MAX};
use floe_model::{NodeId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};

use super::nodes::reserve_replicas;
use super::{Change, Reach, damage};
use crate::placement::{self, Candidate};
use crate::{
    AssignmentFault, ConfigEdit, ConfigError, DesiredNodeState, MetadataEffect, MetadataRefusal,
    NewTopic, NodeRecord, NodeRegistration, Partition, ProtectedChange, Replica, ReplicaSet, State,
    Tombstone, Topic, TopicConfig,
};

/// The replication factor of a topic that does not specify one. It is the lowest that tolerates a failure.
const REPLICATION_DEFAULT: u32 = 3;

/// Creates a topic. If `nodes` is given, it is the replica assignment of each partition.
pub(super) fn create(
    state: &mut State,
    mut new: NewTopic,
    nodes: Option<&[Vec<NodeId>]>,
) -> Change {
    let topic_id = new.topic_id;
    if let Some(existing) = state.topic_named(&new.name) {
        // If the ids match, an earlier attempt of this same request created the topic, and the outcome of that attempt
        // is no longer cached.
        let is_ours = existing.topic_id == topic_id;
        if new.if_not_exists || is_ours {
            let effect = MetadataEffect::TopicCreated {
                topic_id: existing.topic_id,
                created: false,
            };
            return Ok((effect, Reach::Nothing));
        }
        return Err(MetadataRefusal::TopicExists { name: new.name });
    }

    // A topic that is being restored has reserved its name and its id.
    if state.restores.running_named(&new.name).is_some() {
        return Err(MetadataRefusal::TopicExists { name: new.name });
    }
    if state.topics.contains_key(&topic_id) || state.restores.is_running(&topic_id) {
        return Err(MetadataRefusal::TopicIdUsed { topic_id });
    }

    if let Some(nodes) = nodes {
        new.partitions = nodes.len() as u32;
        new.replication = Some(nodes.first().map_or(0, Vec::len) as u32);
    }
    if !(1..=TOPIC_PARTITIONS_MAX).contains(&new.partitions) {
        return Err(MetadataRefusal::InvalidPartitions {
            given: new.partitions,
            min: 1,
            max: TOPIC_PARTITIONS_MAX,
        });
    }

    let (replication, replication_max) = replication_of(state, new.replication);
    if !(1..=replication_max).contains(&replication) {
        return Err(MetadataRefusal::InvalidReplication {
            given: replication,
            max: replication_max,
        });
    }

    let config = TopicConfig::new(new.configs, replication, state.level())?;
    config.check_tiering(&TopicConfig::default())?;
    let mut topic = Topic {
        topic_id,
        name: new.name,
        replication,
        config,
        partitions: Vec::new(),
        created_at_ms: new.at_ms,
    };
    match nodes {
        Some(nodes) => grow_at(state, &mut topic, nodes)?,
        None => grow(state, &mut topic, new.partitions)?,
    }

    state.set_base_term(&topic, state.next_base_term(&topic.name));
    state.resubscribe_new_topic(topic_id, &topic.name, new.at_ms);
    state.store_topic(topic);

    let effect = MetadataEffect::TopicCreated {
        topic_id,
        created: true,
    };
    Ok((effect, Reach::Layout))
}

/// Returns the replication factor to use (`given`, or else the default), and the highest replication factor that the
/// cluster allows.
fn replication_of(state: &State, given: Option<u32>) -> (u32, u32) {
    let max = REPLICATION_MAX.min(staying_nodes(state).count() as u32);
    (given.unwrap_or(REPLICATION_DEFAULT.min(max)), max)
}

/// Changes a topic's settings and adds partitions. If `nodes` is given, it is the replica assignment of the new
/// partitions.
pub(super) fn alter(
    state: &mut State,
    topic_id: TopicId,
    configs: BTreeMap<String, Option<String>>,
    partitions: Option<u32>,
    nodes: Option<&[Vec<NodeId>]>,
) -> Change {
    if let Some(known) = state.topic(&topic_id) {
        let mut topic = Topic::clone(known);
        topic.config =
            known
                .config
                .altered(configs.clone(), known.replicas_min(), state.level())?;
        state.check_mirrored_change(known, &topic.config, partitions.is_some())?;
        state.check_protected_change(known, &topic)?;
    }
    alter_unchecked(state, topic_id, configs, partitions, nodes)
}

/// Like [`alter`], but also for a mirrored topic, which follows its source even if it is protected.
pub(super) fn alter_unchecked(
    state: &mut State,
    topic_id: TopicId,
    configs: BTreeMap<String, Option<String>>,
    partitions: Option<u32>,
    nodes: Option<&[Vec<NodeId>]>,
) -> Change {
    let known = state
        .topics
        .get(&topic_id)
        .ok_or(MetadataRefusal::UnknownTopic { topic_id })?;
    let mut topic = Topic::clone(known);
    let replicas = topic.replicas_min();
    topic.config = topic.config.altered(configs, replicas, state.level())?;
    topic.config.check_tiering(&known.config)?;
    match partitions {
        None if topic.config == known.config => return Ok((MetadataEffect::Done, Reach::Nothing)),
        None => {}
        Some(count) => extend(state, &mut topic, count, nodes)?,
    }

    // What the controller has found in a closed topic lacks the new partitions.
    let closing = partitions.and(state.deletions.closing(&topic_id));
    if let Some(purpose) = closing.map(|closing| closing.purpose) {
        state.close_topic(topic_id, purpose);
    }
    state.store_topic(topic);
    Ok((MetadataEffect::Done, Reach::Layout))
}

/// Edits a topic's settings. With `replace`, settings that are not named return to their defaults.
pub(super) fn edit_config(
    state: &mut State,
    topic_id: TopicId,
    replace: bool,
    edits: BTreeMap<String, ConfigEdit>,
) -> Change {
    let known = state
        .topics
        .get(&topic_id)
        .ok_or(MetadataRefusal::UnknownTopic { topic_id })?;

    let former = if replace {
        &known.config.cleared()
    } else {
        &known.config
    };
    let config = former.edited(edits, known.replicas_min(), state.level())?;
    config.check_tiering(&known.config)?;
    state.check_mirrored_change(known, &config, false)?;
    if config == known.config {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }

    let mut topic = Topic::clone(known);
    topic.config = config;
    state.check_protected_change(known, &topic)?;
    state.store_topic(topic);
    Ok((MetadataEffect::Done, Reach::Layout))
}

/// Edits the cluster-wide defaults. With `replace`, defaults that are not named are removed.
pub(super) fn edit_defaults(
    state: &mut State,
    replace: bool,
    edits: BTreeMap<String, ConfigEdit>,
) -> Change {
    let former = if replace {
        &state.topic_defaults().cleared()
    } else {
        state.topic_defaults()
    };
    let defaults = Arc::new(former.edited(edits, state.level())?);
    if defaults == state.topic_defaults {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }
    defaults.check_protection(state.topic_defaults())?;

    let mut topics = Vec::new();
    for old in state.topics.values() {
        let new = state.with_defaults(old, &defaults)?;
        // Tiered topics require feature level 13, so older nodes never get here.
        if old.config.is_tiered() && !new.config.is_tiered() {
            return Err(ConfigError::NotTierable.into());
        }
        topics.push(new);
    }

    state.topic_defaults = defaults;
    for topic in topics {
        state.store_topic(topic);
    }
    Ok((MetadataEffect::Done, Reach::Layout))
}

pub(super) fn delete(state: &mut State, topic_id: TopicId, at_ms: i64) -> Change {
    if let Some(topic) = state.topic(&topic_id) {
        topic.check_unprotected(ProtectedChange::Deletion)?;
    }

    let topic = state
        .remove_topic(&topic_id)
        .ok_or(MetadataRefusal::UnknownTopic { topic_id })?;
    state.retire_terms(&topic);
    state.note_deletion(&topic, at_ms);
    state.restores.restored.remove_mut(&topic_id);
    state.kafka_ids.forget(topic_id);
    state.forget_mirrored_topic(&topic);
    state.unsubscribe_deleted_topic(topic_id, &topic.name);
    let sets = topic
        .partitions
        .iter()
        .map(|partition| &partition.replica_set);
    let raft_groups: Vec<_> = sets.clone().map(|set| set.raft_group).collect();
    let unconfirmed: BTreeMap<_, _> = sets
        .map(|set| (set.raft_group, holders(state, set)))
        .filter(|(_, n)| !n.is_empty())
        .collect();
    for &raft_group in &raft_groups {
        state.retain_dead_replicas(raft_group, |_| false);
    }
    damage::forget_unwanted(state);
    if !unconfirmed.is_empty() {
        let (name, deleted_at_ms) = (topic.name.clone(), at_ms);
        let tombstone = Tombstone {
            topic_id,
            name,
            deleted_at_ms,
            unconfirmed,
        };
        state.add_tombstone(tombstone);
    }
    Ok((MetadataEffect::TopicDeleted { raft_groups }, Reach::Layout))
}

/// The nodes whose current disk may hold data of the group.
fn holders(state: &State, set: &ReplicaSet) -> BTreeSet<NodeId> {
    let present = |replica: &&Replica| {
        let node = state.node(replica.node_id);
        node.is_some_and(|node| node.registration.node_uuid == replica.node_uuid)
    };
    let replicas = set.kept().chain(&set.founding);
    replicas
        .filter(present)
        .map(|replica| replica.node_id)
        .collect()
}

/// Increases a topic's partition count to `count`. If `nodes` is given, it is the replica assignment of the new
/// partitions.
fn extend(
    state: &mut State,
    topic: &mut Topic,
    count: u32,
    nodes: Option<&[Vec<NodeId>]>,
) -> Result<(), MetadataRefusal> {
    let first = topic.partitions.len() as u32;
    let max = TOPIC_PARTITIONS_MAX;
    if !(first + 1..=max).contains(&count) {
        return Err(MetadataRefusal::InvalidPartitions {
            given: count,
            min: first + 1,
            max,
        });
    }
    if topic.config.has_key_index() {
        return Err(MetadataRefusal::PartitionsOfIndexedTopic);
    }

    let Some(nodes) = nodes else {
        return grow(state, topic, count);
    };

    let given = nodes.len() as u32;
    let wanted = count - first;
    if given != wanted {
        return Err(MetadataRefusal::InvalidAssignment {
            partition: first,
            fault: AssignmentFault::Count { given, wanted },
        });
    }

    grow_at(state, topic, nodes)
}

/// Adds partitions to a topic until it has `count` partitions, and chooses the nodes for their replicas automatically.
fn grow(state: &mut State, topic: &mut Topic, count: u32) -> Result<(), MetadataRefusal> {
    let first = topic.partitions.len() as u32;
    let raft_groups = next_raft_groups(state, count - first)?;
    let sets = place(state, topic.replication as usize, &raft_groups)?;
    add(state, topic, sets);
    Ok(())
}

/// Adds one partition to a topic for each element of `nodes`, which lists the nodes of that partition's replicas.
fn grow_at(
    state: &mut State,
    topic: &mut Topic,
    nodes: &[Vec<NodeId>],
) -> Result<(), MetadataRefusal> {
    let first = topic.partitions.len() as u32;
    for (partition, nodes) in (first..).zip(nodes) {
        check_assignment(state, topic.replication, nodes)
            .map_err(|fault| MetadataRefusal::InvalidAssignment { partition, fault })?;
    }
    let raft_groups = next_raft_groups(state, nodes.len() as u32)?;
    let sets = assign_replicas(state, nodes.to_vec(), &raft_groups)?;
    add(state, topic, sets);
    Ok(())
}

fn check_assignment(
    state: &State,
    replication: u32,
    nodes: &[NodeId],
) -> Result<(), AssignmentFault> {
    check_nodes(state, nodes)?;
    let given = nodes.len() as u32;
    if given == replication {
        Ok(())
    } else {
        Err(AssignmentFault::Uneven { given, replication })
    }
}

/// Checks that `nodes` is not empty and names only distinct, known nodes.
pub(super) fn check_nodes(state: &State, nodes: &[NodeId]) -> Result<(), AssignmentFault> {
    if nodes.is_empty() {
        return Err(AssignmentFault::NoNode);
    }
    for (index, &node_id) in nodes.iter().enumerate() {
        if state.node(node_id).is_none() {
            return Err(AssignmentFault::UnknownNode { node_id });
        }
        if nodes[..index].contains(&node_id) {
            return Err(AssignmentFault::NodeTwice { node_id });
        }
    }
    Ok(())
}

/// The ids of the next `count` Raft groups. They are not allocated until [`add`] is called.
pub(super) fn next_raft_groups(
    state: &State,
    count: u32,
) -> Result<Vec<RaftGroupId>, MetadataRefusal> {
    let next = state.next_raft_group.0;
    let end = next
        .checked_add(u64::from(count))
        .ok_or(MetadataRefusal::Exhausted)?;
    Ok((next..end).map(RaftGroupId).collect())
}

/// Adds partitions with these replicas.
fn add(state: &mut State, topic: &mut Topic, sets: Vec<ReplicaSet>) {
    let first = topic.partitions.len() as u32;
    state.next_raft_group.0 += sets.len() as u64;
    for (index, replica_set) in (first..).map(PartitionIndex).zip(sets) {
        topic
            .partitions
            .push(Arc::new(Partition { index, replica_set }));
    }
}

/// Creates replica sets for new Raft groups, choosing the nodes by their current load.
pub(super) fn place(
    state: &mut State,
    replication: usize,
    raft_groups: &[RaftGroupId],
) -> Result<Vec<ReplicaSet>, MetadataRefusal> {
    let placed = placement::place(&candidates(state), replication, raft_groups, state.level());
    assign_replicas(state, placed, raft_groups)
}

/// Creates replica sets for new Raft groups on the given nodes.
pub(super) fn assign_replicas(
    state: &mut State,
    placed: Vec<Vec<NodeId>>,
    raft_groups: &[RaftGroupId],
) -> Result<Vec<ReplicaSet>, MetadataRefusal> {
    let count = placed.iter().map(|nodes| nodes.len() as u64).sum();
    let mut replica_ids = (reserve_replicas(state, count)?.0..).map(ReplicaId);

    let mut sets = Vec::with_capacity(placed.len());
    for (&raft_group, node_ids) in raft_groups.iter().zip(placed) {
        let nodes = node_ids
            .into_iter()
            .filter_map(|node_id| state.node(node_id));
        let founding = nodes.zip(replica_ids.by_ref()).map(|(node, replica_id)| {
            let NodeRegistration {
                node_id, node_uuid, ..
            } = node.registration;
            Replica {
                replica_id,
                node_id,
                node_uuid,
            }
        });
        sets.push(ReplicaSet::founded(raft_group, founding.collect()));
    }
    Ok(sets)
}

/// Chooses the nodes of new partitions while some nodes are impaired, with the preferred leader first. Returns `None` if
/// too few nodes are healthy or the request is invalid.
///
/// With `keeps_spread`, impaired nodes get a minority of the replicas if the partitions would otherwise depend on one
/// rack. Nothing then has to move when those nodes recover.
#[must_use]
pub fn place_on_live_nodes(
    state: &State,
    partitions: u32,
    replication: Option<u32>,
    keeps_spread: bool,
    is_healthy: impl Fn(NodeId) -> bool,
) -> Option<Vec<Vec<NodeId>>> {
    let (replication, _) = replication_of(state, replication);
    let replication = replication as usize;
    let (healthy, impaired): (Vec<_>, Vec<_>) = candidates(state)
        .into_iter()
        .partition(|candidate| is_healthy(candidate.node_id));
    if !(1..=healthy.len()).contains(&replication)
        || !(1..=TOPIC_PARTITIONS_MAX).contains(&partitions)
    {
        return None;
    }

    let raft_groups = next_raft_groups(state, partitions).ok()?;
    let level = state.level();
    if keeps_spread {
        return placement::place_with_impaired(
            &healthy,
            impaired,
            replication,
            &raft_groups,
            level,
        );
    }
    Some(placement::place(&healthy, replication, &raft_groups, level))
}

/// The nodes that may receive new replicas, which excludes draining nodes.
fn staying_nodes(state: &State) -> impl Iterator<Item = &NodeRecord> {
    let stays = |node: &&NodeRecord| {
        state.desired_state(node.registration.node_id) == DesiredNodeState::Stay
    };
    state.nodes().filter(stays)
}

fn candidates(state: &State) -> Vec<Candidate> {
    let candidate = |node: &NodeRecord| {
        let node_id = node.registration.node_id;
        let load = state.load_of(node_id);
        let offsets = state.offsets_partitions().map(|one| &one.replica_set);
        let held = offsets.filter(|set| set.replica_on(node_id).is_some());
        let (mut replicas, mut leaders) = (load.replicas, load.preferred_leaders);
        for set in held {
            replicas += 1;
            leaders += u64::from(set.preferred_leader() == Some(node_id));
        }
        Candidate {
            node_id,
            rack: node.registration.rack.clone(),
            replicas,
            leaders,
        }
    };
    staying_nodes(state).map(candidate).collect()
}
