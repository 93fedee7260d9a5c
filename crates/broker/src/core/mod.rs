//! What all parts of a running node share. Immutable itself; each part owns its own state.
//!
//! Invariant: what stands here (the folder `core`, `partition`, `metadata`) knows nothing of the node. The
//! parts that do the work know all of it, and of each other little.

mod answer_room;
mod byte_budget;
mod cluster;
mod cluster_clock;
mod coordinator_request;
mod coordinators;
mod counters;
mod gateway_metrics;
mod health;
mod leadership;
mod lifecycle;
mod partitions;
mod security;
mod warning_pace;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use floe_env::Env;
use floe_journal::Journal;
use floe_metadata::NodeRegistration;
use floe_model::{NodeId, RaftGroupId};
use floe_raft::{PeerAddr, RaftNode};
use floe_rpc::{FoundingRecord, PeerIdentity};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use self::answer_room::{AnswerRoom, hold};
use self::byte_budget::ByteBudget;
pub(crate) use self::cluster::inventory::Inventory;
pub(crate) use self::cluster::peer_facts::PeerFacts;
pub(crate) use self::cluster::stop_turn::{StopTurn, Turn};
pub(crate) use self::cluster_clock::{ClockDifference, ClusterClock, DeletionTime};
pub(crate) use self::coordinator_request::{CoordinatorRequest, MemberReply, Reply};
pub use self::coordinator_request::{ListedGroup, Readership};
use self::coordinators::Coordinators;
pub(crate) use self::coordinators::OffsetsReplica;
pub(crate) use self::counters::Counters;
pub use self::gateway_metrics::GatewayMetrics;
use self::health::Health;
pub(crate) use self::health::{MissingSeed, UnresolvedName};
use self::leadership::full_disk::FullDisk;
use self::leadership::role_changes::RoleChanges;
pub(crate) use self::lifecycle::objections::{Objection, Objections};
use self::lifecycle::relocations::Relocations;
use self::partitions::Partitions;
use self::security::access_log::AccessLog;
pub use self::security::access_log::{LetThroughRequest, WITHOUT_TLS};
use self::security::audit_log::AuditLog;
pub(crate) use self::security::audit_log::{AuditLine, Origin, Rejection};
use self::security::logins::Logins;
use self::security::quota_meters::QuotaMeters;
pub(crate) use self::security::quota_meters::above_quota;
pub use self::warning_pace::WarningPace;
pub(crate) use crate::metadata::METADATA_TIMEOUT;
use crate::metadata::{Confirmer, Controller, MetadataWatch};
use crate::partition::DueQueue;
use crate::{NodeConfig, NodeFailure};

/// The time in which a cluster counts as just founded.
const FOUNDING_LASTS: Duration = Duration::from_secs(60);

/// One node, as its parts see it.
pub(crate) struct Core {
    pub(crate) config: NodeConfig,
    /// The machine, with its own clock: what other nodes are told.
    pub(crate) env: Env,
    /// The cluster's time, by which data are stamped and their age is judged.
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) journal: Journal,
    pub(crate) raft: RaftNode,
    /// Who this process is at its start; the cluster id may come later.
    pub(crate) identity: PeerIdentity,
    pub(crate) registration: NodeRegistration,
    /// The configured seeds with their peer addresses, ascending; this node alone when none are.
    pub(crate) seeds: Vec<(NodeId, String)>,
    /// Nodes that are no seeds and knew this one before it belonged to a cluster, with their addresses.
    pub(crate) callers: Mutex<BTreeMap<NodeId, String>>,
    /// What this node knows of the founding, for those who ask. Locked only for one read or change.
    pub(crate) founding: Mutex<Option<FoundingRecord>>,
    pub(crate) objections: Objections,
    pub(crate) relocations: Relocations,
    /// What was on the nodes when they were last asked, and when that was. Locked only for one read or change.
    pub(crate) last_inventory: Mutex<Option<(Duration, Arc<Inventory>)>>,
    pub(crate) metadata: MetadataWatch,
    pub(crate) controller: Controller,
    pub(crate) confirmer: Confirmer,
    pub(crate) partitions: Partitions,
    pub(crate) coordinators: Coordinators,
    pub(crate) due: DueQueue,
    /// For produce in progress: a request holds its bytes from its arrival to the outcome of its last
    /// batch, also when the client left meanwhile.
    pub(crate) produce_room: ByteBudget,
    pub(crate) answer_room: AnswerRoom,
    /// Ids that this node may give to producers. Held to take one or to put a block in.
    pub(crate) producer_ids: Mutex<Range<i64>>,
    /// The high bits of the producer ids that this process issues: random, positive and below 2^31.
    pub(crate) producer_id_prefix: i64,
    pub(crate) metrics: Counters,
    pub(crate) access_log: AccessLog,
    pub(crate) audit_log: AuditLog,
    pub(crate) logins: Logins,
    pub(crate) quota_meters: QuotaMeters,
    pub(crate) peer_facts: PeerFacts,
    pub(crate) health: Health,
    pub(crate) full_disk: FullDisk,
    /// Groups that this node leads because somebody chose it. Locked only for one read or change.
    pub(crate) chosen_groups: Mutex<BTreeSet<RaftGroupId>>,
    /// How long it took to open the store.
    pub(crate) recovered_in: Duration,
    /// When this process began, and when it wrote the founding of the cluster down, if it did.
    pub(crate) started_at: Duration,
    pub(crate) founded_at: OnceLock<Duration>,
    pub(crate) stop_turn: StopTurn,
    /// Replicas that metadata places here and that are not open; `None` before the first look.
    pub(crate) unopened: watch::Sender<Option<usize>>,
    /// A replica here must be opened anew or is damaged, or a peer moved: the layout has to look again.
    pub(crate) look_again: Notify,
    pub(crate) role_changes: RoleChanges,
    /// How many topics, Raft groups and consumer groups were examined because the metadata changed.
    pub(crate) examined: AtomicUsize,
    /// Set to the reason when the node must stop.
    pub(crate) failure: watch::Sender<Option<NodeFailure>>,
    /// Cancelled when the node takes no new work.
    pub(crate) draining: CancellationToken,
    /// Cancelled when background work ends.
    pub(crate) stop: CancellationToken,
    /// Every task of the node but those of journal, raft and rpc.
    pub(crate) tasks: TaskTracker,
}

