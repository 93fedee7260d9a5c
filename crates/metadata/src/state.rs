//! The state of the metadata group, and the queries that a broker runs on it.
//!
//! The collections that grow with topics, groups, users and ACLs are persistent maps. A clone
//! shares them, and a change copies only one path of a tree, so readers hold a consistent state at
//! little cost to `apply`. A persistent map is encoded like a `BTreeMap`.
//!
//! Invariants:
//! - `version` increases with every command that changes the state.
//! - `layout_version` increases when Raft groups, their replicas or topic settings change.

mod answered_requests;
mod base_terms;
pub(crate) mod bucket;
pub(crate) mod cluster;
mod compaction;
pub(crate) mod copied_acls;
pub(crate) mod deletions;
pub(crate) mod group_record;
pub(crate) mod indexes;
pub(crate) mod layout_log;
pub(crate) mod listeners;
pub(crate) mod mirrors;
mod node_use;
pub(crate) mod operations;
pub(crate) mod recoveries;
pub(crate) mod replica_move;
pub(crate) mod replica_set;
pub(crate) mod restores;
pub(crate) mod schemas;
pub(crate) mod share_groups;
mod snapshot;
pub(crate) mod token_keys;
pub(crate) mod topic;
mod topic_defaults;
mod unreadable;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_access::{Access, Fingerprint};
use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{
    FencingToken, GroupName, LeaderEpoch, Level, NodeId, NodeUuid, ProducerId, RaftGroupId,
    ReplicaId, TopicId, TopicIdPartition, TopicName, TransactionalId,
};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use self::answered_requests::AnsweredRequests;
use self::base_terms::BaseTerms;
use self::group_record::RetiredGroup;
use self::indexes::Indexes;
use self::layout_log::LayoutLog;
use self::listeners::NodeListeners;
use self::token_keys::TokenKeys;
use crate::{
    DeadReplica, DesiredNodeState, Formation, GroupRecord, MoveRate, NodeRecord, OffsetsPartition,
    Operations, Partition, Recovery, ReplicaSet, Tombstone, Topic, TopicDefaults,
};

/// The first replica id to allocate. Lower ids are reserved for the seed nodes' replicas of the metadata group.
const REPLICAS_FIRST: ReplicaId = ReplicaId(1000);

/// The metadata of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub(crate) formation: Option<Formation>,
    pub(crate) nodes: BTreeMap<NodeId, Arc<NodeRecord>>,
    pub(crate) retired_disks: BTreeSet<NodeUuid>,
    pub(crate) dead_replicas: RedBlackTreeMapSync<ReplicaId, DeadReplica>,
    pub(crate) damaged_replicas: RedBlackTreeMapSync<ReplicaId, RaftGroupId>,
    pub(crate) metadata_set: ReplicaSet,
    pub(crate) offsets: Vec<Arc<OffsetsPartition>>,
    pub(crate) topics: RedBlackTreeMapSync<TopicId, Arc<Topic>>,
    pub(crate) tombstones: RedBlackTreeMapSync<TopicId, Tombstone>,
    pub(crate) groups: RedBlackTreeMapSync<GroupName, Arc<GroupRecord>>,
    pub(crate) retired_groups: RedBlackTreeMapSync<GroupName, RetiredGroup>,
    pub(crate) next_replica: ReplicaId,
    pub(crate) next_raft_group: RaftGroupId,
    pub(crate) next_producer: ProducerId,
    pub(crate) version: u64,
    pub(crate) layout_version: u64,
    /// The outcomes of recent requests, for detecting retries. A snapshot stores this field, `operations` and `access`
    /// separately from the other fields.
    #[serde(skip)]
    pub(crate) answered: Arc<AnsweredRequests>,
    #[serde(skip)]
    pub(crate) operations: Arc<Operations>,
    #[serde(skip)]
    pub(crate) access: Arc<Access>,
    /// The id of the first Raft group that was created at feature level 7 or higher. Older topics are compacted only
    /// after an opt-in. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) compacted_groups_from: u64,
    /// The named listeners of each node that has any. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) listeners: Arc<BTreeMap<NodeId, NodeListeners>>,
    /// The cluster-wide topic defaults. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) topic_defaults: Arc<TopicDefaults>,
    /// The identity provider's keys, by source. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) token_keys: Arc<BTreeMap<Fingerprint, TokenKeys>>,
    /// The highest counters of the deleted groups that were dropped from `retired_groups`. Every new group continues
    /// from them. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) forgotten_groups: Option<RetiredGroup>,
    /// The terms in which re-created topics start. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) base_terms: BaseTerms,
    /// The marker and the backups in the bucket. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) bucket: Arc<bucket::BucketRecord>,
    /// The settings and subscriptions of share groups. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) shares: Arc<share_groups::ShareGroups>,
    /// The mirrors and their topics. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) mirrors: Arc<mirrors::Mirrors>,
    /// The schema registry. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) schemas: Arc<schemas::Schemas>,
    /// The restores of deleted topics. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) restores: restores::Restores,
    /// The ids of restored topics in Kafka's protocol. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) kafka_ids: restores::kafka_ids::KafkaIds,
    /// The ACLs that came from the sources of mirrors. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) copied_acls: copied_acls::CopiedAcls,
    /// The closed and the recently deleted topics. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) deletions: deletions::Deletions,
    /// The Raft groups that are being recovered. A snapshot stores this field in its own section.
    #[serde(skip)]
    pub(crate) recoveries: RedBlackTreeMapSync<RaftGroupId, Recovery>,
    #[serde(skip)]
    pub(crate) indexes: Indexes,
    #[serde(skip)]
    pub(crate) layout_log: LayoutLog,
}

