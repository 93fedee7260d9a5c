//! The node-wide memory budget for log entries.
//!
//! Committed entries accumulate in memory until they are worth writing to partition segments. After
//! that they serve as a cache for consumers that read the end of the log.
//!
//! Invariants:
//! - *Unwritten* entries, which are not in a partition segment yet, are never evicted. Proposals wait
//!   when they reach three quarters of the limit. The rest is for entries that a leader has already admitted.
//! - Written entries are evicted when total usage exceeds a quarter of the limit, because segments also
//!   hold them.
//! - Eviction visits the groups that have written entries round robin and never scans all groups.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::log::core::RaftGroupCore;

/// The number of bytes that eviction tries to free from a group before moving to the next.
const SHARE_BYTES_MIN: u64 = 256 << 10;
/// The lower bound for the size of one write (chunk) to a partition segment. Entries are never split, so a write
/// ends with the first entry that reaches the chunk size.
pub(crate) const WRITE_CHUNK_BYTES_MIN: u64 = 256 << 10;
pub(crate) const WRITE_CHUNK_BYTES_MAX: u64 = 1 << 20;
/// The upper bound for the size of one write to a partition segment while unwritten entries pile up. Each segment
/// sync waits for a journal write of up to 4 MiB, so smaller writes could never keep up with the journal.
const WRITE_CHUNK_BYTES_BACKLOG: u64 = 8 << 20;

/// What a waiting group may gather on average, as far as the memory allows. Its write then has about twice this size, at
/// which a cloud volume reaches its limit on bytes before that on operations.
const GATHERED_BYTES_PER_GROUP: u64 = 32 << 10;
/// The allowance leaves this much between the first pressure and the point at which proposals wait. The journal needs
/// several of its largest bundles to slow down.
const PACING_BYTES_MIN: u64 = 32 << 20;

/// A direct write covers whole blocks, so it needs at least two blocks of data.
const DIRECT_BYTES_MIN: u64 = 8 << 10;

/// The budget of one node.
pub(crate) struct TailBudget {
    limit_bytes: u64,
    /// The committed bytes that may accumulate before they are written to partition segments.
    gathered_bytes_max: u64,
    /// The further bytes that may accumulate because many groups share them. The other thresholds for committed bytes
    /// rise with this allowance.
    allowance_bytes: AtomicU64,
    allowance_bytes_max: u64,
    /// The cache limit. While the entries in memory exceed this size, those that are already in a partition segment
    /// are evicted.
    kept_bytes_max: u64,
    tail_bytes: AtomicU64,
    unwritten_bytes: AtomicU64,
    uncommitted_bytes: AtomicU64,
    /// The eviction queue. It holds each group with evictable entries at most once.
    turns: Mutex<VecDeque<Weak<RaftGroupCore>>>,
}

impl TailBudget {
    /// Creates a budget of `limit_bytes` for a store whose journal has a size of `journal_bytes`.
    pub(crate) fn new(limit_bytes: u64, journal_bytes: u64) -> Self {
        // Also scale with the size of the journal. Entries that are not yet in a partition segment keep journal
        // space from being reused, and must be replayed after a restart.
        let gathered_bytes_max = limit_bytes.min(journal_bytes) / 8;
        let by_journal = journal_bytes / 8 - gathered_bytes_max;
        let by_memory = limit_bytes / 2 - gathered_bytes_max;
        let by_pacing = (limit_bytes / 2).saturating_sub(PACING_BYTES_MIN);

        Self {
            limit_bytes,
            gathered_bytes_max,
            allowance_bytes: AtomicU64::new(0),
            allowance_bytes_max: by_journal.min(by_memory).min(by_pacing),
            kept_bytes_max: limit_bytes / 4,
            tail_bytes: AtomicU64::new(0),
            unwritten_bytes: AtomicU64::new(0),
            uncommitted_bytes: AtomicU64::new(0),
            turns: Mutex::new(VecDeque::new()),
        }
    }

    /// Adapts the allowance to the number of groups whose entries wait to be written.
    pub(crate) fn set_waiting_groups(&self, count: usize) {
        let wanted_bytes = count as u64 * GATHERED_BYTES_PER_GROUP;
        let lacking_bytes = wanted_bytes.saturating_sub(self.gathered_bytes_max);
        let allowance_bytes = lacking_bytes.min(self.allowance_bytes_max);

        self.allowance_bytes
            .store(allowance_bytes, Ordering::Relaxed);
    }

