//! The LZ4 frame format, around the block decoder of `lz4_flex`.
//!
//! The library's frame decoder zeroes a buffer of the declared block size, which is 4 MiB with franz-go, and copies
//! both its input and its output. Here, each block is decoded straight from the batch into the output.
//!
//! Invariants:
//! - A frame must be complete up to its end mark, and every checksum and size in it is verified.
//! - Empty blocks, dictionaries, and legacy and skippable frames are rejected, because not every Kafka client reads them.

use std::io::Write;

use bytes::Buf as _;
use lz4_flex::block::{DecompressError, decompress_into, decompress_into_with_dict};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::{Fault, Output, RETAINED_BYTES_MAX};

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
/// The flag for blocks that do not refer to earlier blocks.
const FLAG_INDEPENDENT: u8 = 1 << 5;
const FLAG_BLOCK_CHECKSUMS: u8 = 1 << 4;
const FLAG_CONTENT_SIZE: u8 = 1 << 3;
const FLAG_CONTENT_CHECKSUM: u8 = 1 << 2;
/// The bits of the version, the reserved bit and the flag for a dictionary.
const FIXED_FLAGS_MASK: u8 = 0b1100_0011;
const FIXED_FLAGS: u8 = 0b0100_0000;
/// The bit in a block's length field that marks the block as uncompressed.
const STORED_BIT: u32 = 1 << 31;
/// The compression ratio for which a block gets space at first. Zeroing too much is cheaper than decoding twice.
const EXPECTED_RATIO: usize = 8;

/// Compresses into one frame of independent 64 KiB blocks, which Kafka's Java client can read.
pub(super) fn compress(plain: &[u8]) -> Vec<u8> {
    let frame = FrameInfo::new()
        .block_size(BlockSize::Max64KB)
        .block_mode(BlockMode::Independent);
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
    encoder
        .write_all(plain)
        .expect("writing to memory cannot fail");

    // Otherwise the library adds the content's size to a frame with one block, which Kafka's own frames do not have.
    encoder.flush().expect("writing to memory cannot fail");
    encoder.finish().expect("writing to memory cannot fail")
}

pub(super) fn decompress(mut packed: &[u8], output: &mut Output) -> Result<(), Fault> {
    while !packed.is_empty() {
        let frame = Frame::read_header(&mut packed).ok_or(Fault::Invalid)?;
        frame.decompress(&mut packed, output)?;
    }
    Ok(())
}

/// Whether Kafka's Java client can read this data. It supports only a single frame with independent
/// blocks and no dictionary.
pub(super) fn is_readable_by_java_client(mut packed: &[u8]) -> bool {
    let Some(frame) = Frame::read_header(&mut packed) else {
        return false;
    };

    frame.has(FLAG_INDEPENDENT) && frame.skip(&mut packed).is_ok() && packed.is_empty()
}

/// Copies the data, with the right checksum in the header of its first frame. Returns `None` if it has no header.
pub(crate) fn with_header_checksum(packed: &[u8]) -> Option<Vec<u8>> {
    let descriptor = packed.strip_prefix(&MAGIC)?;
    let has_size = descriptor.first()? & FLAG_CONTENT_SIZE != 0;
    let descriptor = descriptor.get(..if has_size { 10 } else { 2 })?;

    let mut corrected = packed.to_vec();
    *corrected.get_mut(MAGIC.len() + descriptor.len())? = header_checksum(descriptor);
    Some(corrected)
}

fn header_checksum(descriptor: &[u8]) -> u8 {
    XxHash32::oneshot(0, descriptor).to_le_bytes()[1]
}

/// What the header of a frame declares.
struct Frame {
    flags: u8,
    block_bytes_max: usize,
    content_bytes: Option<u64>,
}

struct Block<'a> {
    data: &'a [u8],
    is_stored: bool,
    checksum: Option<u32>,
}

