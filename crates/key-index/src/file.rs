//! One immutable key file: its summary in memory, and reads of its blocks.
//!
//! A file is opened for each query instead of staying open, so that an idle index uses no file descriptors.
//!
//! Invariant: a read that finds the file missing or corrupt marks it as damaged.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use floe_env::{OpenMode, Vfs, VfsFile};
use floe_model::Offset;

use crate::IndexError;
use crate::block::BlockReader;
use crate::filter::{self, KeyHash};
use crate::summary::{self, BlockSummary, FOOTER_BYTES};

/// The sorted keys of the records in an offset range, each with the position of its newest record in that range.
pub(crate) struct KeyFile {
    pub(crate) path: PathBuf,
    pub(crate) offsets: Range<Offset>,
    pub(crate) size_bytes: u64,
    pub(crate) memory_bytes: usize,
    blocks: Vec<BlockSummary>,
    is_damaged: AtomicBool,
}

impl KeyFile {
    pub(crate) fn new(
        path: PathBuf,
        offsets: Range<Offset>,
        blocks: Vec<BlockSummary>,
        size_bytes: u64,
    ) -> Self {
        let memory_of = |block: &BlockSummary| {
            size_of::<BlockSummary>() + block.separator.len() + block.filter.len()
        };
        Self {
            path,
            offsets,
            size_bytes,
            memory_bytes: blocks.iter().map(memory_of).sum(),
            blocks,
            is_damaged: AtomicBool::new(false),
        }
    }

    /// Reads the summary of a file. The blocks are verified only when they are read.
    pub(crate) fn load(
        vfs: &dyn Vfs,
        path: PathBuf,
        offsets: Range<Offset>,
    ) -> Result<Self, IndexError> {
        let handle = vfs.open(&path, OpenMode::READ);
        let handle = handle.map_err(IndexError::io(&path))?;
        let size_bytes = handle.len_bytes().map_err(IndexError::io(&path))?;
        match read_summary(&*handle, size_bytes, &offsets) {
            Some(blocks) => Ok(Self::new(path, offsets, blocks, size_bytes)),
            None => Err(IndexError::Damaged { path }),
        }
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_damaged(&self) -> IndexError {
        self.is_damaged.store(true, Ordering::Relaxed);
        let path = self.path.clone();
        IndexError::Damaged { path }
    }

    pub(crate) fn open(&self, vfs: &dyn Vfs) -> Result<Arc<dyn VfsFile>, IndexError> {
        let opened = vfs.open(&self.path, OpenMode::READ);
        opened.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => self.mark_damaged(),
            _ => IndexError::io(&self.path)(error),
        })
    }

    /// The number of the only block that can contain `key`.
    pub(crate) fn block_of(&self, key: &[u8]) -> usize {
        let following = self
            .blocks
            .partition_point(|block| *block.separator <= *key);
        following.saturating_sub(1)
    }

    /// Like `block_of`, but `None` if the block's filter rules the key out.
    pub(crate) fn candidate_block(&self, key: &[u8], hash: KeyHash) -> Option<usize> {
        let number = self.block_of(key);
        filter::may_contain(&self.blocks.get(number)?.filter, hash).then_some(number)
    }

    /// Reads and verifies a block. Returns `None` after the last block.
    pub(crate) fn read_block(
        &self,
        handle: &dyn VfsFile,
        number: usize,
    ) -> Result<Option<BlockReader>, IndexError> {
        let Some(block) = self.blocks.get(number) else {
            return Ok(None);
        };
        match read_exactly(handle, block.start_bytes, block.len_bytes.into()) {
            Some(bytes) if crc32c::crc32c(&bytes) == block.crc => Ok(Some(BlockReader::new(bytes))),
            Some(_) | None => Err(self.mark_damaged()),
        }
    }
}

fn read_summary(
    handle: &dyn VfsFile,
    size_bytes: u64,
    offsets: &Range<Offset>,
) -> Option<Vec<BlockSummary>> {
    let footer_start = size_bytes.checked_sub(FOOTER_BYTES as u64)?;
    let footer = read_exactly(handle, footer_start, FOOTER_BYTES as u64)?;
    let summary_bytes = summary::summary_bytes(footer.first_chunk()?, offsets)?;
    let blocks_bytes = footer_start.checked_sub(summary_bytes)?;
    let ending = read_exactly(handle, blocks_bytes, size_bytes - blocks_bytes)?;
    summary::decode(&ending, blocks_bytes)
}

/// A read error counts as damage, because rebuilding the file also cures a bad sector.
fn read_exactly(handle: &dyn VfsFile, start_bytes: u64, len_bytes: u64) -> Option<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(len_bytes).ok()?];
    let read_bytes = handle.read_at(&mut bytes, start_bytes).ok()?;
    (read_bytes == bytes.len()).then_some(bytes)
}
