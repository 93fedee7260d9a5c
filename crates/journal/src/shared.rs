//! The state that all components of a store share: configuration, I/O interfaces, queues, limits
//! and counters.

use std::path::PathBuf;
use std::sync::Arc;

use floe_env::{Clock, IoWake, Spawn, Vfs};
use floe_model::{NodeUuid, RaftGroupId, limits};
use parking_lot::Mutex;

use crate::background::file_watch::MissingFile;
use crate::background::queue::BackgroundQueue;
use crate::compacted::OpenSegments;
use crate::crash_recovery::starts::StartsFile;
use crate::health::Health;
use crate::io_failure::IoFailure;
use crate::log::healing::suspects::Healing;
use crate::log::table::RaftGroupTable;
use crate::log::tail_budget::TailBudget;
use crate::metrics::Counters;
use crate::node_meta::MetaFile;
use crate::segment::cache::SegmentCache;
use crate::segment::cold_reads::ColdReads;
use crate::wal::file::WriteMode;
use crate::wal::frame::FRAME_HEADER_BYTES;
use crate::wal::queue::JournalQueue;
use crate::wal::saturation::Saturation;
use crate::wal::space::JournalSpace;
use crate::{JournalConfig, StoreError};

/// The shared part of a store.
pub(crate) struct Node {
    pub(crate) config: JournalConfig,
    pub(crate) node_uuid: NodeUuid,
    pub(crate) meta: MetaFile,
    pub(crate) starts: StartsFile,
    pub(crate) vfs: Arc<dyn Vfs>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) spawn: Spawn,
    pub(crate) health: Health,
    pub(crate) queue: JournalQueue,
    pub(crate) space: JournalSpace,
    pub(crate) work: BackgroundQueue,
    pub(crate) budget: TailBudget,
    pub(crate) cache: SegmentCache,
    pub(crate) compacted: OpenSegments,
    pub(crate) counters: Counters,
    pub(crate) healing: Healing,
    pub(crate) last_missing: Mutex<Option<MissingFile>>,
    pub(crate) cold_reads: ColdReads,
    pub(crate) write_mode: WriteMode,
    pub(crate) saturation: Saturation,
    pub(crate) groups: Mutex<RaftGroupTable>,
    /// Keeps `renew_group`, which replaces a Raft group with an empty one, from overlapping with a group deletion
    /// or with another `renew_group` call. `renew_group` takes the write lock, and a deletion takes the read lock.
    pub(crate) renewals: tokio::sync::RwLock<()>,
}

/// The handles that wake the store's I/O threads.
#[derive(Clone, Default)]
pub(crate) struct Wakes {
    pub(crate) writer: IoWake,
    pub(crate) prewriter: IoWake,
    pub(crate) segments: IoWake,
}

impl Node {
    /// The maximum size in bytes of one journal frame. Every segment size that a node can be configured
    /// with allows the largest Raft entry. The smallest segment files grow to hold it.
    pub(crate) fn frame_bytes_max(&self) -> u64 {
        let segment_bytes = self.config.journal_segment_bytes;
        let largest_bytes = (limits::DATA_ENTRY_BYTES_MAX + FRAME_HEADER_BYTES) as u64;
        match segment_bytes >= limits::BATCH_BYTES_MAX as u64 {
            true => largest_bytes.max(segment_bytes / 4 * 3),
            false => segment_bytes / 4 * 3,
        }
    }

    /// The largest entry, bytes as encoded.
    pub(crate) fn entry_bytes_max(&self) -> u64 {
        self.frame_bytes_max() - FRAME_HEADER_BYTES as u64
    }

    /// Records an I/O failure in the store's health. If the failure is retryable, wakes the
    /// background worker so that it starts polling for free space.
    pub(crate) fn fail(&self, failure: IoFailure) -> StoreError {
        let error = self.note_failure(failure);
        if matches!(error, StoreError::Full) {
            self.work.wake();
        }
        error
    }

    /// Records an I/O failure like `fail`, but does not wake the background worker. The worker calls this method
    /// for its own failures, because waking itself would cut short its pause before the retry.
    pub(crate) fn note_failure(&self, failure: IoFailure) -> StoreError {
        match failure {
            IoFailure::Space => {
                self.health.refuse_write();
                StoreError::Full
            }
            IoFailure::Unopened { path, source } => {
                let path = path.display();
                tracing::warn!(%path, error = %source, "out of file descriptors; the operation will be retried");
                StoreError::Full
            }
            IoFailure::Fatal { path, source } => {
                StoreError::Poisoned(self.health.poison(&path, source))
            }
        }
    }

    /// The error to return after the store has stopped: `Poisoned` or `Closed`.
    pub(crate) fn stopped(&self) -> StoreError {
        let cause = self.health.poisoned();
        cause.map_or(StoreError::Closed, StoreError::Poisoned)
    }

    /// The directory of a group's partition segments and state files.
    pub(crate) fn group_dir(&self, id: RaftGroupId) -> PathBuf {
        group_dir(&self.config.dir, id)
    }
}

/// The directory of the journal segments.
pub(crate) fn journal_dir(dir: &std::path::Path) -> PathBuf {
    dir.join("journal")
}

/// The directory that holds one directory per group.
pub(crate) fn groups_dir(dir: &std::path::Path) -> PathBuf {
    dir.join("p")
}

/// The directory of one group.
pub(crate) fn group_dir(dir: &std::path::Path, id: RaftGroupId) -> PathBuf {
    groups_dir(dir).join(format!("{:016x}", id.0))
}