floe_model::replicated_fields! {
    State {
        formation: Nodes,
        nodes: Nodes,
        listeners: Nodes,
        retired_disks: Nodes,
        dead_replicas: Nodes,
        damaged_replicas: Nodes,
        recoveries: Recoveries,
        metadata_set: Nodes,
        offsets: Nodes,
        next_replica: Nodes,
        next_raft_group: Nodes,
        version: Nodes,
        layout_version: Nodes,
        topics: Topics,
        tombstones: Topics,
        kafka_ids: Topics,
        deletions: TopicRestores | Bucket,
        topic_defaults: TopicDefaults,
        groups: GroupMembers,
        retired_groups: GroupMembers,
        forgotten_groups: GroupMembers,
        next_producer: Producers,
        answered: Outcomes,
        operations: Operations,
        access: Users | Acls | Quotas | Enforcement,
        copied_acls: Mirrors,
        mirrors: Mirrors,
        compacted_groups_from: Compaction,
        token_keys: TokenKeys,
        base_terms: LeaderEpochs,
        bucket: Bucket,
        shares: Queues | GroupTimeouts,
        schemas: Schemas,
        restores: TopicRestores | Bucket,
    }
    derived { indexes, layout_log }
}

/// What a Raft group is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftGroupOwner {
    /// This metadata.
    Metadata,
    /// The offsets partition of this index.
    Offsets(u32),
    /// A partition of a topic.
    Partition(TopicIdPartition),
}

/// The offsets partition whose leader coordinates `group`. The hash (FNV-1a) must never change, or
/// groups would no longer find their committed offsets.
#[must_use]
pub fn offsets_partition_of(group: &GroupName) -> u32 {
    offsets_partition_of_name(group.as_str())
}

/// The offsets partition whose leader coordinates the transactions of `id`.
#[must_use]
pub fn transaction_partition_of(id: &TransactionalId) -> u32 {
    offsets_partition_of_name(id.as_str())
}

fn offsets_partition_of_name(name: &str) -> u32 {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let step = |hash: u64, &byte: &u8| (hash ^ u64::from(byte)).wrapping_mul(PRIME);
    let hash = name.as_bytes().iter().fold(BASIS, step);
    (hash % u64::from(OFFSETS_PARTITIONS)) as u32
}

