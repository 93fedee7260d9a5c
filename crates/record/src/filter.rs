//! Reads the keys of a stored batch and removes records from it, for log compaction.
//!
//! Invariants:
//! - A filtered batch keeps its base offset, last offset, leader epoch, base timestamp, producer fields and codec.
//! - The records that remain keep their bytes, and therefore their offsets, timestamps and headers.

use bytes::BufMut as _;
use floe_model::Offset;

use crate::decode::read_record;
use crate::header::{COMPRESSION_MASK, CONTROL, LOG_APPEND_TIME};
use crate::validate::{check_end, open};
use crate::{
    BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, BatchError, BatchHeader, Limits, StampedBatch,
    TimestampType,
};

/// Kafka's value for a missing timestamp.
pub(crate) const NO_TIMESTAMP: i64 = -1;

/// The fields of a record that decide whether compaction keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordKey<'a> {
    /// The record's offset.
    pub offset: Offset,
    /// The record's key. An empty key is a key.
    pub key: Option<&'a [u8]>,
    /// Whether the record's value is null. An empty value is a value.
    pub is_tombstone: bool,
}

/// Calls `visit` for each record of a batch, in offset order.
///
/// # Errors
/// The batch exceeds `limits` or cannot be decoded. `visit` may have been called for some of its records.
pub fn visit_keys(
    batch: &StampedBatch,
    limits: &Limits,
    mut visit: impl FnMut(RecordKey<'_>),
) -> Result<(), BatchError> {
    walk(batch, limits, |record, _, _| visit(record))
}

/// Returns the batch with only the records for which `keep` returns `true`, or `None` if no record remains.
///
/// # Errors
/// The batch exceeds `limits` or cannot be decoded, or the result exceeds `limits` after it was compressed again.
pub fn retain_records(
    batch: &StampedBatch,
    limits: &Limits,
    mut keep: impl FnMut(RecordKey<'_>) -> bool,
) -> Result<Option<StampedBatch>, BatchError> {
    let mut header = batch.header();
    let (mut kept, mut record_count, mut newest_ms) = (Vec::new(), 0, i64::MIN);
    walk(batch, limits, |record, timestamp_ms, encoded| {
        if keep(record) {
            kept.extend_from_slice(encoded);
            record_count += 1;
            newest_ms = newest_ms.max(timestamp_ms);
        }
    })?;
    if record_count == 0 {
        return Ok(None);
    }
    if record_count == header.record_count {
        return Ok(Some(batch.clone()));
    }
    header.record_count = record_count;
    if header.timestamp_type() == TimestampType::CreateTime {
        header.max_timestamp_ms = newest_ms;
    }
    let payload = header.compression()?.compress(kept);
    assemble_within(&header, &payload, limits).map(Some)
}

/// Returns a batch without records and timestamps that covers the same offsets as `batch`. A consumer that receives it
/// advances its position past those offsets.
#[must_use]
pub fn emptied(batch: &StampedBatch) -> StampedBatch {
    let header = batch.header();
    let header = BatchHeader {
        attributes: header.attributes & !(COMPRESSION_MASK | LOG_APPEND_TIME),
        base_timestamp_ms: NO_TIMESTAMP,
        max_timestamp_ms: NO_TIMESTAMP,
        record_count: 0,
        ..header
    };
    assemble(&header, &[])
}

/// Like [`emptied`], but returns a control batch, which readers skip without decoding it. It stands in for a batch of
/// an aborted transaction.
#[must_use]
pub fn hidden(batch: &StampedBatch) -> StampedBatch {
    let mut header = emptied(batch).header();
    header.attributes |= CONTROL;
    assemble(&header, &[])
}

/// Calls `visit` with each record's key, creation timestamp and encoded bytes.
pub(crate) fn walk(
    batch: &StampedBatch,
    limits: &Limits,
    mut visit: impl FnMut(RecordKey<'_>, i64, &[u8]),
) -> Result<(), BatchError> {
    let header = batch.header();
    let payload = open(batch, &header, limits)?;
    let mut rest = &payload[..];
    for index in 0..header.record_count {
        let from = rest;
        let slices = read_record(&mut rest, |_, _| ()).map_err(|fault| BatchError::Record {
            index: index.unsigned_abs(),
            fault,
        })?;
        let record = RecordKey {
            offset: slices.offset_in(&header),
            key: slices.key,
            is_tombstone: slices.value.is_none(),
        };
        let delta_ms = slices.timestamp_delta_ms;
        let timestamp_ms = header.base_timestamp_ms.wrapping_add(delta_ms);
        visit(record, timestamp_ms, &from[..from.len() - rest.len()]);
    }
    check_end(rest)
}

/// Like [`assemble`], but fails if the batch would exceed `limits`.
pub(crate) fn assemble_within(
    header: &BatchHeader,
    payload: &[u8],
    limits: &Limits,
) -> Result<StampedBatch, BatchError> {
    let size_bytes = BATCH_HEADER_BYTES + payload.len();
    if size_bytes > limits.batch_bytes_max {
        return Err(BatchError::TooLarge {
            size_bytes,
            limit_bytes: limits.batch_bytes_max,
        });
    }
    Ok(assemble(header, payload))
}

/// Encodes a batch from its header and payload, and computes its length and CRC.
pub(crate) fn assemble(header: &BatchHeader, payload: &[u8]) -> StampedBatch {
    let mut body = Vec::with_capacity(BATCH_HEADER_BYTES - BATCH_PREFIX_BYTES + payload.len());
    body.put_i16(header.attributes);
    body.put_i32(header.last_offset_delta);
    body.put_i64(header.base_timestamp_ms);
    body.put_i64(header.max_timestamp_ms);
    body.put_i64(header.producer_id.0);
    body.put_i16(header.producer_epoch.0);
    body.put_i32(header.base_sequence.0);
    body.put_i32(header.record_count);
    body.put_slice(payload);
    // The length field counts the leader epoch, the magic, the CRC and the body.
    let length = i32::try_from(4 + 1 + 4 + body.len()).expect("the payload is within the limits");
    let mut prefix = [0; BATCH_PREFIX_BYTES];
    let mut out = &mut prefix[..];
    out.put_i64(header.base_offset.0);
    out.put_i32(length);
    out.put_i32(header.leader_epoch.0);
    out.put_i8(header.magic);
    out.put_u32(crc32c::crc32c(&body));
    StampedBatch::from_parts(prefix, body.into()).expect("the header comes from a valid batch")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use floe_model::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};

    use super::*;
    use crate::{BatchBuilder, Compression, Header, Record, records};

    const LIMITS: Limits = Limits {
        batch_bytes_max: 1 << 20,
        decompressed_bytes_max: 1 << 20,
    };

    /// Four records at offsets 100 to 103 whose timestamps are out of order. The last one is a tombstone.
    fn batch(compression: Compression) -> StampedBatch {
        let mut builder = BatchBuilder::new(compression);
        builder.producer(ProducerId(7), ProducerEpoch(2), Sequence(40));
        for (timestamp_ms, key) in [(9000, "a"), (20, ""), (500, "c"), (-5, "d")] {
            builder.push(&Record {
                timestamp_ms,
                key: Some(Bytes::from(key)),
                value: (key != "d").then(|| Bytes::from(key)),
                headers: vec![Header {
                    key: Bytes::from("h"),
                    value: Some(Bytes::from(key)),
                }],
            });
        }
        let mut batch = StampedBatch::split(builder.build()).unwrap();
        batch.stamp(Offset(100), LeaderEpoch(3));
        batch
    }

    #[test]
    fn every_subset_keeps_its_offsets_timestamps_and_headers() {
        for (compression, subset) in Compression::ALL
            .into_iter()
            .flat_map(|codec| (0..16).map(move |subset: i64| (codec, subset)))
        {
            let whole = batch(compression);
            let is_kept = |offset: Offset| (subset >> (offset.0 - 100)) & 1 == 1;
            let mut expected = records(&whole, &LIMITS).unwrap();
            expected.retain(|(offset, _)| is_kept(*offset));
            let kept = retain_records(&whole, &LIMITS, |record| is_kept(record.offset));
            let Some(kept) = kept.unwrap() else {
                assert_eq!(subset, 0);
                continue;
            };
            assert_eq!(records(&kept, &LIMITS).unwrap(), expected);
            let times = expected.iter().map(|(_, record)| record.timestamp_ms);
            let header = kept.header();
            let unchanged = BatchHeader {
                batch_length: header.batch_length,
                crc: header.crc,
                record_count: i32::try_from(expected.len()).unwrap(),
                max_timestamp_ms: times.max().unwrap(),
                ..whole.header()
            };
            assert_eq!(header, unchanged);
        }
    }

    #[test]
    fn log_append_time_survives_the_removal_of_records() {
        let whole = batch(Compression::None).with_append_time(77);
        let kept = retain_records(&whole, &LIMITS, |record| record.offset == Offset(102));
        let kept = records(&kept.unwrap().unwrap(), &LIMITS).unwrap();
        assert_eq!((kept.len(), kept[0].1.timestamp_ms), (1, 77));
    }

    #[test]
    fn empty_keys_and_values_are_not_null() {
        let mut seen = Vec::new();
        visit_keys(&batch(Compression::Lz4), &LIMITS, |record| {
            seen.push((record.key.map(<[u8]>::len), record.is_tombstone));
        })
        .unwrap();
        let (value, tombstone) = ((Some(1), false), (Some(1), true));
        assert_eq!(seen, [value, (Some(0), false), value, tombstone]);
    }

    #[test]
    fn an_emptied_batch_is_a_bare_header_that_covers_the_same_offsets() {
        let empty = emptied(&batch(Compression::Zstd));
        assert_eq!(empty.size_bytes(), BATCH_HEADER_BYTES);
        assert_eq!(
            empty.base_offset()..empty.next_offset(),
            Offset(100)..Offset(104)
        );
        assert_eq!(empty.leader_epoch(), LeaderEpoch(3));
        assert_eq!(records(&empty, &LIMITS).unwrap(), []);
    }
}
