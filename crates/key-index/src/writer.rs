//! Writes a key file from entries in ascending key order.
//!
//! Invariants:
//! - The writer's memory does not depend on the size of the file. A large summary waits in a second file.
//! - A writer that is dropped before it has finished removes its file.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use floe_env::{OpenMode, Vfs, VfsFile};
use floe_model::Offset;

use crate::block::{put_entry, shared_bytes};
use crate::directory::{Directory, SPILL_EXTENSION};
use crate::file::KeyFile;
use crate::filter::{self, KeyHash};
use crate::summary::{self, BlockSummary};
use crate::{IndexError, Position, SummaryMemory};

/// A block ends when the entries after its first one reach this size. Only the first key is stored whole, so long keys
/// with a common prefix share a block.
const BLOCK_BYTES: usize = 4 << 10;
/// Finished blocks, and their summaries, are written once they reach this size together.
const WRITE_BYTES: usize = 256 << 10;

pub(crate) struct FileWriter {
    vfs: Arc<dyn Vfs>,
    path: PathBuf,
    handle: Arc<dyn VfsFile>,
    offsets: Range<Offset>,
    memory: SummaryMemory,
    /// The end of the summary. Its start may be in `spill`.
    summary: Vec<u8>,
    spill: Option<Arc<dyn VfsFile>>,
    spilled_bytes: u64,
    spilled_crc: u32,
    written_bytes: u64,
    /// Finished blocks that are not written yet.
    unwritten: Vec<u8>,
    block: Vec<u8>,
    first_entry_bytes: usize,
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
            memory: dir.memory.clone(),
            summary: Vec::new(),
            spill: None,
            spilled_bytes: 0,
            spilled_crc: 0,
            written_bytes: 0,
            unwritten: Vec::new(),
            block: Vec::new(),
            first_entry_bytes: 0,
            separator: Box::default(),
            hashes: Vec::new(),
            last_key: Vec::new(),
            is_finished: false,
        })
    }

    /// Adds an entry. Its key must be greater than the previous one.
    pub(crate) fn push(&mut self, key: &[u8], position: Position) -> Result<(), IndexError> {
        let shared = shared_bytes(&self.last_key, key);
        if self.block.is_empty() {
            if self.blocks_bytes() > 0 {
                self.separator = key.get(..=shared).unwrap_or(key).into();
            }
            put_entry(&mut self.block, key, 0, position);
            self.first_entry_bytes = self.block.len();
        } else {
            put_entry(&mut self.block, key, shared, position);
        }
        self.hashes.push(KeyHash::of(key));
        key.clone_into(&mut self.last_key);
        if self.block.len() - self.first_entry_bytes >= BLOCK_BYTES {
            self.end_block();
        }
        if self.unwritten.len() >= WRITE_BYTES {
            self.write()?;
        }
        if self.summary.len() >= WRITE_BYTES {
            self.spill_summary()
                .map_err(IndexError::io(self.spill_path()))?;
        }
        Ok(())
    }

    /// Completes the file. The writer must not be used afterwards.
    pub(crate) fn finish(&mut self) -> Result<KeyFile, IndexError> {
        if !self.block.is_empty() {
            self.end_block();
        }
        if let Some(spill) = self.spill.clone() {
            for start_bytes in (0..self.spilled_bytes).step_by(WRITE_BYTES) {
                self.write()?;
                let left_bytes = self.spilled_bytes - start_bytes;
                self.unwritten
                    .resize(left_bytes.min(WRITE_BYTES as u64) as usize, 0);
                // A short read fails the footer's checksum when the file is loaded below.
                let read = spill.read_at(&mut self.unwritten, start_bytes);
                read.map_err(IndexError::io(self.spill_path()))?;
            }
        }
        let summary_bytes = self.spilled_bytes + self.summary.len() as u64;
        let crc = crc32c::crc32c_append(self.spilled_crc, &self.summary);
        self.unwritten.append(&mut self.summary);
        self.unwritten
            .extend(summary::footer(&self.offsets, summary_bytes, crc));
        self.write()?;
        let (path, offsets) = (self.path.clone(), self.offsets.clone());
        let file = KeyFile::load(&*self.vfs, path, offsets, &self.memory)?;
        self.is_finished = true;
        Ok(file)
    }

    /// The size of the finished blocks.
    fn blocks_bytes(&self) -> u64 {
        self.written_bytes + self.unwritten.len() as u64
    }

    fn end_block(&mut self) {
        let block = BlockSummary {
            separator: std::mem::take(&mut self.separator),
            filter: filter::build(&self.hashes),
            start_bytes: self.blocks_bytes(),
            // A key is smaller than a decompressed batch, which is far below 4 GiB.
            len_bytes: self.block.len() as u32,
            crc: crc32c::crc32c(&self.block),
        };
        block.encode(&mut self.summary);
        self.hashes.clear();
        self.unwritten.append(&mut self.block);
    }

    fn spill_path(&self) -> PathBuf {
        self.path.with_extension(SPILL_EXTENSION)
    }

    fn spill_summary(&mut self) -> io::Result<()> {
        let spill = match self.spill.clone() {
            Some(spill) => spill,
            None => self.vfs.open(&self.spill_path(), OpenMode::CREATE)?,
        };
        self.spill
            .insert(spill)
            .write_at(&self.summary, self.spilled_bytes)?;
        self.spilled_bytes += self.summary.len() as u64;
        self.spilled_crc = crc32c::crc32c_append(self.spilled_crc, &self.summary);
        self.summary.clear();
        Ok(())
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
        // If a removal fails, the file is removed when the index is opened again.
        if self.spill.take().is_some() {
            drop(self.vfs.remove_file(&self.spill_path()));
        }
        if !self.is_finished {
            drop(self.vfs.remove_file(&self.path));
        }
    }
}
