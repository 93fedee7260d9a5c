//! Indexes and totals that are derived from the metadata state.
//!
//! They let a command or a request find what it needs without a scan of all topics.
//!
//! Invariants:
//! - The indexes are a function of the stored fields of [`State`]. They are never part of a snapshot.
//! - Every change of a stored replica set goes through this file, which keeps the totals current.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::{NodeId, RaftGroupId, ReplicaId, TopicId, TopicIdPartition, TopicName};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::{DeadReplica, LeaderReport, RaftGroupOwner, ReplicaSet, State, Tombstone, Topic};

/// One node's share of the partitions of all topics. Offsets partitions are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// The replicas that are assigned to the node.
    pub replicas: u64,
    /// The number of partitions for which the node is the preferred leader.
    pub preferred_leaders: u64,
    /// The number of partitions for which the node is the last reported leader.
    pub reported_leaders: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Indexes {
    pub(crate) topic_by_name: RedBlackTreeMapSync<TopicName, TopicId>,
    pub(crate) partition_by_group: RedBlackTreeMapSync<RaftGroupId, TopicIdPartition>,
    /// For each Raft group of a deleted topic, the topic's id, which is the key of its tombstone. An entry remains
    /// until all of the group's nodes have confirmed the deletion.
    pub(crate) tombstone_by_group: RedBlackTreeMapSync<RaftGroupId, TopicId>,
    dead_by_group: RedBlackTreeSetSync<(RaftGroupId, ReplicaId)>,
    /// No entry is all zeros.
    load: BTreeMap<NodeId, NodeLoad>,
    /// Partitions that have never reported a leader.
    never_led: u64,
    /// Partitions whose reported leader is not the preferred one.
    led_elsewhere: RedBlackTreeSetSync<RaftGroupId>,
    /// The estimated memory of all topics and tombstones.
    topics_bytes: usize,
}

impl Indexes {
    fn count(&mut self, set: &ReplicaSet) {
        self.adjust(set, |total| *total += 1);
        let leader = set.leader.map(|report| report.node_id);
        if leader.is_some() && leader != set.preferred_leader() {
            self.led_elsewhere.insert_mut(set.raft_group);
        }
    }

    fn uncount(&mut self, set: &ReplicaSet) {
        self.adjust(set, |total| *total -= 1);
        self.load.retain(|_, load| *load != NodeLoad::default());
        self.led_elsewhere.remove_mut(&set.raft_group);
    }

    /// Calls `step`, which increments or decrements a counter, on every total that a partition's replica set
    /// contributes to.
    fn adjust(&mut self, set: &ReplicaSet, step: fn(&mut u64)) {
        for replica in &set.replicas {
            step(&mut self.load.entry(replica.node_id).or_default().replicas);
        }
        if let Some(node) = set.preferred_leader() {
            step(&mut self.load.entry(node).or_default().preferred_leaders);
        }
        match set.leader.map(|report| report.node_id) {
            Some(node) => step(&mut self.load.entry(node).or_default().reported_leaders),
            None => step(&mut self.never_led),
        }
    }

    /// Adds a topic to the indexes, together with its partitions numbered `first` and higher.
    fn add_partitions(&mut self, topic: &Topic, first: usize) {
        let topic_id = topic.topic_id;
        self.topics_bytes += topic.size_bytes();
        self.topic_by_name.insert_mut(topic.name.clone(), topic_id);
        for added in topic.partitions.iter().skip(first) {
            let (set, partition) = (&added.replica_set, added.index);
            let id = TopicIdPartition {
                topic_id,
                partition,
            };
            self.partition_by_group.insert_mut(set.raft_group, id);
            self.count(set);
        }
    }

    fn add_tombstone(&mut self, tombstone: &Tombstone) {
        self.topics_bytes += tombstone.size_bytes();
        for &group in tombstone.unconfirmed.keys() {
            self.tombstone_by_group
                .insert_mut(group, tombstone.topic_id);
        }
    }
}

impl State {
    /// A node's replica and leader counts over the partitions of all topics.
    #[must_use]
    pub fn load_of(&self, node: NodeId) -> NodeLoad {
        self.indexes.load.get(&node).copied().unwrap_or_default()
    }

    /// The estimated memory of the metadata of all topics, including deleted ones that some node still has to remove.
    #[must_use]
    pub fn topics_bytes(&self) -> usize {
        self.indexes.topics_bytes + self.shares.size_bytes() + self.mirrors.size_bytes()
    }

    /// Whether every partition of every topic has reported a leader at least once.
    #[must_use]
    pub fn have_all_been_led(&self) -> bool {
        self.indexes.never_led == 0
    }

    /// The partitions whose last reported leader is not their preferred leader.
    pub fn led_elsewhere(&self) -> impl Iterator<Item = RaftGroupId> {
        self.indexes.led_elsewhere.iter().copied()
    }

    /// Builds the indexes of a state that was read from a snapshot.
    pub(crate) fn rebuild_indexes(&mut self) {
        let mut indexes = Indexes::default();
        for topic in self.topics.values() {
            indexes.add_partitions(topic, 0);
        }
        for tombstone in self.tombstones.values() {
            indexes.add_tombstone(tombstone);
        }
        for (&replica, dead) in &self.dead_replicas {
            indexes.dead_by_group.insert_mut((dead.raft_group, replica));
        }
        self.indexes = indexes;
    }

