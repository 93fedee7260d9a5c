//! Applies the steps by which a deleted topic is restored (ADR 80).
//!
//! Invariants:
//! - The topic appears in one step, once a majority of each partition's replicas and all committed offsets are stored.
//! - No restore begins from a backup that a sweep has expired.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use floe_model::{
    GroupName, LeaderEpoch, Level, LogIndex, NodeId, NodeUuid, Offset, PartitionIndex, RaftGroupId,
    SubscriptionId, Term, TopicId, TopicName,
};
use serde::{Deserialize, Serialize};

use super::{Change, Reach, topics};
use crate::state::restores::EndedRestore;
use crate::{
    MembershipReport, MetadataEffect, MetadataRefusal, Partition, ReplicaSet, RunningRestore,
    ShareStart, State, Subscription, Topic, TopicConfig,
};

/// The limit on concurrent restores. Each downloads a whole topic to all of its replicas, beside the clients' traffic.
const RUNNING_MAX: usize = 16;
/// The limit on the restores that no sweep has released yet. Each stays in the metadata until then.
const ENDED_MAX: usize = 10_000;

/// One step of a restore. Variants are stored in the log, so they may only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Reserves the name, and assigns the replicas.
    Begin(Box<NewRestore>),
    /// This disk has all of its replicas.
    Loaded(NodeUuid),
    /// This offsets partition has the committed offsets of its groups.
    OffsetsStored(u32),
    /// Ends the restore for this reason, without a topic.
    Fail(String),
    /// The new Raft groups of a copy have their own objects, which a second plan lists.
    ObjectsCopied {
        /// The location of the plan from which they were copied. Only the first such report counts.
        former_plan: Vec<u8>,
        /// The location of the second plan.
        plan: Vec<u8>,
    },
    /// Like `Begin`, for a topic that returns with all its records.
    BeginWithKafkaId {
        /// The topic.
        new: Box<NewRestore>,
        /// The id by which Kafka clients knew the deleted topic.
        kafka_id: TopicId,
    },
}

impl RestoreStep {
    /// The lowest feature level at which this step may be written to the log.
    pub(crate) fn level(&self) -> Level {
        match self {
            Self::Begin(new) if new.raft_groups.is_empty() => Level::LIVE_RESTORES,
            Self::ObjectsCopied { .. } => Level::LIVE_RESTORES,
            Self::BeginWithKafkaId { .. } => Level::KAFKA_TOPIC_IDS,
            Self::Begin(_) | Self::Loaded(_) | Self::OffsetsStored(_) | Self::Fail(_) => {
                Level::TOPIC_RESTORES
            }
        }
    }
}

/// A topic to be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRestore {
    /// Its name.
    pub name: TopicName,
    /// Its own settings.
    pub configs: BTreeMap<String, String>,
    /// The former Raft group of each partition, which names its folder in the bucket. A copy has none, and gets new ones.
    pub raft_groups: Vec<RaftGroupId>,
    /// The nodes of each partition, preferred leader first.
    pub nodes: Vec<Vec<NodeId>>,
    /// A term above all terms of the deleted topic.
    pub base_term: Term,
    /// The epoch in which the restored logs begin.
    pub epoch: LeaderEpoch,
    /// The time of the backup.
    pub backup_at_ms: i64,
    /// The location of the plan in the bucket.
    pub plan: Vec<u8>,
    /// The offsets partitions that have groups to restore.
    pub offsets_partitions: BTreeSet<u32>,
    /// The first unfinished offset of each share group, by partition.
    pub queues: BTreeMap<GroupName, Vec<Offset>>,
    /// The offsets whose objects cannot be read.
    pub unreadable: BTreeMap<RaftGroupId, Range<Offset>>,
}

