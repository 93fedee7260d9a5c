//! The state that all parts of a node's Raft layer share.
//!
//! Invariant: the synchronous mutexes guard only short sections, and none is taken while another is
//! held. The exception is `replicas`, under which no other lock is ever taken.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::future::Future;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use floe_env::Env;
use floe_journal::repair::RepairMarks;
use floe_journal::{Journal, LogKind, StoreStatus};
use floe_model::ordering::OrderBy as _;
use floe_model::{LogId, NodeId, NodeUuid, RaftGroupId};
use floe_rpc::Route;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::ClusterHandler;
use super::corruption::CorruptMessages;
use super::demand::LeaderRequests;
use super::peer_listener::PeerConnections;
use super::retries::RetryTurns;
use crate::binding::settings::openraft_config;
use crate::binding::wake_queue::WakeQueue;
use crate::links::Links;
use crate::liveness::{Effects, Liveness, NodeHealth, QuorumRole};
use crate::readers::Readers;
use crate::recovery::Recovery;
use crate::replica::Replica;
use crate::{RaftConfig, RoleState, StartError};

/// The number of locks that serialize the opening and closing of replicas. Raft groups that map to different locks open
/// concurrently.
const OPENING_LOCKS: usize = 32;

/// The numbers of entries that this node has proposed to its partitions.
#[derive(Default)]
pub(crate) struct ProposedEntries {
    pub(crate) direct: AtomicU64,
    pub(crate) queued: AtomicU64,
}

