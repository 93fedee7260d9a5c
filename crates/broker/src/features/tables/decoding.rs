//! Decodes stored batches into the records that a key index covers.
//!
//! Invariant: records are passed on one at a time, because a small batch can have millions of them.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use floe_model::limits::LEGACY_FRAME_BYTES_MAX;
use floe_model::{LeaderEpoch, Offset};
use floe_record::{BatchError, Compression, StampedBatch, StoredRecord, select_records};
use floe_rpc::{LatestRecord, OversizedRecord, Payload};

/// The limits of decompression in an async task, in bytes and as a multiple of the batch's size.
pub(crate) const INLINE_DECOMPRESSED_BYTES_MAX: usize = 128 << 10;
const INLINE_RATIO_MAX: usize = 16;
/// The largest record that fits into a response together with its key as `resume_after`.
const RECORD_BYTES_MAX: usize = LEGACY_FRAME_BYTES_MAX - (64 << 10);
/// The most headers of a record in a response. Each takes 64 bytes of memory, however short it is.
const HEADERS_MAX: usize = 1 << 14;

/// A record that has a key. Its fields share the memory of the whole batch.
pub(crate) struct KeyedRecord {
    pub(crate) key: Bytes,
    pub(crate) offset: Offset,
    leader_epoch: LeaderEpoch,
    rest: StoredRecord,
}

impl KeyedRecord {
    pub(crate) fn is_tombstone(&self) -> bool {
        self.rest.value.is_none()
    }

    /// Copies the record, so that a response does not keep the whole batch in memory. Fails if no response can hold it,
    /// in which case the client fetches the batch.
    pub(crate) fn copy(&self) -> Result<LatestRecord, OversizedRecord> {
        let headers = &self.rest.headers;

        // This equals `LatestRecord::size_bytes`, which counts 12 bytes for each header instead of 10.
        let size_bytes = self.rest.size_bytes_max() + self.key.len() + 2 * headers.count();
        if size_bytes + self.key.len() > RECORD_BYTES_MAX || headers.count() > HEADERS_MAX {
            let offset = self.offset;
            return Err(OversizedRecord { offset, size_bytes });
        }

        let copy = |bytes: &[u8]| Payload(Bytes::copy_from_slice(bytes));
        let headers = headers
            .iter()
            .map(|(key, value)| (copy(key), value.map(copy)));
        Ok(LatestRecord {
            offset: self.offset,
            leader_epoch: self.leader_epoch,
            timestamp_ms: self.rest.timestamp_ms,
            key: copy(&self.key),
            value: self.rest.value.as_deref().map(copy),
            headers: headers.collect(),
        })
    }
}

/// The size up to which a batch's payload is decompressed in an async task. A batch that exceeds it is decoded again
/// on a decoder thread.
pub(crate) fn inline_limit_bytes(batch: &StampedBatch) -> usize {
    match batch.header().compression() {
        Ok(Compression::None) => batch.size_bytes(),
        _ => INLINE_DECOMPRESSED_BYTES_MAX.min(batch.size_bytes() * INLINE_RATIO_MAX),
    }
}

/// Passes the records in `offsets` that have a key and that `is_wanted` accepts to `visit`, in offset order, until it breaks.
pub(crate) fn visit_keyed(
    batch: &StampedBatch,
    offsets: &Range<Offset>,
    decompressed_bytes_max: usize,
    is_wanted: impl Fn(Offset, &[u8]) -> bool,
    mut visit: impl FnMut(KeyedRecord) -> ControlFlow<()>,
) -> Result<(), BatchError> {
    if batch.header().is_control() {
        return Ok(());
    }

    let leader_epoch = batch.leader_epoch();
    let visit = |mut rest: StoredRecord| {
        visit(KeyedRecord {
            key: rest.key.take().unwrap_or_default(),
            offset: rest.offset,
            leader_epoch,
            rest,
        })
    };
    select_records(batch, offsets, decompressed_bytes_max, is_wanted, visit)
}

#[cfg(test)]
mod tests {
    use floe_record::{BatchBuilder, Record};

    use super::*;

    #[test]
    fn a_small_batch_that_expands_greatly_is_not_decoded_in_an_async_task() {
        for (value_bytes, is_inline) in [(200, true), (1 << 20, false)] {
            let mut builder = BatchBuilder::new(Compression::Zstd);
            builder.push(&Record {
                key: Some(Bytes::new()),
                value: Some(vec![0; value_bytes].into()),
                ..Record::default()
            });
            let batch = StampedBatch::split(builder.build()).unwrap();
            assert!(batch.size_bytes() < 1 << 10);
            let (offsets, limit_bytes) = (Offset(0)..Offset(1), inline_limit_bytes(&batch));
            let skip = |_| ControlFlow::Continue(());
            let decoded = visit_keyed(&batch, &offsets, limit_bytes, |_, _| true, skip);
            assert_eq!(decoded.is_ok(), is_inline);
        }
    }
}
