//! Deterministic test data derived from a number, so that a test can compute what it expects to
//! read.

use bytes::Bytes;
use floe_model::{LogIndex, Offset, PartitionIndex, Term, TopicId, TopicIdPartition};
use floe_record::{BatchBuilder, Compression, Entry, EntryBody, Record, StampedBatch};

/// The timestamp of record 0. Record `n` is `n` milliseconds later.
const FIRST_TIMESTAMP_MS: i64 = 1_700_000_000_000;

/// Returns the key of a partition of one fixed topic.
#[must_use]
pub fn partition_key(partition: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId([1; 16]),
        partition: PartitionIndex(partition),
    }
}

/// Returns `size_bytes` incompressible pseudo-random bytes that are determined by `number`.
#[must_use]
pub fn value(number: u64, size_bytes: usize) -> Bytes {
    // Each `SplitMix64` step is a bijection, so different numbers give different first words.
    let mut state = number;
    let mut bytes = Vec::with_capacity(size_bytes + 8);
    while bytes.len() < size_bytes {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = state;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bytes.extend_from_slice(&(word ^ (word >> 31)).to_le_bytes());
    }
    bytes.truncate(size_bytes);
    bytes.into()
}

/// Record `number`: key `key-<number>`, a value of `size_bytes`, no headers.
#[must_use]
pub fn record(number: u64, size_bytes: usize) -> Record {
    Record {
        timestamp_ms: FIRST_TIMESTAMP_MS.saturating_add_unsigned(number),
        key: Some(format!("key-{number}").into()),
        value: Some(value(number, size_bytes)),
        headers: Vec::new(),
    }
}

/// An uncompressed batch of the records numbered `first..first + count`, without assigned offsets.
#[must_use]
pub fn batch(first: u64, count: u32, value_bytes: usize) -> StampedBatch {
    let records: Vec<_> = (first..first + u64::from(count))
        .map(|number| record(number, value_bytes))
        .collect();
    batch_of(Compression::None, &records)
}

/// Builds a batch of these records without assigning offsets.
///
/// # Panics
/// If `records` is empty.
#[must_use]
pub fn batch_of(compression: Compression, records: &[Record]) -> StampedBatch {
    let mut builder = BatchBuilder::new(compression);
    records.iter().for_each(|record| builder.push(record));
    StampedBatch::split(builder.build()).expect("a batch has records")
}

/// Builds a `Data` entry from these batches, with offsets starting at `base_offset`. Its append
/// time equals its index.
#[must_use]
pub fn data_entry(
    term: Term,
    index: LogIndex,
    base_offset: Offset,
    batches: Vec<StampedBatch>,
) -> Entry {
    let appended_at_ms = i64::try_from(index.0).unwrap_or(i64::MAX);
    let body = EntryBody::Data(batches);
    let mut entry = Entry {
        term,
        index,
        base_offset,
        appended_at_ms,
        body,
    };
    entry.stamp_offsets(base_offset);
    entry
}
