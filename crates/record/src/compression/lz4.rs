//! LZ4 frame compression, with a structural check of each frame before it is decompressed.
//!
//! The check verifies that the frame is complete up to its end mark. The decoder alone would accept
//! a frame that is cut at a block boundary, and would stop early at an empty block. Each frame gets
//! a new decoder, because a decoder cannot reuse its buffers for smaller blocks. Legacy and
//! skippable frames are rejected, because no Kafka client uses them.

use std::io::Write;

use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::{Fault, read_up_to};

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
/// The flag for blocks that do not refer to earlier blocks.
const FLAG_INDEPENDENT: u8 = 1 << 5;
const FLAG_BLOCK_CHECKSUMS: u8 = 1 << 4;
const FLAG_CONTENT_SIZE: u8 = 1 << 3;
const FLAG_CONTENT_CHECKSUM: u8 = 1 << 2;
const FLAG_DICTIONARY: u8 = 1;
/// The bit in a block's length field that marks the block as uncompressed.
const STORED_BIT: u32 = 1 << 31;
const CHECKSUM_BYTES: usize = 4;

/// Compresses into one frame of independent 64 KiB blocks, which Kafka's Java client can read.
pub(super) fn compress(plain: &[u8]) -> Vec<u8> {
    let frame = FrameInfo::new()
        .block_size(BlockSize::Max64KB)
        .block_mode(BlockMode::Independent);
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
    encoder
        .write_all(plain)
        .expect("writing to memory cannot fail");
    encoder.finish().expect("writing to memory cannot fail")
}

pub(super) fn decompress(packed: &[u8], limit_bytes: usize) -> Result<Vec<u8>, Fault> {
    let mut plain = Vec::new();
    let mut rest = packed;
    while !rest.is_empty() {
        let (mut frame, behind) = split_frame(rest).ok_or(Fault::Invalid)?;
        read_up_to(FrameDecoder::new(&mut frame), &mut plain, limit_bytes)?;
        if !frame.is_empty() {
            return Err(Fault::Invalid);
        }
        rest = behind;
    }
    Ok(plain)
}

/// Whether Kafka's Java client can read this data. It supports only a single frame with independent
/// blocks and no dictionary.
pub(super) fn is_readable_by_java_client(packed: &[u8]) -> bool {
    let flags = packed.get(MAGIC.len()).copied().unwrap_or(0);
    let is_one = split_frame(packed).is_some_and(|(_, behind)| behind.is_empty());
    is_one && flags & (FLAG_INDEPENDENT | FLAG_DICTIONARY) == FLAG_INDEPENDENT
}

/// Splits `bytes` after the first frame. Returns `None` if they do not start with a complete frame.
fn split_frame(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = bytes.strip_prefix(&MAGIC)?;
    let flags = *rest.first()?;
    let has = |flag| flags & flag != 0;
    // Skip the frame descriptor: two bytes of flags and block size, the optional fields, and a
    // checksum byte.
    let content_size = if has(FLAG_CONTENT_SIZE) { 8 } else { 0 };
    let dictionary = if has(FLAG_DICTIONARY) { 4 } else { 0 };
    rest = rest.get(2 + content_size + dictionary + 1..)?;
    let block_checksum = if has(FLAG_BLOCK_CHECKSUMS) {
        CHECKSUM_BYTES
    } else {
        0
    };
    loop {
        let (length, blocks) = rest.split_first_chunk()?;
        let length = u32::from_le_bytes(*length);
        if length == 0 {
            rest = blocks;
            break;
        }
        let length = usize::try_from(length & !STORED_BIT).ok()?;
        rest = blocks.get(length.checked_add(block_checksum)?..)?;
    }
    if has(FLAG_CONTENT_CHECKSUM) {
        rest = rest.get(CHECKSUM_BYTES..)?;
    }
    Some(bytes.split_at(bytes.len() - rest.len()))
}
