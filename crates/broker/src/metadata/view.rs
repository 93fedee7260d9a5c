//! Publishes the locally applied metadata, so that other tasks can read it and wait for changes.
//!
//! Invariants:
//! - A view is an immutable, consistent snapshot. A change replaces the whole view.
//! - The view never goes back, even while a new replica on a restored disk replays the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use floe_access::Phase;
use floe_metadata::State;
use floe_model::LogIndex;
use tokio::sync::watch;

use super::sessions::Sessions;

/// The state after the entry `applied`.
#[derive(Clone, Debug, Default)]
pub(crate) struct MetadataView {
    pub(crate) applied: Option<LogIndex>,
    pub(crate) state: Arc<State>,
}

/// The sending side of the channel that publishes the local metadata to other tasks. The metadata state machine owns
/// this value. A clone is for the state machine of a successor replica.
#[derive(Clone)]
pub(crate) struct MetadataPublisher {
    view: watch::Sender<MetadataView>,
    access: Arc<KnownPhase>,
    pub(super) sessions: Arc<Sessions>,
}

/// Reads the newest metadata that this node has applied. Clones are independent readers.
#[derive(Clone)]
pub(crate) struct MetadataWatch(
    watch::Receiver<MetadataView>,
    Arc<KnownPhase>,
    Arc<Sessions>,
);

/// Caches two values that every request needs: the access phase (whether the cluster requires authentication and
/// enforces ACLs), and whether any quota is set.
///
/// After a start, the phase counts as unknown until the local metadata is known to be current, because authentication
/// may have become required while this node was offline.
#[derive(Default)]
struct KnownPhase {
    phase: AtomicU8,
    is_trusted: watch::Sender<bool>,
    /// A copy of `is_trusted` that is cheap to read in every request.
    is_trusted_flag: AtomicBool,
    is_replaying: AtomicBool,
    is_founded: watch::Sender<bool>,
}

impl KnownPhase {
    const UNKNOWN: u8 = 0;
    const OPEN: u8 = 1;
    const PREPARED: u8 = 2;
    const CLOSED: u8 = 3;
    /// The bit that means that at least one quota is set. It is stored in `phase` together with one of the values
    /// above.
    const HAS_QUOTAS: u8 = 4;

    fn set(&self, state: &State) {
        let phase = match state.access().phase() {
            // The metadata of a node that has not joined yet says nothing about the cluster that it will join.
            _ if state.formation().is_none() => Self::UNKNOWN,
            Phase::Open => Self::OPEN,
            Phase::Prepared => Self::PREPARED,
            Phase::Closed => Self::CLOSED,
        };
        let quotas = match state.access().has_quotas() {
            true => Self::HAS_QUOTAS,
            false => 0,
        };
        self.phase.store(phase | quotas, Ordering::Release);
    }

    fn get(&self) -> Option<Phase> {
        if !self.is_trusted_flag.load(Ordering::Acquire) {
            return None;
        }
        match self.phase.load(Ordering::Acquire) & !Self::HAS_QUOTAS {
            Self::OPEN => Some(Phase::Open),
            Self::PREPARED => Some(Phase::Prepared),
            Self::CLOSED => Some(Phase::Closed),
            _ => None,
        }
    }

    fn has_quotas(&self) -> bool {
        self.phase.load(Ordering::Acquire) & Self::HAS_QUOTAS != 0
    }
}

/// Creates the channel that publishes the local metadata, starting with empty metadata. Returns the sending side and
/// the first reader.
pub(crate) fn publisher() -> (MetadataPublisher, MetadataWatch) {
    let (view, receiver) = watch::channel(MetadataView::default());
    let access = Arc::new(KnownPhase::default());
    let publisher = MetadataPublisher {
        view,
        access: Arc::clone(&access),
        sessions: Arc::default(),
    };
    let sessions = Arc::clone(&publisher.sessions);
    (publisher, MetadataWatch(receiver, access, sessions))
}

impl MetadataPublisher {
    /// Publishes the state after the entry `applied`.
    pub(crate) fn applied(&self, applied: LogIndex, state: Arc<State>) {
        self.access.set(&state);
        let applied = self.view.borrow().applied.max(Some(applied));
        self.view.send_replace(MetadataView { applied, state });
    }

    /// The state that was published last.
    pub(super) fn published(&self) -> Arc<State> {
        Arc::clone(&self.view.borrow().state)
    }

