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

/// What a query needs to know about one block before it reads it.
pub(crate) struct BlockSummary {
    /// Above all keys of earlier blocks, and not above any key of this block. Empty for the first block.
    pub(crate) separator: Box<[u8]>,
    pub(crate) filter: Box<[u8]>,
    pub(crate) start_bytes: u64,
    pub(crate) len_bytes: u32,
    pub(crate) crc: u32,
}

impl BlockSummary {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.separator);
        put_bytes(out, &self.filter);
        put_number(out, self.len_bytes.into());
        out.extend_from_slice(&self.crc.to_le_bytes());
    }

    /// Decodes the summary of the block at `start_bytes`, and advances `input` only if it is complete.
    pub(crate) fn decode(input: &mut &[u8], start_bytes: u64) -> Option<Self> {
        let mut rest = *input;
        let (separator, filter) = (take_bytes(&mut rest)?, take_bytes(&mut rest)?);
        let len_bytes = u32::try_from(take_number(&mut rest)?).ok()?;
        let (crc, after) = rest.split_first_chunk()?;
        *input = after;
        Some(Self {
            separator: separator.into(),
            filter: filter.into(),
            start_bytes,
            len_bytes,
            crc: u32::from_le_bytes(*crc),
        })
    }

    pub(crate) fn end_bytes(&self) -> u64 {
        self.start_bytes + u64::from(self.len_bytes)
    }
}

/// The footer after a summary of this length and checksum.
pub(crate) fn footer(offsets: &Range<Offset>, summary_bytes: u64, summary_crc: u32) -> Vec<u8> {
    let mut out = FOOTER_START.to_vec();
    out.extend_from_slice(&offsets.start.0.to_le_bytes());
    out.extend_from_slice(&offsets.end.0.to_le_bytes());
    out.extend_from_slice(&summary_bytes.to_le_bytes());
    let crc = crc32c::crc32c_append(summary_crc, &out);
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
