//! The shared state of the reconciler, which opens and deletes the replicas on this node.

use std::sync::atomic::AtomicUsize;

use tokio::sync::{Notify, watch};

#[derive(Default)]
pub(crate) struct ReplicasState {
    /// How many replicas are assigned to this node but not open yet. `None` until the task that opens replicas (the
    /// reconciler) has run once.
    pub(crate) unopened: watch::Sender<Option<usize>>,
    /// Wakes the task that opens and deletes replicas (the reconciler). Notified when a replica is damaged or must be
    /// reopened, or when a peer has changed its address.
    pub(crate) changed: Notify,
    /// How many topics, Raft groups and consumer groups were examined because the metadata changed.
    pub(crate) examined: AtomicUsize,
}
