//! Messages that ask for the newest records of keys.
//!
//! One request serves three purposes. Without `from`, it gets named keys or lists a prefix. With `from`, it asks
//! which keys have changed, so a client watches keys by repeating it. The node keeps no state between requests.

use floe_model::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

use super::PartitionKey;
use crate::Payload;

/// The keys that a request asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeySelection {
    /// These keys, at most [`Latest::KEYS_MAX`].
    Keys(Vec<Payload>),
    /// All keys with this prefix.
    Prefix(Payload),
}

/// A request for the newest record of each selected key in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latest {
    /// The partition.
    pub key: PartitionKey,
    /// The topic's number of partitions as the client knows it. The request fails if the topic has more.
    pub partition_count: u32,
    /// The keys.
    pub selection: KeySelection,
    /// If set, only keys whose newest record is at or after this offset are returned. If it is not set, a prefix
    /// omits deleted keys. Changes beyond the last stable offset count only for a linearizable request.
    pub from: Option<Offset>,
    /// For pagination: only keys that sort after this one are returned.
    pub after: Option<Payload>,
    /// Whether the leader first confirms its leadership with a majority.
    pub is_linearizable: bool,
    /// How long to wait for a record if there is none to return, in milliseconds.
    pub wait_ms_max: u32,
    /// The maximum number of records in the page.
    pub records_max: u32,
    /// The approximate size limit of the page. The first record is returned even if it is larger.
    pub bytes_max: u32,
}

impl Latest {
    /// The maximum number of keys in a request, and of records in a page.
    pub const KEYS_MAX: usize = 1000;
    /// The maximum total size of the keys in a request, and the highest size limit of a page.
    pub const BYTES_MAX: usize = 1 << 20;

    /// A linearizable request for a full first page, which does not wait and accepts any number of partitions.
    #[must_use]
    pub fn new(key: PartitionKey, selection: KeySelection) -> Self {
        Self {
            key,
            partition_count: u32::MAX,
            selection,
            from: None,
            after: None,
            is_linearizable: true,
            wait_ms_max: 0,
            records_max: Self::KEYS_MAX as u32,
            bytes_max: Self::BYTES_MAX as u32,
        }
    }
}

/// One page of the response to [`Latest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatestPage {
    /// The records, in key order.
    pub records: Vec<LatestRecord>,
    /// The page reflects all records below this offset. A client that has read all pages misses no change if it
    /// continues from the first page's value.
    pub next_offset: Offset,
    /// The value of [`Latest::after`] for the next page, or `None` if this is the last page.
    pub resume_after: Option<Payload>,
    /// Whether the changes since [`Latest::from`] are unknown, because a tombstone may have been removed or the log
    /// never reached that offset. The page is then empty, and the client must read the keys again.
    pub is_expired: bool,
}

/// The newest record of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatestRecord {
    /// The offset.
    pub offset: Offset,
    /// The epoch of the leader that appended the record.
    pub leader_epoch: LeaderEpoch,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Payload,
    /// The value, or `None` for a tombstone.
    pub value: Option<Payload>,
    /// The keys and values of the headers.
    pub headers: Vec<(Payload, Option<Payload>)>,
}

impl LatestPage {
    /// The size of the records, as quotas count it.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.records.iter().map(LatestRecord::size_bytes).sum()
    }
}

impl LatestRecord {
    /// An upper bound of the encoded size.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        const FIXED_BYTES: usize = 24;
        let pair_bytes = |key: &Payload, value: &Option<Payload>| {
            12 + key.len() + value.as_ref().map_or(0, |value| value.len())
        };
        let headers = self.headers.iter();
        let header_bytes: usize = headers.map(|(key, value)| pair_bytes(key, value)).sum();
        FIXED_BYTES + pair_bytes(&self.key, &self.value) + header_bytes
    }
}

/// Asks one node which of several partitions have records of some keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocateKeys {
    /// The topic.
    pub topic_id: TopicId,
    /// At most [`LocateKeys::PARTITIONS_MAX`] partitions.
    pub partitions: Vec<PartitionIndex>,
    /// The keys, within the limits of [`Latest`].
    pub keys: Vec<Payload>,
}

impl LocateKeys {
    /// The maximum number of partitions in a request.
    pub const PARTITIONS_MAX: usize = 256;
}

/// How far a partition may have been compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactionBounds {
    /// Only records below this offset have replaced older records, on any replica.
    pub compacted_before: Offset,
    /// The last stable offset.
    pub last_stable_offset: Offset,
}

/// The reason for refusing a page whose first record does not fit into a response.
///
/// Released nodes send it as text, and clients read the offset from that text, so its beginning must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the record at offset {offset} has {size_bytes} bytes after decompression, which is too large for a response"
)]
pub struct OversizedRecord {
    /// The offset of the record.
    pub offset: Offset,
    /// The size of the record.
    pub size_bytes: usize,
}

impl OversizedRecord {
    /// The offset of the record, if `reason` is the text of this error.
    #[must_use]
    pub fn offset_in(reason: &str) -> Option<Offset> {
        let (offset, _) = reason
            .strip_prefix("the record at offset ")?
            .split_once(" has ")?;
        offset.parse().ok().map(Offset)
    }
}
