//! The contents of one simulated file: `live` is what reads return, and `durable` is what survives
//! a power failure.
//!
//! Invariant: `live` and `durable` differ only within the `dirty` range, in their length, and where a sync or a
//! writeback failed.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use super::{CrashPlan, LostPages};
use crate::Rng;

/// What a disk writes as a whole.
pub(super) const SECTOR_BYTES: usize = 512;
/// The unit of the page cache.
const PAGE_BYTES: usize = 4096;

#[derive(Clone, Default)]
pub(super) struct FileState {
    pub(super) live: Vec<u8>,
    pub(super) durable: Vec<u8>,
    /// A single range that covers all bytes written, truncated or appended since the last sync.
    pub(super) dirty: Range<usize>,
    /// The position and previous contents of the last `direct_sync` write, which a crash can still
    /// tear.
    pub(super) in_flight: Option<(usize, Vec<u8>)>,
    /// The positions of the bytes with flipped bits that have not been overwritten since.
    pub(super) flipped: BTreeSet<usize>,
    /// The numbers of the sectors that cannot be read until they are written again.
    pub(super) bad_sectors: BTreeSet<usize>,
    /// The number of failed writebacks. Each is reported once to every descriptor that was open at the time.
    pub(super) failed_writebacks: u64,
    /// Shared with each open descriptor.
    pub(super) descriptors: Arc<()>,
    /// Covers the bytes of those writebacks.
    lost: Range<usize>,
    /// The numbers of the pages that have been neither read nor written since the page cache was emptied.
    uncached_pages: BTreeSet<usize>,
}

/// The numbers of the sectors that hold `bytes`.
pub(super) fn sectors(bytes: Range<usize>) -> Range<usize> {
    match bytes.is_empty() {
        true => 0..0,
        false => bytes.start / SECTOR_BYTES..bytes.end.div_ceil(SECTOR_BYTES),
    }
}

/// The numbers of the pages that hold `bytes`.
fn pages(bytes: Range<usize>) -> Range<usize> {
    match bytes.is_empty() {
        true => 0..0,
        false => bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES),
    }
}

/// Cuts `bytes` or extends them with zeros. In a debug build, `Vec::resize` would write one byte at a time.
pub(super) fn resize(bytes: &mut Vec<u8>, len_bytes: usize) {
    bytes.truncate(len_bytes);
    bytes.extend_from_slice(&vec![0; len_bytes - bytes.len()]);
}

impl FileState {
    pub(super) fn drop_cached_pages(&mut self) {
        self.uncached_pages = pages(0..self.live.len()).collect();
    }

    pub(super) fn is_uncached(&self, bytes: Range<usize>) -> bool {
        self.uncached_pages.range(pages(bytes)).next().is_some()
    }

    /// Puts `bytes` into the page cache, and returns whether any were missing.
    pub(super) fn cache(&mut self, bytes: Range<usize>) -> bool {
        let was_uncached = self.is_uncached(bytes.clone());
        if was_uncached {
            for page in pages(bytes) {
                self.uncached_pages.remove(&page);
            }
        }
        was_uncached
    }

    /// Marks a byte range as dirty.
    pub(super) fn touch(&mut self, bytes: Range<usize>) {
        if self.dirty.is_empty() {
            self.dirty = bytes;
        } else if !bytes.is_empty() {
            self.dirty.start = self.dirty.start.min(bytes.start);
            self.dirty.end = self.dirty.end.max(bytes.end);
        }
    }

    /// Evicts these bytes from the simulated page cache: those that are not dirty revert to what is on the disk.
    pub(super) fn evict(&mut self, bytes: Range<usize>) {
        for at in bytes.filter(|at| !self.dirty.contains(at)) {
            self.live[at] = self.durable.get(at).copied().unwrap_or(0);
        }
    }

    /// Marks the dirty pages as clean without writing them. Returns `false` if there are none.
    pub(super) fn fail_writeback(&mut self, outcome: LostPages) -> bool {
        let lost = self.dirty.start..self.dirty.end.min(self.live.len());
        if lost.is_empty() {
            return false;
        }

        self.dirty = 0..0;
        self.failed_writebacks += 1;
        self.lost = if self.lost.is_empty() {
            lost.clone()
        } else {
            self.lost.start.min(lost.start)..self.lost.end.max(lost.end)
        };

        if outcome != LostPages::Cached {
            self.evict(lost.clone());
            self.uncached_pages.extend(pages(lost.clone()));
        }
        if outcome == LostPages::Unreadable {
            // A page that has reached the disk before keeps its old content.
            let never_written = self.durable.len().next_multiple_of(PAGE_BYTES);
            let unreadable = sectors(lost.start.max(never_written)..lost.end);
            self.bad_sectors.extend(unreadable);
        }
        true
    }

    /// Evicts those of `bytes` that a failed writeback has left only in the page cache.
    pub(super) fn evict_lost(&mut self, bytes: Range<usize>) {
        let end = bytes.end.min(self.lost.end).min(self.live.len());
        self.evict(bytes.start.max(self.lost.start)..end);
    }

    /// Flips the `mask` bits of one byte, both in the cache and on disk. Returns `false` if the
    /// byte does not exist.
    pub(super) fn flip(&mut self, at: usize, mask: u8) -> bool {
        let Some(live) = self.live.get_mut(at) else {
            return false;
        };
        *live ^= mask;
        if let Some(durable) = self.durable.get_mut(at) {
            *durable ^= mask;
        }
        self.flipped.insert(at);
        true
    }

    /// Forgets the damage of bytes that are overwritten or truncated. A disk remaps a bad sector when it is written.
    pub(super) fn replace(&mut self, bytes: Range<usize>) {
        self.flipped.retain(|at| !bytes.contains(at));
        let written = sectors(bytes);
        self.bad_sectors.retain(|sector| !written.contains(sector));
    }

    pub(super) fn make_durable(&mut self) {
        resize(&mut self.durable, self.live.len());
        let end = self.dirty.end.min(self.live.len());
        let dirty = self.dirty.start.min(end)..end;
        self.durable[dirty.clone()].copy_from_slice(&self.live[dirty]);
        self.dirty = 0..0;
    }

    pub(super) fn lose_unsynced(&mut self, plan: CrashPlan, rng: &Rng) {
        let mut kept = std::mem::take(&mut self.durable);
        if let Some((offset, before)) = self.in_flight.take() {
            // The write had not completed, so any of its sectors may still have the old contents.
            for (index, sector) in before.chunks(SECTOR_BYTES).enumerate() {
                if plan == CrashPlan::LoseUnsynced || rng.chance(0.5) {
                    let at = offset + index * SECTOR_BYTES;
                    kept[at..at + sector.len()].copy_from_slice(sector);
                }
            }
        }
        if plan == CrashPlan::KeepRandomSectors && !self.dirty.is_empty() {
            if self.live.len() != kept.len() && rng.chance(0.5) {
                kept.resize(self.live.len(), 0);
            }
            let end = self.dirty.end.min(kept.len()).min(self.live.len());
            let start = self.dirty.start / SECTOR_BYTES * SECTOR_BYTES;
            for at in (start..end).step_by(SECTOR_BYTES) {
                let sector = at..(at + SECTOR_BYTES).min(kept.len()).min(self.live.len());
                if rng.chance(0.5) {
                    kept[sector.clone()].copy_from_slice(&self.live[sector]);
                }
            }
        }
        self.live.clone_from(&kept);
        self.durable = kept;
        self.dirty = 0..0;
        self.drop_cached_pages();
    }
}