pub(super) fn step(state: &mut State, topic_id: TopicId, step: RestoreStep, at_ms: i64) -> Change {
    let running = state.restores.running.get_mut(&topic_id).map(Arc::make_mut);
    let (restore, failure) = match (step, running) {
        (RestoreStep::Begin(new), _) => return begin(state, topic_id, *new, at_ms),
        (RestoreStep::BeginWithKafkaId { new, kafka_id }, _) => {
            let begun = begin(state, topic_id, *new, at_ms)?;
            state.kafka_ids.assign(topic_id, kafka_id);
            return Ok(begun);
        }
        (_, None) => return Ok((MetadataEffect::Done, Reach::Nothing)),
        (RestoreStep::Loaded(disk), Some(restore)) => {
            restore.loaded.insert(disk);
            (restore, None)
        }
        (RestoreStep::OffsetsStored(index), Some(restore)) => {
            restore.pending_offsets.remove(&index);
            (restore, None)
        }
        (RestoreStep::ObjectsCopied { former_plan, plan }, Some(restore)) => {
            if restore.plan == former_plan {
                restore.plan = plan;
            }
            (restore, None)
        }
        (RestoreStep::Fail(reason), Some(restore)) => (restore, Some(reason)),
    };

    let is_complete = restore.is_loaded() && restore.pending_offsets.is_empty();
    if !is_complete && failure.is_none() {
        return Ok((MetadataEffect::Done, Reach::Facts));
    }

    let restore = restore.clone();
    end(state, restore, failure, at_ms);
    Ok((MetadataEffect::Done, Reach::Layout))
}

/// Closes the backups from before a time to restores, and forgets the restores that all later backups reflect.
pub(super) fn expire_backups(state: &mut State, before_ms: i64) -> (MetadataEffect, Reach) {
    state.deletions.forget_before(before_ms);

    let restores = &mut state.restores;
    restores.expired_before_ms = restores.expired_before_ms.max(before_ms);

    for (topic_id, ended) in &restores.ended.clone() {
        if ended.at_ms < before_ms {
            restores.ended.remove_mut(topic_id);
        }
    }
    (MetadataEffect::Done, Reach::Facts)
}

fn check(state: &State, topic_id: TopicId, new: &NewRestore) -> Result<(), MetadataRefusal> {
    let restores = &state.restores;
    if state.topic_named(&new.name).is_some() || restores.running_named(&new.name).is_some() {
        return Err(MetadataRefusal::TopicExists {
            name: new.name.clone(),
        });
    }
    if state.topic(&topic_id).is_some() || restores.plans().any(|(id, _)| id == topic_id) {
        return Err(MetadataRefusal::TopicIdUsed { topic_id });
    }
    for (partition, nodes) in (0..).zip(&new.nodes) {
        topics::check_nodes(state, nodes)
            .map_err(|fault| MetadataRefusal::InvalidAssignment { partition, fault })?;
    }

    let is_free = |&group: &RaftGroupId| {
        group < state.next_raft_group
            && state.owner_of(group).is_none()
            && restores.replica_set(group).is_none()
    };
    let reason = if new.backup_at_ms < restores.expired_before_ms {
        "the backup has expired, and is being deleted"
    } else if !new.raft_groups.iter().all(is_free) {
        "the backup was written by another copy of this cluster"
    } else if restores.running.size() >= RUNNING_MAX {
        "too many topics are being restored; try again when one is complete"
    } else if restores.ended.size() >= ENDED_MAX {
        "too many topics were restored since the oldest backup"
    } else {
        return Ok(());
    };
    Err(MetadataRefusal::Restore {
        reason: reason.to_owned(),
    })
}

