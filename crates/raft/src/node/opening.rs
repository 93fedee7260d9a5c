//! Opens and closes the replicas of a node.
//!
//! Invariant: a replica receives messages only when it is completely open. Before that, its
//! creation and its founding membership are made durable, its state machine is restored, and it is
//! registered for liveness monitoring.

use std::cmp::Ordering;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use floe_journal::{LogKind, RaftGroupLog, StoreError};
use floe_model::{LogIndex, RaftGroupId, ReplicaId, Term};
use floe_rpc::LogEnd;
use openraft::Raft;
use openraft::async_runtime::watch::{RecvError, WatchReceiver as _};
use openraft::metrics::RaftServerMetrics;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::beats::set_election_timer;
use super::core::NodeCore;
use super::lost_membership;
use super::snapshot_inbox::SnapshotInbox;
use crate::binding::acknowledged::Acknowledgements;
use crate::binding::apply::{Applier, RestoreError};
use crate::binding::group_tasks::{DiskPatience, RaftGroupTasks};
use crate::binding::layout::{self, RaftGroupMeta};
use crate::binding::log_store::LogStore;
use crate::binding::network::{Predicate, QuorumRoleOf, RaftGroupNetwork, ReplicaPredicate};
use crate::binding::shared_applier::SharedApplier;
use crate::binding::type_config::{Types, invalid_data};
use crate::liveness::QuorumRole;
use crate::replica::{Replica, Signals};
use crate::{OpenRaftGroupError, RaftGroupSpec, Role, StateMachine};

impl NodeCore {
    pub(super) fn opening_lock(&self, group: RaftGroupId) -> &tokio::sync::Mutex<()> {
        let locks = self.openings.len() as u64;
        let index = usize::try_from(group.0 % locks).unwrap_or(0);
        &self.openings[index]
    }

    pub(crate) async fn open_group(
        self: &Arc<Self>,
        spec: RaftGroupSpec,
        machine: Box<dyn StateMachine>,
    ) -> Result<Arc<Replica>, OpenRaftGroupError> {
        let group = spec.group;
        let _alone = self.opening_lock(group).lock().await;
        if self.stop.is_cancelled() {
            return Err(OpenRaftGroupError::ShuttingDown);
        }
        if let Some(replica) = self.replica(group) {
            return same_replica(&replica.spec, &spec).map(|()| replica);
        }
        let existed = self.journal.group(group).is_some();
        let log = self.log_of(&spec).await?;
        self.run(spec, log, existed, machine).await
    }

    /// Opens a replica that replaces an earlier replica of the same Raft group on this disk. The earlier replica
    /// receives no more messages, and its files are set aside.
    pub(crate) async fn open_successor(
        self: &Arc<Self>,
        spec: RaftGroupSpec,
        machine: Box<dyn StateMachine>,
    ) -> Result<Arc<Replica>, OpenRaftGroupError> {
        let group = spec.group;
        let _alone = self.opening_lock(group).lock().await;
        if self.stop.is_cancelled() {
            return Err(OpenRaftGroupError::ShuttingDown);
        }

        self.close(group).await;
        let former = self.journal.group(group);
        let ours = former.as_ref().map(stored_replica).transpose()?;
        match ours.map(|ours| (ours, ours.cmp(&spec.replica_id))) {
            // An earlier attempt, possibly before a restart, has already created the new replica's
            // log.
            Some((_, Ordering::Equal)) => {
                let log = self.log_of(&spec).await?;
                return self.run(spec, log, true, machine).await;
            }
            Some((ours, Ordering::Greater)) => {
                let asked = spec.replica_id;
                return Err(OpenRaftGroupError::OtherReplica { group, ours, asked });
            }
            Some((_, Ordering::Less)) | None => {}
        }

        if let Some(former) = &former {
            former.mark_damaged();
        }
        let log = self.journal.renew_group(group, spec.kind, meta_of(&spec));
        let log = log.await;
        let log = log.map_err(|source| OpenRaftGroupError::Store { group, source })?;
        tracing::info!(%group, replica = %spec.replica_id, "replacing the replica with an empty one");

        self.repaired.lock().remove(&group);
        self.run(spec, log, false, machine).await
    }

