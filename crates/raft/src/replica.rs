//! One replica of a Raft group: its log, its openraft instance and its current role.
//!
//! One task per replica recomputes the role. The task wakes when openraft's server state or the term of the last
//! applied entry changes, when the leader is fenced or unfenced, or when the replica is marked as damaged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use floe_journal::{LogKind, RaftGroupLog};
use floe_model::{LeaderEpoch, LogId, NodeId, ReplicaId, Term};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::metrics::RaftServerMetrics;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{Raft, ReadPolicy, ServerState};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::binding::acknowledged::Acknowledgements;
use crate::binding::apply::ApplyWatch;
use crate::binding::direct_appends::{DirectAppends, Pause};
use crate::binding::direct_commits::{CommitPause, DirectCommits};
use crate::binding::shared_applier::{SharedApplier, WeakApplier};
use crate::binding::type_config::{RaftLogId, RaftVote, StoredMembership, Types};
use crate::liveness::RaftGroupFacts;
use crate::node::demand::WriteActivity;
use crate::node::rejoin::Restraint;
use crate::node::snapshot_inbox::SnapshotInbox;
use crate::{RaftGroupSpec, Role, RoleState, Voter};

/// The flags and counters that a replica keeps outside openraft, and the notification that wakes the task that
/// recomputes the replica's role.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    applied_term: AtomicU64,
    /// Grows with every applied entry.
    applied_count: AtomicU64,
    /// Whether the group's progress is being checked.
    pub(crate) watched: AtomicBool,
    /// Whether the replica leads, fenced or not, and has not applied an entry of its own term.
    pub(crate) is_unready: AtomicBool,
    damaged: AtomicBool,
    stopped: AtomicBool,
    /// Whether the leader's log contradicts an entry that this replica has applied.
    diverged: AtomicBool,
    /// Whether an append from the leader has arrived since the last call of `take_leader_append`.
    led: AtomicBool,
    pub(crate) restraint: Restraint,
    pub(crate) writes: WriteActivity,
    /// Whether the entries since the last snapshot are so large that the next one is due.
    has_log_grown: AtomicBool,
    /// The log index at which the log should start, if its entries are large. Otherwise 0.
    wanted_start: AtomicU64,
    pub(crate) wake: Notify,
}

impl ApplyWatch for Signals {
    fn applied(&self, id: LogId) {
        self.applied_count.fetch_add(1, Ordering::Relaxed);
        if self.applied_term.swap(id.term.0, Ordering::AcqRel) != id.term.0 {
            self.wake.notify_one();
        }
    }

    fn log_has_grown(&self) {
        self.has_log_grown.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }
}