fn begin(state: &mut State, topic_id: TopicId, mut new: NewRestore, at_ms: i64) -> Change {
    check(state, topic_id, &new)?;

    let is_copy = new.raft_groups.is_empty();
    if is_copy {
        new.raft_groups = topics::next_raft_groups(state, new.nodes.len() as u32)?;
    }
    debug_assert!(new.raft_groups.is_sorted() && new.raft_groups.len() == new.nodes.len());

    let replication = new.nodes.first().map_or(0, Vec::len) as u32;
    let config = TopicConfig::new(new.configs, replication, state.level())?;
    let sets = topics::assign_replicas(state, new.nodes, &new.raft_groups)?;
    if is_copy {
        state.next_raft_group.0 += sets.len() as u64;
    }
    let partitions = (0..).zip(sets).map(|(index, set)| {
        Arc::new(Partition {
            index: PartitionIndex(index),
            replica_set: without_founders(set, new.epoch),
        })
    });

    // A tombstone would also delete the new replicas. Nodes recognize the former ones by their ids.
    let nodes: Vec<NodeId> = state.nodes.keys().copied().collect();
    for &group in &new.raft_groups {
        for &node in &nodes {
            state.confirm_deleted(node, group);
        }
        state.log_group(group);
    }

    for (group, offsets) in new.unreadable {
        state.mark_unreadable(group, offsets);
    }

    let restore = RunningRestore {
        topic: Topic {
            topic_id,
            name: new.name,
            replication,
            config,
            partitions: partitions.collect(),
            created_at_ms: at_ms,
        },
        plan: new.plan,
        base_term: new.base_term,
        loaded: BTreeSet::new(),
        pending_offsets: new.offsets_partitions,
        queues: new.queues,
    };
    state
        .restores
        .running
        .insert_mut(topic_id, Arc::new(restore));
    Ok((MetadataEffect::Done, Reach::Layout))
}

/// A replica that has missed the restore must catch up from a leader, and never found an empty partition.
fn without_founders(set: ReplicaSet, epoch: LeaderEpoch) -> ReplicaSet {
    let membership = MembershipReport {
        epoch,
        log_index: LogIndex(0),
        voters: set.replicas.iter().map(|it| it.replica_id).collect(),
        learners: Vec::new(),
    };
    ReplicaSet {
        founding: Vec::new(),
        membership: Some(membership),
        ..set
    }
}

fn end(state: &mut State, restore: RunningRestore, failure: Option<String>, at_ms: i64) {
    let topic_id = restore.topic.topic_id;
    let failure = failure.or_else(|| {
        let mut replicas = restore.replica_sets().flat_map(|set| &set.replicas);
        let lost = replicas.find(|it| state.is_retired(&it.node_uuid))?;
        Some(format!("node {} was replaced or removed", lost.node_id))
    });

    if failure.is_some() {
        state.kafka_ids.forget(topic_id);
        for set in restore.replica_sets() {
            state.log_group(set.raft_group);
        }
    } else {
        state.set_base_term(&restore.topic, restore.base_term);
        state.resubscribe_new_topic(topic_id, &restore.topic.name, at_ms);
        for (group, starts) in restore.queues {
            resume_queue(state, &group, topic_id, starts, at_ms);
        }
        state.restores.restored.insert_mut(topic_id);
        state.kafka_ids.note_created(topic_id);
        state.store_topic(Topic {
            created_at_ms: at_ms,
            ..restore.topic
        });
    }

    let ended = EndedRestore {
        plan: restore.plan,
        at_ms,
        failure,
    };
    state.restores.running.remove_mut(&topic_id);
    state.restores.ended.insert_mut(topic_id, ended);
}

fn resume_queue(
    state: &mut State,
    group: &GroupName,
    topic_id: TopicId,
    starts: Vec<Offset>,
    at_ms: i64,
) {
    if !state.is_share_group(group) {
        return;
    }

    let shares = Arc::make_mut(&mut state.shares);
    let number = shares.next_number();
    let resets = (0..)
        .zip(starts)
        .map(|(index, start)| (PartitionIndex(index), (number, start)));
    let subscription = Subscription {
        id: SubscriptionId(number),
        at_ms,
        start: ShareStart::Earliest,
        partitions: 0,
        resets: resets.collect(),
        origin: crate::ShareOrigin::Local,
    };
    shares.set_subscription(group, topic_id, Some(subscription));
}
