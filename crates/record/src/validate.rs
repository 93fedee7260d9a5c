//! Validates the batches that producers send.
//!
//! Invariants:
//! - Any Kafka client can read every record of a batch that passes `validate`.
//! - Validation allocates no more than the decompressed payload.

use bytes::Bytes;

use crate::decode::read_record;
use crate::filter::NO_TIMESTAMP;
use crate::{BatchError, BatchHeader, RecordFault, StampedBatch, TimestampType};

/// The most headers that a produced record may have. A reader needs 64 MiB to list that many.
pub const HEADERS_MAX: usize = 1 << 20;

/// What a batch may cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Largest batch as stored, bytes.
    pub batch_bytes_max: usize,
    /// The maximum total size in bytes of a batch's records after decompression.
    pub decompressed_bytes_max: usize,
}

/// What validation has learned about the records of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSummary {
    /// The header, with the actual largest timestamp.
    pub header: BatchHeader,
    /// The size of the records after decompression.
    pub decompressed_bytes: usize,
    /// The smallest creation timestamp, or `i64::MAX` if no record has one.
    pub earliest_ms: i64,
    /// Whether the key of any record is null.
    pub has_null_key: bool,
}

/// Sees each record of a batch during its validation. The batch may still turn out to be invalid.
pub trait RecordObserver {
    /// Receives a header of the record that follows.
    fn header(&mut self, _key: &[u8], _value: Option<&[u8]>) {}

    /// Receives a record, after its headers.
    fn record(&mut self, _key: Option<&[u8]>, _value: Option<&[u8]>) {}
}

impl RecordObserver for () {}

/// Validates a produced batch: its size, CRC, counts and producer fields. The records must
/// decompress within the limit in a format that every client supports, parse correctly, fill the
/// payload exactly, and have consecutive offset deltas starting at 0.
///
/// The returned header has the actual largest record timestamp, because some clients do not set
/// that field. The caller decides whether to allow control batches, log append time and the batch's
/// compression type.
///
/// # Errors
/// Returns the first check that fails.
pub fn validate(batch: &StampedBatch, limits: &Limits) -> Result<BatchHeader, BatchError> {
    validate_and_summarize(batch, limits).map(|summary| summary.header)
}

/// Like [`validate`], but also returns what a topic's rules need, so that the records are decoded only once.
///
/// # Errors
/// Returns the first check that fails.
pub fn validate_and_summarize(
    batch: &StampedBatch,
    limits: &Limits,
) -> Result<BatchSummary, BatchError> {
    validate_and_observe(batch, limits, &mut ())
}

/// Like [`validate_and_summarize`], but also shows the records to `observer`.
///
/// # Errors
/// Returns the first check that fails.
pub fn validate_and_observe(
    batch: &StampedBatch,
    limits: &Limits,
    observer: &mut impl RecordObserver,
) -> Result<BatchSummary, BatchError> {
    let header = batch.header();
    let (record_count, last_offset_delta) = (header.record_count, header.last_offset_delta);
    if record_count.checked_sub(1) != Some(last_offset_delta) {
        return Err(BatchError::Counts {
            record_count,
            last_offset_delta,
        });
    }
    if header.has_producer() && (header.producer_epoch.0 < 0 || header.base_sequence.0 < 0) {
        return Err(BatchError::Producer {
            producer_id: header.producer_id.0,
            producer_epoch: header.producer_epoch.0,
            base_sequence: header.base_sequence.0,
        });
    }
    check_size_and_crc(batch, limits)?;

    let compression = header.compression()?;
    let packed = batch.payload();
    compression.read_decompressed(&packed, limits.decompressed_bytes_max, |payload| {
        compression.check_dialect(&packed)?;
        validate_records(header, payload, observer)
    })
}

fn validate_records(
    mut header: BatchHeader,
    payload: &[u8],
    observer: &mut impl RecordObserver,
) -> Result<BatchSummary, BatchError> {
    debug_assert!(header.record_count > 0);
    let mut rest = payload;
    let mut earliest_ms = i64::MAX;
    let mut latest_ms = i64::MIN;
    let mut has_null_key = false;

    for index in 0..header.record_count {
        let fault = |fault| BatchError::Record {
            index: index.unsigned_abs(),
            fault,
        };
        let record =
            read_record(&mut rest, |key, value| observer.header(key, value)).map_err(fault)?;
        if record.offset_delta != index {
            return Err(fault(RecordFault::OffsetDelta {
                found: record.offset_delta,
            }));
        }
        check_header_count(record.header_count)?;

        let at_ms = header
            .base_timestamp_ms
            .wrapping_add(record.timestamp_delta_ms);
        latest_ms = latest_ms.max(at_ms);
        if at_ms != NO_TIMESTAMP {
            earliest_ms = earliest_ms.min(at_ms);
        }
        has_null_key |= record.key.is_none();
        observer.record(record.key, record.value);
    }
    check_end(rest)?;

    if header.timestamp_type() == TimestampType::CreateTime {
        header.max_timestamp_ms = latest_ms;
    }
    Ok(BatchSummary {
        header,
        decompressed_bytes: payload.len(),
        earliest_ms,
        has_null_key,
    })
}

#[inline(always)]
pub(crate) fn check_header_count(count: usize) -> Result<(), BatchError> {
    if count > HEADERS_MAX {
        return Err(BatchError::TooManyHeaders { count });
    }
    Ok(())
}

/// Checks a batch's size and CRC, and returns its decompressed records.
pub(crate) fn open(
    batch: &StampedBatch,
    header: &BatchHeader,
    limits: &Limits,
) -> Result<Bytes, BatchError> {
    check_size_and_crc(batch, limits)?;
    header
        .compression()?
        .decompress(batch.payload(), limits.decompressed_bytes_max)
}

fn check_size_and_crc(batch: &StampedBatch, limits: &Limits) -> Result<(), BatchError> {
    let (size_bytes, limit_bytes) = (batch.size_bytes(), limits.batch_bytes_max);
    if size_bytes > limit_bytes {
        return Err(BatchError::TooLarge {
            size_bytes,
            limit_bytes,
        });
    }
    let (stated, computed) = (batch.stated_crc(), batch.computed_crc());
    if stated != computed {
        return Err(BatchError::Crc { stated, computed });
    }
    Ok(())
}

pub(crate) fn check_end(rest: &[u8]) -> Result<(), BatchError> {
    match rest.len() {
        0 => Ok(()),
        count => Err(BatchError::TrailingBytes { count }),
    }
}
