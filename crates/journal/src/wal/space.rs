//! Manages the pool of journal files and limits its size.
//!
//! Files are reused, so a file's name is only a slot number. The `seg_seq` in its header gives the
//! order of segments.
//!
//! Invariants:
//! - Each file is either in the free pool, in use by the writer, or in the sealed queue, which is
//!   ordered oldest first.
//! - New records are held back well before the pool is exhausted. If it is exhausted anyway, the
//!   writer creates an extra file so that Raft votes are not blocked.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use floe_env::{IoWake, VfsFile};
use floe_model::{LogIndex, RaftGroupId};
use parking_lot::Mutex;

use crate::node_meta::JournalExtent;
use crate::wal::position::JournalPosition;

/// A journal file that may be overwritten.
#[derive(Clone)]
pub(crate) struct FreeSegment {
    pub(crate) slot: u32,
    pub(crate) file: Arc<dyn VfsFile>,
    /// Whether the file was opened for direct, synchronous writes. If not, each write must be followed by a sync.
    pub(crate) direct: bool,
    /// Whether the file was preallocated by writing all of its blocks.
    pub(crate) prewritten: bool,
}

/// A journal segment that is no longer written: it is full or was written by a previous process.
pub(crate) struct SealedSegment {
    pub(crate) seg_seq: u64,
    /// The file, to be recycled.
    pub(crate) segment: FreeSegment,
    /// The highest entry index of each group that has entries in this segment.
    pub(crate) entries: Arc<BTreeMap<RaftGroupId, LogIndex>>,
}

/// All journal files of a store.
pub(crate) struct JournalSpace {
    dir: PathBuf,
    segments_max: usize,
    reserve: usize,
    /// Held for one move.
    inner: Mutex<Inner>,
    /// The sequence number of the newest journal segment that holds synced data, and the extent of that data.
    begun: Mutex<(u64, JournalExtent)>,
    answered: Mutex<JournalPosition>,
    prewriter: IoWake,
}

struct Inner {
    free: VecDeque<FreeSegment>,
    sealed: VecDeque<SealedSegment>,
    /// The number of journal files, including those that are currently being written or preallocated.
    total: usize,
    /// The slot of the writer's file.
    current: Option<u32>,
    /// Whether that file was found deleted, and the writer has yet to learn it.
    is_current_missing: bool,
    next_slot: u32,
    closing: bool,
}

/// How full the journal is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct JournalUse {
    pub(crate) free: usize,
    /// The number of journal segments whose records are still needed, including the segment that is being written.
    pub(crate) used: usize,
    pub(crate) sealed: usize,
    pub(crate) max: usize,
    /// Only the reserve is left.
    pub(crate) is_full: bool,
}

impl JournalSpace {
    pub(crate) fn new(
        dir: PathBuf,
        segments_max: usize,
        sealed: VecDeque<SealedSegment>,
        free: VecDeque<FreeSegment>,
        next_slot: u32,
        begun_seq: u64,
        prewriter: IoWake,
    ) -> Self {
        let total = sealed.len() + free.len();
        Self {
            dir,
            segments_max,
            reserve: (segments_max / 4).clamp(1, 2),
            inner: Mutex::new(Inner {
                free,
                sealed,
                total,
                current: None,
                is_current_missing: false,
                next_slot,
                closing: false,
            }),
            begun: Mutex::new((begun_seq, JournalExtent::default())),
            answered: Mutex::default(),
            prewriter,
        }
    }

    /// Records that a write to journal segment `seg_seq` is durable. Returns whether this was the first write to
    /// that segment.
    pub(crate) fn set_begun(&self, seg_seq: u64, extent: JournalExtent) -> bool {
        std::mem::replace(&mut *self.begun.lock(), (seg_seq, extent)).0 != seg_seq
    }

    /// The sequence number of the newest journal segment that holds synced data, or 0 if nothing has been synced
    /// yet, and the extent of that data.
    pub(crate) fn begun(&self) -> (u64, JournalExtent) {
        *self.begun.lock()
    }

    /// The position before which all frames are durable and have taken effect in memory.
    pub(crate) fn answered(&self) -> JournalPosition {
        *self.answered.lock()
    }

    pub(crate) fn set_answered(&self, position: JournalPosition) {
        *self.answered.lock() = position;
    }

    /// Hands the newest sealed segment back to the writer, if it is preallocated. No checkpoint may have begun yet.
    pub(crate) fn unseal_newest(&self) -> Option<SealedSegment> {
        let mut inner = self.inner.lock();
        if !inner.sealed.back()?.segment.prewritten {
            return None;
        }
        inner.sealed.pop_back()
    }

    /// The path of the file in `slot`.
    pub(crate) fn path(&self, slot: u32) -> PathBuf {
        self.dir.join(format!("{slot:04}.seg"))
    }

    pub(crate) fn dir(&self) -> &std::path::Path {
        &self.dir
    }

    pub(crate) fn usage(&self) -> JournalUse {
        let inner = self.inner.lock();
        let used = inner.sealed.len() + 1;
        JournalUse {
            free: inner.free.len(),
            used,
            sealed: inner.sealed.len(),
            max: self.segments_max,
            is_full: used + self.reserve > self.segments_max,
        }
    }

    /// Whether only the reserve is left, if `exempt` used segments are not counted.
    pub(crate) fn is_full_without(&self, exempt: usize) -> bool {
        self.usage().used.saturating_sub(exempt) + self.reserve > self.segments_max
    }

