//! Measures how long the store's I/O threads work, so that a node can compare its disk with those of its peers.
//!
//! Invariant: work is timed until the thread's next step, because the simulator delays I/O between steps.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;

use crate::{Journal, StoreStatus};

/// The disk work of a store since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskWork {
    /// Synced journal writes.
    pub journal: WorkTime,
    /// The bytes of those writes, including the entries that were written through.
    pub journal_bytes: u64,
    /// The bytes that now wait for a journal write.
    pub queued_bytes: u64,
    /// The bytes of the segment reads that took too long to have come from the page cache.
    pub slow_read_bytes: u64,
    /// The steps of the thread that writes partition segments and checkpoints.
    pub background: WorkTime,
    /// The bytes that this thread has written.
    pub background_bytes: u64,
    /// Whether this thread is so far behind that the journal, or the memory for unwritten entries, is used up.
    pub is_behind: bool,
}

/// The time spent on one kind of operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkTime {
    /// The number of completed operations.
    pub completed: u64,
    /// Their total duration.
    pub completed_time: Duration,
    /// The age of the operation in progress, or zero.
    pub running_for: Duration,
}

/// Times the operations of one thread.
#[derive(Default)]
pub(crate) struct Stopwatch(Mutex<(WorkTime, Option<Duration>)>);

impl Stopwatch {
    pub(crate) fn start(&self, now: Duration) {
        self.0.lock().1 = Some(now);
    }

    /// Completes the operation in progress, if there is one.
    pub(crate) fn stop(&self, now: Duration) {
        let (time, started_at) = &mut *self.0.lock();
        if let Some(started_at) = started_at.take() {
            time.completed += 1;
            time.completed_time += now.saturating_sub(started_at);
        }
    }

    fn read(&self, now: Duration) -> WorkTime {
        let (time, started_at) = *self.0.lock();
        WorkTime {
            running_for: now.saturating_sub(started_at.unwrap_or(now)),
            ..time
        }
    }
}

impl Journal {
    /// A reading of the store's disk work.
    #[must_use]
    pub fn disk_work(&self) -> DiskWork {
        let node = self.node();
        let (counters, now) = (&node.counters, node.clock.now());
        let is_behind = match *self.status().borrow() {
            // A full disk also fills the journal, whatever its speed.
            StoreStatus::Full { disk, .. } => !disk,
            StoreStatus::Healthy => node.budget.is_writer_behind(node.config.tail_bytes / 8),
            StoreStatus::Poisoned { .. } => false,
        };
        DiskWork {
            journal: counters.journal_time.read(now),
            journal_bytes: self.written_bytes(),
            queued_bytes: node.queue.bytes(),
            slow_read_bytes: counters.slow_read_bytes.load(Relaxed),
            background: counters.background_time.read(now),
            background_bytes: counters.segment_bytes(),
            is_behind,
        }
    }

    /// Reads only [`DiskWork::journal_bytes`], which takes no lock.
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        let counters = &self.node().counters;
        counters.journal_bytes_written.load(Relaxed) + counters.bytes_written_through.load(Relaxed)
    }

    /// The bytes of the entries that have become durable. Unlike the written bytes, this does not depend on padding.
    #[must_use]
    pub fn appended_bytes(&self) -> u64 {
        self.node().counters.appended_bytes.load(Relaxed)
    }

    /// The bytes of the appends that were large enough to be written through, even if their segment was not ready.
    #[must_use]
    pub fn large_append_bytes(&self) -> u64 {
        self.node().counters.large_append_bytes.load(Relaxed)
    }

    /// Whether large journal writes keep the disk busy.
    #[must_use]
    pub fn is_saturated(&self) -> bool {
        let node = self.node();
        node.saturation.is_saturated(node.clock.now())
    }

    /// Makes an idle journal write one empty bundle, so that [`disk_work`](Self::disk_work) shows the current latency.
    pub fn probe_disk(&self) {
        if !self.node().health.is_disk_full() {
            self.node().queue.want_probe();
        }
    }
}
