//! The restores of deleted topics, and what they need from the sweeper (ADR 80).
//!
//! Invariants:
//! - A topic that is being restored is not among the topics. Its name and its Raft groups are reserved.
//! - A restore is remembered until the oldest kept backup is newer than its end.

pub(crate) mod kafka_ids;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use floe_model::{GroupName, NodeUuid, Offset, RaftGroupId, Term, TopicId, TopicName};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use crate::{Replica, ReplicaSet, State, Topic};

/// A restore whose topic does not exist yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningRestore {
    /// The topic as it will be created. The ids of its Raft groups ascend.
    pub topic: Topic,
    /// The location of the plan in the bucket, as the broker has encoded it.
    pub plan: Vec<u8>,
    /// A term above all terms of the deleted topic.
    pub base_term: Term,
    /// The disks that have all of their replicas.
    pub loaded: BTreeSet<NodeUuid>,
    /// The offsets partitions that still lack committed offsets of the topic.
    pub pending_offsets: BTreeSet<u32>,
    pub(crate) queues: BTreeMap<GroupName, Vec<Offset>>,
}

impl RunningRestore {
    /// The replicas of each partition.
    pub fn replica_sets(&self) -> impl Iterator<Item = &ReplicaSet> {
        self.topic.partitions.iter().map(|it| &it.replica_set)
    }

    /// Whether `counts` holds for a majority of the replicas of every partition.
    pub fn has_majorities(&self, counts: impl Fn(&Replica) -> bool) -> bool {
        self.replica_sets()
            .all(|set| 2 * set.replicas.iter().filter(|it| counts(it)).count() > set.replicas.len())
    }

    /// Whether every partition is on the disks of a majority.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.has_majorities(|replica| self.loaded.contains(&replica.node_uuid))
    }
}

/// A restore that has created its topic, or has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndedRestore {
    pub(crate) plan: Vec<u8>,
    pub(crate) at_ms: i64,
    pub(crate) failure: Option<String>,
}

/// The restores of deleted topics, by the ids of the new topics. It is empty below feature level 17.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restores {
    pub(crate) running: RedBlackTreeMapSync<TopicId, Arc<RunningRestore>>,
    pub(crate) ended: RedBlackTreeMapSync<TopicId, EndedRestore>,
    /// The existing topics that a restore has created.
    pub(crate) restored: RedBlackTreeSetSync<TopicId>,
    pub(crate) expired_before_ms: i64,
    /// The offsets that no restore can bring back, because their objects cannot be read.
    pub(crate) unreadable: RedBlackTreeMapSync<RaftGroupId, Range<Offset>>,
}

impl Restores {
    /// The restores that are in progress.
    pub fn all_running(&self) -> impl Iterator<Item = &Arc<RunningRestore>> {
        self.running.values()
    }

    /// Whether the restore of this topic is in progress.
    #[must_use]
    pub fn is_running(&self, topic_id: &TopicId) -> bool {
        self.running.contains_key(topic_id)
    }

    /// The restore that has reserved a name.
    #[must_use]
    pub fn running_named(&self, name: &TopicName) -> Option<&Arc<RunningRestore>> {
        self.all_running().find(|it| it.topic.name == *name)
    }

    /// Why a restore has failed.
    #[must_use]
    pub fn failure(&self, topic_id: &TopicId) -> Option<&str> {
        self.ended.get(topic_id)?.failure.as_deref()
    }

    /// The plans of all remembered restores. The sweeper must spare them and what they refer to.
    pub fn plans(&self) -> impl Iterator<Item = (TopicId, &[u8])> {
        let running = self.running.iter().map(|(id, it)| (*id, &it.plan[..]));
        running.chain(self.ended.iter().map(|(id, it)| (*id, &it.plan[..])))
    }

    /// Whether a restore has created the topic, whose records can then have epochs below its base term.
    #[must_use]
    pub fn is_restored(&self, topic_id: &TopicId) -> bool {
        self.restored.contains(topic_id)
    }

    /// A sweep may be deleting the backups from before this time.
    #[must_use]
    pub fn expired_before_ms(&self) -> i64 {
        self.expired_before_ms
    }

    /// The replicas of a Raft group that is being restored.
    #[must_use]
    pub fn replica_set(&self, group: RaftGroupId) -> Option<&ReplicaSet> {
        self.all_running().find_map(|restore| {
            let partitions = &restore.topic.partitions;
            let index = partitions.binary_search_by_key(&group, |it| it.replica_set.raft_group);
            Some(&partitions[index.ok()?].replica_set)
        })
    }
}

impl State {
    /// The restores of deleted topics.
    #[must_use]
    pub fn restores(&self) -> &Restores {
        &self.restores
    }
}