impl Frame {
    fn read_header(input: &mut &[u8]) -> Option<Self> {
        let descriptor = input.strip_prefix(&MAGIC)?;
        *input = descriptor;

        let flags = input.try_get_u8().ok()?;
        let block_bytes_max = match input.try_get_u8().ok()? {
            0x40 => 64 << 10,
            0x50 => 256 << 10,
            0x60 => 1 << 20,
            0x70 => 4 << 20,
            _ => return None,
        };
        let content_bytes = match flags & FLAG_CONTENT_SIZE {
            0 => None,
            _ => Some(input.try_get_u64_le().ok()?),
        };

        let expected = header_checksum(&descriptor[..descriptor.len() - input.len()]);
        let checksum = input.try_get_u8().ok()?;
        if checksum != expected || flags & FIXED_FLAGS_MASK != FIXED_FLAGS {
            return None;
        }

        Some(Self {
            flags,
            block_bytes_max,
            content_bytes,
        })
    }

    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Returns `None` at the end mark.
    fn read_block<'a>(&self, input: &mut &'a [u8]) -> Result<Option<Block<'a>>, Fault> {
        let length = input.try_get_u32_le().map_err(|_| Fault::Invalid)?;
        if length == 0 {
            return Ok(None);
        }

        let size_bytes = (length & !STORED_BIT) as usize;
        if size_bytes > self.block_bytes_max {
            return Err(Fault::Invalid);
        }

        Ok(Some(Block {
            data: input.split_off(..size_bytes).ok_or(Fault::Invalid)?,
            is_stored: length & STORED_BIT != 0,
            checksum: self.read_checksum(FLAG_BLOCK_CHECKSUMS, input)?,
        }))
    }

    fn read_checksum(&self, flag: u8, input: &mut &[u8]) -> Result<Option<u32>, Fault> {
        if !self.has(flag) {
            return Ok(None);
        }
        input.try_get_u32_le().map(Some).map_err(|_| Fault::Invalid)
    }

    fn skip(&self, input: &mut &[u8]) -> Result<(), Fault> {
        while self.read_block(input)?.is_some() {}
        self.read_checksum(FLAG_CONTENT_CHECKSUM, input).map(drop)
    }

    fn decompress(&self, input: &mut &[u8], output: &mut Output) -> Result<(), Fault> {
        let frame_start = output.written().len();

        while let Some(block) = self.read_block(input)? {
            verify(block.data, block.checksum)?;

            let block_start = output.written().len();
            if block.is_stored {
                output.append(block.data.len())?.copy_from_slice(block.data);
            } else {
                self.decompress_block(block.data, frame_start, output)?;
            }
            if output.written().len() == block_start {
                return Err(Fault::Invalid);
            }
        }

        let content = &output.written()[frame_start..];
        if self
            .content_bytes
            .is_some_and(|declared| declared != content.len() as u64)
        {
            return Err(Fault::Invalid);
        }
        verify(content, self.read_checksum(FLAG_CONTENT_CHECKSUM, input)?)
    }

    fn decompress_block(
        &self,
        block: &[u8],
        frame_start: usize,
        output: &mut Output,
    ) -> Result<(), Fault> {
        // A generous estimate alone must not make the buffer too large to keep.
        let estimated_bytes = RETAINED_BYTES_MAX.min(block.len() * EXPECTED_RATIO);
        // After a full block, the next one is probably full too.
        let earlier_bytes = output.written().len() - frame_start;
        let expected_bytes = earlier_bytes.max(estimated_bytes).max(block.len());

        output.append_with_retries(expected_bytes.min(self.block_bytes_max), |space| {
            let free_bytes = space.free.len().min(self.block_bytes_max);
            let free = &mut space.free[..free_bytes];
            let decoded = if self.has(FLAG_INDEPENDENT) {
                decompress_into(block, free)
            } else {
                decompress_into_with_dict(block, free, &space.written[frame_start..])
            };

            decoded.map_err(|error| match error {
                DecompressError::OutputTooSmall { .. } if free_bytes < self.block_bytes_max => {
                    Fault::TooLarge
                }
                _ => Fault::Invalid,
            })
        })
    }
}

fn verify(data: &[u8], checksum: Option<u32>) -> Result<(), Fault> {
    if checksum.is_some_and(|stated| stated != XxHash32::oneshot(0, data)) {
        return Err(Fault::Invalid);
    }
    Ok(())
}
