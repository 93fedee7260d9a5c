//! The shared state of the reconciler, which opens and deletes the replicas on this node.

use std::sync::atomic::AtomicUsize;

use tokio::sync::{Notify, Semaphore, watch};

use crate::config::NodeConfig;

/// The memory of one read and its decoded entries, while a replica restores its state.
const REPLAY_BYTES: usize = 4 << 20;
/// How many replicas restore their state at the same time on a node without a memory bound.
const REPLAYS_MAX: usize = 128;

pub(crate) struct ReplicasState {
    /// How many replicas are assigned to this node but not open yet. `None` until the task that opens replicas (the
    /// reconciler) has run once.
    pub(crate) unopened: watch::Sender<Option<usize>>,
    /// Wakes the task that opens and deletes replicas (the reconciler). Notified when a replica is damaged or must be
    /// reopened, or when a peer has changed its address.
    pub(crate) changed: Notify,
    /// How many topics, Raft groups and consumer groups were examined because the metadata changed.
    pub(crate) examined: AtomicUsize,
    /// Limits how many replicas replay their logs at the same time, so that a restart stays within the memory bound.
    pub(crate) replays: Semaphore,
}

impl ReplicasState {
    pub(super) fn new(config: &NodeConfig) -> Self {
        let replay_bytes = config.memory.share_bytes(32, REPLAYS_MAX * REPLAY_BYTES);
        Self {
            unopened: watch::Sender::new(None),
            changed: Notify::new(),
            examined: AtomicUsize::new(0),
            replays: Semaphore::new(replay_bytes / REPLAY_BYTES),
        }
    }
}
