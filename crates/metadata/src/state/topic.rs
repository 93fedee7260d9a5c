//! The records of topics and partitions, and the tombstones of deleted topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_model::limits::STATE_COPIES;
use floe_model::{LeaderEpoch, NodeId, PartitionIndex, RaftGroupId, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use crate::{ReplicaSet, TopicConfig};

/// The estimated memory of a topic, one of its settings and one of its partitions, without names and values.
const TOPIC_BYTES: usize = 640;
const SETTING_BYTES: usize = 128;
const PARTITION_BYTES: usize = 768;
/// The estimated memory of a deleted partition that some node still has to remove.
const DELETED_PARTITION_BYTES: usize = 256;

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// Its identity.
    pub topic_id: TopicId,
    /// Its name.
    pub name: TopicName,
    /// The replication factor for new partitions, which equals that of partition 0.
    pub replication: u32,
    /// Its settings.
    pub config: TopicConfig,
    /// The partitions, in index order.
    pub partitions: Vec<Arc<Partition>>,
    /// The time at which the topic's creation was proposed.
    pub created_at_ms: i64,
}

impl Topic {
    /// The partition at `index`.
    #[must_use]
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(index.0 as usize).map(Arc::as_ref)
    }

    /// The estimated memory of the topic's metadata.
    pub(crate) fn size_bytes(&self) -> usize {
        let settings = self.config.overrides().iter();
        let settings =
            settings.map(|(key, value)| SETTING_BYTES + STATE_COPIES * (key.len() + value.len()));
        name_bytes(&self.name) + settings.sum::<usize>() + PARTITION_BYTES * self.partitions.len()
    }

    /// The lowest replica count of any partition. Counts can differ after reassignments.
    #[must_use]
    pub fn replicas_min(&self) -> u32 {
        let sets = self.partitions.iter().map(|one| &one.replica_set.replicas);
        sets.map(|replicas| replicas.len() as u32)
            .min()
            .unwrap_or(self.replication)
    }
}

/// A partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The partition's index in its topic.
    pub index: PartitionIndex,
    /// Its Raft group.
    pub replica_set: ReplicaSet,
}

/// An offsets partition: a Raft group that stores committed offsets. Its leader is the coordinator
/// of the consumer groups that hash to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetsPartition {
    /// Its Raft group.
    pub replica_set: ReplicaSet,
    /// The leader epoch of the newest group coordinator, or 0 if no coordinator has registered yet. Only that
    /// coordinator may change the consumer groups that belong to this offsets partition.
    pub coordinator_epoch: LeaderEpoch,
}

/// A deleted topic whose data may still exist on some node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The identity of the topic.
    pub topic_id: TopicId,
    /// Its former name.
    pub name: TopicName,
    /// Time of the proposal that deleted it.
    pub deleted_at_ms: i64,
    /// For each Raft group, the nodes that have not confirmed the deletion. No set is empty.
    pub unconfirmed: BTreeMap<RaftGroupId, BTreeSet<NodeId>>,
}

impl Tombstone {
    /// The estimated memory of the tombstone. It is less than that of the topic.
    pub(crate) fn size_bytes(&self) -> usize {
        name_bytes(&self.name) + DELETED_PARTITION_BYTES * self.unconfirmed.len()
    }
}

fn name_bytes(name: &TopicName) -> usize {
    TOPIC_BYTES + STATE_COPIES * name.as_str().len()
}
