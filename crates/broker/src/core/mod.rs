//! What all features of a node share: its storage, Raft, metadata, open replicas, view of the cluster and tasks.
//!
//! [`Core`] itself never changes. Each field has its own lock or channel, and no lock is held across an await.
//!
//! Invariant: this folder names no feature, and calls features only through [`Feature`].

pub(crate) mod byte_budget;
pub(crate) mod cluster;
mod cluster_clock;
mod fetch_budget;
mod gateway_metrics;
mod hooks;
pub(crate) mod locating;
mod partitions;
mod process;
pub(crate) mod remote;
mod request_metrics;
mod scans;
mod selection;
mod serving;
mod topics;
mod warning_limit;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use floe_env::Env;
use floe_journal::Journal;
use floe_metadata::NodeRegistration;
use floe_raft::RaftNode;
use floe_rpc::PeerIdentity;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::cluster::ClusterState;
pub(crate) use self::cluster::peer_facts::PeerFacts;
use self::cluster::reports::HealthReports;
pub(crate) use self::cluster::reports::UnresolvedName;
use self::cluster_clock::age::ExpiryTimer;
pub(crate) use self::cluster_clock::age::Moment;
pub(crate) use self::cluster_clock::{ClockDifference, ClusterClock, TimeBounds};
pub(crate) use self::fetch_budget::{FetchBudget, hold};
pub use self::gateway_metrics::GatewayMetrics;
pub(crate) use self::hooks::Feature;
use self::hooks::Hooks;
use self::partitions::Partitions;
use self::process::Process;
use self::remote::RemoteReads;
use self::request_metrics::RequestMetrics;
use self::scans::Scans;
pub(crate) use self::scans::{SharedScan, Slices};
pub(crate) use self::selection::Selection;
pub use self::warning_limit::WarningLimit;
use crate::config::NodeConfig;
use crate::error::{NodeFailure, StateKind};
use crate::metadata::{Admission, Budget, Confirmer, ControllerClient, MetadataWatch};
use crate::offsets_partition::OffsetsPartitions;
use crate::partition::budget::StateBudgets;

/// The state that all tasks and request handlers of a node share.
pub(crate) struct Core {
    pub(crate) config: NodeConfig,
    /// The machine's clock, disk and network. The node reports the time of this machine clock to its peers, not the
    /// time of the cluster-wide `clock` below.
    pub(crate) env: Env,
    /// The cluster's wall clock, which is used for record timestamps and for retention.
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) journal: Journal,
    pub(crate) raft: RaftNode,
    pub(crate) metadata: MetadataWatch,
    pub(crate) controller: ControllerClient,
    pub(crate) confirmer: Confirmer,
    pub(crate) partitions: Partitions,
    pub(crate) offsets_partitions: OffsetsPartitions,
    pub(crate) fetch_budget: FetchBudget,
    /// A search by timestamp holds a permit while it has batches from the disk, which may wait for a compute thread.
    pub(crate) search_permits: tokio::sync::Semaphore,
    /// The threads that decompress stored batches. Each can need 64 MiB, so the memory bound limits their number.
    pub(crate) decoders: floe_env::Spawn,
    scans: Scans,
    pub(crate) remote: Arc<RemoteReads>,
    pub(crate) metrics: RequestMetrics,
    pub(crate) process: Process,
    pub(crate) cluster: ClusterState,
    pub(crate) health: HealthReports,
    /// Limits the producers and the aborted transactions that the partition replicas hold.
    pub(crate) state_budgets: Arc<StateBudgets>,
    /// How many topics, Raft groups and consumer groups were examined for metadata changes, probes and share fetches.
    pub(crate) examined: AtomicUsize,
    pub(crate) hooks: Arc<Hooks>,
    /// The reason why the node has failed and must stop, or `None` while the node has not failed.
    pub(crate) failure: watch::Sender<Option<NodeFailure>>,
    /// Cancelled when the node stops accepting new requests.
    pub(crate) draining: CancellationToken,
    /// Cancelled when background tasks must end.
    pub(crate) stop: CancellationToken,
    /// Tracks every task of the node, except those of the journal, Raft and RPC crates.
    pub(crate) tasks: TaskTracker,
}

