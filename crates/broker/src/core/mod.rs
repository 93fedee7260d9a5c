//! The state that all tasks and request handlers of a running node share.
//!
//! [`Core`] itself never changes. Each field has its own lock or channel, and no lock is held across an await.
//!
//! Invariant: the folders `core`, `partition`, `offsets_partition` and `metadata` hold state and do not use
//! the folders that work on that state. `tests/shape` checks this.

mod byte_budget;
pub(crate) mod cluster;
mod cluster_clock;
mod counters;
mod fetch_budget;
mod gateway_metrics;
mod health;
mod leadership;
mod lifecycle;
mod partitions;
mod produce;
mod replicas;
mod response_budgets;
mod security;
mod warning_limit;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_env::Env;
use floe_journal::Journal;
use floe_metadata::NodeRegistration;
use floe_model::NodeId;
use floe_raft::{PeerAddr, RaftNode};
use floe_rpc::PeerIdentity;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::cluster::ClusterState;
pub(crate) use self::cluster::inventory::Inventory;
pub(crate) use self::cluster::peer_facts::PeerFacts;
use self::cluster_clock::age::ExpiryTimer;
pub(crate) use self::cluster_clock::age::Moment;
pub(crate) use self::cluster_clock::{ClockDifference, ClusterClock, TimeBounds};
pub(crate) use self::counters::Counters;
pub(crate) use self::fetch_budget::{FetchBudget, hold};
pub use self::gateway_metrics::GatewayMetrics;
pub use self::health::GatewayBudget;
use self::health::Health;
pub(crate) use self::health::{MissingSeed, UnresolvedName};
use self::leadership::LeadershipState;
use self::lifecycle::LifecycleState;
use self::partitions::Partitions;
use self::produce::ProduceState;
use self::replicas::ReplicasState;
use self::response_budgets::ResponseBudgets;
pub use self::response_budgets::ResponseKind;
pub(crate) use self::security::IneffectiveAcls;
use self::security::SecurityState;
pub use self::warning_limit::WarningLimit;
use crate::config::NodeConfig;
use crate::error::{NodeFailure, StateKind};
use crate::features::compaction::activity::CleanerActivity;
use crate::features::fetch::read_leases::ReadLeases;
use crate::features::groups::handle::Coordinators;
use crate::features::tables::KeyIndexes;
use crate::features::transactions::handle::TransactionsState;
use crate::metadata::{Admission, Budget, Confirmer, ControllerClient, MetadataWatch};
use crate::offsets_partition::OffsetsPartitions;
use crate::partition::DueQueue;

/// How long a cluster counts as newly formed.
const FOUNDING_LASTS: Duration = Duration::from_secs(60);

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
    pub(crate) key_indexes: KeyIndexes,
    pub(crate) offsets_partitions: OffsetsPartitions,
    pub(crate) coordinators: Coordinators,
    pub(crate) transactions: TransactionsState,
    pub(crate) due: DueQueue,
    pub(crate) cleaner: CleanerActivity,
    pub(crate) fetch_budget: FetchBudget,
    pub(crate) response_budgets: ResponseBudgets,
    pub(crate) read_leases: ReadLeases,
    pub(crate) metrics: Counters,
    pub(crate) produce: ProduceState,
    pub(crate) lifecycle: LifecycleState,
    pub(crate) cluster: ClusterState,
    pub(crate) replicas: ReplicasState,
    pub(crate) leadership: LeadershipState,
    pub(crate) security: SecurityState,
    pub(crate) health: Health,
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
        let admission = Admission::new(&config.state_limits, &env.clock);
        Self {
            controller: ControllerClient::new(
                config.node_id,
                raft.clone(),
                metadata.clone(),
                admission,
            ),
            confirmer: Confirmer::new(),
            metadata,
            partitions: Partitions::default(),
            key_indexes: KeyIndexes::new(
                config.key_summary_bytes_max,
                config.key_map_bytes_max / 2,
            ),
            offsets_partitions: OffsetsPartitions::default(),
            coordinators: Coordinators::default(),
            transactions: TransactionsState::default(),
            due: DueQueue::default(),
            cleaner: CleanerActivity::default(),
            fetch_budget: FetchBudget::new(config.answer_bytes_max),
            response_budgets: ResponseBudgets::new(&config),
            read_leases: ReadLeases::default(),
            metrics: Counters::default(),
            produce: ProduceState::new(&config, &env),
            lifecycle: LifecycleState::new(&config, &env, identity, registration, recovered_in),
            cluster: ClusterState::default(),
            replicas: ReplicasState::new(&config),
            leadership: LeadershipState::default(),
            security: SecurityState::default(),
            health: Health::default(),
            failure: watch::Sender::new(None),
            draining: CancellationToken::new(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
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
        self.replicas.examined.fetch_add(count, Ordering::Relaxed);
    }

    /// Whether this process formed the cluster within the last minute.
    pub(crate) fn has_just_founded(&self) -> bool {
        let since = self.lifecycle.founded_at.get().copied();
        since.is_some_and(|since| self.env.clock.now().saturating_sub(since) < FOUNDING_LASTS)
    }

    pub(crate) fn other_seeds(&self) -> Vec<NodeId> {
        let discovered = self.lifecycle.discovered_members.lock();
        let seeds = self.lifecycle.seeds.iter().map(|(node_id, _)| node_id);
        let ids = seeds.chain(discovered.keys()).copied();
        ids.filter(|&node_id| node_id != self.config.node_id)
            .collect()
    }

    pub(crate) fn is_lowest_seed(&self) -> bool {
        self.lifecycle
            .seeds
            .first()
            .is_some_and(|(node_id, _)| *node_id == self.config.node_id)
    }

    /// The addresses of the other seed nodes from the configuration. They are used until the metadata lists this node's
    /// peers.
    pub(crate) fn seed_peers(&self) -> BTreeMap<NodeId, PeerAddr> {
        let discovered = self.lifecycle.discovered_members.lock().clone();
        let others = self
            .lifecycle
            .seeds
            .iter()
            .cloned()
            .chain(discovered)
            .filter(|(node_id, _)| *node_id != self.config.node_id);
        let peer = |(node_id, addr): (NodeId, String)| {
            let peer = PeerAddr {
                addr,
                other_addr: None,
                // Accept the peer whatever the UUID of its data directory is, as `peers_of` in `replicas/reconciler.rs`
                // does.
                node_uuid: None,
            };
            (node_id, peer)
        };
        others.map(peer).collect()
    }

    /// The identity of this process, including the cluster id if one has been assigned since the start.
    pub(crate) fn identity_now(&self) -> PeerIdentity {
        let cluster_id = self.journal.identity().cluster_id;
        PeerIdentity {
            cluster_id,
            ..self.lifecycle.identity.clone()
        }
    }
}
