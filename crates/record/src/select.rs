//! Decodes a few records of a stored batch, for readers that want single keys.
//!
//! Invariant: nothing is allocated apart from the decompressed payload.

use std::ops::{ControlFlow, Range};

use floe_model::Offset;

use crate::decode::read_record;
use crate::{BatchError, StampedBatch, StoredRecord};

/// Passes the records in `offsets` that have a key, and for whose offset and key `is_wanted` returns `true`, to `visit`
/// until it breaks. The batch's CRC is not checked, so the batch must come from the log, which has verified it.
///
/// # Errors
/// The payload exceeds `decompressed_bytes_max`, in which case no record was visited, or a record before the end of
/// `offsets` cannot be decoded.
pub fn select_records(
    batch: &StampedBatch,
    offsets: &Range<Offset>,
    decompressed_bytes_max: usize,
    is_wanted: impl Fn(Offset, &[u8]) -> bool,
    mut visit: impl FnMut(StoredRecord) -> ControlFlow<()>,
) -> Result<(), BatchError> {
    let header = batch.header();
    let payload = header
        .compression()?
        .decompress(batch.payload(), decompressed_bytes_max)?;

    let mut rest = &payload[..];
    for index in 0..header.record_count {
        let slices = read_record(&mut rest, |_, _| ()).map_err(|fault| BatchError::Record {
            index: index.unsigned_abs(),
            fault,
        })?;
        let offset = slices.offset_in(&header);
        if offset >= offsets.end {
            break;
        }

        let is_selected =
            offset >= offsets.start && slices.key.is_some_and(|key| is_wanted(offset, key));
        if is_selected && visit(StoredRecord::new(&header, &payload, &slices)).is_break() {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use floe_model::LeaderEpoch;

    use super::*;
    use crate::{BatchBuilder, Compression, Header, Limits, Record, records};

    fn batch(compression: Compression) -> StampedBatch {
        let mut builder = BatchBuilder::new(compression);
        for number in 0..12_u8 {
            let header = Header {
                key: Bytes::from_static(b"trace"),
                value: Some(vec![number].into()),
            };
            builder.push(&Record {
                timestamp_ms: 100 - i64::from(number),
                key: (number != 4).then(|| vec![number; usize::from(number % 3)].into()),
                value: (number != 5).then(|| vec![number; 100].into()),
                headers: vec![header; usize::from(number % 4)],
            });
        }
        let mut batch = StampedBatch::split(builder.build()).unwrap();
        batch.stamp(Offset(50), LeaderEpoch(1));
        batch
    }

    #[test]
    fn selected_records_equal_those_of_a_full_decoding() {
        let limits = Limits {
            batch_bytes_max: 1 << 20,
            decompressed_bytes_max: 1 << 20,
        };
        let offsets = Offset(52)..Offset(60);
        let is_wanted = |offset, key: &[u8]| offset != Offset(58) && key != [7];
        for compression in Compression::ALL {
            let created = batch(compression);
            for batch in [created.with_append_time(7), created] {
                let mut expected = records(&batch, &limits).unwrap();
                expected.retain(|(offset, _)| [52, 53, 55, 56, 59].contains(&offset.0));

                let mut selected = Vec::new();
                let mut keep = |record: StoredRecord| {
                    selected.push((record.offset, record.into_record()));
                    ControlFlow::Continue(())
                };
                assert!(select_records(&batch, &offsets, 500, is_wanted, &mut keep).is_err());
                select_records(&batch, &offsets, 1 << 20, is_wanted, keep).unwrap();
                assert_eq!(selected, expected, "{compression}");
            }
        }
    }
}
