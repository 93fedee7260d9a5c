//! The layout of a frame with checksums, which nodes use between each other without TLS.
//!
//! TCP's own checksum is weak, and does not cover the memory of a relay or a network card. All numbers are big-endian
//! u32, and both checksums are CRC-32C.
//!
//! | part | content |
//! |---|---|
//! | header | the size of the body, the number of exempt ranges, and a checksum of these two |
//! | body | the message |
//! | trailer | the position and size of each exempt range, and a checksum of the body without them and of this list |
//!
//! Invariants:
//! - A size is verified before it is used, so a corrupt one cannot make the receiver wait for bytes that never come.
//! - Only the bodies of large record batches are exempt. The frame's checksum covers their own CRCs, which the follower
//!   verifies anyway, so neither side reads these bytes a second time.

use bytes::{Buf as _, BufMut as _, BytesMut};
use crc32c::{crc32c, crc32c_append};

use super::{FrameError, FrameSize};
use crate::splice::{SPLICE_BYTES_MIN, Splice};

pub(super) const HEADER_BYTES: usize = 12;
const CRC_BYTES: usize = 4;
const RANGE_BYTES: usize = 8;

/// Completes the header at `start`, which already holds the size of the body, and appends the trailer. The splices
/// become the exempt ranges.
pub(super) fn finish(out: &mut BytesMut, start: usize, splices: &[Splice]) {
    // The size of the body fits a u32, so the casts below lose nothing.
    let body_at = start + HEADER_BYTES;
    let (sizes, crc) = out[start..body_at].split_at_mut(HEADER_BYTES - CRC_BYTES);
    sizes[super::LENGTH_BYTES..].copy_from_slice(&(splices.len() as u32).to_be_bytes());
    crc.copy_from_slice(&crc32c(sizes).to_be_bytes());

    let mut spliced_bytes = 0;
    for splice in splices {
        out.put_u32((splice.at - body_at + spliced_bytes) as u32);
        out.put_u32(splice.bytes.len() as u32);
        spliced_bytes += splice.bytes.len();
    }

    let crc = crc32c(&out[body_at..]);
    out.put_u32(crc);
}

/// Verifies and decodes a header of [`HEADER_BYTES`].
pub(super) fn read_header(mut header: &[u8]) -> Result<FrameSize, FrameError> {
    let computed_crc = crc32c(&header[..HEADER_BYTES - CRC_BYTES]);
    let body_bytes = header.get_u32() as usize;
    let range_count = header.get_u32() as usize;

    if header.get_u32() != computed_crc || range_count > body_bytes / SPLICE_BYTES_MIN {
        return Err(FrameError::Corrupt);
    }

    Ok(FrameSize {
        body_bytes,
        trailer_bytes: range_count * RANGE_BYTES + CRC_BYTES,
    })
}

/// Whether `body` matches the checksum in `trailer`, whose size comes from [`read_header`].
pub(super) fn is_intact(body: &[u8], trailer: &[u8]) -> bool {
    let (ranges, mut stated_crc) = trailer.split_at(trailer.len() - CRC_BYTES);
    checksum(body, ranges) == Some(stated_crc.get_u32())
}

/// Returns `None` unless the ranges are in order and within the body.
fn checksum(body: &[u8], ranges: &[u8]) -> Option<u32> {
    let mut crc = 0;
    let mut position = 0;
    let mut unread = ranges;

    while unread.has_remaining() {
        let exempt_at = unread.get_u32() as usize;
        let exempt_bytes = unread.get_u32() as usize;
        crc = crc32c_append(crc, body.get(position..exempt_at)?);
        position = exempt_at.checked_add(exempt_bytes)?;
    }

    crc = crc32c_append(crc, body.get(position..)?);
    Some(crc32c_append(crc, ranges))
}
