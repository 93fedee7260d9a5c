//! How many bytes of entries the node keeps in memory.
//!
//! Committed entries gather here until they are worth a write to their partition segments.
//! Entries that are not in one cannot be dropped: they count as *unwritten*, and at the limit
//! appends are refused. The others are for those who read the newest: they are dropped when the
//! whole exceeds a quarter of the limit, since the page cache has them too. Groups stand in a queue
//! from their first written entry on and give up a share at their turn. Nothing scans all groups.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::log::core::RaftGroupCore;

/// Least that a group gives up at its turn.
const SHARE_BYTES_MIN: u64 = 256 << 10;
/// A piece of a partition segment ends with the entry that reaches so many bytes.
const PIECE_BYTES_MIN: u64 = 256 << 10;
pub(crate) const PIECE_BYTES_MAX: u64 = 1 << 20;

/// The budget of one node.
pub(crate) struct TailBudget {
    limit_bytes: u64,
    /// Committed entries may gather up to this before they are written to partition segments.
    gathered_bytes_max: u64,
    /// Beyond this entries are dropped once they are written.
    kept_bytes_max: u64,
    tail_bytes: AtomicU64,
    unwritten_bytes: AtomicU64,
    uncommitted_bytes: AtomicU64,
    /// Groups with entries that may be dropped, each at most once. Held for one push or pop.
    turns: Mutex<VecDeque<Weak<RaftGroupCore>>>,
}

impl TailBudget {
    /// At most `limit_bytes` of entries, of which a journal of `journal_bytes` has the newest.
    pub(crate) fn new(limit_bytes: u64, journal_bytes: u64) -> Self {
        Self {
            limit_bytes,
            // Unwritten entries pin journal segments, and a restart has to read them from there.
            gathered_bytes_max: limit_bytes.min(journal_bytes) / 8,
            kept_bytes_max: limit_bytes / 4,
            tail_bytes: AtomicU64::new(0),
            unwritten_bytes: AtomicU64::new(0),
            uncommitted_bytes: AtomicU64::new(0),
            turns: Mutex::new(VecDeque::new()),
        }
    }

    pub(crate) fn tail_bytes(&self) -> u64 {
        self.tail_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes.load(Ordering::Relaxed)
    }

    /// Whether the unwritten entries leave no room for `bytes` more.
    pub(crate) fn is_full(&self, bytes: u64) -> bool {
        let unwritten = self.unwritten_bytes();
        unwritten > 0 && unwritten + bytes > self.limit_bytes
    }

    /// Whether `bytes` more must wait for the segment writer. Nothing waits for memory that the writer is not
    /// about to free: uncommitted entries are freed only by a commit, which may need exactly these bytes.
    pub(crate) fn is_writer_behind(&self, bytes: u64) -> bool {
        self.is_full(bytes) && self.is_write_due()
    }

    /// The same at twice the limit, for entries that another node's leader has already accepted.
    pub(crate) fn is_writer_far_behind(&self, bytes: u64) -> bool {
        self.unwritten_bytes() + bytes > self.limit_bytes * 2 && self.is_write_due()
    }

    /// Whether a recovering replica with `group_bytes` of unwritten entries must wait for the segment writer.
    /// Recovery leaves half of the memory to producers, but each replica gets a small share so that it progresses.
    pub(crate) fn is_recovery_ahead(&self, group_bytes: impl FnOnce() -> u64) -> bool {
        self.unwritten_bytes() > self.limit_bytes / 2
            && self.is_write_due()
            && group_bytes() > self.limit_bytes / 256
    }

    /// Whether more committed entries have gathered than should: the oldest are to be written.
    pub(crate) fn is_write_due(&self) -> bool {
        self.gathered_bytes() > self.gathered_bytes_max
    }

    /// How much of a partition segment is written and synced at once. The journal's writes wait behind all
    /// that the disk was given, so it is little, unless the node is at its limit and more syncs would lower that.
    pub(crate) fn piece_bytes(&self) -> u64 {
        let is_behind =
            self.gathered_bytes() > self.gathered_bytes_max + self.gathered_bytes_max / 8;
        match is_behind || self.uncommitted_bytes.load(Ordering::Relaxed) > PIECE_BYTES_MAX {
            true => PIECE_BYTES_MAX,
            false => PIECE_BYTES_MIN,
        }
    }

    fn gathered_bytes(&self) -> u64 {
        let uncommitted = self.uncommitted_bytes.load(Ordering::Relaxed);
        self.unwritten_bytes().saturating_sub(uncommitted)
    }

    /// Whether uncommitted entries take their share of the budget, a quarter, with `bytes` more.
    pub(crate) fn is_uncommitted_full(&self, bytes: u64) -> bool {
        let uncommitted = self.uncommitted_bytes.load(Ordering::Relaxed);
        uncommitted > 0 && uncommitted + bytes > self.limit_bytes / 4
    }

    /// Entries were appended.
    pub(crate) fn appended(&self, bytes: u64) {
        self.tail_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.unwritten_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.uncommitted_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Entries were applied, or truncated before that.
    pub(crate) fn committed(&self, bytes: u64) {
        self.uncommitted_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Entries may be dropped from now on, or are gone.
    pub(crate) fn written(&self, bytes: u64) {
        self.unwritten_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Entries left memory.
    pub(crate) fn dropped(&self, bytes: u64) {
        self.tail_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Queues a group that has written entries in memory and is not queued yet.
    pub(crate) fn queue(&self, group: &Arc<RaftGroupCore>) {
        self.turns.lock().push_back(Arc::downgrade(group));
    }

    /// Drops written entries until few enough are kept or nothing can be dropped.
    pub(crate) fn enforce(&self) {
        let mut turns_left = self.turns.lock().len().saturating_mul(4);
        while self.tail_bytes() > self.kept_bytes_max && turns_left > 0 {
            turns_left -= 1;
            let Some(turn) = self.turns.lock().pop_front() else {
                return;
            };
            if let Some(group) = turn.upgrade() {
                let (freed_bytes, more) = group.drop_written(SHARE_BYTES_MIN);
                self.dropped(freed_bytes);
                if more {
                    self.turns.lock().push_back(turn);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_small_unless_producers_queue_up_or_segments_fall_behind() {
        let budget = TailBudget::new(256 << 20, 1 << 30);
        budget.appended(33 << 20);
        assert_eq!(budget.piece_bytes(), PIECE_BYTES_MAX);
        budget.committed(33 << 20);
        assert!(budget.is_write_due());
        assert_eq!(budget.piece_bytes(), PIECE_BYTES_MIN);
        budget.appended(8 << 20);
        budget.committed(8 << 20);
        assert_eq!(budget.piece_bytes(), PIECE_BYTES_MAX);
    }
}
