//! The file format of a compacted segment. The functions block.
//!
//! The file holds *blocks* of whole Kafka batches in offset order, then the block index, then a trailer. Integers
//! outside the batches are little-endian.
//!
//! - Index, per block: next_offset i64 | max_timestamp_ms i64 | len u32 | crc32c u32 of the block.
//! - Trailer, 40 bytes: magic "FCMP" u32 | version u16 | reserved u16 | group u64 | base_offset i64 | next_offset i64
//!   | block_count u32 | crc32c u32 of the index and of the trailer's bytes 0..36.
//!
//! Invariant: every byte is covered by a checksum, and no batch is returned from a block that fails it.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use floe_env::VfsFile;
use floe_model::{Offset, RaftGroupId};
use floe_record::StampedBatch;

use crate::Damage;
use crate::segment::file_access::FileAccess;

const MAGIC: u32 = u32::from_le_bytes(*b"FCMP");
const VERSION: u16 = 1;
const EXTENSION: &str = ".compacted";
const INDEX_ENTRY_BYTES: u64 = 24;
const TRAILER_BYTES: u64 = 40;
/// A block ends with the first batch that makes it this large. A read of one record reads one block.
pub(super) const BLOCK_BYTES: usize = 32 << 10;
/// The bytes of a batch that its length field does not count.
const BATCH_LENGTH_END: usize = 12;

/// The reason why a compacted segment could not be read.
#[derive(Debug)]
pub(crate) enum FileError {
    Io(io::Error),
    Damage(Damage),
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::Damage(Damage::Missing),
            _ => Self::Io(error),
        }
    }
}

/// The name of the segment file with the number `id`.
pub(crate) fn file_name(id: u64) -> String {
    format!("{id:020}{EXTENSION}")
}

/// Reads a name that [`file_name`] made.
pub(super) fn parse_name(name: &str) -> Option<u64> {
    let id = name.strip_suffix(EXTENSION)?.parse().ok()?;
    (file_name(id) == name).then_some(id)
}

/// The index entry of one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    /// The offset after the block's last batch.
    pub(super) next_offset: Offset,
    /// The largest record timestamp, or `i64::MIN` if the block has no records.
    pub(super) max_timestamp_ms: i64,
    pub(super) position: u64,
    pub(super) len_bytes: u32,
    pub(super) crc: u32,
}

/// Encodes the index and the trailer of a segment that covers `offsets`.
pub(super) fn encode_footer(
    group: RaftGroupId,
    offsets: &Range<Offset>,
    blocks: &[Block],
) -> Vec<u8> {
    let mut out = Vec::new();
    for block in blocks {
        out.put_i64_le(block.next_offset.0);
        out.put_i64_le(block.max_timestamp_ms);
        out.put_u32_le(block.len_bytes);
        out.put_u32_le(block.crc);
    }
    out.put_u32_le(MAGIC);
    out.put_u16_le(VERSION);
    out.put_u16_le(0);
    out.put_u64_le(group.0);
    out.put_i64_le(offsets.start.0);
    out.put_i64_le(offsets.end.0);
    out.put_u32_le(u32::try_from(blocks.len()).unwrap_or(u32::MAX));
    out.put_u32_le(crc32c::crc32c(&out));
    out
}

/// An open segment file with its block index.
pub(crate) struct SegmentFile {
    file: Arc<dyn VfsFile>,
    pub(super) offsets: Range<Offset>,
    pub(crate) blocks: Vec<Block>,
}

