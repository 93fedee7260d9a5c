//! One immutable key file: the pages of its summary, and reads of its blocks.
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

use crate::block::BlockReader;
use crate::filter::{self, KeyHash};
use crate::page::{PageSlot, SummaryPage};
use crate::summary::{self, BlockSummary, FOOTER_BYTES};
use crate::{IndexError, SummaryMemory};

/// The size of a page of the summary, unless the summary of one block is larger.
const PAGE_BYTES: u64 = 16 << 10;

/// The sorted keys of the records in an offset range, each with the position of its newest record in that range.
pub(crate) struct KeyFile {
    pub(crate) path: PathBuf,
    pub(crate) offsets: Range<Offset>,
    pub(crate) size_bytes: u64,
    /// The memory that the file takes when all of its pages are kept.
    pub(crate) wanted_bytes: usize,
    pages: Vec<PageSlot>,
    is_damaged: AtomicBool,
}

impl KeyFile {
    /// Reads the summary of a file. The blocks are verified only when they are read.
    pub(crate) fn load(
        vfs: &dyn Vfs,
        path: PathBuf,
        offsets: Range<Offset>,
        memory: &SummaryMemory,
    ) -> Result<Self, IndexError> {
        let handle = vfs.open(&path, OpenMode::READ);
        let handle = handle.map_err(IndexError::io(&path))?;
        let size_bytes = handle.len_bytes().map_err(IndexError::io(&path))?;
        let Some(pages) = read_pages(&*handle, size_bytes, &offsets, memory) else {
            return Err(IndexError::Damaged { path });
        };
        Ok(Self {
            path,
            offsets,
            size_bytes,
            wanted_bytes: pages.iter().map(PageSlot::wanted_bytes).sum(),
            pages,
            is_damaged: AtomicBool::new(false),
        })
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.pages.iter().map(PageSlot::memory_bytes).sum()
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

    /// Whether the file may contain `key`, as far as that can be told without I/O.
    pub(crate) fn may_contain(&self, key: &[u8], hash: KeyHash) -> bool {
        let number = self.search(key, |slot| slot.kept().cloned().ok_or(()));
        let Some(page) = number
            .ok()
            .and_then(|number| self.pages.get(number)?.kept())
        else {
            return !self.pages.is_empty();
        };
        filter::may_contain(&page.blocks()[page.block_of(key)].filter, hash)
    }

    /// The number of the only page that can contain `key`.
    pub(crate) fn page_of(&self, handle: &dyn VfsFile, key: &[u8]) -> Result<usize, IndexError> {
        self.search(key, |slot| self.page_in(handle, slot))
    }

    /// A binary search that calls `load` only for pages whose shortened separator does not decide.
    fn search<E>(
        &self,
        key: &[u8],
        load: impl Fn(&PageSlot) -> Result<SummaryPage, E>,
    ) -> Result<usize, E> {
        let (mut low, mut high) = (0, self.pages.len());
        while high - low > 1 {
            let middle = low.midpoint(high);
            let slot = &self.pages[middle];
            let is_reached = match slot.is_reached_by(key) {
                Some(is_reached) => is_reached,
                None => *load(slot)?.blocks()[0].separator <= *key,
            };
            match is_reached {
                true => low = middle,
                false => high = middle,
            }
        }
        Ok(low)
    }

    /// Returns a page from memory or from the file, or `None` after the last page.
    pub(crate) fn page(
        &self,
        handle: &dyn VfsFile,
        number: usize,
    ) -> Result<Option<SummaryPage>, IndexError> {
        let slot = self.pages.get(number);
        slot.map(|slot| self.page_in(handle, slot)).transpose()
    }

    fn page_in(&self, handle: &dyn VfsFile, slot: &PageSlot) -> Result<SummaryPage, IndexError> {
        let read = |start_bytes, len_bytes| read_exactly(handle, start_bytes, len_bytes);
        slot.get(read).ok_or_else(|| self.mark_damaged())
    }

    /// Verifies the blocks of a page and returns their size. After the last page, verifies the stored summary instead.
    pub(crate) fn verify(&self, vfs: &dyn Vfs, number: usize) -> Result<Option<u64>, IndexError> {
        let handle = self.open(vfs)?;
        let Some(page) = self.page(&*handle, number)? else {
            let pages = read_pages(
                &*handle,
                self.size_bytes,
                &self.offsets,
                &SummaryMemory::new(0),
            );
            return pages.map(|_| None).ok_or_else(|| self.mark_damaged());
        };
        let mut read_bytes = 0;
        for block in page.blocks() {
            self.read_block(&*handle, block)?;
            read_bytes += u64::from(block.len_bytes);
        }
        Ok(Some(read_bytes))
    }

    /// Reads and verifies a block.
    pub(crate) fn read_block(
        &self,
        handle: &dyn VfsFile,
        block: &BlockSummary,
    ) -> Result<BlockReader, IndexError> {
        match read_exactly(handle, block.start_bytes, block.len_bytes.into()) {
            Some(bytes) if crc32c::crc32c(&bytes) == block.crc => Ok(BlockReader::new(bytes)),
            Some(_) | None => Err(self.mark_damaged()),
        }
    }
}

/// Reads the summary one page at a time, and verifies it against the footer.
fn read_pages(
    handle: &dyn VfsFile,
    size_bytes: u64,
    offsets: &Range<Offset>,
    memory: &SummaryMemory,
) -> Option<Vec<PageSlot>> {
    let footer_start = size_bytes.checked_sub(FOOTER_BYTES as u64)?;
    let footer = read_exactly(handle, footer_start, FOOTER_BYTES as u64)?;
    let summary_bytes = summary::summary_bytes(footer.first_chunk()?, offsets)?;
    let summary_start = footer_start.checked_sub(summary_bytes)?;
    let (mut pages, mut crc) = (Vec::new(), 0);
    let (mut start_bytes, mut blocks_bytes, mut read_bytes) = (summary_start, 0, PAGE_BYTES);
    while start_bytes < footer_start {
        let left_bytes = footer_start - start_bytes;
        let bytes = read_exactly(handle, start_bytes, read_bytes.min(left_bytes))?;
        let (page, encoded) = SummaryPage::decode(&bytes, blocks_bytes);
        match page.blocks().last() {
            Some(last) => blocks_bytes = last.end_bytes(),
            None if read_bytes < left_bytes => {
                read_bytes *= 2;
                continue;
            }
            None => return None,
        }
        crc = crc32c::crc32c_append(crc, encoded);
        pages.push(PageSlot::new(&page, encoded, start_bytes, memory));
        (start_bytes, read_bytes) = (start_bytes + encoded.len() as u64, PAGE_BYTES);
    }
    pages.shrink_to_fit();
    let is_intact = footer == summary::footer(offsets, summary_bytes, crc);
    (is_intact && blocks_bytes == summary_start).then_some(pages)
}

/// A read error counts as damage, because rebuilding the file also cures a bad sector.
fn read_exactly(handle: &dyn VfsFile, start_bytes: u64, len_bytes: u64) -> Option<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(len_bytes).ok()?];
    let read_bytes = handle.read_at(&mut bytes, start_bytes).ok()?;
    (read_bytes == bytes.len()).then_some(bytes)
}
