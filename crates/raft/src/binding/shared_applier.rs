//! Shares a replica's state machine between openraft and [direct commits](super::direct_commits).
//!
//! Invariant: only openraft and the task of a run keep the state machine alive, so it is dropped when the replica stops.

use std::io;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::Stream;
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use tokio::sync::{Mutex, MutexGuard};

use super::apply::{Applier, SnapshotBuilder};
use super::type_config::{RaftLogId, StoredMembership, Types};

pub(crate) struct SharedApplier(Arc<Mutex<Applier>>);

/// A reference that does not keep the state machine alive.
pub(crate) struct WeakApplier(Weak<Mutex<Applier>>);

impl SharedApplier {
    pub(crate) fn new(applier: Applier) -> Self {
        Self(Arc::new(Mutex::new(applier)))
    }

    pub(crate) fn downgrade(&self) -> WeakApplier {
        WeakApplier(Arc::downgrade(&self.0))
    }

    pub(crate) async fn lock(&self) -> MutexGuard<'_, Applier> {
        self.0.lock().await
    }

    /// The applied membership, unless the state machine is in use.
    pub(crate) fn try_membership(&self) -> Option<StoredMembership> {
        let applier = self.0.try_lock().ok()?;
        Some(applier.membership().clone())
    }
}

impl WeakApplier {
    pub(crate) fn upgrade(&self) -> Option<SharedApplier> {
        self.0.upgrade().map(SharedApplier)
    }
}

impl RaftStateMachine<Types> for SharedApplier {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        self.lock().await.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        self.lock().await.apply(entries).await
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        self.lock().await.try_create_snapshot_builder(force).await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.lock().await.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: Bytes,
    ) -> io::Result<()> {
        self.lock().await.install_snapshot(meta, snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Bytes>>> {
        self.lock().await.get_current_snapshot().await
    }
}
