//! Fingerprints, by which a redrive recognizes the record of a dead letter (ADR 107).
//!
//! Invariant: dead letters store the checksum, so its definition never changes.

use floe_model::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use super::PartitionKey;

/// A dead letter replaces the headers with these prefixes, and keeps the others.
const LETTER_HEADERS: [&[u8]; 3] = [b"__dlq.errors.", b"floe.record.", b"floe.topic.id"];

/// Asks a partition's leader what it has at some offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LookUpRecords {
    /// The partition.
    pub key: PartitionKey,
    /// At most 1,000 offsets, in ascending order.
    pub offsets: Vec<Offset>,
}

/// What a partition has at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordLookup {
    /// A record, which may belong to an open or aborted transaction.
    Found(RecordFingerprint),
    /// The offset is within the log, but has no record, for example after compaction.
    Removed,
    /// The offset is before the start of the log, or not before its high watermark.
    OutOfRange,
}

/// What distinguishes a record from others that have had its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordFingerprint {
    /// Its timestamp, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// The result of [`record_checksum`].
    pub checksum: u32,
    /// The epoch in which it was appended. A mirror's copy has another one.
    pub leader_epoch: LeaderEpoch,
}

/// The CRC-32C of a record's content. A dead letter that has a copy of the record has the same one.
#[must_use]
pub fn record_checksum<'a>(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
) -> u32 {
    let mut checksum = append_field(0, key);
    checksum = append_field(checksum, value);

    for (name, value) in headers {
        if !LETTER_HEADERS.iter().any(|prefix| name.starts_with(prefix)) {
            checksum = append_field(checksum, Some(name));
            checksum = append_field(checksum, value);
        }
    }
    checksum
}

/// The length keeps neighboring fields apart, and a null field from an empty one.
fn append_field(checksum: u32, field: Option<&[u8]>) -> u32 {
    let length = field.map_or(u64::MAX, |bytes| bytes.len() as u64);
    let checksum = crc32c::crc32c_append(checksum, &length.to_be_bytes());
    crc32c::crc32c_append(checksum, field.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checksum_of(key: Option<&str>, value: &str, headers: &[(&str, &str)]) -> u32 {
        let headers = headers
            .iter()
            .map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
        record_checksum(key.map(str::as_bytes), Some(value.as_bytes()), headers)
    }

    #[test]
    fn the_checksum_is_pinned_and_ignores_only_the_headers_of_dead_letters() {
        let trace = ("trace", "7");
        let pinned = 0x9ced_91ae;
        assert_eq!(checksum_of(None, "job", &[trace]), pinned);

        let of_letter = [
            trace,
            ("__dlq.errors.offset", "3"),
            ("floe.topic.id", "a"),
            ("floe.record.timestamp", "5"),
        ];
        assert_eq!(checksum_of(None, "job", &of_letter), pinned);

        assert_ne!(checksum_of(Some(""), "job", &[trace]), pinned);
        assert_ne!(checksum_of(None, "job", &[("trac", "e7")]), pinned);
        assert_ne!(checksum_of(None, "job", &[]), pinned);
    }
}