impl SegmentFile {
    /// Reads and verifies the index of a segment of `group`.
    pub(crate) fn load(file: Arc<dyn VfsFile>, group: RaftGroupId) -> Result<Self, FileError> {
        let len_bytes = file.len_bytes()?;
        let position = len_bytes.saturating_sub(TRAILER_BYTES);
        let damage = || FileError::Damage(Damage::Checksum { position });
        let trailer = read_exactly(&*file, position, TRAILER_BYTES)?;
        let mut fields = &trailer[..];
        let (magic, version) = (fields.get_u32_le(), fields.get_u16_le());
        fields.advance(2);
        let found = RaftGroupId(fields.get_u64_le());
        let offsets = Offset(fields.get_i64_le())..Offset(fields.get_i64_le());
        let index_bytes = u64::from(fields.get_u32_le()) * INDEX_ENTRY_BYTES;
        let is_ours = magic == MAGIC && version == VERSION && found == group;
        let index_at = position.checked_sub(index_bytes).filter(|_| is_ours);
        let index_at = index_at.ok_or_else(damage)?;
        let index = read_exactly(&*file, index_at, index_bytes)?;
        let crc = crc32c::crc32c_append(crc32c::crc32c(&index), &trailer[..trailer.len() - 4]);
        if fields.get_u32_le() != crc {
            return Err(damage());
        }
        let (mut blocks, mut end) = (Vec::new(), 0);
        for entry in index.as_chunks::<{ INDEX_ENTRY_BYTES as usize }>().0 {
            let mut entry = &entry[..];
            let block = Block {
                next_offset: Offset(entry.get_i64_le()),
                max_timestamp_ms: entry.get_i64_le(),
                position: end,
                len_bytes: entry.get_u32_le(),
                crc: entry.get_u32_le(),
            };
            end += u64::from(block.len_bytes);
            blocks.push(block);
        }
        match end == index_at {
            true => Ok(Self {
                file,
                offsets,
                blocks,
            }),
            false => Err(damage()),
        }
    }

    /// Calls `visit` with each batch of one block and with its position in the file.
    pub(crate) fn visit(
        &self,
        block: &Block,
        visit: impl FnMut(StampedBatch, u64),
    ) -> Result<(), FileError> {
        let bytes = read_exactly(&*self.file, block.position, block.len_bytes.into())?;
        visit_block(block, bytes, visit)
    }

    /// The batches of one block.
    pub(super) fn batches(&self, block: &Block) -> Result<Vec<StampedBatch>, FileError> {
        let mut batches = Vec::new();
        self.visit(block, |batch, _| batches.push(batch))?;
        Ok(batches)
    }

    /// Reads the batches that end after `from` and at or before `upto`, up to `max_bytes`. The first batch is exempt
    /// from the limit.
    pub(super) fn fetch(
        &self,
        from: Offset,
        max_bytes: usize,
        upto: Offset,
    ) -> Result<Vec<StampedBatch>, FileError> {
        self.fetch_with(&mut FileAccess::unrestricted(), from, max_bytes, upto)
    }

    /// Like [`fetch`](Self::fetch), in a step that `access` may interrupt. It makes one read, of whole blocks.
    pub(super) fn fetch_with(
        &self,
        access: &mut FileAccess,
        from: Offset,
        max_bytes: usize,
        upto: Offset,
    ) -> Result<Vec<StampedBatch>, FileError> {
        let blocks = self.blocks_for(from, max_bytes, upto);
        let Some(position) = blocks.first().map(|first| first.position) else {
            return Ok(Vec::new());
        };

        let len_bytes: usize = blocks.iter().map(|one| one.len_bytes as usize).sum();
        let mut rest = Bytes::from(access.read(&*self.file, len_bytes, position)?);
        if rest.len() < len_bytes {
            return Err(FileError::Damage(Damage::Checksum { position }));
        }

        let (mut out, mut bytes) = (Vec::new(), 0);
        for block in blocks {
            visit_block(
                block,
                rest.split_to(block.len_bytes as usize),
                |batch, _| {
                    if batch.next_offset() > from && batch.next_offset() <= upto {
                        bytes += batch.size_bytes();
                        if bytes <= max_bytes || out.is_empty() {
                            out.push(batch);
                        }
                    }
                },
            )?;
        }
        Ok(out)
    }

