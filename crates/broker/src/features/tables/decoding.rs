//! Decodes stored batches into the records that a key index covers.

use std::ops::Range;

use bytes::Bytes;
use floe_model::{LeaderEpoch, Offset};
use floe_record::{BatchError, Compression, Record, StampedBatch, select_records};
use floe_rpc::{LatestRecord, Payload};

/// The limits of decompression in an async task, in bytes and as a multiple of the batch's size.
pub(crate) const INLINE_DECOMPRESSED_BYTES_MAX: usize = 128 << 10;
const INLINE_RATIO_MAX: usize = 16;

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

/// The size up to which a batch's payload is decompressed in an async task. A batch that exceeds it is decoded again
/// on the blocking pool.
pub(crate) fn inline_limit_bytes(batch: &StampedBatch) -> usize {
    match batch.header().compression() {
        Ok(Compression::None) => batch.size_bytes(),
        _ => INLINE_DECOMPRESSED_BYTES_MAX.min(batch.size_bytes() * INLINE_RATIO_MAX),
    }
}

/// The records in `offsets` that have a key and that `is_wanted` accepts, in offset order.
pub(crate) fn keyed_records(
    batch: &StampedBatch,
    offsets: &Range<Offset>,
    decompressed_bytes_max: usize,
    is_wanted: impl Fn(Offset, &[u8]) -> bool,
) -> Result<Vec<KeyedRecord>, BatchError> {
    if batch.header().is_control() {
        return Ok(Vec::new());
    }
    let keyed = |(offset, mut rest): (Offset, Record)| {
        Some(KeyedRecord {
            key: rest.key.take()?,
            offset,
            leader_epoch: batch.leader_epoch(),
            rest,
        })
    };
    let selected = select_records(batch, offsets, decompressed_bytes_max, is_wanted)?;
    Ok(selected.into_iter().filter_map(keyed).collect())
}

#[cfg(test)]
mod tests {
    use floe_record::BatchBuilder;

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
            let decoded = keyed_records(&batch, &offsets, limit_bytes, |_, _| true);
            assert_eq!(decoded.is_ok(), is_inline);
        }
    }
}