    pub(crate) fn allowance_bytes(&self) -> u64 {
        self.allowance_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn tail_bytes(&self) -> u64 {
        self.tail_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn uncommitted_bytes(&self) -> u64 {
        self.uncommitted_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes.load(Ordering::Relaxed)
    }

    /// Whether `bytes` more would exceed the admission limit for entries that are not yet in a partition segment.
    pub(crate) fn is_full(&self, bytes: u64) -> bool {
        let unwritten = self.unwritten_bytes();
        unwritten > 0 && unwritten + bytes > self.limit_bytes - self.limit_bytes / 4
    }

    /// Whether an append of `bytes` must wait until the background worker frees memory by writing entries to
    /// partition segments.
    ///
    /// The append waits only if enough committed entries have accumulated for such a write. Otherwise the memory is
    /// held by uncommitted entries, and blocking the append could prevent the commit that frees them.
    pub(crate) fn is_writer_behind(&self, bytes: u64) -> bool {
        self.is_full(bytes) && self.is_write_due()
    }

    /// Like `is_writer_behind` with the whole limit. Used for entries that a leader has already admitted.
    pub(crate) fn is_writer_far_behind(&self, bytes: u64, is_disk_full: bool) -> bool {
        // On a full disk, the appends in flight would wait forever, and so would the commands that free space.
        let limit_bytes = match is_disk_full {
            true => 2 * self.limit_bytes,
            false => self.limit_bytes,
        };
        self.unwritten_bytes() + bytes > limit_bytes && self.is_write_due()
    }

    /// Whether a replica that is catching up must wait until entries in memory are written to partition segments.
    /// `group_bytes` returns the size of that replica's unwritten entries.
    ///
    /// Such replicas leave half of the memory to producers, but each one may always use a small amount so that it
    /// makes progress. They can always cause a backlog, without which their entries would be written slowly.
    pub(crate) fn is_recovery_ahead(&self, group_bytes: impl FnOnce() -> u64) -> bool {
        self.unwritten_bytes() > self.limit_bytes / 2 + self.allowance_bytes() / 3
            && self.is_write_due()
            && group_bytes() > self.limit_bytes / 256
    }

    /// Whether enough committed entries have accumulated that the oldest should be written now.
    pub(crate) fn is_write_due(&self) -> bool {
        self.gathered_bytes() > self.gathered_bytes_max
    }

    /// The number of bytes to write and sync to a partition segment at a time. Small chunks keep
    /// journal latency low, because journal writes queue behind them at the disk. Under heavy load,
    /// larger chunks give better throughput.
    pub(crate) fn chunk_bytes(&self) -> u64 {
        if self.gathered_bytes() > 2 * self.gathered_bytes_max {
            let quarter_bytes = self.gathered_bytes_max / 4;
            return quarter_bytes.clamp(WRITE_CHUNK_BYTES_MAX, WRITE_CHUNK_BYTES_BACKLOG);
        }
        match self.is_backlogged() {
            true => WRITE_CHUNK_BYTES_MAX,
            false => WRITE_CHUNK_BYTES_MIN,
        }
    }

    /// Whether committed entries accumulate faster than they are written to partition segments.
    pub(crate) fn is_backlogged(&self) -> bool {
        self.gathered_bytes() > self.gathered_bytes_max + self.gathered_bytes_max / 8
    }

    /// How much memory the committed entries take: 0 at a quarter of the limit beyond the allowance, and 1 when proposals wait.
    pub(crate) fn pressure(&self) -> f64 {
        let quarter_bytes = self.limit_bytes as f64 / 4.0;
        let span_bytes = 2.0 * quarter_bytes - self.allowance_bytes() as f64;
        (self.gathered_bytes() as f64 - quarter_bytes) / span_bytes
    }

    /// The committed, unwritten bytes beyond the allowance.
    fn gathered_bytes(&self) -> u64 {
        let exempt_bytes = self.uncommitted_bytes() + self.allowance_bytes();
        self.unwritten_bytes().saturating_sub(exempt_bytes)
    }

    /// Whether adding `bytes` would take uncommitted entries above a quarter of the budget.
    pub(crate) fn is_uncommitted_full(&self, bytes: u64) -> bool {
        let uncommitted = self.uncommitted_bytes.load(Ordering::Relaxed);
        uncommitted > 0 && uncommitted + bytes > self.limit_bytes / 4
    }

    /// Whether entries that are not applied yet use half of the memory that they may use.
    pub(crate) fn is_uncommitted_half_full(&self) -> bool {
        self.uncommitted_bytes.load(Ordering::Relaxed) > self.limit_bytes / 8
    }

    /// The smallest segment write that bypasses the page cache. Smaller writes are cheaper when they are buffered.
    pub(crate) fn direct_write_bytes_min(&self) -> u64 {
        (self.gathered_bytes_max / 128).clamp(DIRECT_BYTES_MIN, WRITE_CHUNK_BYTES_MIN)
    }

    /// Entries were appended.
    pub(crate) fn appended(&self, bytes: u64) {
        self.tail_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.unwritten_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.uncommitted_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Accounts for entries that were applied, or truncated before being applied.
    pub(crate) fn committed(&self, bytes: u64) {
        self.uncommitted_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Accounts for entries that were written to a segment or no longer need to be written.
    pub(crate) fn written(&self, bytes: u64) {
        self.unwritten_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Entries left memory.
    pub(crate) fn dropped(&self, bytes: u64) {
        self.tail_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Adds a Raft group to the eviction queue, because some of its entries in memory are now also in a partition
    /// segment. The group must not be in the queue already.
    pub(crate) fn queue(&self, group: &Arc<RaftGroupCore>) {
        let mut turns = self.turns.lock();

        // A weak pointer keeps the allocation of a deleted group, and a quiet node never evicts.
        if turns.len() == turns.capacity() {
            turns.retain(|turn| turn.strong_count() > 0);
            let live_count = turns.len();
            turns.reserve(live_count);
        }

        turns.push_back(Arc::downgrade(group));
    }

    /// Gives up the cache if appends have outrun the segment writes, after which it is normally evicted.
    pub(crate) fn evict_if_over_limit(&self) {
        if self.tail_bytes() > self.limit_bytes {
            self.enforce();
        }
    }

    /// Evicts entries that are already in a partition segment, until memory usage is within the cache limit or
    /// nothing more can be evicted.
    pub(crate) fn enforce(&self) {
        while self.tail_bytes() > self.kept_bytes_max {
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
    use floe_model::RaftGroupId;

    use super::*;
    use crate::LogKind;
    use crate::log::position::LogPosition;
    use crate::log::state::LogState;

    #[test]
    fn deleted_groups_leave_the_eviction_queue_of_a_quiet_node() {
        let budget = TailBudget::new(256 << 20, 1 << 30);
        let queued = |id| {
            let state = LogState::new(LogPosition::ORIGIN);
            let group = Arc::new(RaftGroupCore::new(
                RaftGroupId(id),
                LogKind::Data,
                bytes::Bytes::new(),
                Weak::new(),
                state,
            ));
            budget.queue(&group);
            group
        };

        let kept: Vec<_> = (0..10).map(queued).collect();
        (10..10_000).map(queued).for_each(drop);

        assert!(budget.turns.lock().len() <= 4 * kept.len());
        assert!(kept.iter().all(|group| Arc::weak_count(group) == 1));
    }

    #[test]
    fn many_groups_gather_more_but_are_written_and_paced_before_proposals_wait() {
        let budget = TailBudget::new(256 << 20, 1 << 30);
        let commit_mib = |mib: u64| {
            budget.appended(mib << 20);
            budget.committed(mib << 20);
        };

        commit_mib(127);
        budget.set_waiting_groups(1000);
        assert!(budget.is_backlogged());
        budget.set_waiting_groups(100_000);
        assert!(!budget.is_write_due());
        assert!(budget.pressure() < 0.0);

        commit_mib(20);
        assert!(budget.is_backlogged());
        assert!(!budget.is_recovery_ahead(|| u64::MAX));

        commit_mib(45);
        assert_eq!(budget.chunk_bytes(), WRITE_CHUNK_BYTES_BACKLOG);
        assert!((budget.pressure() - 1.0).abs() < 1e-9);
        assert!(budget.is_writer_behind(1));

        budget.set_waiting_groups(0);
        assert_eq!(budget.allowance_bytes(), 0);
    }

    #[test]
    fn a_small_node_has_no_allowance() {
        let budget = TailBudget::new(32 << 20, 1 << 30);
        budget.set_waiting_groups(100_000);
        assert_eq!(budget.allowance_bytes(), 0);
    }

    #[test]
    fn chunks_are_small_unless_segments_fall_behind() {
        let budget = TailBudget::new(256 << 20, 1 << 30);
        budget.appended(33 << 20);
        assert_eq!(budget.chunk_bytes(), WRITE_CHUNK_BYTES_MIN);
        budget.committed(33 << 20);
        assert!(budget.is_write_due());
        assert_eq!(budget.chunk_bytes(), WRITE_CHUNK_BYTES_MIN);
        budget.appended(8 << 20);
        budget.committed(8 << 20);
        assert_eq!(budget.chunk_bytes(), WRITE_CHUNK_BYTES_MAX);
        budget.appended(24 << 20);
        budget.committed(24 << 20);
        assert_eq!(budget.chunk_bytes(), WRITE_CHUNK_BYTES_BACKLOG);
    }
}
