//! A block is the part of an object that is downloaded at once. It holds whole, unchanged Kafka record batches.

use std::ops::Range;

use bytes::Bytes;
use floe_model::Offset;
use floe_record::StampedBatch;

use crate::FormatError;

/// The base offset and the length, which the length does not include.
const BATCH_HEAD_BYTES: usize = 12;
const LAST_OFFSET_DELTA: Range<usize> = 23..27;

/// One block in the index of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockInfo {
    /// The offset after its last batch.
    pub next_offset: Offset,
    /// The largest timestamp of its records.
    pub max_timestamp_ms: i64,
    /// Its size.
    pub size_bytes: u32,
    pub(crate) crc: u32,
}

impl BlockInfo {
    /// Checks that `bytes` are this block.
    ///
    /// # Errors
    /// The size or the checksum differs.
    pub fn verify(&self, bytes: &[u8]) -> Result<(), FormatError> {
        if bytes.len() != self.size_bytes as usize {
            return Err(FormatError::Malformed);
        }
        if crc32c::crc32c(bytes) != self.crc {
            return Err(FormatError::Checksum);
        }
        Ok(())
    }
}

/// Copies up to `max_bytes` of batches, but at least one, starting with the first that ends after `from`. The copy does
/// not keep the block in memory while a slow consumer receives it.
///
/// # Errors
/// The block does not consist of batches.
pub fn batches_in(
    block: &[u8],
    from: Offset,
    max_bytes: usize,
) -> Result<Vec<StampedBatch>, FormatError> {
    // The selected batches are `block[start..end]`.
    let mut start = 0;
    let mut end = 0;
    let mut sizes = Vec::new();
    while end < block.len() {
        let (size, last_offset) = extent_of(&block[end..]).ok_or(FormatError::Malformed)?;
        if sizes.is_empty() && last_offset < from {
            start += size;
        } else if sizes.is_empty() || end + size - start <= max_bytes {
            sizes.push(size);
        } else {
            break;
        }
        end += size;
    }

    let mut copy = Bytes::copy_from_slice(&block[start..end]);
    let split = |size| StampedBatch::split(copy.split_to(size)).map_err(|_| FormatError::Malformed);
    sizes.into_iter().map(split).collect()
}

/// The size and the last offset of the first batch.
fn extent_of(bytes: &[u8]) -> Option<(usize, Offset)> {
    let base = i64::from_be_bytes(*bytes.first_chunk()?);
    let length = u32::from_be_bytes(bytes.get(8..BATCH_HEAD_BYTES)?.try_into().ok()?);
    let batch = bytes.get(..BATCH_HEAD_BYTES.checked_add(length as usize)?)?;

    let delta = i32::from_be_bytes(batch.get(LAST_OFFSET_DELTA)?.try_into().ok()?);
    Some((batch.len(), Offset(base.checked_add(delta.into())?)))
}
