//! Encodes and decodes the end of a key file: the summary of its blocks, and the footer.
//!
//! For each block, the summary has its separator, its Bloom filter, its length and its CRC-32C. The footer is
//! little-endian: magic "FKEY" u32, version u16, reserved u16, from i64, to i64, summary_len u64, and the CRC-32C
//! of the summary and of the preceding footer bytes.
//!
//! Invariant: the footer's checksum covers the checksums of all blocks. A file that was written only in part is
//! therefore detected, in whatever order its pages reached the disk.

use std::ops::Range;

use floe_model::Offset;

use crate::block::{put_bytes, put_number, take_bytes, take_number};

/// The magic number, the version and the reserved bytes.
const FOOTER_START: [u8; 8] = *b"FKEY\x01\0\0\0";
pub(crate) const FOOTER_BYTES: usize = 36;

/// What is kept in memory about one block.
pub(crate) struct BlockSummary {
    /// Above all keys of earlier blocks, and not above any key of this block. Empty for the first block.
    pub(crate) separator: Box<[u8]>,
    pub(crate) filter: Box<[u8]>,
    pub(crate) start_bytes: u64,
    pub(crate) len_bytes: u32,
    pub(crate) crc: u32,
}

/// The bytes that follow the last block.
pub(crate) fn encode(blocks: &[BlockSummary], offsets: &Range<Offset>) -> Vec<u8> {
    let mut out = Vec::new();
    for block in blocks {
        put_bytes(&mut out, &block.separator);
        put_bytes(&mut out, &block.filter);
        put_number(&mut out, block.len_bytes.into());
        out.extend_from_slice(&block.crc.to_le_bytes());
    }
    let summary_bytes = out.len() as u64;
    out.extend_from_slice(&FOOTER_START);
    out.extend_from_slice(&offsets.start.0.to_le_bytes());
    out.extend_from_slice(&offsets.end.0.to_le_bytes());
    out.extend_from_slice(&summary_bytes.to_le_bytes());
    let crc = crc32c::crc32c(&out);
    out.extend_from_slice(&crc.to_le_bytes());
    out
}

/// The length of the summary, if this is the footer of a file that covers `offsets`.
pub(crate) fn summary_bytes(footer: &[u8; FOOTER_BYTES], offsets: &Range<Offset>) -> Option<u64> {
    let rest = footer.strip_prefix(&FOOTER_START)?;
    let rest = rest.strip_prefix(&offsets.start.0.to_le_bytes())?;
    let rest = rest.strip_prefix(&offsets.end.0.to_le_bytes())?;
    Some(u64::from_le_bytes(*rest.first_chunk()?))
}

/// Decodes the summary and the footer of a file whose blocks have `blocks_bytes` in total.
pub(crate) fn decode(bytes: &[u8], blocks_bytes: u64) -> Option<Vec<BlockSummary>> {
    let (covered, crc) = bytes.split_last_chunk()?;
    if crc32c::crc32c(covered) != u32::from_le_bytes(*crc) {
        return None;
    }
    let mut rest = &bytes[..bytes.len().checked_sub(FOOTER_BYTES)?];
    let (mut blocks, mut start_bytes) = (Vec::new(), 0);
    while !rest.is_empty() {
        let separator = take_bytes(&mut rest)?.into();
        let filter = take_bytes(&mut rest)?.into();
        let len_bytes = u32::try_from(take_number(&mut rest)?).ok()?;
        let (crc, after) = rest.split_first_chunk()?;
        rest = after;
        blocks.push(BlockSummary {
            separator,
            filter,
            start_bytes,
            len_bytes,
            crc: u32::from_le_bytes(*crc),
        });
        start_bytes += u64::from(len_bytes);
    }
    blocks.shrink_to_fit();
    (start_bytes == blocks_bytes).then_some(blocks)
}
