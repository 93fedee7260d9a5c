//! A record as a consumer receives it.

use std::sync::Arc;

use bytes::Bytes;
use floe_model::{LeaderEpoch, Offset, PartitionIndex, TopicName, TopicPartition};
use floe_record::Header;

/// A committed record, together with its topic, partition and offset.
///
/// The key, value and headers share the buffer of the fetch response. Copy any data that you keep
/// for a long time, so that the buffer can be freed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The topic.
    pub topic: Arc<TopicName>,
    /// The partition.
    pub partition: PartitionIndex,
    /// The offset.
    pub offset: Offset,
    /// The epoch of the leader that appended the record.
    pub leader_epoch: LeaderEpoch,
    /// The record's timestamp, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// The key, if the record has one.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in their original order.
    pub headers: Vec<Header>,
}

impl Message {
    /// Returns the topic and partition of this message.
    #[must_use]
    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition {
            topic: TopicName::clone(&self.topic),
            partition: self.partition,
        }
    }
}