impl Signals {
    pub(crate) fn wanted_start(&self) -> u64 {
        self.wanted_start.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_damaged(&self) {
        self.damaged.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Stops the replica without marking it as damaged, which would let the cluster discard it.
    pub(crate) fn mark_diverged(&self) {
        self.diverged.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    pub(crate) fn has_diverged(&self) -> bool {
        self.diverged.load(Ordering::Acquire)
    }

    pub(crate) fn applied_count(&self) -> u64 {
        self.applied_count.load(Ordering::Relaxed)
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    pub(crate) fn note_leader_append(&self) {
        self.led.store(true, Ordering::Relaxed);
    }

    /// Whether an append from the leader has arrived since the previous call of this function.
    pub(crate) fn take_leader_append(&self) -> bool {
        self.led.swap(false, Ordering::Relaxed)
    }
}

/// A replica that runs on this node.
pub(crate) struct Replica {
    pub(crate) spec: RaftGroupSpec,
    pub(crate) log: RaftGroupLog,
    pub(crate) raft: Raft<Types, SharedApplier>,
    pub(crate) applier: WeakApplier,
    pub(crate) direct: Arc<DirectAppends>,
    pub(crate) commits: Arc<DirectCommits>,
    pub(crate) signals: Arc<Signals>,
    pub(crate) acknowledged: Arc<Acknowledgements>,
    pub(crate) role: watch::Sender<Role>,
    /// Limits the total size of this Raft group's unanswered proposals, with one permit per byte.
    pub(crate) budget: Arc<Semaphore>,
    /// The number of proposals that are waiting because openraft's queue is full.
    pub(crate) late_writes: AtomicUsize,
    /// Held during a leadership transfer, so that only one runs at a time.
    pub(crate) transfer: Arc<Semaphore>,
    /// A snapshot that is being received.
    pub(crate) inbox: Mutex<SnapshotInbox>,
    pub(crate) closed: CancellationToken,
}

/// The replica's role and the Raft state that liveness monitoring needs. The role does not yet reflect whether the
/// leader is fenced (barred from serving).
pub(crate) struct ReplicaReading {
    pub(crate) role: Role,
    pub(crate) facts: RaftGroupFacts,
}

impl Replica {
    /// Saves a snapshot if the entries since the last one are large, and purges the log up to that last one. Openraft's
    /// own policy counts entries, so it would let a log of large entries grow to gigabytes.
    pub(crate) async fn shorten_grown_log(&self) {
        if !self.signals.has_log_grown.swap(false, Ordering::Relaxed) {
            return;
        }
        // The triggers fail only if openraft has stopped, which the caller notices itself.
        let trigger = self.raft.trigger();
        if let Some(covered) = self.log.purgeable() {
            let start = covered.index.next().0;
            self.signals.wanted_start.store(start, Ordering::Relaxed);
            drop(trigger.purge_log(covered.index.0).await);
        }
        drop(trigger.snapshot().await);
    }

    /// Marks the replica as stopped, because it is being closed or has failed.
    pub(crate) fn mark_stopped(&self) {
        self.commits.close();
        self.signals.stopped.store(true, Ordering::Release);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        let signals = &self.signals;
        signals.stopped.load(Ordering::Acquire) || signals.is_damaged() || signals.has_diverged()
    }

    /// Whether the replica may start an election. A repaired one may not until its log is the longest.
    pub(crate) fn may_campaign(&self) -> bool {
        self.signals.restraint.may_elect(self.log.last_log_id())
    }

    /// Whether this kind of replica may store entries without openraft. A replica with election timers may not,
    /// because openraft can start its elections at any time.
    pub(crate) fn may_append_directly(&self) -> bool {
        self.spec.kind == LogKind::Data && !self.spec.timers && !self.is_stopped()
    }

    /// Tells openraft about all direct appends and commits, and prevents new ones until the guards are dropped. Every
    /// message that can change openraft's vote must be sent under these guards.
    pub(crate) async fn pause_direct_paths(&self) -> (CommitPause, Pause) {
        let commits = self.commits.pause().await;
        (commits, self.pause_direct_appends().await)
    }

    /// Tells openraft about all direct appends, and prevents new ones until the guard is dropped.
    pub(crate) async fn pause_direct_appends(&self) -> Pause {
        let (pause, report) = self.direct.pause();
        if let Some(report) = report {
            // This fails only if openraft has stopped, and then the caller's own message fails too.
            drop(Box::pin(self.raft.append_entries(report)).await);
        }
        pause
    }

    /// Decides on a vote request as if the current leader had no lease, which lasts a day in groups without timers.
    /// Raft's checks of the candidate's log and term still apply. The caller must have paused the direct paths.
    pub(crate) async fn vote_despite_lease(
        &self,
        vote: RaftVote,
        last_log_id: Option<RaftLogId>,
    ) -> Result<VoteResponse<Types>, RaftError<Types>> {
        // Openraft ignores the lease of the vote that a request names as the origin of a leader transfer.
        let ask = |leased| {
            self.raft.vote(VoteRequest {
                vote,
                last_log_id,
                leadership_transfer_from: Some(leased),
            })
        };
        let saved = self.raft.server_metrics().borrow_watched().vote;
        let response = ask(saved).await?;
        // The metrics lag behind a vote that is being written.
        match response.vote_granted || response.vote == saved {
            true => Ok(response),
            false => ask(response.vote).await,
        }
    }

    /// Waits until a majority has confirmed that this replica leads in `term` or later, and until all previously
    /// committed entries are applied. Only confirmations of requests sent after this call count. The caller must apply
    /// its own timeout.
    pub(crate) async fn confirm_leadership(
        &self,
        term: Term,
    ) -> Result<(), RaftError<Types, LinearizableReadError<Types>>> {
        let round = self.acknowledged.begin_round();
        self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await?;
        let is_majority = |followers: &[ReplicaId]| {
            let confirms =
                |id: &&u64| **id == self.spec.replica_id.0 || followers.contains(&ReplicaId(**id));
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let mut configs = metrics
                .membership_config
                .membership()
                .get_joint_config()
                .iter();
            configs.all(|voters| voters.iter().filter(confirms).count() > voters.len() / 2)
        };
        self.acknowledged.confirmed(round, term, is_majority).await;
        Ok(())
    }

    pub(crate) fn read(&self, metrics: &RaftServerMetrics<Types>, me: NodeId) -> ReplicaReading {
        let membership = &metrics.membership_config;
        let term = metrics.vote.leader_id.term;
        let epoch = LeaderEpoch::from_term(Term(term));
        let stopped = self.is_stopped() || metrics.state == ServerState::Shutdown;

        // Derive the leader from the durable vote, like the epoch. Openraft's `current_leader` and
        // server state run ahead while a vote is being written.
        let voted_for = metrics.vote.leader_id.voted_for;
        let is_mine = metrics.vote.committed && voted_for == self.spec.replica_id.0;
        // A replica does not lead in a term that exceeds Kafka's 32-bit leader epoch.
        let leads = metrics.state == ServerState::Leader && is_mine && epoch.is_some() && !stopped;
        let leader = if leads {
            Some(me)
        } else {
            let leader = metrics.vote.committed.then_some(voted_for);
            let leader = leader.filter(|id| *id != self.spec.replica_id.0);
            leader
                .and_then(|id| membership.get_node(&id))
                .map(|location| location.node_id)
        };

        let votes = membership
            .voter_ids()
            .any(|id| id == self.spec.replica_id.0);
        let ready = self.signals.applied_term.load(Ordering::Acquire) == term;
        let state = match (stopped, leads, votes) {
            (true, ..) => RoleState::Stopped,
            (false, true, _) => RoleState::Leader { ready },
            (false, false, true) => RoleState::Follower,
            (false, false, false) => RoleState::Learner,
        };

        let newest = epoch.unwrap_or(LeaderEpoch(i32::MAX));
        let role = Role {
            leader,
            epoch: if metrics.vote.committed {
                newest
            } else {
                self.role.borrow().epoch
            },
            state,
        };

        let configs = membership.membership().get_joint_config();
        let replica_ids = |config: &BTreeSet<u64>| {
            config
                .iter()
                .copied()
                .map(ReplicaId)
                .collect::<BTreeSet<_>>()
        };
        let facts = RaftGroupFacts {
            replica_id: self.spec.replica_id,
            leader,
            epoch: newest,
            base_term: self.spec.base_term,
            leads,
            may_campaign: votes && !stopped && epoch.is_some(),
            configs: configs.iter().map(replica_ids).collect(),
            members: members(membership),
        };

        ReplicaReading { role, facts }
    }
}

pub(crate) fn members(membership: &StoredMembership) -> Vec<Voter> {
    let nodes = membership.nodes();
    nodes
        .map(|(id, location)| Voter {
            replica_id: ReplicaId(*id),
            node_id: location.node_id,
            node_uuid: location.node_uuid,
        })
        .collect()
}