    /// Starts a replica. `existed` says whether its log was already on disk.
    async fn run(
        self: &Arc<Self>,
        spec: RaftGroupSpec,
        log: RaftGroupLog,
        existed: bool,
        machine: Box<dyn StateMachine>,
    ) -> Result<Arc<Replica>, OpenRaftGroupError> {
        let group = spec.group;
        let existed = existed || (!spec.founders.is_empty() && self.may_refound.load(Relaxed));
        // A repaired replica is known to have lost data, and asks its peers in its own way.
        let restarted_with = if existed && !self.repaired.lock().contains_key(&group) {
            Some(end_of(&spec, &log)?)
        } else {
            None
        };

        // No state, key index or cleaner may see a gap that a peer can fill.
        let has_open_gaps = !log.gaps_settled() && self.repaired.lock().contains_key(&group);
        let is_held = log
            .reading_states(RaftGroupLog::hold_for_damaged_snapshot)
            .await;
        let is_held = is_held.map_err(|_| OpenRaftGroupError::ShuttingDown)?;
        if is_held || log.awaits_healing() || has_open_gaps {
            return Err(OpenRaftGroupError::Healing { group });
        }

        let started = self.start_raft(spec, log.clone(), machine).await;
        let replica = Arc::new(started.inspect_err(|_| log.note_failed_opening())?);
        // A restore may have been detected during the replay. The metadata replica is needed to report it (ADR 63).
        if group != RaftGroupId::METADATA
            && self.journal.starts().is_outdated(replica.spec.replica_id)
        {
            replica.closed.cancel();
            stop_raft(&replica).await;
            return Err(OpenRaftGroupError::ShuttingDown);
        }

        self.liveness.lock().open(group, restarted_with);
        self.insert(replica.clone());
        self.refresh(&replica);
        if replica.spec.timers {
            set_election_timer(self, &replica);
        }
        if existed {
            self.beat_early.send_replace(());
        }

        self.spawn(watch_role(self.clone(), replica.clone()));
        let assumed_at = *replica.signals.restraint.assumed_at.lock();
        if let Some(id) = assumed_at {
            self.spawn(lost_membership::write_again(replica.clone(), id));
        }
        Ok(replica)
    }

    async fn log_of(&self, spec: &RaftGroupSpec) -> Result<RaftGroupLog, OpenRaftGroupError> {
        let group = spec.group;
        let log = match self.journal.group(group) {
            Some(log) => {
                let ours = stored_replica(&log)?;
                let asked = spec.replica_id;
                if ours != asked {
                    return Err(OpenRaftGroupError::OtherReplica { group, ours, asked });
                }
                log
            }
            None => {
                let created = self.journal.create_group(group, spec.kind, meta_of(spec));
                created.await.map_err(|error| match error {
                    StoreError::Lost { group, damage } => {
                        OpenRaftGroupError::Damaged { group, damage }
                    }
                    source => OpenRaftGroupError::Store { group, source },
                })?
            }
        };

        match log.is_damaged() {
            Some(damage) => Err(OpenRaftGroupError::Damaged { group, damage }),
            None => Ok(log),
        }
    }

    async fn start_raft(
        self: &Arc<Self>,
        spec: RaftGroupSpec,
        log: RaftGroupLog,
        machine: Box<dyn StateMachine>,
    ) -> Result<Replica, OpenRaftGroupError> {
        let group = spec.group;
        let signals = self.signals_of(group);
        let applier = self.restored(&log, machine, &signals).await?;
        let acknowledged = Arc::new(Acknowledgements::default());

        let core = Arc::downgrade(self);
        let own_signals = signals.clone();
        let own_log = log.clone();
        let may_request_votes = move |node| {
            let end = own_log.last_log_id();
            core.upgrade()
                .filter(|_| own_signals.restraint.may_elect(end))
                .is_some_and(|core| core.may_ask_for_vote(group, end, node))
        };

        let config = self.openraft_config(spec.kind, spec.timers);
        let kept = config.max_in_snapshot_log_to_keep;
        let store = LogStore::new(log.clone());
        let closed = self.stop.child_token();
        let network = RaftGroupNetwork {
            group,
            replica_id: spec.replica_id,
            links: self.links.clone(),
            transfers: self.transfers.clone(),
            recovery: self.recovery.clone(),
            readers: self.readers.clone(),
            acknowledged: acknowledged.clone(),
            store: store.clone(),
            clock: self.env.clock.clone(),
            may_request_votes: Arc::new(may_request_votes),
            quorum_role_of: self.quorum_roles_of(group),
            purge_overdue: purge_overdue(log.clone(), signals.clone(), kept),
            is_member: self.membership_test_of(group, &signals),
            retry_turn: self.retry_turn_of(group),
            closed: closed.clone(),
        };

        if !spec.founders.is_empty() {
            let founded = store.found(&spec).await;
            founded.map_err(|source| OpenRaftGroupError::Log { group, source })?;
        }

        let direct = store.direct_appends();
        let commits = Arc::clone(store.direct_commits());
        let weak_applier = applier.downgrade();
        let raft = Raft::new(spec.replica_id.0, config, network, store, applier);
        // The metadata and committed offsets do not wait behind partitions.
        let queue = (spec.kind == LogKind::Data).then(|| self.wake_queue.clone());
        let rng = self.env.rng.fork();
        let patience = self.disk_patience_of(group);
        let (tasks, raft) = RaftGroupTasks::new(rng, patience, queue, raft);
        tasks.start();
        let raft = raft.await.map_err(|error| OpenRaftGroupError::Raft {
            group,
            reason: error.to_string().into(),
        })?;

        Ok(Replica {
            spec,
            log,
            raft,
            applier: weak_applier,
            direct,
            commits,
            signals,
            acknowledged,
            role: watch::Sender::new(Role::UNKNOWN),
            budget: Arc::new(Semaphore::new(self.config.group_proposal_bytes)),
            transfer: Arc::new(Semaphore::new(1)),
            late_writes: AtomicUsize::new(0),
            inbox: Mutex::new(SnapshotInbox::default()),
            closed,
        })
    }

