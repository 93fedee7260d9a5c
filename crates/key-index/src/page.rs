//! Keeps the summaries of key files within a memory limit.
//!
//! A file's summary grows with the number and the length of its keys, which clients choose. It is therefore divided
//! into *pages*. A page is kept in memory if the limit allows that, and is otherwise read for each query that needs it.
//!
//! Invariants:
//! - A page that is not kept takes about 200 bytes, whatever the length of its keys.
//! - A kept page stays until its file is dropped.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use crate::summary::BlockSummary;

/// The part of a page's first separator that is always in memory.
const SEPARATOR_BYTES_MAX: usize = 96;

/// The memory for the summaries of several indexes. Clones share it.
#[derive(Clone, Debug)]
pub struct SummaryMemory {
    free_bytes: Arc<AtomicUsize>,
}

impl SummaryMemory {
    /// Creates a limit of which nothing is used yet.
    #[must_use]
    pub fn new(limit_bytes: usize) -> Self {
        let free_bytes = Arc::new(AtomicUsize::new(limit_bytes));
        Self { free_bytes }
    }

    fn take(&self, bytes: usize) -> bool {
        let less = |free_bytes: usize| free_bytes.checked_sub(bytes);
        let taken = self
            .free_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, less);
        taken.is_ok()
    }

    fn give_back(&self, bytes: usize) {
        self.free_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The summaries of consecutive blocks.
#[derive(Clone, Default)]
pub(crate) struct SummaryPage(Arc<[BlockSummary]>);

impl SummaryPage {
    /// Decodes the complete summaries at the start of `bytes`, and returns them with the bytes that they took.
    pub(crate) fn decode(bytes: &[u8], mut block_start_bytes: u64) -> (Self, &[u8]) {
        let (mut rest, mut blocks) = (bytes, Vec::new());
        while let Some(block) = BlockSummary::decode(&mut rest, block_start_bytes) {
            block_start_bytes = block.end_bytes();
            blocks.push(block);
        }
        (Self(blocks.into()), &bytes[..bytes.len() - rest.len()])
    }

    pub(crate) fn blocks(&self) -> &[BlockSummary] {
        &self.0
    }

    /// The number of the only block of this page that can contain `key`.
    pub(crate) fn block_of(&self, key: &[u8]) -> usize {
        let following = self.0.partition_point(|block| *block.separator <= *key);
        following.saturating_sub(1)
    }
}

/// Where a page is in its file, and the page itself if it is kept.
pub(crate) struct PageSlot {
    separator_start: Box<[u8]>,
    start_bytes: u64,
    len_bytes: u64,
    crc: u32,
    block_start_bytes: u64,
    page_bytes: usize,
    kept: OnceLock<SummaryPage>,
    memory: SummaryMemory,
}

impl PageSlot {
    /// Describes `page`, which must have a block, and which the file holds as `encoded` at `start_bytes`.
    pub(crate) fn new(
        page: &SummaryPage,
        encoded: &[u8],
        start_bytes: u64,
        memory: &SummaryMemory,
    ) -> Self {
        let first = &page.blocks()[0];
        let slot = Self {
            separator_start: first
                .separator
                .iter()
                .copied()
                .take(SEPARATOR_BYTES_MAX)
                .collect(),
            start_bytes,
            len_bytes: encoded.len() as u64,
            crc: crc32c::crc32c(encoded),
            block_start_bytes: first.start_bytes,
            page_bytes: encoded.len() + size_of_val(page.blocks()),
            kept: OnceLock::new(),
            memory: memory.clone(),
        };
        slot.offer(page);
        slot
    }

    pub(crate) fn kept(&self) -> Option<&SummaryPage> {
        self.kept.get()
    }

    /// Returns the page, or `None` if it is not kept and `read` fails or returns wrong bytes.
    pub(crate) fn get(
        &self,
        read: impl FnOnce(u64, u64) -> Option<Vec<u8>>,
    ) -> Option<SummaryPage> {
        if let Some(page) = self.kept() {
            return Some(page.clone());
        }
        let bytes = read(self.start_bytes, self.len_bytes);
        let bytes = bytes.filter(|bytes| crc32c::crc32c(bytes) == self.crc)?;
        let (page, _) = SummaryPage::decode(&bytes, self.block_start_bytes);
        // A merge or a deleted topic may have freed memory since the file was loaded.
        self.offer(&page);
        Some(page)
    }

    fn offer(&self, page: &SummaryPage) {
        if self.memory.take(self.page_bytes) && self.kept.set(page.clone()).is_err() {
            self.memory.give_back(self.page_bytes);
        }
    }

    /// Whether `key` is in this page or a later one, or `None` if only the whole separator can decide that.
    pub(crate) fn is_reached_by(&self, key: &[u8]) -> Option<bool> {
        let start = &*self.separator_start;
        let is_undecided = start.len() == SEPARATOR_BYTES_MAX && key.starts_with(start);
        (!is_undecided).then(|| start <= key)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let kept_bytes = self.kept().map_or(0, |_| self.page_bytes);
        size_of::<Self>() + self.separator_start.len() + kept_bytes
    }

    /// The memory of the slot if its page is kept.
    pub(crate) fn wanted_bytes(&self) -> usize {
        size_of::<Self>() + self.separator_start.len() + self.page_bytes
    }
}

impl Drop for PageSlot {
    fn drop(&mut self) {
        if self.kept().is_some() {
            self.memory.give_back(self.page_bytes);
        }
    }
}