impl Core {
    /// Assembles the shared state. No task is started.
    #[expect(
        clippy::too_many_arguments,
        reason = "the parts are created separately and are combined only here"
    )]
    pub(crate) fn new(
        config: NodeConfig,
        env: Env,
        clock: Arc<ClusterClock>,
        journal: Journal,
        raft: RaftNode,
        identity: PeerIdentity,
        registration: NodeRegistration,
        metadata: MetadataWatch,
        recovered_in: Duration,
    ) -> Self {
        env.spawn
            .use_compute_threads(config.memory.compute_threads(env.spawn.cores()));

        let admission = Admission::new(&config.state_limits, &env.clock);
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        Self {
            controller: ControllerClient::new(
                config.node_id,
                raft.clone(),
                metadata.clone(),
                admission,
                env.clone(),
                tasks.clone(),
                stop.clone(),
            ),
            confirmer: Confirmer::new(raft.clone()),
            metadata,
            partitions: Partitions::default(),
            offsets_partitions: OffsetsPartitions::default(),
            fetch_budget: FetchBudget::new(config.answer_bytes_max),
            search_permits: tokio::sync::Semaphore::new(4 * env.spawn.cores()),
            decoders: env.spawn.clone().with_blocking_threads(
                "floe-decode",
                config.memory.decoder_threads(env.spawn.cores()),
            ),
            scans: Scans::new(&env.spawn),
            remote: RemoteReads::new(&config, &env, &tasks, &stop),
            metrics: RequestMetrics::default(),
            process: Process::new(&config, &env, identity, registration, recovered_in),
            cluster: ClusterState::default(),
            health: HealthReports::default(),
            state_budgets: StateBudgets::new(
                config.producer_state_bytes_max,
                config.aborted_bytes_max,
            ),
            examined: AtomicUsize::new(0),
            hooks: Arc::default(),
            failure: watch::Sender::new(None),
            draining: CancellationToken::new(),
            stop,
            tasks,
            config,
            env,
            clock,
            journal,
            raft,
        }
    }

    /// Spawns a task that the node joins when it stops. The task must end soon after `stop` is cancelled.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // The task tracker joins the task, so the handle is not needed.
        drop(self.env.spawn.task(self.tasks.track_future(task)));
    }

    /// Spawns a task that is dropped at its current await point when the node stops.
    pub(crate) fn spawn_until_stop(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed_until_stop(Box::pin(task));
    }

    /// The box lets all tasks share one compiled copy of the cancellation and tracking code (docs/contributing/build-time.md).
    fn spawn_boxed_until_stop(&self, task: BoxFuture<'static, ()>) {
        let stop = self.stop.clone();
        self.spawn(async move {
            // The caller accepts that the task may not finish.
            let _finished = stop.run_until_cancelled(task).await;
        });
    }

    /// Marks the node as failed, which stops it. Only the first reason is kept.
    pub(crate) fn fail(&self, failure: NodeFailure) {
        self.failure.send_if_modified(|reason| {
            let first = reason.is_none();
            if first {
                tracing::error!(%failure, "node failed");
                *reason = Some(failure);
            }
            first
        });
    }

    /// A timer for the tasks that enforce the retention of records and of committed offsets.
    pub(crate) fn expiry_timer(&self) -> ExpiryTimer {
        self.expiry_timer_every(self.config.retention_check)
    }

    /// Like [`expiry_timer`](Self::expiry_timer), with another interval.
    pub(crate) fn expiry_timer_every(&self, interval: Duration) -> ExpiryTimer {
        ExpiryTimer::new(Arc::clone(&self.clock), self.metadata.clone(), interval)
    }

    /// A new budget of one offsets partition.
    pub(crate) fn budget(&self, kind: StateKind) -> Budget {
        Budget::new(kind, &self.config.state_limits, Arc::clone(&self.env.clock))
    }

    pub(crate) fn count_examined(&self, count: usize) {
        self.examined.fetch_add(count, Ordering::Relaxed);
    }
}