    /// Restores the state machine, and a membership that a repair has lost.
    async fn restored(
        &self,
        log: &RaftGroupLog,
        machine: Box<dyn StateMachine>,
        signals: &Arc<Signals>,
    ) -> Result<SharedApplier, OpenRaftGroupError> {
        let (group, restraint) = (log.id(), &signals.restraint);
        let reported = machine.reported_voters(group);
        let state_bytes = self.config.state_bytes;
        let applier = Applier::restore(log.clone(), machine, signals.clone(), state_bytes).await;
        let mut applier = applier.map_err(|error| match error {
            RestoreError::State(source) => OpenRaftGroupError::State { group, source },
            RestoreError::Log(source) => OpenRaftGroupError::Log { group, source },
        })?;
        if let Some(reported) = reported.filter(|it| restraint.is_held() || it.is_behind(log)) {
            *restraint.assumed_at.lock() = applier.assume(&reported);
            *restraint.reported.lock() = restraint.is_held().then(|| Box::new(reported));
        }
        Ok(SharedApplier::new(applier))
    }

    /// The signals of a replica that is being opened. A repaired replica starts held.
    fn signals_of(&self, group: RaftGroupId) -> Arc<Signals> {
        let signals = Signals::default();
        if self.repaired.lock().contains_key(&group) {
            signals.restraint.hold();
        }
        Arc::new(signals)
    }

    fn quorum_roles_of(self: &Arc<Self>, group: RaftGroupId) -> QuorumRoleOf {
        let core = Arc::downgrade(self);
        Arc::new(move |node| match core.upgrade() {
            Some(core) => core.quorum_role_of(group, node),
            None => QuorumRole::Learner,
        })
    }

    fn membership_test_of(
        self: &Arc<Self>,
        group: RaftGroupId,
        signals: &Arc<Signals>,
    ) -> ReplicaPredicate {
        let (core, signals) = (Arc::downgrade(self), signals.clone());
        Arc::new(move |other| {
            let replica = core.upgrade().and_then(|core| core.replica(group));
            let replica =
                replica.filter(|it| Arc::ptr_eq(&it.signals, &signals) && !it.is_stopped());
            replica.is_some_and(|replica| {
                let metrics = replica.raft.server_metrics();
                let membership = &metrics.borrow_watched().membership_config;
                membership.get_node(&other.0).is_some()
            })
        })
    }

    fn disk_patience_of(self: &Arc<Self>, group: RaftGroupId) -> DiskPatience {
        let core = Arc::downgrade(self);
        Box::new(move || {
            let patience = core
                .upgrade()
                .map(|core| core.liveness.lock().disk_patience(group));
            patience.unwrap_or_default()
        })
    }

    /// Stops a replica; its log stays.
    pub(crate) async fn close_group(&self, group: RaftGroupId) {
        let _alone = self.opening_lock(group).lock().await;
        self.close(group).await;
    }

    pub(crate) async fn delete_group(&self, group: RaftGroupId) -> Result<(), StoreError> {
        let _alone = self.opening_lock(group).lock().await;
        self.close(group).await;
        self.journal.delete_group(group).await
    }

    pub(super) async fn close(&self, group: RaftGroupId) {
        if let Some(replica) = self.remove(group) {
            self.liveness.lock().close(group);
            replica.closed.cancel();
            replica.mark_stopped();
            stop_raft(&replica).await;
            self.refresh(&replica);
        }
    }
}

