//! Detects that this node's disk was restored to an older state, and rebuilds its replicas (ADR 63).
//!
//! Raft loses committed entries if a replica forgets a vote or an acknowledgement. After a restart the node is
//! therefore *held* out of all Raft groups until its reachable peers have checked that the disk remembers every start
//! that they know of. If it does not, all replicas that are assigned to the disk are *outdated*.
//!
//! Invariants:
//! - An outdated replica never votes or accepts entries, even after a restart.
//! - The restore is durable on this disk before any other node learns of it.
//! - An outdated replica is discarded only after its Raft group has committed its removal (ADR 14).

mod detection;
pub(super) mod findings;
mod rebuild;
mod release;
pub(super) mod state;
pub(crate) mod witness;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use floe_journal::StartHistory;

pub(super) use self::detection::is_evident_from_metadata;
use self::state::Evidence;
use super::Lifecycle;
use crate::core::Core;
use crate::error::NodeFailure;
use crate::metadata::MetadataPublisher;

/// The interval at which a held node examines whether it may continue.
const POLL: Duration = Duration::from_millis(5);
/// The interval between attempts after an error.
const RETRY: Duration = Duration::from_millis(200);

/// Runs until it is dropped, or until the node fails.
pub(crate) async fn run(lifecycle: Arc<Lifecycle>, publisher: MetadataPublisher) {
    let core = &lifecycle.core;
    core.spawn_until_stop(release::add_inbound_peers(Arc::clone(&lifecycle)));
    loop {
        let evidence = tokio::select! {
            biased;
            evidence = detection::find_evidence(&lifecycle) => evidence,
            Err(failure) = recover(&lifecycle, &publisher) => return core.fail(failure),
        };
        core.raft.set_held(true);
        tracing::error!(%evidence, "the data directory was restored from an older snapshot or backup; this node does not vote until its replicas are rebuilt");
        record(core, move |starts| starts.note_restore(evidence.start())).await;
        lifecycle.restore.evidence.send_replace(None);
    }
}

/// Releases the node once that is safe, and replaces its outdated replicas.
async fn recover(
    lifecycle: &Lifecycle,
    publisher: &MetadataPublisher,
) -> Result<Infallible, NodeFailure> {
    let core = &lifecycle.core;
    if core.journal.starts().is_all_outdated() {
        rebuild::retire_metadata_replica(lifecycle).await?;
    }
    let first_new = core.journal.starts().outdated_below();
    if let Some(first_new) = first_new {
        rebuild::open_metadata_replica(lifecycle, publisher, first_new).await?;
    }
    if core.raft.is_held() {
        release::until_checked(lifecycle).await;
        core.raft.set_held(false);
    }
    if first_new.is_some() {
        rebuild::replace_other_replicas(lifecycle).await;
    }
    std::future::pending().await
}

/// Durably changes the history of starts, and retries while the disk is full.
async fn record(core: &Core, change: impl Fn(&mut StartHistory) + Clone + Send + 'static) {
    while let Err(error) = core.journal.change_starts(change.clone()).await {
        tracing::warn!(%error, "could not record the state of the restored data directory; retrying");
        tokio::time::sleep(5 * RETRY).await;
    }
}

/// Waits until the node may register, which overwrites the start that the metadata knows.
pub(crate) async fn until_released(core: &Core) {
    while core.raft.is_held() {
        let is_rebuilding = core.journal.starts().is_all_outdated();
        tokio::time::sleep(if is_rebuilding { RETRY } else { POLL }).await;
    }
}

/// Shortens the history of starts. The controller must have accepted this start.
pub(crate) async fn trim_starts(core: &Core) {
    if core.journal.starts().is_long()
        && let Err(error) = core.journal.change_starts(StartHistory::trim).await
    {
        tracing::warn!(%error, "could not shorten the list of starts");
    }
}

impl Lifecycle {
    /// Reports evidence of a restore to the task that handles it.
    pub(crate) fn note_restored(&self, evidence: Evidence) {
        self.restore.evidence.send_replace(Some(evidence));
    }
}