    /// Whether a newer state than `state` is already published.
    pub(super) fn is_beyond(&self, state: &State) -> bool {
        self.view.borrow().state.version() > state.version()
    }

    /// Publishes metadata that was restored from a Raft snapshot. The published applied index is updated only when the
    /// next entry is applied, so tasks that wait for an index keep waiting until then.
    pub(crate) fn restored(&self, state: Arc<State>) {
        self.access.set(&state);
        self.view.send_modify(|view| view.state = state);
    }
}

impl MetadataWatch {
    /// The cluster's access control mode: open (ACLs are not checked), prepared (ACLs are checked but not enforced) or
    /// closed (authentication and ACLs are enforced). `None` while the mode is unknown.
    pub(crate) fn access_phase(&self) -> Option<Phase> {
        self.1.get()
    }

    /// The authenticated sessions on this node.
    pub(crate) fn sessions(&self) -> &Sessions {
        &self.2
    }

    /// Whether any quota is set.
    pub(crate) fn has_quotas(&self) -> bool {
        self.1.has_quotas()
    }

    /// Marks the local copy of the users and ACLs as current or not. While it is, `access_phase` returns the cluster's
    /// access control mode instead of `None`.
    pub(crate) fn trust_access(&self, is_trusted: bool) {
        self.1.is_trusted_flag.store(is_trusted, Ordering::Release);
        self.1.is_trusted.send_replace(is_trusted);
    }

    /// Whether a starting node is replaying its metadata log. The published states can then be from before the cluster
    /// required authentication.
    pub(crate) fn is_replaying(&self) -> bool {
        self.1.is_replaying.load(Ordering::Acquire)
    }

    pub(crate) fn set_replaying(&self, is_replaying: bool) {
        self.1.is_replaying.store(is_replaying, Ordering::Release);
    }

    /// Whether the local metadata contains the creation of the cluster and its initial feature level. Until then, the
    /// node is not ready and confirms no metadata, which makes the requests of clients wait.
    pub(crate) fn is_founded(&self) -> bool {
        *self.1.is_founded.borrow()
    }

    pub(crate) fn set_founded(&self) {
        self.1.is_founded.send_replace(true);
    }

    /// Waits until [`is_founded`](Self::is_founded) is true.
    pub(crate) async fn founded(&self) {
        let mut is_founded = self.1.is_founded.subscribe();

        // The channel cannot close, because this reader shares ownership of the sender.
        drop(is_founded.wait_for(|&is_founded| is_founded).await);
    }

    /// Waits until the [`access_phase`](Self::access_phase) is known. Callers must apply a timeout.
    pub(crate) async fn known_access_phase(&self) -> Phase {
        let mut is_trusted = self.1.is_trusted.subscribe();
        loop {
            // The channel cannot close, because this reader shares ownership of the sender.
            drop(is_trusted.wait_for(|&is_trusted| is_trusted).await);
            if let Some(phase) = self.access_phase() {
                return phase;
            }
            self.wait_for(|view| view.state.formation().is_some()).await;
        }
    }

    /// The newest state.
    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.0.borrow().state)
    }

    /// The newest view.
    pub(crate) fn view(&self) -> MetadataView {
        self.0.borrow().clone()
    }

    /// Returns the newest local metadata, and marks that version as seen by this reader.
    pub(crate) fn seen(&mut self) -> Arc<State> {
        Arc::clone(&self.0.borrow_and_update().state)
    }

    /// Waits for a version of the metadata that this reader has not seen. The future never completes if the publisher
    /// has been dropped.
    pub(crate) async fn changed(&mut self) -> Arc<State> {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        Arc::clone(&self.0.borrow_and_update().state)
    }

    /// Waits until `wanted` returns true for the local metadata. The future never completes if the publisher has been
    /// dropped, so callers must apply a timeout.
    pub(crate) async fn wait_for(&self, wanted: impl Fn(&MetadataView) -> bool) -> MetadataView {
        let mut receiver = self.0.clone();
        let found = receiver
            .wait_for(|view| wanted(view))
            .await
            .map(|view| view.clone());
        match found {
            Ok(view) => view,
            Err(_) => std::future::pending().await,
        }
    }

    /// Waits until the entry at `index` is applied here.
    pub(crate) async fn applied(&self, index: Option<LogIndex>) -> MetadataView {
        self.wait_for(|view| view.applied >= index).await
    }
}