impl ProposedEntries {
    pub(crate) fn count(&self, is_direct: bool) {
        let counter = if is_direct {
            &self.direct
        } else {
            &self.queued
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

pub(crate) struct NodeCore {
    pub(crate) config: RaftConfig,
    pub(crate) env: Env,
    pub(crate) journal: Journal,
    /// The id of the disk. The journal has it only under a lock, which all appends would share.
    node_uuid: NodeUuid,
    pub(crate) store_status: watch::Receiver<StoreStatus>,
    pub(crate) links: Arc<Links>,
    pub(crate) connections: PeerConnections,
    pub(crate) corrupt_messages: Mutex<CorruptMessages>,
    pub(crate) cluster: Arc<dyn ClusterHandler>,
    pub(crate) liveness: Mutex<Liveness>,
    /// Every append looks its replica up here, and a tree would cost it several cache misses. The hasher has no
    /// random seed, so that a simulation is repeatable.
    replicas: RwLock<HashMap<RaftGroupId, Arc<Replica>, BuildHasherDefault<DefaultHasher>>>,
    /// The replicas that an offline repair has changed, and that have not caught up since.
    pub(crate) repaired: Mutex<RepairMarks>,
    /// Whether this disk may have had, and lost, the replicas that are now being founded.
    pub(crate) may_refound: AtomicBool,
    /// The replicas of the groups that use election timers.
    timed: Mutex<BTreeMap<RaftGroupId, Arc<Replica>>>,
    changed: Mutex<BTreeSet<RaftGroupId>>,
    pub(crate) changed_wake: Notify,
    /// Wakes the election task when the election queue may have changed.
    pub(crate) queue_wake: Notify,
    pub(crate) leader_requests: LeaderRequests,
    pub(crate) retry_turns: Mutex<RetryTurns>,
    /// Notified when a peer reports that the local metadata log has lost acknowledged entries.
    pub(crate) metadata_lost: Notify,
    /// Triggers a liveness beat ahead of the regular interval.
    pub(crate) beat_early: watch::Sender<()>,
    /// Changes when beats are due.
    pub(crate) beat_turn: watch::Sender<()>,
    /// Groups whose proposals wait for an answer.
    pub(crate) waiting: Mutex<BTreeSet<RaftGroupId>>,
    pub(crate) waiting_wake: Notify,
    pub(crate) healths: watch::Sender<BTreeMap<NodeId, NodeHealth>>,
    pub(crate) budget: Arc<Semaphore>,
    pub(crate) transfers: Arc<AtomicU64>,
    pub(crate) recovery: Arc<Recovery>,
    pub(crate) readers: Arc<Readers>,
    pub(crate) wake_queue: Arc<WakeQueue>,
    /// Held by the one proposer that polls the store for capacity. The other proposers wait for
    /// this lock.
    pub(crate) capacity_queue: tokio::sync::Mutex<()>,
    /// The total number of polls that found no capacity.
    pub(crate) capacity_polls: AtomicU64,
    pub(crate) proposed: ProposedEntries,
    /// The number of replicas that have stopped because openraft did not know their whole log.
    pub(crate) missed_reports: AtomicU64,
    pub(crate) openings: Vec<tokio::sync::Mutex<()>>,
    openraft_configs: BTreeMap<(LogKind, bool), Arc<openraft::Config>>,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

impl NodeCore {
    pub(crate) fn new(
        config: RaftConfig,
        env: Env,
        journal: Journal,
        links: Links,
        cluster: Arc<dyn ClusterHandler>,
    ) -> Result<Self, StartError> {
        let mut openraft_configs = BTreeMap::new();
        for kind in [LogKind::Data, LogKind::State] {
            for timers in [false, true] {
                let settings = openraft_config(&config, kind, timers).validate();
                let settings = settings.map_err(|error| StartError::Settings {
                    reason: error.to_string().into(),
                })?;
                openraft_configs.insert((kind, timers), Arc::new(settings));
            }
        }

        let incarnation = links.me().incarnation;
        let recovery = Recovery::new(env.clock.clone(), config.recovery_window_bytes);

        Ok(Self {
            liveness: Mutex::new(Liveness::new(&config, incarnation, env.rng.fork())),
            budget: Arc::new(Semaphore::new(config.node_proposal_bytes)),
            links: Arc::new(links),
            connections: PeerConnections::new(
                config.handshakes_max,
                config.extra_connections_max(),
            ),
            config,
            env,
            store_status: journal.status(),
            repaired: Mutex::new(journal.repair_marks()),
            node_uuid: journal.identity().node_uuid,
            journal,
            cluster,
            corrupt_messages: Mutex::default(),
            replicas: RwLock::default(),
            may_refound: AtomicBool::new(false),
            timed: Mutex::default(),
            changed: Mutex::default(),
            changed_wake: Notify::new(),
            queue_wake: Notify::new(),
            leader_requests: LeaderRequests::default(),
            retry_turns: Mutex::default(),
            metadata_lost: Notify::new(),
            beat_early: watch::Sender::new(()),
            beat_turn: watch::Sender::new(()),
            waiting: Mutex::default(),
            waiting_wake: Notify::new(),
            healths: watch::Sender::default(),
            transfers: Arc::default(),
            recovery: Arc::new(recovery),
            readers: Arc::default(),
            wake_queue: Arc::default(),
            capacity_queue: tokio::sync::Mutex::default(),
            capacity_polls: AtomicU64::new(0),
            proposed: ProposedEntries::default(),
            missed_reports: AtomicU64::new(0),
            openings: (0..OPENING_LOCKS)
                .map(|_| tokio::sync::Mutex::default())
                .collect(),
            openraft_configs,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        })
    }

    pub(crate) fn now(&self) -> Duration {
        self.env.clock.now()
    }

    /// Spawns a task that the node's shutdown waits for.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // The task tracker joins the task, so the handle is not needed.
        drop(self.env.spawn.task(self.tasks.track_future(task)));
    }

    /// Spawns a task that is dropped when the node stops.
    pub(crate) fn spawn_until_stop(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.spawn(async move { stop.run_until_cancelled(task).await.unwrap_or(()) });
    }

    pub(crate) fn openraft_config(&self, kind: LogKind, timers: bool) -> Arc<openraft::Config> {
        self.openraft_configs[&(kind, timers)].clone()
    }

    /// Whether the local replica, whose log ends at `end`, may ask `node` for its vote.
    pub(crate) fn may_ask_for_vote(
        &self,
        group: RaftGroupId,
        end: Option<LogId>,
        node: NodeId,
    ) -> bool {
        if group != RaftGroupId::METADATA && self.runs_on_retired_disk(node) {
            return false;
        }

        let mut liveness = self.liveness.lock();
        liveness.may_vote(group)
            && !liveness.must_check_start(node)
            && liveness.may_elect(group, end, self.now())
    }

    // -- replicas

    pub(crate) fn replica(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        self.replicas.read().get(&group).cloned()
    }

    /// The replica that a message is addressed to, if it is open here and the disk id matches.
    pub(crate) fn addressed_replica(&self, route: &Route) -> Option<Arc<Replica>> {
        let replica = self.replica(route.group)?;
        let ours = self.node_uuid == route.to_node_uuid;
        (ours && replica.spec.replica_id == route.to).then_some(replica)
    }

    /// The open replicas, in the order of their groups.
    pub(crate) fn replicas(&self) -> Vec<Arc<Replica>> {
        let mut replicas: Vec<_> = self.replicas.read().values().cloned().collect();
        replicas.order_by_key(|replica| replica.spec.group);
        replicas
    }

    /// The replicas of groups with timers.
    pub(crate) fn timed(&self) -> Vec<Arc<Replica>> {
        self.timed.lock().values().cloned().collect()
    }

    pub(crate) fn insert(&self, replica: Arc<Replica>) {
        let group = replica.spec.group;
        if replica.spec.timers {
            self.timed.lock().insert(group, replica.clone());
        }
        self.replicas.write().insert(group, replica);
    }

    pub(crate) fn remove(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        self.timed.lock().remove(&group);
        self.replicas.write().remove(&group)
    }

    pub(crate) fn replica_count(&self) -> usize {
        self.replicas.read().len()
    }

    /// For a Raft group that this node leads, how much the leader needs the replica on `node` in order to commit.
    pub(crate) fn quorum_role_of(&self, group: RaftGroupId, node: NodeId) -> QuorumRole {
        // During a leadership transfer, the leader accepts no writes until the new leader has the whole log. Every
        // voter therefore counts as needed for commits.
        let is_transferring = self
            .replica(group)
            .is_some_and(|replica| replica.transfer.available_permits() == 0);
        match self.liveness.lock().quorum_role_of(group, node) {
            QuorumRole::Voter if is_transferring => QuorumRole::Essential,
            role => role,
        }
    }

    // -- roles

    /// Recomputes a replica's role and reports it to liveness monitoring and to the broker.
    pub(crate) fn refresh(&self, replica: &Replica) {
        let metrics = replica.raft.server_metrics();
        let reading = replica.read(&metrics.borrow_watched(), self.config.node_id);
        let mut role = reading.role;
        let group = replica.spec.group;

        let is_unready = role.state == RoleState::Leader { ready: false };
        replica
            .signals
            .is_unready
            .store(is_unready, Ordering::SeqCst);
        if is_unready {
            self.note_waiting(replica);
        }

        let now = self.now();
        let fenced = self.liveness.lock().update(group, reading.facts, now);
        if fenced && matches!(role.state, RoleState::Leader { .. }) {
            role.state = RoleState::Fenced;
        }

        let changed = replica.role.send_if_modified(|before| {
            let changed = *before != role;
            *before = role;
            changed
        });
        if changed {
            tracing::debug!(%group, ?role, "role changed");
            self.mark_changed(group);
        }

        self.queue_wake.notify_one();
    }

    pub(crate) fn note_missed_report(&self) {
        self.missed_reports.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn mark_changed(&self, group: RaftGroupId) {
        self.changed.lock().insert(group);
        self.changed_wake.notify_one();
    }

    pub(crate) fn take_changed(&self) -> Vec<RaftGroupId> {
        std::mem::take(&mut *self.changed.lock())
            .into_iter()
            .collect()
    }

    /// Wakes the tasks that are affected by a liveness event.
    pub(crate) fn carry_out(&self, effects: &Effects) {
        for group in &effects.fences {
            if let Some(replica) = self.replica(*group) {
                replica.signals.wake.notify_one();
            }
        }
        if effects.health {
            let healths = self.liveness.lock().healths();
            self.healths.send_if_modified(|before| {
                let changed = *before != healths;
                *before = healths;
                changed
            });
            self.queue_wake.notify_one();
        }
    }
}
