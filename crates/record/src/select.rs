//! Decodes a few records of a stored batch, for readers that want single keys.
//!
//! Invariant: nothing is allocated for a record that is not selected, apart from the decompressed payload.

use std::ops::Range;

use bytes::Bytes;
use floe_model::Offset;

use crate::decode::read_record;
use crate::{BatchError, Header, Record, RecordFault, StampedBatch, TimestampType};

/// Decodes the records in `offsets` that have a key, and for whose offset and key `is_wanted` returns `true`. The
/// batch's CRC is not checked, so the batch must come from the log, which has verified it.
///
/// # Errors
/// The payload exceeds `decompressed_bytes_max`, or a record before the end of `offsets` cannot be decoded.
pub fn select_records(
    batch: &StampedBatch,
    offsets: &Range<Offset>,
    decompressed_bytes_max: usize,
    is_wanted: impl Fn(Offset, &[u8]) -> bool,
) -> Result<Vec<(Offset, Record)>, BatchError> {
    let header = batch.header();
    let payload = header
        .compression()?
        .decompress(batch.payload(), decompressed_bytes_max)?;
    let (mut rest, mut selected) = (&payload[..], Vec::new());
    for index in 0..header.record_count {
        let fault = |fault| BatchError::Record {
            index: index.unsigned_abs(),
            fault,
        };
        let (encoded, mut has_headers) = (rest, false);
        let slices = read_record(&mut rest, |_, _| has_headers = true).map_err(fault)?;
        let offset_delta = i64::from(slices.offset_delta);
        let offset = Offset(header.base_offset.0.saturating_add(offset_delta));
        if offset >= offsets.end {
            break;
        }
        if offset < offsets.start || !slices.key.is_some_and(|key| is_wanted(offset, key)) {
            continue;
        }
        let record = Record {
            timestamp_ms: match header.timestamp_type() {
                TimestampType::CreateTime => header
                    .base_timestamp_ms
                    .wrapping_add(slices.timestamp_delta_ms),
                TimestampType::LogAppendTime => header.max_timestamp_ms,
            },
            key: slices.key.map(|key| payload.slice_ref(key)),
            value: slices.value.map(|value| payload.slice_ref(value)),
            headers: match has_headers {
                true => headers_of(&payload, encoded).map_err(fault)?,
                false => Vec::new(),
            },
        };
        selected.push((offset, record));
    }
    Ok(selected)
}

/// The headers of the record at the start of `encoded`, which is a part of `payload`.
fn headers_of(payload: &Bytes, mut encoded: &[u8]) -> Result<Vec<Header>, RecordFault> {
    let mut headers = Vec::new();
    read_record(&mut encoded, |key, value| {
        headers.push(Header {
            key: payload.slice_ref(key),
            value: value.map(|value| payload.slice_ref(value)),
        });
    })?;
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use floe_model::LeaderEpoch;

    use super::*;
    use crate::{BatchBuilder, Compression, Limits, records};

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
                let selected = select_records(&batch, &offsets, 1 << 20, is_wanted);
                assert_eq!(selected.unwrap(), expected, "{compression}");
                assert!(select_records(&batch, &offsets, 500, is_wanted).is_err());
            }
        }
    }
}