/// Whether the log holds entries that should have been purged. `kept` entries may stay behind a snapshot.
fn purge_overdue(log: RaftGroupLog, signals: Arc<Signals>, kept: u64) -> Predicate {
    Arc::new(move || {
        let start = log.log_start().map_or(LogIndex(0), |id| id.index.next());
        let is_long = log
            .purgeable()
            .is_some_and(|upto| upto.index.0 >= start.0 + kept);
        is_long || signals.wanted_start() > start.0
    })
}

/// Encodes the replica's identity for storage in the journal.
fn meta_of(spec: &RaftGroupSpec) -> Bytes {
    layout::encode_meta(&RaftGroupMeta {
        replica_id: spec.replica_id,
        timers: spec.timers,
        founders: spec.founders.clone(),
    })
}

/// The replica that a log on this disk belongs to.
fn stored_replica(log: &RaftGroupLog) -> Result<ReplicaId, OpenRaftGroupError> {
    let meta = layout::decode_meta(&log.meta());
    let meta = meta.map_err(|error| OpenRaftGroupError::Log {
        group: log.id(),
        source: invalid_data(error),
    })?;
    Ok(meta.replica_id)
}

/// The term and last log id of a replica that existed before this process started.
fn end_of(spec: &RaftGroupSpec, log: &RaftGroupLog) -> Result<LogEnd, OpenRaftGroupError> {
    let vote = log.vote().map(|vote| layout::decode_vote(&vote));
    let vote = vote.transpose().map_err(|error| OpenRaftGroupError::Log {
        group: spec.group,
        source: invalid_data(error),
    })?;
    Ok(LogEnd {
        group: spec.group,
        replica: spec.replica_id,
        term: vote.map_or(Term(0), |vote| Term(vote.leader_id.term)),
        last_log_id: log.last_log_id().or_else(|| log.log_start()),
    })
}

/// Ends openraft's tasks of a replica.
pub(crate) async fn stop_raft(replica: &Replica) {
    // Another instance of openraft may open the log next.
    replica.direct.pause().0.keep();
    replica.commits.close();
    if let Some(applier) = replica.applier.upgrade() {
        // The task of a run may be applying its last entry.
        drop(applier.lock().await);
    }

    if let Err(error) = replica.raft.shutdown().await {
        tracing::error!(group = %replica.spec.group, %error, "the Raft replica did not stop cleanly");
    }
}

fn same_replica(ours: &RaftGroupSpec, asked: &RaftGroupSpec) -> Result<(), OpenRaftGroupError> {
    if ours.replica_id == asked.replica_id {
        Ok(())
    } else {
        Err(OpenRaftGroupError::OtherReplica {
            group: ours.group,
            ours: ours.replica_id,
            asked: asked.replica_id,
        })
    }
}

/// The metrics that a role depends on. The others change with every append that a follower receives.
fn role_inputs(metrics: &RaftServerMetrics<Types>) -> impl PartialEq + use<> {
    let membership = *metrics.membership_config.log_id();
    (metrics.vote, metrics.state, membership)
}

/// Keeps the role of one replica up to date until the replica is closed or openraft stops.
async fn watch_role(core: Arc<NodeCore>, replica: Arc<Replica>) {
    let mut server = replica.raft.server_metrics();
    loop {
        let seen = role_inputs(&server.borrow_and_update());
        core.refresh(&replica);

        let changed = async {
            loop {
                server.changed().await?;
                if role_inputs(&server.borrow_and_update()) != seen {
                    return Ok::<_, RecvError>(());
                }
            }
        };
        let alive = tokio::select! {
            () = replica.closed.cancelled() => return,
            () = replica.signals.wake.notified() => Ok(()),
            changed = changed => changed.map_err(io::Error::other),
        };

        if alive.is_err() && !replica.closed.is_cancelled() {
            let state = replica
                .raft
                .metrics()
                .borrow_watched()
                .running_state
                .clone();
            let cause = state.err().map(|fatal| fatal.to_string());
            tracing::error!(group = %replica.spec.group, cause, "the Raft replica stopped because of an error");
            if replica.commits.was_bypassed() || replica.direct.was_bypassed() {
                core.note_missed_report();
            }

            replica.mark_stopped();
            core.refresh(&replica);
            return;
        }

        if replica.signals.has_diverged() {
            tracing::error!(
                group = %replica.spec.group,
                "the Raft replica stopped because its leader lacks committed entries; another node has lost data, and this replica may have the only copy"
            );
        }
        if replica.signals.is_damaged() || replica.signals.has_diverged() {
            core.refresh(&replica);
            stop_raft(&replica).await;
            return;
        }

        Box::pin(replica.shorten_grown_log()).await;
    }
}
