//! Messages of queues, which Kafka calls share groups. They require feature level 14.

use std::collections::BTreeMap;
use std::ops::Range;

use floe_model::{GroupName, LeaderEpoch, Offset, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use super::{Failure, PartitionKey, WireBatch};

/// A consumer of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueMember {
    /// The queue.
    pub group: GroupName,
    /// A random id that the consumer has chosen.
    pub member_id: String,
}

/// A request with which a consumer joins, stays in or leaves its queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueHeartbeat {
    /// The consumer.
    pub member: QueueMember,
    /// The topics that it reads, or `None` if it leaves.
    pub topics: Option<Vec<TopicName>>,
}

/// A request for records, which are locked for the consumer until it acknowledges them or its connection closes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueFetch {
    /// The consumer.
    pub member: QueueMember,
    /// Partitions that the receiver leads. If there are none, those of the connection's previous fetch are meant.
    pub partitions: Vec<PartitionKey>,
    /// The most records to lock.
    pub records_max: u32,
    /// The size limit of the response, which its first batch may exceed.
    pub bytes_max: u32,
    /// How long to wait for the first record.
    pub wait_ms_max: u32,
}

/// The response to a [`QueueFetch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRecords {
    /// How long the locks last.
    pub lock_ms: u32,
    /// The partitions that have records or an error.
    pub parts: Vec<(PartitionKey, Result<QueuePart, Failure>)>,
}

impl QueueRecords {
    /// The response to a fetch without partitions if the node remembers none. Releases that never remember partitions do
    /// not send it, because no queue has locks of this duration.
    pub const LIST_AGAIN: Self = Self {
        lock_ms: 0,
        parts: Vec::new(),
    };
}

/// The records that were locked in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuePart {
    /// The batches that contain them, and perhaps other records.
    pub batches: Vec<WireBatch>,
    /// Their ascending offsets, each range with the number of its delivery.
    pub locked: Vec<(Range<Offset>, u16)>,
}

/// What a consumer has decided about a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOutcome {
    /// It is processed.
    Accept,
    /// It should be delivered again, after this many milliseconds or else the queue's backoff.
    Retry(Option<u32>),
    /// It can never be processed, for this reason.
    Reject(String),
    /// Its lock should last longer.
    Renew,
    /// The application never saw it, so the delivery does not count.
    Return,
}

/// Outcomes of records. Each succeeds or fails separately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueAcknowledge {
    /// The consumer.
    pub member: QueueMember,
    /// Records of partitions that the receiver leads.
    pub outcomes: Vec<(PartitionKey, Offset, JobOutcome)>,
}

/// A request to deliver finished records again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueReopen {
    /// The queue.
    pub group: GroupName,
    /// A partition that the receiver leads.
    pub key: PartitionKey,
    /// At most 1,000 records.
    pub offsets: Vec<Offset>,
}

/// A request for the locks of records that earlier leaders have delivered. Without jobs, any node answers it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueClaim {
    /// The consumer.
    pub member: QueueMember,
    /// Records of partitions that the receiver leads.
    pub jobs: Vec<ClaimedJob>,
}

/// A record that a consumer is still processing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimedJob {
    /// Its partition.
    pub key: PartitionKey,
    /// Its offset.
    pub offset: Offset,
    /// The number of the delivery that the consumer has received.
    pub delivery: u16,
}

/// The response to a [`QueueClaim`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueClaimed {
    /// How long locks last.
    pub lock_ms: u32,
    /// The number of a record's last delivery, which the consumer should process alone.
    pub deliveries_max: u16,
    /// A result for each job.
    pub results: Vec<Result<(), Failure>>,
}

/// Like [`QueueReopen`], but safe to repeat: the queue ignores all dead letters up to the highest one of earlier requests
/// with the same two partitions and pass. It requires feature level 17.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRedrive {
    /// The queue.
    pub group: GroupName,
    /// The partition of the records, which the receiver leads.
    pub key: PartitionKey,
    /// The partition of the dead letters.
    pub letters_key: PartitionKey,
    /// See [`RedriveMark::pass`].
    pub pass: u64,
    /// From 1 to 1,000 dead letters.
    pub letters: Vec<RedrivenLetter>,
}

