//! The store's metrics counters.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::disk_work::Stopwatch;
use crate::wal::sync_latency::SyncTimes;
use crate::{JournalWrites, SyncLatency};

/// A reading of all counters.
#[derive(Clone, Debug, Default)]
pub struct JournalMetrics {
    /// Synced journal writes.
    pub syncs: u64,
    /// Bytes of these writes, padding included.
    pub journal_bytes_written: u64,
    /// Bytes written to files outside the journal: partition segments, state machine snapshots and checkpoint
    /// files.
    pub segment_bytes_written: u64,
    /// Bytes of entries that were written only to their partition segment, and not to the journal.
    pub bytes_written_once: u64,
    /// How often a replica's entry was written only to its segment although the previous one went to the journal, or
    /// the reverse.
    pub write_switches: u64,
    /// Bundles written.
    pub bundles_written: u64,
    /// Frames written.
    pub frames_written: u64,
    /// Finished checkpoints.
    pub checkpoints: u64,
    /// File syncs made by checkpoints.
    pub checkpoint_syncs: u64,
    /// The number of Raft entries that were written to the journal a second time, so that the old journal segment
    /// that held them could be freed.
    pub frames_reappended: u64,
    /// Journal segments ready for use.
    pub free_journal_segments: u64,
    /// The number of journal segments whose records are still needed, including the segment that is being written.
    pub used_journal_segments: u64,
    /// Bytes of entries in memory.
    pub tail_bytes: u64,
    /// The part of `tail_bytes` that has not been written to a partition segment yet.
    pub unwritten_bytes: u64,
    /// Bytes of the cached indexes of closed segments.
    pub index_cache_bytes: u64,
    /// Bytes waiting for the journal writer.
    pub queued_bytes: u64,
    /// A checkpoint is under way.
    pub checkpoint_is_running: bool,
    /// Whether the journal is written with direct or buffered I/O. This is `None` until the node starts writing to the
    /// journal.
    pub journal_writes: Option<JournalWrites>,
    /// Damaged files that were written anew.
    pub healed_files: u64,
    /// Bytes that the scrub has checked.
    pub scrubbed_bytes: u64,
    /// Finished rounds of the scrub.
    pub scrub_rounds: u64,
    /// Latency of synced journal writes.
    pub sync_latency: SyncLatency,
}

/// The counters themselves.
pub(crate) struct Counters {
    pub(crate) syncs: AtomicU64,
    pub(crate) journal_bytes_written: AtomicU64,
    pub(crate) segment_bytes_written: AtomicU64,
    /// What the journal writer, as opposed to the background worker, has written to partition segments.
    pub(crate) bytes_written_through: AtomicU64,
    /// See [`Journal::large_append_bytes`](crate::Journal::large_append_bytes).
    pub(crate) large_append_bytes: AtomicU64,
    pub(crate) appended_bytes: AtomicU64,
    pub(crate) bytes_written_once: AtomicU64,
    pub(crate) write_switches: AtomicU64,
    pub(crate) slow_read_bytes: AtomicU64,
    pub(crate) bundles_written: AtomicU64,
    pub(crate) frames_written: AtomicU64,
    pub(crate) checkpoints: AtomicU64,
    pub(crate) checkpoint_syncs: AtomicU64,
    pub(crate) frames_reappended: AtomicU64,
    pub(crate) checkpoint_is_running: AtomicBool,
    pub(crate) journal_time: Stopwatch,
    pub(crate) background_time: Stopwatch,
    /// Held for one record or one reading.
    sync_times: Mutex<SyncTimes>,
}

impl Counters {
    pub(crate) fn new() -> Self {
        Self {
            syncs: AtomicU64::new(0),
            journal_bytes_written: AtomicU64::new(0),
            segment_bytes_written: AtomicU64::new(0),
            bytes_written_through: AtomicU64::new(0),
            large_append_bytes: AtomicU64::new(0),
            appended_bytes: AtomicU64::new(0),
            bytes_written_once: AtomicU64::new(0),
            write_switches: AtomicU64::new(0),
            slow_read_bytes: AtomicU64::new(0),
            bundles_written: AtomicU64::new(0),
            frames_written: AtomicU64::new(0),
            checkpoints: AtomicU64::new(0),
            checkpoint_syncs: AtomicU64::new(0),
            frames_reappended: AtomicU64::new(0),
            checkpoint_is_running: AtomicBool::new(false),
            journal_time: Stopwatch::default(),
            background_time: Stopwatch::default(),
            sync_times: Mutex::new(SyncTimes::new()),
        }
    }

    pub(crate) fn add(counter: &AtomicU64, count: u64) {
        counter.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn journal_bytes(&self) -> u64 {
        self.journal_bytes_written.load(Ordering::Relaxed)
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.segment_bytes_written.load(Ordering::Relaxed)
    }

    pub(crate) fn record_sync(&self, took: Duration) {
        self.sync_times.lock().record(took);
    }

    /// Reads all counters. Fields that come from other components keep their default values.
    pub(crate) fn read(&self) -> JournalMetrics {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        JournalMetrics {
            syncs: get(&self.syncs),
            journal_bytes_written: get(&self.journal_bytes_written),
            segment_bytes_written: self.segment_bytes() + get(&self.bytes_written_through),
            bytes_written_once: get(&self.bytes_written_once),
            write_switches: get(&self.write_switches),
            bundles_written: get(&self.bundles_written),
            frames_written: get(&self.frames_written),
            checkpoints: get(&self.checkpoints),
            checkpoint_syncs: get(&self.checkpoint_syncs),
            frames_reappended: get(&self.frames_reappended),
            checkpoint_is_running: self.checkpoint_is_running.load(Ordering::Relaxed),
            sync_latency: self.sync_times.lock().read(),
            ..JournalMetrics::default()
        }
    }
}