    /// The first block that ends after `from`, and those after it that begin before `upto` and fit into `max_bytes`.
    pub(super) fn blocks_for(&self, from: Offset, max_bytes: usize, upto: Offset) -> &[Block] {
        let skipped = self.blocks.partition_point(|one| one.next_offset <= from);
        let rest = &self.blocks[skipped..];
        let Some(first) = rest.first() else {
            return rest;
        };

        let end = first.position.saturating_add(max_bytes as u64);
        let fitting = rest.partition_point(|one| one.position + u64::from(one.len_bytes) <= end);
        let wanted = rest.partition_point(|one| one.next_offset < upto) + 1;
        &rest[..fitting.min(wanted).max(1)]
    }

    /// Reads bytes of the file without verifying them.
    pub(super) fn raw(&self, position: u64, len_bytes: u64) -> Result<Bytes, FileError> {
        read_exactly(&*self.file, position, len_bytes)
    }
}

/// Verifies the `bytes` of a block, and calls `visit` with each batch and with its position in the file.
fn visit_block(
    block: &Block,
    bytes: Bytes,
    mut visit: impl FnMut(StampedBatch, u64),
) -> Result<(), FileError> {
    let mut position = block.position;
    let damage = |position| FileError::Damage(Damage::Checksum { position });
    if crc32c::crc32c(&bytes) != block.crc {
        return Err(damage(position));
    }

    for batch in split_batches(bytes) {
        let batch = batch.ok_or_else(|| damage(position))?;
        let size_bytes = batch.size_bytes();
        visit(batch, position);
        position += size_bytes as u64;
    }
    Ok(())
}

/// The bytes at the end of a file of `len_bytes` that hold its index and trailer, if all blocks have the usual size.
pub(super) fn footer_of(len_bytes: u64) -> Range<u64> {
    let index_bytes = len_bytes.div_ceil(BLOCK_BYTES as u64) * INDEX_ENTRY_BYTES;
    len_bytes.saturating_sub(index_bytes + TRAILER_BYTES)..len_bytes
}

/// Splits `bytes` into batches. A malformed batch is `None`.
pub(super) fn split_batches(mut bytes: Bytes) -> impl Iterator<Item = Option<StampedBatch>> {
    std::iter::from_fn(move || {
        let mut rest = Some(std::mem::take(&mut bytes)).filter(|rest| !rest.is_empty())?;
        let length = rest
            .get(8..BATCH_LENGTH_END)
            .map(|mut field| field.get_u32());
        let size_bytes = length.map(|length| length as usize + BATCH_LENGTH_END);
        let Some(size_bytes) = size_bytes.filter(|size_bytes| *size_bytes <= rest.len()) else {
            return Some(None);
        };
        let batch = StampedBatch::split(rest.split_to(size_bytes)).ok();
        bytes = rest;
        Some(batch)
    })
}

fn read_exactly(file: &dyn VfsFile, position: u64, len_bytes: u64) -> Result<Bytes, FileError> {
    let mut bytes = vec![0; usize::try_from(len_bytes).map_err(io::Error::other)?];
    match file.read_at(&mut bytes, position)? == bytes.len() {
        true => Ok(bytes.into()),
        false => Err(FileError::Damage(Damage::Checksum { position })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let block = Block {
            next_offset: Offset(9),
            max_timestamp_ms: 258,
            position: 0,
            len_bytes: 70,
            crc: 0xaabb_ccdd,
        };
        let bytes = encode_footer(RaftGroupId(1000), &(Offset(2)..Offset(10)), &[block]);
        let expected = "0900000000000000020100000000000046000000ddccbbaa\
                        46434d5001000000e80300000000000002000000000000000a0000000000000001000000";
        assert_eq!(floe_model::to_hex(&bytes[..60]), expected);
        assert_eq!(bytes[60..], crc32c::crc32c(&bytes[..60]).to_le_bytes());
        assert_eq!(file_name(12), "00000000000000000012.compacted");
        assert_eq!(parse_name(&file_name(12)), Some(12));
        assert_eq!(parse_name("12.compacted"), None);
    }
}
