//! Backs the cluster up to its bucket (ADR 76), and deletes the objects that nothing needs any longer (ADR 117).
//!
//! The controller (`rounds`, `assembly`) has every leader (`reports`, `copies`) store what the bucket lacks of its Raft
//! groups, and stores their reports with a snapshot of the metadata. A topic that is being deleted gets a final backup (`closing`),
//! and so do records that a client is about to remove (`undo`, `saves`).
//!
//! Invariants:
//! - A backup has the output of all work that its committed offsets have passed, or shows that it does not.
//! - A backup refers only to objects that were stored before it.
//! - A backup's name is in the metadata before the backup is in the bucket, so any other backup there is a foreign one.
//! - A cluster writes only in its own folder, and deletes elsewhere only after a takeover.

mod assembly;
mod closing;
mod collection;
mod compacted;
mod copies;
pub(crate) mod coverage;
mod draft;
mod findings;
mod garbage;
mod new_readers;
mod ownership;
mod protocol;
mod reports;
mod requests;
mod rounds;
mod saves;
mod status;
mod sweeper;
mod undo;
mod unreadable;
mod untiering;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Bucket;
use floe_journal::ReadError;
use floe_metadata::State;
use floe_model::{ClusterId, Level, RaftGroupId};
use parking_lot::Mutex;

use self::copies::Copies;
use self::requests::Requests;
use self::rounds::Progress;
use self::saves::Saves;
use crate::core::remote::store::{BackupError, BackupStore};
use crate::core::{Core, Feature};
use crate::error::Error;
use crate::features::queues::Queues;
use crate::features::remote::Remote;
use crate::features::remote::uploads::UploadError;
use crate::features::retention::Retention;
use crate::features::transactions::Transactions;
use crate::offsets_partition::{OffsetsPartitionState, OffsetsReplica};
use crate::report::findings::{Findings, Subject};
use crate::report::gauges::Scrape;

/// Why a backup, a copy or a sweep did not complete.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Store(#[from] BackupError),
    #[error(transparent)]
    Marker(#[from] UploadError),
    #[error(transparent)]
    Cluster(#[from] Error),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("compaction or retention has overtaken the copy")]
    Overtaken,
    #[error(
        "some partitions are not stored yet, so the backup from which this cluster was restored remains the newest"
    )]
    Postponed,
    #[error("the backup {0} is not known to this cluster, so another cluster may use that folder")]
    ForeignBackup(String),
    #[error("another cluster has taken over the folder, as {0} shows")]
    ForeignClaim(String),
    #[error(
        "another cluster has just written a backup to the folder {0}; if it is gone for good, try again in {1} s"
    )]
    StillRunning(ClusterId, u64),
}

/// This node's replica of an offsets partition.
#[derive(Clone)]
struct HostedOffsets {
    replica: Arc<OffsetsReplica>,
    state: OffsetsPartitionState,
}

/// The backups of a node, as a leader and as the controller.
pub(crate) struct Backups {
    core: Arc<Core>,
    remote: Arc<Remote>,
    queues: Arc<Queues>,
    retention: Arc<Retention>,
    transactions: Arc<Transactions>,
    offsets: Mutex<BTreeMap<RaftGroupId, HostedOffsets>>,
    copies: Copies,
    requests: Requests,
    saves: Saves,
    describing: tokio::sync::Mutex<()>,
    progress: Mutex<Progress>,
    /// The time of the latest failed read that this node has recorded in the metadata.
    marked_failure_at: Mutex<Option<Duration>>,
    summary: tokio::sync::Mutex<status::Summary>,
}

impl Backups {
    pub(crate) fn new(
        core: &Arc<Core>,
        remote: &Arc<Remote>,
        queues: &Arc<Queues>,
        retention: &Arc<Retention>,
        transactions: &Arc<Transactions>,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            remote: Arc::clone(remote),
            queues: Arc::clone(queues),
            retention: Arc::clone(retention),
            transactions: Arc::clone(transactions),
            offsets: Mutex::default(),
            copies: Copies::default(),
            requests: Requests::default(),
            saves: Saves::default(),
            describing: tokio::sync::Mutex::default(),
            progress: Mutex::default(),
            marked_failure_at: Mutex::default(),
            summary: tokio::sync::Mutex::default(),
        })
    }

    /// Returns `None` without a bucket, or before the cluster has been formed.
    fn store(&self) -> Option<BackupStore<'_>> {
        let bucket: &dyn Bucket = self.core.config.remote.bucket.as_deref()?;
        let cluster = self.core.metadata.state().formation()?.cluster_id;
        Some(BackupStore { bucket, cluster })
    }

    /// Like [`Self::store`], if this node is responsible for writing backups.
    fn store_if_controller(&self) -> Option<BackupStore<'_>> {
        let core = &self.core;
        if !core.controller.is_local() || core.metadata.state().level() < Level::TIERED {
            return None;
        }
        self.store()
    }
}

impl Feature for Backups {
    fn on_joined(self: Arc<Self>) {
        let core = &self.core;
        // A controller without a bucket must still settle the topics that other nodes close.
        core.spawn_until_stop(rounds::run(Arc::clone(&self)));
        if core.config.remote.bucket.is_none() {
            return;
        }

        core.spawn_until_stop(sweeper::run(Arc::clone(&self)));
        core.spawn_until_stop(copies::run(Arc::clone(&self)));
        core.spawn_until_stop(unreadable::mark_failed_reads(Arc::clone(&self)));
        core.spawn_until_stop(unreadable::recheck_after_backups(Arc::clone(&self)));
    }

    fn on_offsets_replica(
        self: Arc<Self>,
        replica: &Arc<OffsetsReplica>,
        state: &OffsetsPartitionState,
    ) {
        let hosted = HostedOffsets {
            replica: Arc::clone(replica),
            state: state.clone(),
        };
        self.offsets.lock().insert(replica.raft.id(), hosted);
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        findings::add_metrics(self, scrape.registry);
        findings::add_uncovered_topics(self, scrape.registry);
    }

    fn findings(&self, state: &State, found: &mut Findings) {
        found.add(Subject::Other, findings::check(self, state));
    }

    fn close(&self) {
        self.offsets.lock().clear();
    }
}
