//! Basic types that describe a cluster to its clients.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{InvalidName, NodeId, PartitionIndex, TopicId, TopicName};

/// The durability that a produce request must reach before it is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Acks {
    /// The records are committed, meaning synced on a majority of replicas. Only this setting
    /// guarantees that acknowledged records are not lost.
    #[default]
    Quorum,
    /// The records are on the leader's disk. They can be lost if the leader fails before a majority
    /// has them.
    Leader,
    /// Not confirmed at all.
    None,
}

/// Where clients reach a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeAddress {
    /// The node.
    pub node: NodeId,
    /// `host:port` of the native client listener.
    pub client_addr: String,
}

/// One partition of one topic, by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    /// The topic.
    pub topic: TopicName,
    /// The partition's index in it.
    pub partition: PartitionIndex,
}

/// A partition identified by topic id, which distinguishes a deleted topic from a new one with the
/// same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicIdPartition {
    /// The topic.
    pub topic_id: TopicId,
    /// The partition's index in it.
    pub partition: PartitionIndex,
}

impl fmt::Display for TopicIdPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic_id, self.partition)
    }
}

/// The protocol of a consumer group, which determines how offset commits are validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MembershipKind {
    /// Kafka's JoinGroup and SyncGroup: a commit carries the generation.
    Classic,
    /// Kafka's KIP-848 heartbeats: a commit carries the member epoch.
    Consumer,
    /// Floe's own (non-Kafka) protocol. An offset commit carries, for each partition, a number that proves that the
    /// member still owns the partition (the fencing token).
    Native,
    /// Kafka's share groups (KIP-932), which commit no offsets. Requires feature level 14.
    Share,
}

impl TopicPartition {
    /// Identifies a partition by topic name and index: `TopicPartition::new("orders", 0)?`.
    ///
    /// # Errors
    /// Fails if `topic` is not a valid topic name.
    pub fn new(topic: impl Into<String>, partition: u32) -> Result<Self, InvalidName> {
        Ok(Self {
            topic: TopicName::new(topic)?,
            partition: PartitionIndex(partition),
        })
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}
