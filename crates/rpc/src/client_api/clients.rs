//! Messages with what nodes observe about producers and consumers, from which `floe doctor` derives advice.

use floe_model::{Acks, GroupName, Offset, TopicName};
use serde::{Deserialize, Serialize};

use super::PartitionKey;

/// What one node has observed about its producers, and about the groups that it coordinates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientReport {
    /// The recent producers that do not wait for a majority of the replicas.
    pub producers: Vec<ObservedProducer>,
    /// The groups that rebalance constantly or may have unread records.
    pub groups: Vec<ObservedGroup>,
    /// Whether groups were omitted, because there are too many or their coordinator is not ready.
    pub is_partial: bool,
}

/// A client that produces to a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedProducer {
    /// The client id, or `native` for a client of Floe's own protocol that has none.
    pub client_id: String,
    /// The address from which the latest request came.
    pub host: String,
    /// The topic.
    pub topic: TopicName,
    /// The durability that the latest such request asked for.
    pub acks: Acks,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedGroup {
    /// The group.
    pub group: GroupName,
    /// Set if the group rebalances constantly.
    pub rebalancing: Option<ObservedRebalances>,
    /// The committed offsets that are not known to be at the end of their partitions.
    pub positions: Vec<ObservedPosition>,
}

/// The latest rebalances of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedRebalances {
    /// How many there were, at least.
    pub count: u32,
    /// The time since the first of them.
    pub within_ms: u64,
    /// The first few client ids of the current members.
    pub client_ids: Vec<String>,
    /// The first few topics that the group reads.
    pub topics: Vec<TopicName>,
}

/// A group's committed offset in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedPosition {
    /// The partition.
    pub key: PartitionKey,
    /// The committed offset.
    pub offset: Offset,
    /// For how long the offset has not moved while the group had members.
    pub unmoved_ms: u64,
    /// The client id of the member that owns the partition, or its member id if it has no client id.
    pub client_id: Option<String>,
}

/// A request for the first record at or after an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreadQuery {
    /// The partition.
    pub key: PartitionKey,
    /// The offset.
    pub offset: Offset,
    /// Whether the record is wanted only if retention will soon delete it. This saves reading the log.
    pub only_expiring: bool,
}

impl UnreadQuery {
    /// The maximum number of queries in one request, each of which can cost a read of the log.
    pub const PER_REQUEST_MAX: usize = 1000;
}

/// The first unread record of a partition. Markers and aborted records do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreadRecord {
    /// The record's offset.
    pub offset: Offset,
    /// The time since the record's timestamp.
    pub age_ms: u64,
    /// Whether an open transaction keeps `read_committed` consumers from the record.
    pub is_held_back: bool,
    /// Whether the record has used up most of the topic's retention time or size.
    pub is_expiring: bool,
}