    /// Whether the journal exceeds its size by more than `exempt` segments.
    pub(crate) fn is_overfull(&self, exempt: usize) -> bool {
        self.usage().used.saturating_sub(exempt) > self.segments_max
    }

    /// Whether the writer can take a preallocated file without need: no sealed segment waits for a checkpoint, and another
    /// preallocated file remains for a full disk.
    pub(crate) fn has_files_to_spare(&self) -> bool {
        let inner = self.inner.lock();
        inner.sealed.is_empty()
            && inner.free.len() > 1
            && inner.free.iter().all(|file| file.prewritten)
    }

    /// Takes a free journal file for the writer. If no file is free, returns `Err` with the slot (file number)
    /// under which the writer must create a new file.
    pub(crate) fn take(&self) -> Result<FreeSegment, u32> {
        let mut inner = self.inner.lock();
        let taken = inner.free.pop_front();
        drop(inner);
        self.prewriter.wake();
        taken.ok_or_else(|| self.new_slot())
    }

    fn new_slot(&self) -> u32 {
        let mut inner = self.inner.lock();
        inner.total += 1;
        inner.next_slot += 1;
        inner.next_slot - 1
    }

    /// Allocates the slot (file number) for a new journal file to preallocate. Returns a slot only if fewer than
    /// `ahead` files are free and the journal is below its maximum number of files.
    pub(crate) fn slot_to_prewrite(&self, ahead: usize) -> Option<u32> {
        let inner = self.inner.lock();
        let wanted = inner.free.len() < ahead && inner.total < self.segments_max;
        drop(inner);
        wanted.then(|| self.new_slot())
    }

    /// Releases the slot (file number) of a journal file that could not be created.
    pub(crate) fn abandon(&self) {
        self.inner.lock().total -= 1;
    }

    pub(crate) fn add_free(&self, segment: FreeSegment) {
        self.inner.lock().free.push_back(segment);
    }

    /// Takes back a file that `free_up_to` has returned, unless the journal has its maximum size.
    pub(crate) fn readmit(&self, segment: FreeSegment) -> bool {
        let mut inner = self.inner.lock();
        let has_room = inner.total < self.segments_max;
        if has_room {
            inner.total += 1;
            inner.free.push_back(segment);
        }
        has_room
    }

    /// Records the file that the writer uses from now on.
    pub(crate) fn set_current(&self, slot: u32) {
        let mut inner = self.inner.lock();
        inner.current = Some(slot);
        inner.is_current_missing = false;
    }

    /// The slots whose files must exist.
    pub(crate) fn slots(&self) -> Vec<u32> {
        let inner = self.inner.lock();
        let free = inner.free.iter().map(|free| free.slot);
        let sealed = inner.sealed.iter().map(|sealed| sealed.segment.slot);

        free.chain(inner.current).chain(sealed).collect()
    }

    /// Records that the file in `slot` was deleted. Returns it if it is sealed, in which case the caller must restore it.
    pub(crate) fn note_missing(&self, slot: u32) -> Option<FreeSegment> {
        let mut inner = self.inner.lock();
        inner.is_current_missing |= inner.current == Some(slot);

        if let Some(nth) = inner.free.iter().position(|free| free.slot == slot) {
            inner.free.remove(nth);
            inner.total -= 1;
            self.prewriter.wake();
        }

        let mut sealed = inner.sealed.iter().map(|sealed| &sealed.segment);
        sealed.find(|segment| segment.slot == slot).cloned()
    }

    /// Whether the writer's file was found deleted since the last call.
    pub(crate) fn take_current_missing(&self) -> bool {
        std::mem::take(&mut self.inner.lock().is_current_missing)
    }

    /// Puts a restored file in the place of the sealed one with the same slot.
    pub(crate) fn replace_sealed(&self, restored: FreeSegment) {
        let mut inner = self.inner.lock();
        let mut sealed = inner.sealed.iter_mut();
        if let Some(sealed) = sealed.find(|sealed| sealed.segment.slot == restored.slot) {
            sealed.segment = restored;
        }
    }

    pub(crate) fn seal(&self, segment: SealedSegment) {
        self.inner.lock().sealed.push_back(segment);
    }

    /// The journal segments that are no longer being written, oldest first. Each item has the segment's sequence
    /// number and the highest entry index of each Raft group in that segment.
    pub(crate) fn sealed(&self) -> Vec<(u64, Arc<BTreeMap<RaftGroupId, LogIndex>>)> {
        let inner = self.inner.lock();
        let describe = |segment: &SealedSegment| (segment.seg_seq, segment.entries.clone());
        inner.sealed.iter().map(describe).collect()
    }

    /// Frees the sealed segments up to `seg_seq`. Returns the files that will not be reused, which
    /// the caller must remove or readmit.
    pub(crate) fn free_up_to(&self, seg_seq: u64) -> Vec<FreeSegment> {
        let mut surplus = Vec::new();
        let mut inner = self.inner.lock();
        while inner
            .sealed
            .front()
            .is_some_and(|oldest| oldest.seg_seq <= seg_seq)
        {
            let Some(freed) = inner.sealed.pop_front() else {
                break;
            };
            if freed.segment.prewritten && inner.total <= self.segments_max {
                inner.free.push_back(freed.segment);
            } else {
                inner.total -= 1;
                surplus.push(freed.segment);
            }
        }
        drop(inner);
        self.prewriter.wake();
        surplus
    }

    pub(crate) fn close(&self) {
        self.inner.lock().closing = true;
        self.prewriter.wake();
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.inner.lock().closing
    }
}