    /// Stores a topic that is new, has new settings or has more partitions. Its existing partitions must be
    /// unchanged.
    pub(crate) fn store_topic(&mut self, mut topic: Topic) {
        topic.config.defaults = self.topic_defaults.inherited_by(&topic.name);
        let stored = self.topic(&topic.topic_id);
        let known = stored.map_or(0, |stored| stored.partitions.len());
        self.indexes.topics_bytes -= stored.map_or(0, Topic::size_bytes);
        self.indexes.add_partitions(&topic, known);
        self.log_topic(&topic, known);
        self.topics.insert_mut(topic.topic_id, Arc::new(topic));
    }

    pub(crate) fn remove_topic(&mut self, topic_id: &TopicId) -> Option<Arc<Topic>> {
        let topic = Arc::clone(self.topics.get(topic_id)?);
        self.topics.remove_mut(topic_id);
        self.indexes.topic_by_name.remove_mut(&topic.name);
        self.indexes.topics_bytes -= topic.size_bytes();
        for partition in &topic.partitions {
            let set = &partition.replica_set;
            self.indexes.partition_by_group.remove_mut(&set.raft_group);
            self.recoveries.remove_mut(&set.raft_group);
            self.indexes.uncount(set);
        }
        self.log_topic(&topic, 0);
        Some(topic)
    }

    /// Changes the replicas or the membership of any Raft group. Returns `None` if there is no such group.
    pub(crate) fn update_replica_set<T>(
        &mut self,
        raft_group: RaftGroupId,
        change: impl FnOnce(&mut ReplicaSet) -> T,
    ) -> Option<T> {
        let outcome = self.update_unlogged(raft_group, change)?;
        self.log_group(raft_group);
        Some(outcome)
    }

    /// Stores the reported leader of a Raft group if the report is newer than the stored one, and returns whether it
    /// was stored. A new leader does not increase `layout_version`.
    pub(crate) fn report_leader(&mut self, raft_group: RaftGroupId, report: LeaderReport) -> bool {
        self.update_unlogged(raft_group, |set| set.report_leader(report)) == Some(true)
    }

    fn update_unlogged<T>(
        &mut self,
        raft_group: RaftGroupId,
        change: impl FnOnce(&mut ReplicaSet) -> T,
    ) -> Option<T> {
        match self.owner_of(raft_group)? {
            RaftGroupOwner::Metadata => Some(change(&mut self.metadata_set)),
            RaftGroupOwner::Offsets(index) => {
                let partition = self.offsets.get_mut(index as usize)?;
                Some(change(&mut Arc::make_mut(partition).replica_set))
            }
            RaftGroupOwner::Partition(id) => {
                let topic = Arc::make_mut(self.topics.get_mut(&id.topic_id)?);
                let partition = topic.partitions.get_mut(id.partition.0 as usize)?;
                let set = &mut Arc::make_mut(partition).replica_set;
                self.indexes.uncount(set);
                let outcome = change(set);
                self.indexes.count(set);
                Some(outcome)
            }
        }
    }

    pub(crate) fn add_tombstone(&mut self, tombstone: Tombstone) {
        // A client may choose the id of a deleted topic again. The new tombstone then replaces the old one.
        let replaced = self.tombstones.get(&tombstone.topic_id);
        self.indexes.topics_bytes -= replaced.map_or(0, Tombstone::size_bytes);
        for group in replaced.iter().flat_map(|old| old.unconfirmed.keys()) {
            self.indexes.tombstone_by_group.remove_mut(group);
        }
        self.indexes.add_tombstone(&tombstone);
        self.tombstones.insert_mut(tombstone.topic_id, tombstone);
    }

    /// Records that `node` has removed a group of a deleted topic. Returns `false` if that was
    /// already known.
    pub(crate) fn confirm_deleted(&mut self, node: NodeId, raft_group: RaftGroupId) -> bool {
        let Some(&topic_id) = self.indexes.tombstone_by_group.get(&raft_group) else {
            return false;
        };
        let Some(tombstone) = self.tombstones.get_mut(&topic_id) else {
            return false;
        };
        self.indexes.topics_bytes -= tombstone.size_bytes();
        let nodes = tombstone.unconfirmed.entry(raft_group).or_default();
        let is_news = nodes.remove(&node);
        if nodes.is_empty() {
            tombstone.unconfirmed.remove(&raft_group);
            self.indexes.tombstone_by_group.remove_mut(&raft_group);
        }
        if tombstone.unconfirmed.is_empty() {
            self.tombstones.remove_mut(&topic_id);
        } else {
            self.indexes.topics_bytes += tombstone.size_bytes();
        }
        is_news
    }

    pub(crate) fn add_dead_replica(&mut self, replica: ReplicaId, dead: DeadReplica) {
        self.dead_replicas.insert_mut(replica, dead);
        let by_group = &mut self.indexes.dead_by_group;
        by_group.insert_mut((dead.raft_group, replica));
    }

    pub(crate) fn has_dead_replica(&self, raft_group: RaftGroupId) -> bool {
        let of_group = (raft_group, ReplicaId(0))..=(raft_group, ReplicaId(u64::MAX));
        self.indexes.dead_by_group.range(of_group).next().is_some()
    }

    /// Forgets the Raft group's dead replicas (replicas on lost disks), except those for which `is_member` returns
    /// `true`.
    pub(crate) fn retain_dead_replicas(
        &mut self,
        raft_group: RaftGroupId,
        is_member: impl Fn(ReplicaId) -> bool,
    ) {
        let by_group = &mut self.indexes.dead_by_group;
        let of_group = (raft_group, ReplicaId(0))..=(raft_group, ReplicaId(u64::MAX));
        let dead = by_group.range(of_group).map(|&(_, replica)| replica);
        let gone: Vec<ReplicaId> = dead.filter(|&replica| !is_member(replica)).collect();
        for replica in gone {
            by_group.remove_mut(&(raft_group, replica));
            self.dead_replicas.remove_mut(&replica);
        }
    }
}
