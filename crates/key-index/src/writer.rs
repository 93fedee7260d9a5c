//! Writes a key file from entries in ascending key order.
//!
//! Invariants:
//! - The writer buffers only the summary and a bounded number of blocks, whatever the size of the file.
//! - A writer that is dropped before it has finished removes its file.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use floe_env::{OpenMode, Vfs, VfsFile};
use floe_model::Offset;

use crate::block::{put_entry, shared_bytes};
use crate::directory::Directory;
use crate::file::KeyFile;
use crate::filter::{self, KeyHash};
use crate::summary::{self, BlockSummary};
use crate::{IndexError, Position};

/// A block ends with the entry that reaches this size.
const BLOCK_BYTES: usize = 4 << 10;
/// Finished blocks are written once they reach this size together.
const WRITE_BYTES: usize = 256 << 10;

pub(crate) struct FileWriter {
    vfs: Arc<dyn Vfs>,
    path: PathBuf,
    handle: Arc<dyn VfsFile>,
    offsets: Range<Offset>,
    blocks: Vec<BlockSummary>,
    written_bytes: u64,
    /// Finished blocks that are not written yet.
    unwritten: Vec<u8>,
    block: Vec<u8>,
    separator: Box<[u8]>,
    hashes: Vec<KeyHash>,
    last_key: Vec<u8>,
    is_finished: bool,
}

impl FileWriter {
    pub(crate) fn create(dir: &Directory, offsets: Range<Offset>) -> Result<Self, IndexError> {
        let (vfs, path) = (Arc::clone(&dir.vfs), dir.path_of(&offsets));
        let created = vfs.create_dir_all(&dir.path);
        let handle = created.and_then(|()| vfs.open(&path, OpenMode::CREATE));
        let handle = handle.map_err(IndexError::io(&path))?;
        handle.set_len(0).map_err(IndexError::io(&path))?;
        Ok(Self {
            vfs,
            path,
            handle,
            offsets,
            blocks: Vec::new(),
            written_bytes: 0,
            unwritten: Vec::new(),
            block: Vec::new(),
            separator: Box::default(),
            hashes: Vec::new(),
            last_key: Vec::new(),
            is_finished: false,
        })
    }

    /// Adds an entry. Its key must be greater than the previous one.
    pub(crate) fn push(&mut self, key: &[u8], position: Position) -> Result<(), IndexError> {
        let mut shared = shared_bytes(&self.last_key, key);
        if self.block.is_empty() {
            if !self.blocks.is_empty() {
                self.separator = key.get(..=shared).unwrap_or(key).into();
            }
            shared = 0;
        }
        put_entry(&mut self.block, key, shared, position);
        self.hashes.push(KeyHash::of(key));
        key.clone_into(&mut self.last_key);
        if self.block.len() >= BLOCK_BYTES {
            self.end_block();
        }
        if self.unwritten.len() >= WRITE_BYTES {
            self.write()?;
        }
        Ok(())
    }

    /// Completes the file. The writer must not be used afterwards.
    pub(crate) fn finish(&mut self) -> Result<KeyFile, IndexError> {
        if !self.block.is_empty() {
            self.end_block();
        }
        let ending = summary::encode(&self.blocks, &self.offsets);
        self.unwritten.extend_from_slice(&ending);
        self.write()?;
        self.is_finished = true;
        let mut blocks = std::mem::take(&mut self.blocks);
        blocks.shrink_to_fit();
        let (path, offsets) = (self.path.clone(), self.offsets.clone());
        Ok(KeyFile::new(path, offsets, blocks, self.written_bytes))
    }

    fn end_block(&mut self) {
        self.blocks.push(BlockSummary {
            separator: std::mem::take(&mut self.separator),
            filter: filter::build(&self.hashes),
            start_bytes: self.written_bytes + self.unwritten.len() as u64,
            // A key is smaller than a decompressed batch, which is far below 4 GiB.
            len_bytes: self.block.len() as u32,
            crc: crc32c::crc32c(&self.block),
        });
        self.hashes.clear();
        self.unwritten.append(&mut self.block);
    }

    fn write(&mut self) -> Result<(), IndexError> {
        let written = self.handle.write_at(&self.unwritten, self.written_bytes);
        written.map_err(IndexError::io(&self.path))?;
        self.written_bytes += self.unwritten.len() as u64;
        self.unwritten.clear();
        Ok(())
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        if !self.is_finished {
            // If this fails, the file is removed when the index is opened again.
            drop(self.vfs.remove_file(&self.path));
        }
    }
}