impl Default for State {
    fn default() -> Self {
        Self {
            formation: None,
            nodes: BTreeMap::new(),
            retired_disks: BTreeSet::new(),
            dead_replicas: RedBlackTreeMapSync::default(),
            damaged_replicas: RedBlackTreeMapSync::default(),
            metadata_set: ReplicaSet::founded(RaftGroupId::METADATA, Vec::new()),
            offsets: Vec::new(),
            topics: RedBlackTreeMapSync::default(),
            tombstones: RedBlackTreeMapSync::default(),
            groups: RedBlackTreeMapSync::default(),
            retired_groups: RedBlackTreeMapSync::default(),
            next_replica: REPLICAS_FIRST,
            next_raft_group: RaftGroupId::PARTITIONS_FIRST,
            next_producer: ProducerId(0),
            version: 0,
            layout_version: 0,
            answered: Arc::default(),
            operations: Arc::default(),
            access: Arc::default(),
            compacted_groups_from: 0,
            listeners: Arc::default(),
            topic_defaults: Arc::default(),
            token_keys: Arc::default(),
            forgotten_groups: None,
            base_terms: BaseTerms::default(),
            bucket: Arc::default(),
            shares: Arc::default(),
            mirrors: Arc::default(),
            schemas: Arc::default(),
            restores: restores::Restores::default(),
            kafka_ids: restores::kafka_ids::KafkaIds::default(),
            copied_acls: copied_acls::CopiedAcls::default(),
            deletions: deletions::Deletions::default(),
            recoveries: RedBlackTreeMapSync::default(),
            indexes: Indexes::default(),
            layout_log: LayoutLog::default(),
        }
    }
}

impl State {
    /// The empty state, before the cluster is formed.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Grows with every command that changed something.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// A counter that increases when Raft groups, replicas, tombstones or topic settings change.
    /// Nodes use it to decide when to reconcile their local replicas.
    #[must_use]
    pub fn layout_version(&self) -> u64 {
        self.layout_version
    }

    /// How the cluster was formed, or `None` if it is not formed yet.
    #[must_use]
    pub fn formation(&self) -> Option<&Formation> {
        self.formation.as_ref()
    }

    /// The cluster's feature level: the version of commands, messages and files that every node supports. No data is
    /// written in the format of a higher level.
    #[must_use]
    pub fn level(&self) -> Level {
        self.operations.level
    }

    /// The feature level, the metadata voter count and the operator's desired state.
    #[must_use]
    pub fn operations(&self) -> &Operations {
        &self.operations
    }

    /// Users, ACLs and quotas.
    #[must_use]
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// Whether the operator wants the node to stay, be drained or be decommissioned.
    #[must_use]
    pub fn desired_state(&self, node: NodeId) -> DesiredNodeState {
        self.operations
            .desired_states
            .get(&node)
            .copied()
            .unwrap_or_default()
    }

    /// The rate limit for replica recovery on a node, if the operator has set one.
    #[must_use]
    pub fn move_rate(&self, node: NodeId) -> Option<MoveRate> {
        let rates = &self.operations.move_rates;
        rates.get(&Some(node)).or(rates.get(&None)).copied()
    }

    /// The number of voters in the metadata Raft group. The voters are listed first in that group's replica set.
    #[must_use]
    pub fn metadata_votes(&self) -> usize {
        let founded = self.formation.as_ref().map_or(0, |formed| formed.voters);
        self.operations.voters.unwrap_or(founded) as usize
    }

