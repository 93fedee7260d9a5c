//! The key indexes of this node's replicas, shared between the tasks that maintain them and the requests that read
//! them.
//!
//! Only the replicas of topics with `key.index.enable=true` have an entry here.

pub(crate) mod budgets;
pub(crate) mod decoding;
pub(crate) mod indexing;
mod latest;
pub(crate) mod metrics;
mod read_index;
pub(crate) mod tail;
mod waiters;

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_key_index::{KeyIndex, SummaryMemory};
use floe_model::{Offset, RaftGroupId};
use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Mutex, Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use self::read_index::SharedReadIndex;
use self::tail::TailSummary;
use self::waiters::Waiters;
use crate::partition::Partition;

/// The maximum number of requests on a node that wait for a key to change.
pub(crate) const WAITING_MAX: usize = 50_000;

/// The open key indexes, and the limits that they share.
pub(crate) struct KeyIndexes {
    open: RwLock<BTreeMap<RaftGroupId, Arc<IndexedReplica>>>,
    /// Notifies all waiters when an index has been opened.
    pub(crate) opened: Notify,
    /// One permit for each request that waits for a key to change.
    pub(crate) waiting: Semaphore,
    /// One merge runs at a time.
    pub(crate) merging: Semaphore,
    /// Limits how many indexes read old parts of their logs at once, and thereby the memory of those reads.
    pub(crate) rebuilding: Semaphore,
    /// Further permits of that kind, for the indexes that a request waits for.
    pub(crate) rebuilding_awaited: Semaphore,
    /// How often a damaged key file was discarded.
    pub(crate) rebuilds: Counter,
    pub(crate) summary_memory: SummaryMemory,
    /// One permit for each byte of all [`TailSummary`] values.
    pub(crate) tail_memory: Arc<Semaphore>,
    /// Limits how many requests read beyond a last stable offset at once, and thereby the memory of those reads.
    pub(crate) tail_reads: Semaphore,
}

impl KeyIndexes {
    pub(crate) fn new(summary_bytes_max: usize, tail_bytes_max: usize) -> Self {
        Self {
            open: RwLock::default(),
            opened: Notify::new(),
            waiting: Semaphore::new(WAITING_MAX),
            merging: Semaphore::new(1),
            rebuilding: Semaphore::new(2),
            rebuilding_awaited: Semaphore::new(2),
            rebuilds: Counter::default(),
            summary_memory: SummaryMemory::new(summary_bytes_max),
            tail_memory: Arc::new(Semaphore::new(tail_bytes_max)),
            tail_reads: Semaphore::new(2),
        }
    }

    pub(crate) fn get(&self, group: RaftGroupId) -> Option<Arc<IndexedReplica>> {
        self.open.read().get(&group).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<IndexedReplica>> {
        self.open.read().values().cloned().collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.open.read().len()
    }

    pub(crate) fn insert(&self, replica: Arc<IndexedReplica>) {
        self.open.write().insert(replica.partition.group(), replica);
        self.opened.notify_waiters();
    }

    pub(crate) fn remove(&self, group: RaftGroupId) {
        self.open.write().remove(&group);
    }
}

/// A partition replica with its key index.
pub(crate) struct IndexedReplica {
    pub(crate) partition: Arc<Partition>,
    pub(crate) index: KeyIndex,
    /// Only the replica's indexer changes it. Its receivers are the requests that wait for the index to catch up.
    pub(crate) progress: watch::Sender<Progress>,
    /// Wakes the indexer when `progress` gets a receiver.
    pub(crate) awaited: Notify,
    pub(crate) waiters: Waiters,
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
            tail: Mutex::default(),
            read_index: SharedReadIndex::default(),
            damaged: Notify::new(),
            closed,
        }
    }
}
