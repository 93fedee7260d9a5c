//! Messages that carry or locate records.

use floe_model::FencingToken;
use floe_model::{Acks, Generation, GroupName, LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use super::Failure;
use crate::Payload;

/// Identifies a partition by topic id and index. A recreated topic has different keys.
pub type PartitionKey = floe_model::TopicIdPartition;

/// A record batch in Kafka's v2 format, split so that its body can be shared without copying.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireBatch {
    /// The 21 bytes outside the CRC: base offset, length, epoch, magic, CRC.
    pub prefix: Payload,
    /// Everything the CRC covers.
    pub body: Payload,
}

/// Batches to append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Produce {
    /// When the batches are acknowledged.
    pub acks: Acks,
    /// How long to wait for the acknowledgement, in milliseconds.
    pub timeout_ms: u32,
    /// By partition.
    pub parts: Vec<ProducePart>,
}

/// Batches for one partition, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducePart {
    /// The partition.
    pub key: PartitionKey,
    /// One batch each.
    pub batches: Vec<Payload>,
}

/// Outcome for one [`ProducePart`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducePartReply {
    /// The partition.
    pub key: PartitionKey,
    /// The result for this partition. A failure applies to the first batch that failed and to all later batches.
    pub outcome: Result<ProduceReceipt, Failure>,
}

/// Appended batches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProduceReceipt {
    /// The base offset of each batch. For a duplicate, this is the offset of the original.
    pub base_offsets: Vec<Offset>,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The timestamp that the broker assigned, if the topic uses `LogAppendTime`.
    pub append_time_ms: Option<i64>,
}

/// A fetch request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    /// Longest wait for `min_bytes`, milliseconds.
    pub wait_ms_max: u32,
    /// The node responds as soon as this many bytes are available.
    pub min_bytes: u32,
    /// The approximate size limit of the response. The response may contain one batch even if that batch is larger.
    pub bytes_max: u32,
    /// The partitions, in the order in which they fill the response.
    pub parts: Vec<FetchPart>,
}

/// A fetch on a set of partitions that the node keeps for the connection.
///
/// A client continues a session only after a response that has [`SessionRecords::is_kept`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionFetch {
    /// The client's id for the session.
    pub session_id: u64,
    /// Whether this request begins the session.
    pub is_new: bool,
    /// The limits of this fetch, and the partitions that are new or have a new position.
    pub changes: Fetch,
    /// The partitions that leave the session.
    pub forgotten: Vec<PartitionKey>,
}

/// The response to a [`SessionFetch`]. It is empty if the node does not have the session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecords {
    /// Whether the session can be continued.
    pub is_kept: bool,
    /// The partitions that the request lists, and those that have records, an error or new bounds.
    pub parts: Vec<FetchPartReply>,
}

/// Where to read one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchPart {
    /// The partition.
    pub key: PartitionKey,
    /// First offset wanted.
    pub offset: Offset,
    /// The approximate size limit for this partition.
    pub bytes_max: u32,
    /// Proof that the fetching consumer owns the partition, sent only by members of a consumer group. If the proof
    /// is present, the fetch succeeds only while that member owns the partition.
    pub owner: Option<Ownership>,
}

/// A group member's claim to a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// The group.
    pub group: GroupName,
    /// Its generation as the member knows it.
    pub generation: Generation,
    /// The token that came with the assignment.
    pub token: FencingToken,
}

/// The fetch result for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchPartReply {
    /// The partition.
    pub key: PartitionKey,
    /// First readable offset.
    pub log_start_offset: Offset,
    /// The last stable offset, which is the high watermark unless a transaction is open.
    pub high_watermark: Offset,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// Whole batches, in order. The first batch may start before the requested offset.
    pub outcome: Result<Vec<WireBatch>, Failure>,
}

/// Offsets to look up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListOffsets {
    /// By partition.
    pub parts: Vec<ListOffsetsPart>,
}

/// One lookup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListOffsetsPart {
    /// The partition.
    pub key: PartitionKey,
    /// What to find.
    pub at: OffsetAt,
}

/// A position in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OffsetAt {
    /// The log start.
    Start,
    /// The last stable offset, at which committed reads end.
    End,
    /// The first record at or after this timestamp, in milliseconds since the Unix epoch.
    Timestamp(i64),
    /// The high watermark. A node of a release without transactions closes the connection when it receives this. On
    /// such a node, `End` is the high watermark.
    HighWatermark,
}

/// The answer to one lookup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedOffset {
    /// The partition.
    pub key: PartitionKey,
    /// The offset, or `None` if there is no record at or after the timestamp.
    pub outcome: Result<Option<Offset>, Failure>,
}

/// Log starts to move forward.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trim {
    /// The partition and its new log start.
    pub parts: Vec<(PartitionKey, Offset)>,
}
