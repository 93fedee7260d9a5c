//! The open key indexes of this node, and the limits that they share.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_key_index::SummaryMemory;
use floe_model::RaftGroupId;
use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Notify, Semaphore};

use super::replica::IndexedReplica;
use super::searches::PausedSearches;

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
    /// One permit for each byte of all `TailSummary` values.
    pub(crate) tail_memory: Arc<Semaphore>,
    pub(crate) tail_bytes_max: usize,
    /// Limits how many requests read beyond a last stable offset at once, and thereby the memory of those reads.
    pub(crate) tail_reads: Semaphore,
    pub(crate) paused_searches: PausedSearches,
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
            tail_bytes_max,
            tail_reads: Semaphore::new(2),
            paused_searches: PausedSearches::default(),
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