    /// Every node, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values().map(Arc::as_ref)
    }

    /// One node.
    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&node).map(Arc::as_ref)
    }

    /// The replicas on lost disks that must still be removed from their Raft memberships.
    pub fn dead_replicas(&self) -> impl Iterator<Item = (ReplicaId, &DeadReplica)> {
        self.dead_replicas
            .iter()
            .map(|(&replica, dead)| (replica, dead))
    }

    /// The replicas that were reported as damaged, each with its Raft group. A damaged replica is replaced after its
    /// group has removed it from the membership.
    pub fn damaged_replicas(&self) -> impl Iterator<Item = (ReplicaId, RaftGroupId)> {
        let damaged = self.damaged_replicas.iter();
        damaged.map(|(&replica, &raft_group)| (replica, raft_group))
    }

    /// Whether the replica's node has reported it as damaged.
    #[must_use]
    pub fn is_damaged(&self, replica: ReplicaId) -> bool {
        self.damaged_replicas.contains_key(&replica)
    }

    /// Whether a disk was replaced, removed or given up. Such a disk can never rejoin the cluster.
    #[must_use]
    pub fn is_retired(&self, disk: &NodeUuid) -> bool {
        self.retired_disks.contains(disk)
    }

    /// Every topic, by id.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.values().map(Arc::as_ref)
    }

    /// Every topic, by name.
    pub fn topics_by_name(&self) -> impl Iterator<Item = &Topic> {
        self.indexes
            .topic_by_name
            .values()
            .filter_map(|id| self.topic(id))
    }

    /// One topic.
    #[must_use]
    pub fn topic(&self, topic_id: &TopicId) -> Option<&Topic> {
        self.topics.get(topic_id).map(Arc::as_ref)
    }

    /// One topic by its current name.
    #[must_use]
    pub fn topic_named(&self, name: &TopicName) -> Option<&Topic> {
        self.indexes
            .topic_by_name
            .get(name)
            .and_then(|id| self.topic(id))
    }

    /// One partition.
    #[must_use]
    pub fn partition(&self, id: &TopicIdPartition) -> Option<&Partition> {
        self.topic(&id.topic_id)?.partition(id.partition)
    }

    /// The topic and partition that a Raft group stores.
    #[must_use]
    pub fn partition_of(&self, raft_group: RaftGroupId) -> Option<(&Topic, &Partition)> {
        let id = self.indexes.partition_by_group.get(&raft_group)?;
        let topic = self.topic(&id.topic_id)?;
        Some((topic, topic.partition(id.partition)?))
    }

    /// What a Raft group stores, or `None` if the group is unknown or deleted.
    #[must_use]
    pub fn owner_of(&self, raft_group: RaftGroupId) -> Option<RaftGroupOwner> {
        if raft_group == RaftGroupId::METADATA {
            return Some(RaftGroupOwner::Metadata);
        }
        if let Some(index) = self.offsets_index(raft_group) {
            return Some(RaftGroupOwner::Offsets(index));
        }
        self.indexes
            .partition_by_group
            .get(&raft_group)
            .copied()
            .map(RaftGroupOwner::Partition)
    }

    /// The replicas of any Raft group, the metadata group included.
    #[must_use]
    pub fn replica_set(&self, raft_group: RaftGroupId) -> Option<&ReplicaSet> {
        match self.owner_of(raft_group)? {
            RaftGroupOwner::Metadata => Some(&self.metadata_set),
            RaftGroupOwner::Offsets(index) => self.offsets_partition(index).map(|p| &p.replica_set),
            RaftGroupOwner::Partition(id) => self.partition(&id).map(|p| &p.replica_set),
        }
    }

    /// The replica sets of all offsets partitions and topic partitions, in order of Raft group id.
    pub fn replica_sets(&self) -> impl Iterator<Item = &ReplicaSet> {
        let offsets = self.offsets.iter().map(|partition| &partition.replica_set);
        let partitions = self
            .indexes
            .partition_by_group
            .values()
            .filter_map(|id| self.partition(id));
        offsets.chain(partitions.map(|partition| &partition.replica_set))
    }

    /// The replica sets that have a replica on `node`, excluding the metadata group.
    pub fn hosted_by(&self, node: NodeId) -> impl Iterator<Item = &ReplicaSet> {
        self.replica_sets()
            .filter(move |set| set.kept_on(node).is_some())
    }

    /// Whether a replica has permanently left its Raft group, so that its node may delete the replica's data. Returns
    /// `false` for a replica id that this copy of the metadata has not allocated yet.
    #[must_use]
    pub fn has_left(&self, raft_group: RaftGroupId, replica: ReplicaId) -> bool {
        let is_kept = |set: &ReplicaSet| set.kept().any(|one| one.replica_id == replica);
        let set = self
            .replica_set(raft_group)
            .or_else(|| self.restores.replica_set(raft_group));
        replica < self.next_replica && !set.is_some_and(is_kept)
    }

    /// The deleted topics whose data may still exist on some node.
    pub fn tombstones(&self) -> impl Iterator<Item = &Tombstone> {
        self.tombstones.values()
    }

    /// The groups of deleted topics whose removal `node` has not confirmed yet.
    pub fn to_delete_on(&self, node: NodeId) -> impl Iterator<Item = RaftGroupId> {
        self.tombstones
            .values()
            .flat_map(|tombstone| &tombstone.unconfirmed)
            .filter(move |(_, nodes)| nodes.contains(&node))
            .map(|(&raft_group, _)| raft_group)
    }

    /// Whether the group belongs to a deleted topic and `node` has not confirmed its removal yet.
    #[must_use]
    pub fn must_delete(&self, node: NodeId, raft_group: RaftGroupId) -> bool {
        let topic_id = self.indexes.tombstone_by_group.get(&raft_group);
        let tombstone = topic_id.and_then(|id| self.tombstones.get(id));
        let nodes = tombstone.and_then(|tombstone| tombstone.unconfirmed.get(&raft_group));
        nodes.is_some_and(|nodes| nodes.contains(&node))
    }

    /// All offsets partitions, in index order.
    pub fn offsets_partitions(&self) -> impl Iterator<Item = &OffsetsPartition> {
        self.offsets.iter().map(Arc::as_ref)
    }

    /// One offsets partition.
    #[must_use]
    pub fn offsets_partition(&self, index: u32) -> Option<&OffsetsPartition> {
        self.offsets.get(index as usize).map(Arc::as_ref)
    }

    /// The leader epoch of the consumer group's newest coordinator, or 0 if the group has never had a coordinator.
    #[must_use]
    pub fn coordinator_epoch(&self, group: &GroupName) -> LeaderEpoch {
        let partition = self.offsets_partition(offsets_partition_of(group));
        partition.map_or(LeaderEpoch(0), |partition| partition.coordinator_epoch)
    }

    /// Every consumer group that exists.
    pub fn groups(&self) -> impl Iterator<Item = (&GroupName, &GroupRecord)> {
        self.groups
            .iter()
            .map(|(name, record)| (name, record.as_ref()))
    }

    /// One consumer group.
    #[must_use]
    pub fn group(&self, name: &GroupName) -> Option<&GroupRecord> {
        self.groups.get(name).map(Arc::as_ref)
    }

    /// The group's current generation, which is kept after a deletion. For a group that never existed, it is 0 or the
    /// highest generation of the deleted groups that have been forgotten.
    #[must_use]
    pub fn generation_of(&self, name: &GroupName) -> floe_model::Generation {
        let live = self.groups.get(name).map(|record| record.generation);
        let retired = || self.retired_group(name).map(|retired| retired.generation);
        live.or_else(retired).unwrap_or_default()
    }

    /// The counters from which a group continues that has no record.
    pub(crate) fn retired_group(&self, name: &GroupName) -> Option<RetiredGroup> {
        let retired = self.retired_groups.get(name).copied();
        retired.or(self.forgotten_groups)
    }

    /// The fencing token of the member that owns `partition`, in a consumer group that uses Floe's own protocol. The
    /// token increases with every change of owner.
    #[must_use]
    pub fn token(&self, group: &GroupName, partition: &TopicIdPartition) -> Option<FencingToken> {
        self.group(group)?.token_of(partition)
    }

    fn offsets_index(&self, raft_group: RaftGroupId) -> Option<u32> {
        let index = raft_group.0.checked_sub(RaftGroupId::OFFSETS_FIRST.0)?;
        (index < self.offsets.len() as u64).then_some(index as u32)
    }
}