impl Core {
    /// Puts a node together. Nothing runs yet.
    #[expect(
        clippy::too_many_arguments,
        reason = "each is made by itself, and only here they meet"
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
        Self {
            seeds: seeds(&config, &registration),
            callers: Mutex::default(),
            founding: Mutex::default(),
            objections: Objections::default(),
            relocations: Relocations::default(),
            last_inventory: Mutex::default(),
            controller: Controller::new(config.node_id, raft.clone(), metadata.clone()),
            confirmer: Confirmer::new(),
            metadata,
            partitions: Partitions::default(),
            coordinators: Coordinators::default(),
            due: DueQueue::default(),
            produce_room: ByteBudget::new(config.produce_bytes_max),
            answer_room: AnswerRoom::new(config.answer_bytes_max),
            producer_ids: Mutex::default(),
            producer_id_prefix: 1 + env.rng.below((1 << 31) - 1).cast_signed(),
            metrics: Counters::default(),
            access_log: AccessLog::default(),
            audit_log: AuditLog::default(),
            logins: Logins::default(),
            quota_meters: QuotaMeters::default(),
            peer_facts: PeerFacts::default(),
            health: Health::default(),
            full_disk: FullDisk::default(),
            chosen_groups: Mutex::default(),
            recovered_in,
            started_at: env.clock.now(),
            founded_at: OnceLock::new(),
            stop_turn: StopTurn::default(),
            unopened: watch::Sender::new(None),
            look_again: Notify::new(),
            role_changes: RoleChanges::default(),
            examined: AtomicUsize::new(0),
            failure: watch::Sender::new(None),
            draining: CancellationToken::new(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            config,
            env,
            clock,
            journal,
            raft,
            identity,
            registration,
        }
    }

    /// Starts a task that the node joins when it stops. It must end soon after `stop`.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // The tracker joins it.
        drop(self.env.spawn.task(self.tasks.track_future(task)));
    }

    /// Starts a task that ends, wherever it is, when the node stops.
    pub(crate) fn spawn_until_stop(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.spawn(async move {
            // Stopping in the middle is what the caller agreed to.
            let _finished = stop.run_until_cancelled(task).await;
        });
    }

    /// The node can serve no more. The first reason stands.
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

    pub(crate) fn count_examined(&self, count: usize) {
        self.examined.fetch_add(count, Ordering::Relaxed);
    }

    /// Whether this process founded the cluster a moment ago.
    pub(crate) fn has_just_founded(&self) -> bool {
        let since = self.founded_at.get().copied();
        since.is_some_and(|since| self.env.clock.now().saturating_sub(since) < FOUNDING_LASTS)
    }

    pub(crate) fn other_seeds(&self) -> Vec<NodeId> {
        let callers = self.callers.lock();
        let seeds = self.seeds.iter().map(|(node_id, _)| node_id);
        let ids = seeds.chain(callers.keys()).copied();
        ids.filter(|&node_id| node_id != self.config.node_id)
            .collect()
    }

    pub(crate) fn is_lowest_seed(&self) -> bool {
        self.seeds
            .first()
            .is_some_and(|(node_id, _)| *node_id == self.config.node_id)
    }

    /// The other seeds as peers, before metadata knows who is one.
    pub(crate) fn seed_peers(&self) -> BTreeMap<NodeId, PeerAddr> {
        let callers = self.callers.lock().clone();
        let others = self
            .seeds
            .iter()
            .cloned()
            .chain(callers)
            .filter(|(node_id, _)| *node_id != self.config.node_id);
        let peer = |(node_id, addr): (NodeId, String)| {
            let peer = PeerAddr {
                addr,
                other_addr: None,
                // Any disk, as in `layout::peers_of`.
                node_uuid: None,
            };
            (node_id, peer)
        };
        others.map(peer).collect()
    }

    /// Who this process is now.
    pub(crate) fn identity_now(&self) -> PeerIdentity {
        let cluster_id = self.journal.identity().cluster_id;
        PeerIdentity {
            cluster_id,
            ..self.identity.clone()
        }
    }
}

fn seeds(config: &NodeConfig, registration: &NodeRegistration) -> Vec<(NodeId, String)> {
    if config.seeds.is_empty() {
        return vec![(config.node_id, registration.peer_addr.clone())];
    }
    let mut seeds: Vec<_> = config
        .seeds
        .iter()
        .map(|seed| (seed.node_id, seed.peer_addr.clone()))
        .collect();
    seeds.sort();
    seeds
}
