//! Decodes stored batches into the records that a key index covers.

use bytes::Bytes;
use floe_model::{LeaderEpoch, Offset, limits};
use floe_record::{BatchError, Limits, Record, StampedBatch, records};
use floe_rpc::{LatestRecord, Payload};

use crate::partition::produce_policy::DECOMPRESSED_BYTES_MAX;

/// Batches up to this size are decoded in the async task. Larger ones would delay other tasks.
const INLINE_BYTES_MAX: usize = 32 << 10;

/// A record that has a key. Its fields share the memory of the whole batch.
pub(crate) struct KeyedRecord {
    pub(crate) key: Bytes,
    pub(crate) offset: Offset,
    leader_epoch: LeaderEpoch,
    rest: Record,
}

impl KeyedRecord {
    pub(crate) fn is_tombstone(&self) -> bool {
        self.rest.value.is_none()
    }

    /// Copies the record, so that a response does not keep the whole batch in memory.
    pub(crate) fn copy(&self) -> LatestRecord {
        let copy = |bytes: &Bytes| Payload(Bytes::copy_from_slice(bytes));
        let headers = self.rest.headers.iter();
        let headers = headers.map(|header| (copy(&header.key), header.value.as_ref().map(copy)));
        LatestRecord {
            offset: self.offset,
            leader_epoch: self.leader_epoch,
            timestamp_ms: self.rest.timestamp_ms,
            key: copy(&self.key),
            value: self.rest.value.as_ref().map(copy),
            headers: headers.collect(),
        }
    }
}

/// Whether these batches should be decoded on the blocking pool.
pub(crate) fn is_slow_to_decode(batches: &[StampedBatch]) -> bool {
    batches.iter().map(StampedBatch::size_bytes).sum::<usize>() > INLINE_BYTES_MAX
}

/// The records of a batch that have a key, in offset order.
pub(crate) fn keyed_records(batch: &StampedBatch) -> Result<Vec<KeyedRecord>, BatchError> {
    if batch.header().is_control() {
        return Ok(Vec::new());
    }
    // The topic's current limits do not apply, because they may have been higher when the batch was produced.
    let limits = Limits {
        batch_bytes_max: limits::ENTRY_BYTES_MAX,
        decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
    };
    let keyed = |(offset, mut rest): (Offset, Record)| {
        Some(KeyedRecord {
            key: rest.key.take()?,
            offset,
            leader_epoch: batch.leader_epoch(),
            rest,
        })
    };
    Ok(records(batch, &limits)?
        .into_iter()
        .filter_map(keyed)
        .collect())
}