/// A dead letter whose record should be delivered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedrivenLetter {
    /// The offset of the dead letter.
    pub letter_offset: Offset,
    /// The offset of its record.
    pub record_offset: Offset,
}

/// The response to a [`QueueRedrive`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueRedriven {
    /// The reopening is committed.
    Done {
        /// The offsets of the records that no longer exist.
        gone: Vec<Offset>,
        /// How many of the other dead letters had been redriven before.
        repeated: u32,
    },
    /// Nothing was changed, because the partition has reached its limit on open records.
    Full,
}

/// A request for the position of redrives, which begins a pass if there is none. The receiver must be the group's coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkRedrive {
    /// The consumer group that stores the position.
    pub group: GroupName,
    /// A partition of the dead-letter topic.
    pub key: PartitionKey,
    /// A position to store, if it is a later one of the current pass.
    pub reached: Option<RedriveMark>,
}

/// The position of redrives in one partition of a dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedriveMark {
    /// A random number, which changes whenever anything but a redrive moves or deletes the position.
    pub pass: u64,
    /// The first dead letter that has not been handled.
    pub offset: Offset,
}

/// A request to finish the records that no consumer holds, without delivering them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuePurge {
    /// The queue.
    pub group: GroupName,
    /// A partition that the receiver leads.
    pub key: PartitionKey,
    /// The first offset that remains.
    pub before: Offset,
}

/// A request to start a queue again. Without offsets, it only shows that the node supports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetQueue {
    /// The queue.
    pub group: GroupName,
    /// The first offset to deliver in each partition.
    pub offsets: Vec<(PartitionKey, Offset)>,
}

/// An atomic change of a queue. The receiver must be its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterQueue {
    /// The queue.
    pub group: GroupName,
    /// Whether to create it unless it exists.
    pub creates: bool,
    /// New values of settings. `None` is the default.
    pub settings: BTreeMap<String, Option<String>>,
    /// Topics to which it subscribes.
    pub topics: Vec<TopicName>,
    /// Whether the change is only validated.
    pub is_dry_run: bool,
}

/// A request to make a queue without consumers stop reading topics, which may have been deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveQueueTopics {
    /// The queue.
    pub group: GroupName,
    /// The topics.
    pub topics: Vec<TopicName>,
    /// Whether the change is only validated.
    pub is_dry_run: bool,
}

/// A queue with its settings and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueDescription {
    /// Its name.
    pub group: GroupName,
    /// The number of its consumers.
    pub members: u32,
    /// All its settings, sorted by name. The list is empty unless the client may describe them.
    pub settings: Vec<QueueSetting>,
    /// The topics that it reads and that the client may describe, sorted by name.
    pub topics: Vec<QueueTopic>,
}

/// One setting of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSetting {
    /// Its name.
    pub name: String,
    /// Its effective value.
    pub value: String,
    /// Whether it was not set.
    pub is_default: bool,
}

/// A queue's progress in one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueTopic {
    /// The topic.
    pub name: TopicName,
    /// Its id.
    pub topic_id: TopicId,
    /// The progress by partition index, or `None` where the leader has not answered.
    pub partitions: Vec<Option<QueueProgress>>,
}

/// A queue's progress in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueProgress {
    /// The epoch of the leader that has reported it.
    pub leader_epoch: LeaderEpoch,
    /// The first offset that is not finished.
    pub start_offset: Offset,
    /// The number of offsets that are not finished, including those below.
    pub lag: u64,
    /// The records that consumers hold.
    pub locked: u64,
    /// The records that wait for a retry.
    pub waiting: u64,
    /// The records whose dead letters have not been written yet.
    pub dead: u64,
}
