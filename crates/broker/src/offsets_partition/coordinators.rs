//! What the coordinators of groups and of transactions share: their registry, and their mailboxes.
//!
//! Each replica of an offsets partition has one coordinator of each kind, which serves only while the replica leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::{mpsc, oneshot};

use super::replica::OffsetsReplica;
use crate::error::Error;

/// How many requests can wait for one coordinator. Further requests are refused.
const MAILBOX: usize = 4096;

/// The channel for a response. The response is dropped if the caller has stopped waiting.
pub(crate) type Reply<T> = oneshot::Sender<Result<T, Error>>;

/// The handle of a coordinator, through which requests reach its task.
pub(crate) trait CoordinatorHandle {
    fn replica(&self) -> &OffsetsReplica;
}

/// The coordinators of one kind on this node, by the index of their offsets partition.
pub(crate) struct Coordinators<C> {
    open: RwLock<BTreeMap<u32, Arc<C>>>,
}

impl<C> Default for Coordinators<C> {
    fn default() -> Self {
        Self {
            open: RwLock::default(),
        }
    }
}

impl<C: CoordinatorHandle> Coordinators<C> {
    /// Registers the coordinator that `create` builds around a new mailbox, and returns it with the receiving end.
    pub(crate) fn insert<R>(
        &self,
        create: impl FnOnce(mpsc::Sender<R>) -> C,
    ) -> (Arc<C>, mpsc::Receiver<R>) {
        let (mailbox, requests) = mpsc::channel(MAILBOX);
        let coordinator = Arc::new(create(mailbox));
        let index = coordinator.replica().index;
        self.open.write().insert(index, Arc::clone(&coordinator));
        (coordinator, requests)
    }

    /// The coordinator of an offsets partition, if this node has a replica of it.
    pub(crate) fn get(&self, index: u32) -> Result<Arc<C>, Error> {
        let coordinator = self.open.read().get(&index).cloned();
        coordinator.ok_or(Error::NotCoordinator(None))
    }

    /// The coordinators of all local replicas, including followers.
    pub(crate) fn all(&self) -> Vec<Arc<C>> {
        self.open.read().values().cloned().collect()
    }

    /// The coordinators of the offsets partitions that this node leads.
    pub(crate) fn active(&self) -> Vec<Arc<C>> {
        let mut all = self.all();
        all.retain(|coordinator| coordinator.replica().serving_epoch().is_ok());
        all
    }

    pub(crate) fn clear(&self) {
        self.open.write().clear();
    }
}

/// Passes all requests to `refuse` until `event` happens.
pub(crate) async fn refuse_until<T, R>(
    event: impl Future<Output = T>,
    requests: &mut mpsc::Receiver<R>,
    refuse: fn(R, Error),
) -> T {
    tokio::pin!(event);
    loop {
        tokio::select! {
            biased;
            outcome = &mut event => return outcome,
            Some(request) = requests.recv() => refuse(request, Error::NotCoordinator(None)),
        }
    }
}
