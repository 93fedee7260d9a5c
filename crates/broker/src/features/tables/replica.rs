//! The key index of one replica, shared between the task that maintains it and the requests that read it.

use std::sync::Arc;

use floe_key_index::KeyIndex;
use floe_model::Offset;
use tokio::sync::{Mutex, Notify, watch};
use tokio_util::sync::CancellationToken;

use super::read_index::SharedReadIndex;
use super::tail::TailSummary;
use super::waiters::Waiters;
use crate::partition::Partition;

/// A partition replica with its key index.
pub(crate) struct IndexedReplica {
    pub(crate) partition: Arc<Partition>,
    pub(crate) index: KeyIndex,
    /// Only the replica's indexer changes it. Its receivers are the requests that wait for the index to catch up.
    pub(crate) progress: watch::Sender<Progress>,
    /// Wakes the indexer when `progress` gets a receiver.
    pub(crate) awaited: Notify,
    pub(crate) waiters: Waiters,
    /// Wakes all requests that wait for a key to change.
    pub(crate) leadership_changed: Notify,
    /// Requests extend it, and the indexer drops what has become stable.
    pub(crate) tail: Mutex<TailSummary>,
    pub(crate) read_index: SharedReadIndex,
    /// Wakes the indexer after a read has found a damaged key file.
    pub(crate) damaged: Notify,
    /// Cancelled when the index is no longer maintained.
    pub(crate) closed: CancellationToken,
}

/// How far an index has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The first offset that is not indexed yet.
    pub(crate) end: Offset,
    /// The index may lack keys until `end` reaches this offset. The indexer has skipped records that compaction had
    /// removed, and the newer records of their keys lie below this offset.
    pub(crate) complete_at: Offset,
}

impl Progress {
    /// Whether the index knows the newest record of every key, as of `offset` or later.
    pub(crate) fn covers(self, offset: Offset) -> bool {
        self.end >= offset.max(self.complete_at)
    }
}

impl IndexedReplica {
    pub(crate) fn new(
        partition: Arc<Partition>,
        index: KeyIndex,
        closed: CancellationToken,
    ) -> Self {
        let progress = Progress {
            end: index.end(),
            complete_at: partition.last_stable_offset(),
        };
        Self {
            partition,
            index,
            progress: watch::Sender::new(progress),
            awaited: Notify::new(),
            waiters: Waiters::default(),
            leadership_changed: Notify::new(),
            tail: Mutex::default(),
            read_index: SharedReadIndex::default(),
            damaged: Notify::new(),
            closed,
        }
    }
}
