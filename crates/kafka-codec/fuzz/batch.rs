//! What must hold of the decoder of record batches for any bytes whatsoever.
//!
//! The input is all of a batch that its checksum covers. Length and checksum are made to fit it, or
//! damage would be refused before it reaches the records. The memory for validating and reading a batch must not
//! depend on its numbers of records and headers.

use bytes::Bytes;
use floe_record::{BATCH_PREFIX_BYTES, BatchRecords, Limits, StampedBatch, validate};

use crate::memory;

pub(crate) const LIMITS: Limits = Limits {
    batch_bytes_max: 1 << 20,
    decompressed_bytes_max: 4 << 20,
};
/// The payload in a vector that is doubling, and the buffers of a decompressor.
pub(crate) const MEMORY_BYTES_MAX: usize = 5 * LIMITS.decompressed_bytes_max;

/// Bytes that the length field does not count.
const UNCOUNTED_BYTES: usize = 12;

/// Gives `body` to the decoder; whether its records can be read. Panics on a violation.
pub(crate) fn run(body: &[u8]) -> bool {
    let length = (BATCH_PREFIX_BYTES - UNCOUNTED_BYTES + body.len()) as u32;
    let mut prefix = [0; BATCH_PREFIX_BYTES];
    prefix[8..12].copy_from_slice(&length.to_be_bytes());
    prefix[16] = 2;
    let Ok(batch) = StampedBatch::from_parts(prefix, Bytes::copy_from_slice(body)) else {
        return false;
    };
    // Writes the checksum.
    let batch = batch.with_max_timestamp(batch.header().max_timestamp_ms);

    let counting = || BatchRecords::open(&batch, &LIMITS).map(Iterator::count);
    let read = memory::within(MEMORY_BYTES_MAX, counting);
    if let Ok(header) = memory::within(MEMORY_BYTES_MAX, || validate(&batch, &LIMITS)) {
        assert_eq!(read, Ok(header.record_count as usize));
    }
    read.is_ok()
}
