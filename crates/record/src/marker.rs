//! Transaction markers: the control batches that commit or abort a transaction in one partition.
//!
//! A marker is an uncompressed, transactional control batch with one record and the base sequence -1. All fields are
//! big-endian. The key is Kafka's: version i16 = 0, then type i16 (0 aborts, 1 commits). The value has Kafka's version
//! i16 = 0 and coordinator epoch i32, followed by Floe's transaction sequence number u64. Clients read only the key.

use bytes::{Buf as _, BufMut as _};
use floe_model::{LeaderEpoch, Sequence, TransactionMarker, TransactionNumber, TransactionOutcome};

use crate::{BatchBuilder, Compression, Limits, Record, StampedBatch, records};

/// The size of every marker.
pub const MARKER_BYTES: usize = 86;

const ABORT_KEY: &[u8] = &[0, 0, 0, 0];
const COMMIT_KEY: &[u8] = &[0, 0, 0, 1];
const VALUE_VERSION: i16 = 0;
/// No marker is larger than this.
const LIMITS: Limits = Limits {
    batch_bytes_max: 256,
    decompressed_bytes_max: 256,
};

/// Encodes a marker as a batch that has not been given an offset yet.
#[must_use]
pub fn marker_batch(marker: &TransactionMarker, timestamp_ms: i64) -> StampedBatch {
    let key = match marker.outcome {
        TransactionOutcome::Abort => ABORT_KEY,
        TransactionOutcome::Commit => COMMIT_KEY,
    };
    let mut value = Vec::new();
    value.put_i16(VALUE_VERSION);
    value.put_i32(marker.coordinator_epoch.0);
    value.put_u64(marker.number.0);
    let mut builder = BatchBuilder::new(Compression::None);
    builder.producer(marker.producer_id, marker.producer_epoch, Sequence(-1));
    builder.transactional().control().push(&Record {
        timestamp_ms,
        key: Some(key.into()),
        value: Some(value.into()),
        headers: Vec::new(),
    });
    StampedBatch::split(builder.build()).expect("a built batch with one record is well-formed")
}

/// Decodes a batch. Returns `None` if it is not a marker.
#[must_use]
pub fn read_marker(batch: &StampedBatch) -> Option<TransactionMarker> {
    let header = batch.header();
    if !header.is_control() || !header.is_transactional() {
        return None;
    }
    let (_, record) = records(batch, &LIMITS).ok()?.pop()?;
    let outcome = match record.key.as_deref()? {
        ABORT_KEY => TransactionOutcome::Abort,
        COMMIT_KEY => TransactionOutcome::Commit,
        _ => return None,
    };
    let mut value = record.value.as_deref()?;
    if value.try_get_i16().ok()? != VALUE_VERSION {
        return None;
    }
    let coordinator_epoch = LeaderEpoch(value.try_get_i32().ok()?);
    Some(TransactionMarker {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        number: TransactionNumber(value.try_get_u64().ok()?),
        outcome,
        coordinator_epoch,
    })
}

#[cfg(test)]
mod tests {
    use floe_model::{Offset, ProducerEpoch, ProducerId, to_hex};

    use super::*;
    use crate::{BATCH_HEADER_BYTES, hidden};

    const COMMIT: TransactionMarker = TransactionMarker {
        producer_id: ProducerId(7),
        producer_epoch: ProducerEpoch(2),
        outcome: TransactionOutcome::Commit,
        coordinator_epoch: LeaderEpoch(3),
        number: TransactionNumber(258),
    };

    fn transactional_batch() -> StampedBatch {
        let mut builder = BatchBuilder::new(Compression::Lz4);
        builder.producer(ProducerId(7), ProducerEpoch(2), Sequence(0));
        builder.transactional();
        for _ in 0..3 {
            builder.push(&Record::default());
        }
        StampedBatch::split(builder.build()).unwrap()
    }

    #[test]
    fn a_marker_has_these_bytes() {
        let batch = marker_batch(&COMMIT, 9);
        let body = [
            "0030",             // attributes
            "00000000",         // last offset delta
            "0000000000000009", // base timestamp
            "0000000000000009", // max timestamp
            "0000000000000007", // producer id
            "0002",             // producer epoch
            "ffffffff",         // base sequence
            "00000001",         // record count
            "30000000",         // record length, attributes, timestamp delta, offset delta
            "0800000001",       // key
            "1c000000000003",   // value: length, version, coordinator epoch
            "0000000000000102", // value: transaction sequence number
            "00",               // header count
        ];
        assert_eq!(to_hex(batch.body()), body.concat());
        assert!(batch.crc_is_valid());
        assert_eq!(batch.offset_count(), 1);
        assert_eq!(batch.size_bytes(), MARKER_BYTES);
    }

    #[test]
    fn both_outcomes_are_decoded() {
        for outcome in [TransactionOutcome::Commit, TransactionOutcome::Abort] {
            let marker = TransactionMarker { outcome, ..COMMIT };
            assert_eq!(read_marker(&marker_batch(&marker, 0)), Some(marker));
        }
    }

    #[test]
    fn other_batches_are_not_markers() {
        let batch = transactional_batch();
        assert!(batch.header().is_transactional() && !batch.header().is_control());
        assert_eq!(batch.header().compression().unwrap(), Compression::Lz4);
        assert_eq!(read_marker(&batch), None);
        assert_eq!(read_marker(&hidden(&batch)), None);
    }

    #[test]
    fn a_hidden_batch_is_a_control_batch_that_covers_the_same_offsets() {
        let mut batch = transactional_batch();
        batch.stamp(Offset(40), LeaderEpoch(1));
        let stand_in = StampedBatch::split(hidden(&batch).to_bytes()).unwrap();
        assert!(stand_in.header().is_control() && stand_in.crc_is_valid());
        assert_eq!(stand_in.size_bytes(), BATCH_HEADER_BYTES);
        let offsets = stand_in.base_offset()..stand_in.next_offset();
        assert_eq!(offsets, Offset(40)..Offset(43));
    }
}
