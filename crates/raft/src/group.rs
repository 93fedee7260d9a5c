//! The handle through which the broker proposes to, reads from and trims one Raft group.
//!
//! Invariants:
//! - Proposals are queued in call order: `propose` queues before it returns its future.
//! - A proposal is appended only in the leader epoch in which it was validated.
//! - A proposal holds its bytes of the group's and the node's budget until it is answered.

mod leadership;
mod membership;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_journal::{AppendError, LogKind, RaftGroupLog, StoreStatus};
use floe_model::{LeaderEpoch, LogId, NodeId, Offset, RaftGroupId, ReplicaId, Term, limits};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};

use crate::binding::direct_commits::Ticket;
use crate::binding::responder::{InFlightPermits, Outcome, ProposalResponder, Proposer};
use crate::binding::type_config::{Command, CommandBody};
use crate::node::core::NodeCore;
use crate::replica::Replica;
use crate::{
    AppliedEntry, ChangeError, LocallyDurableEntry, ObservedProposal, OnFullDisk, Proposal,
    ProposeError, ReadIndexError, Role, RoleState, Voter,
};

/// The timeout for a majority to confirm the leader for a linearizable read. That normally takes one round trip. A
/// leader that has no majority is fenced well within this time.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the proposer at the head of the waiting queue checks whether storage can accept proposals again. Only that
/// proposer polls, so a short interval is cheap.
pub(crate) const CAPACITY_POLL: Duration = Duration::from_millis(2);
/// After this many failed checks for storage capacity, a proposer goes to the back of the waiting queue, because the
/// shortage may affect only the proposer's own Raft group.
const CAPACITY_POLLS_MAX: u32 = 25;

/// A handle to the local replica of a Raft group. Clones refer to the same replica.
#[derive(Clone)]
pub struct RaftGroup {
    core: Arc<NodeCore>,
    replica: Arc<Replica>,
}

/// The vote that a replica has cast or accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    /// The term.
    pub term: Term,
    /// Whether the candidate is known to have been elected.
    pub is_elected: bool,
    /// For whom.
    pub candidate: ReplicaId,
}

/// A member of a Raft group, with the leader's view of its progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// The replica with its node and disk.
    pub replica: Voter,
    /// Whether it votes.
    pub votes: bool,
    /// The last entry that matches the leader's log. Only the leader knows it.
    pub matching: Option<LogId>,
    /// Whether `matching` has reached the entry of the newest membership. The member then has everything that was
    /// committed when it joined.
    pub has_membership: bool,
}

type Write = BoxFuture<'static, Result<(), ProposeError>>;

/// A proposal that has been appended directly, or accepted for openraft's queue.
struct QueuedProposal {
    /// The write that still has to enter openraft's queue. It is set only if the queue was full. No other proposal is
    /// accepted until this write is queued or dropped, because a later proposal could overtake it.
    write: Option<(Write, LateWrite)>,
    /// `None` if the entry was appended directly.
    ticket: Option<Ticket>,
    answered: oneshot::Receiver<Outcome>,
}

/// A guard that counts one write as waiting for space in openraft's queue.
struct LateWrite {
    replica: Arc<Replica>,
}

impl LateWrite {
    fn new(replica: &Arc<Replica>) -> Self {
        replica.late_writes.fetch_add(1, Ordering::AcqRel);
        Self {
            replica: replica.clone(),
        }
    }
}

impl Drop for LateWrite {
    fn drop(&mut self) {
        self.replica.late_writes.fetch_sub(1, Ordering::AcqRel);
    }
}

impl RaftGroup {
    pub(crate) fn new(core: Arc<NodeCore>, replica: Arc<Replica>) -> Self {
        Self { core, replica }
    }

    /// The group.
    #[must_use]
    pub fn id(&self) -> RaftGroupId {
        self.replica.spec.group
    }

    /// This node's replica.
    #[must_use]
    pub fn replica_id(&self) -> ReplicaId {
        self.replica.spec.replica_id
    }

    /// The term before the group's first election.
    #[must_use]
    pub fn base_term(&self) -> Term {
        self.replica.spec.base_term
    }

    /// The local log, with its records, watermarks and segments.
    #[must_use]
    pub fn log(&self) -> &RaftGroupLog {
        &self.replica.log
    }

    /// The newest vote that this replica has on disk.
    #[must_use]
    pub fn ballot(&self) -> Ballot {
        let metrics = self.replica.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        Ballot {
            term: Term(metrics.vote.leader_id.term),
            is_elected: metrics.vote.committed,
            candidate: ReplicaId(metrics.vote.leader_id.voted_for),
        }
    }

    /// The current role of this replica.
    #[must_use]
    pub fn role(&self) -> Role {
        *self.replica.role.borrow()
    }

    /// A receiver that is notified when the role changes.
    #[must_use]
    pub fn watch_role(&self) -> watch::Receiver<Role> {
        self.replica.role.subscribe()
    }

    /// Declares that the follower on `node` serves consumers for the next `duration`, so that it applies entries as soon
    /// as they are committed. Both the leader and that follower must call this.
    pub fn expect_readers(&self, node: NodeId, duration: Duration) {
        let core = &self.core;
        let is_new = core.readers.extend(self.id(), node, core.now(), duration);

        // The leader may be delaying its last commit position, and a heartbeat carries that position now. If the
        // heartbeat cannot be queued, the delayed append still arrives.
        if is_new
            && node != core.config.node_id
            && let Some(Err(error)) = self.replica.raft.trigger().heartbeat().now_or_never()
        {
            tracing::debug!(group = %self.id(), %error, "cannot send a heartbeat");
        }
    }

    /// Whether the group has recently been written. The metadata and the offsets partitions always count as busy.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.core.now() < self.replica.busy_until()
    }

    /// Whether a client has recently [waited](crate::RaftNode::request_leaders) for the group's leader.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        let now = self.core.now();
        self.core.liveness.lock().is_requested(self.id(), now)
    }

    /// Whether the other voters can elect a leader and commit without this node's disk.
    #[must_use]
    pub fn can_others_take_over(&self) -> bool {
        self.core.liveness.lock().can_others_take_over(self.id())
    }

    /// How much longer than usual a commit may take because of slow disks.
    #[must_use]
    pub fn disk_patience(&self) -> Duration {
        self.core.liveness.lock().disk_patience(self.id())
    }

    /// The network's round-trip time to the nearest majority of the voters, or zero if it is unknown. During joint
    /// consensus, this is only an approximation.
    #[must_use]
    pub fn quorum_round_trip(&self) -> Duration {
        let metrics = self.replica.raft.server_metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let round_trip_to = |voter: u64| {
            if voter == self.replica_id().0 {
                return Some(Duration::ZERO);
            }
            let node = membership.get_node(&voter)?.node_id;
            self.core.links.get(node)?.round_trip()
        };

        let mut round_trips: Vec<_> = membership.voter_ids().map(round_trip_to).collect();
        round_trips.sort_unstable_by_key(|round_trip| round_trip.unwrap_or(Duration::MAX));
        let median = round_trips.get(round_trips.len() / 2);
        median.copied().flatten().unwrap_or_default()
    }

    // -- proposals

    /// Appends an entry and resolves when it is committed and applied locally. The proposal is
    /// already queued when this function returns. It is refused if the leader epoch is no longer
    /// `epoch`.
    pub fn propose(
        &self,
        epoch: LeaderEpoch,
        proposal: Proposal,
    ) -> impl Future<Output = Result<AppliedEntry, ProposeError>> + Send + 'static {
        let queued = self.queue(epoch, proposal, None);
        let replica = self.replica.clone();
        async move { committed(&replica, queued?).await }
    }

    /// Like [`propose`](Self::propose), but also reports when the entry is durable on the local
    /// disk.
    ///
    /// # Errors
    /// The proposal was refused and nothing was queued.
    pub fn propose_observed(
        &self,
        epoch: LeaderEpoch,
        proposal: Proposal,
    ) -> Result<ObservedProposal, ProposeError> {
        let (observer, local) = oneshot::channel();
        let queued = self.queue(epoch, proposal, Some(observer))?;

        let replica = self.replica.clone();
        Ok(ObservedProposal {
            local,
            committed: async move { committed(&replica, queued).await }.boxed(),
        })
    }

    /// Checks that this replica leads in `epoch`, and that storage has room for the proposal.
    fn check_proposal(&self, epoch: LeaderEpoch, proposal: &Proposal) -> Result<(), ProposeError> {
        let role = self.role();
        if role.serving_epoch() != Some(epoch) {
            return Err(match role.state {
                RoleState::Stopped => ProposeError::ShuttingDown,
                _ => not_leader(&self.replica),
            });
        }
        if self.replica.late_writes.load(Ordering::Acquire) > 0 {
            return Err(ProposeError::Busy);
        }

        let size_bytes = proposal.size_bytes();
        let limit_bytes = match proposal {
            Proposal::Data(_) => limits::DATA_ENTRY_BYTES_MAX,
            Proposal::Control(..) => limits::ENTRY_BYTES_MAX,
        };
        if size_bytes > limit_bytes {
            return Err(ProposeError::TooLarge { size_bytes });
        }

        let log = &self.replica.log;
        match self.check_store(size_bytes) {
            Err(ProposeError::DiskFull)
                if proposal.on_full_disk() == OnFullDisk::Accept
                    && log.has_space_for_replicated(size_bytes as u64) =>
            {
                Ok(())
            }
            Err(ProposeError::Busy) if self.overtakes_records(proposal) => Ok(()),
            checked => checked,
        }
    }

    /// Counts a proposal against the limits on in-flight bytes.
    fn acquire_permits(&self, size_bytes: usize) -> Result<InFlightPermits, ProposeError> {
        let config = &self.core.config;

        // Only proposals to partitions count against the node's limit, so that produced records cannot block metadata
        // changes or offset commits.
        let node = match self.replica.spec.kind {
            LogKind::Data => Some(reserve(
                &self.core.budget,
                size_bytes,
                config.node_proposal_bytes,
            )?),
            LogKind::State => None,
        };
        let group = reserve(
            &self.replica.budget,
            size_bytes,
            config.group_proposal_bytes,
        )?;

        Ok(InFlightPermits {
            _group: group,
            _node: node,
        })
    }

    /// Checks a proposal and queues it.
    fn queue(
        &self,
        epoch: LeaderEpoch,
        proposal: Proposal,
        local: Option<oneshot::Sender<LocallyDurableEntry>>,
    ) -> Result<QueuedProposal, ProposeError> {
        self.check_proposal(epoch, &proposal)?;
        let size_bytes = proposal.size_bytes();
        let permits = self.acquire_permits(size_bytes)?;

        let now = self.core.now();
        self.core.note_waiting(&self.replica);
        self.core.note_written(&self.replica, now);
        if matches!(proposal, Proposal::Data(_)) {
            let catch_up = &self.core.recovery.catch_up;
            catch_up.produced(self.id(), size_bytes as u64);
        }

        let mut commits = self.replica.commits.lock();
        let is_direct = commits.allows(&self.core, &self.replica, epoch.term(), &proposal, now);
        if self.replica.spec.kind == LogKind::Data {
            self.core.proposed.count(is_direct);
        }

        let (answer, answered) = oneshot::channel();
        let proposer = Proposer::new(answer, permits);
        let command = Command {
            appended_at_ms: self.core.env.clock.wall_ms(),
            body: match proposal {
                Proposal::Data(batches) => CommandBody::Data(batches),
                Proposal::Control(command, _) => CommandBody::Control(command),
            },
            local,
        };

        let mut queued = QueuedProposal {
            write: None,
            ticket: None,
            answered,
        };
        if is_direct {
            commits.append(&self.replica, command, proposer)?;
        } else {
            queued.ticket = Some(commits.begin_queued());
            queued.write = self.write(epoch, command, proposer)?;
        }
        Ok(queued)
    }

    /// Queues a write in openraft. Returns the write if it has to wait for space there.
    fn write(
        &self,
        epoch: LeaderEpoch,
        command: Command,
        proposer: Proposer,
    ) -> Result<Option<(Write, LateWrite)>, ProposeError> {
        let raft = self.replica.raft.clone();
        let write = async move {
            let write = raft
                .write(command)
                .with_leader(epoch.term().0)
                .responder(ProposalResponder::new(proposer));
            write.await.map_err(|_| ProposeError::ShuttingDown)
        };
        let mut write: Write = write.boxed();

        // The first poll puts the write into openraft's queue, unless that is full.
        match tokio::task::unconstrained(&mut write).now_or_never() {
            Some(queued) => queued.map(|()| None),
            None => Ok(Some((write, LateWrite::new(&self.replica)))),
        }
    }

    /// Waits, after [`ProposeError::Busy`], until a proposal of this size is worth retrying. The callers from all Raft
    /// groups wait in one queue, and only the caller at its head polls for capacity. A thousand waiting callers
    /// therefore cost no more than one.
    pub fn wait_for_capacity(&self, size_bytes: usize) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Always sleep once: the proposal may have hit a limit that the loop below does not
            // check.
            tokio::time::sleep(CAPACITY_POLL).await;

            let _head_of_queue = self.core.capacity_queue.lock().await;
            let needed_permits = size_bytes.min(self.core.config.node_proposal_bytes);
            for _ in 0..CAPACITY_POLLS_MAX {
                let is_busy = matches!(self.check_store(size_bytes), Err(ProposeError::Busy))
                    || self.core.budget.available_permits() < needed_permits;
                if !is_busy || self.role().serving_epoch().is_none() {
                    return;
                }

                tokio::time::sleep(CAPACITY_POLL).await;
                self.core.capacity_polls.fetch_add(1, Ordering::Relaxed);
            }
        })
    }

    /// Reports the time between proposing an entry of produced records and committing it. When this latency rises, the
    /// node slows down the copying of records to lagging replicas.
    pub fn note_commit_latency(&self, latency: Duration) {
        self.core.recovery.throttle.committed(latency);
    }

    /// Whether the proposal is a partition's command that fits the journal's reserve. Such commands shrink the
    /// partition, so they must not lose the race for space against its producers.
    fn overtakes_records(&self, proposal: &Proposal) -> bool {
        if self.replica.spec.kind != LogKind::Data || !matches!(proposal, Proposal::Control(..)) {
            return false;
        }

        let log = &self.replica.log;
        let size_bytes = proposal.size_bytes() as u64;
        log.last_log_id()
            .is_some_and(|last| log.accepts_after(last, size_bytes))
    }

    /// Asks the journal whether it would accept an entry of this size.
    fn check_store(&self, size_bytes: usize) -> Result<(), ProposeError> {
        let admitted = self.replica.log.admit(size_bytes as u64);
        admitted.map_err(|error| match error {
            AppendError::Full => match &*self.core.store_status.borrow() {
                StoreStatus::Full { disk: true, .. } => ProposeError::DiskFull,
                StoreStatus::Full { disk: false, .. }
                | StoreStatus::Healthy
                | StoreStatus::Poisoned { .. } => ProposeError::Busy,
            },
            AppendError::TooLarge { .. } => ProposeError::TooLarge { size_bytes },
            AppendError::Closed | AppendError::Deleted => ProposeError::ShuttingDown,
            AppendError::Poisoned(_)
            | AppendError::Damaged(_)
            | AppendError::Gap { .. }
            | AppendError::OffsetMismatch { .. }
            | AppendError::Term { .. }
            | AppendError::Applied { .. }
            | AppendError::NotCovered { .. } => ProposeError::StorageFailed,
        })
    }

    /// Waits until a majority has confirmed this leader and the local state includes every entry
    /// that was committed before the call.
    ///
    /// # Errors
    /// See [`ReadIndexError`].
    pub fn read_index(&self) -> BoxFuture<'_, Result<(), ReadIndexError>> {
        Box::pin(async move {
            let Some(epoch) = self.role().serving_epoch() else {
                return Err(ReadIndexError::NotLeader {
                    leader: other_leader(&self.replica),
                });
            };

            let read = self.replica.confirm_leadership(epoch.term());
            let read = std::pin::pin!(read);
            match crate::patient_timeout(READ_TIMEOUT, || self.disk_patience(), read).await {
                Ok(Ok(())) => Ok(()),
                Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_)))) => {
                    Err(ReadIndexError::NotLeader {
                        leader: other_leader(&self.replica),
                    })
                }
                Ok(Err(RaftError::Fatal(_))) => Err(ReadIndexError::ShuttingDown),
                Ok(Err(RaftError::APIError(_))) | Err(_) => Err(ReadIndexError::NoQuorum),
            }
        })
    }

    // -- retention

    /// Deletes the local segments that contain only records below the offset `before`, and returns whether there were
    /// any such segments. The caller must already have committed an entry that deletes the records below `before`. This
    /// function does not check for that entry.
    ///
    /// # Errors
    /// The group is closing.
    pub fn trim(&self, before: Offset) -> BoxFuture<'_, Result<bool, ChangeError>> {
        Box::pin(async move {
            let log = &self.replica.log;
            let advanced = {
                // A snapshot must not be ahead of what openraft knows.
                let commits = self.replica.commits.lock();
                let known = commits.unreported_offset().unwrap_or(before);
                log.advance_log_start(before.min(known)).is_some()
            };
            // Openraft ignores a snapshot trigger while it is building a snapshot. So even if the log start did not
            // advance, trigger another snapshot as long as entries are waiting to be purged.
            if !advanced && log.purgeable() <= log.log_start() {
                return Ok(false);
            }

            // Trigger a snapshot, which holds the state at the new start of the log. Openraft then purges the entries
            // that the snapshot covers.
            match self.replica.raft.trigger().snapshot().await {
                Ok(()) => Ok(true),
                Err(_) => Err(ChangeError::ShuttingDown),
            }
        })
    }
}

/// Waits for the outcome of a queued proposal.
async fn committed(
    replica: &Replica,
    queued: QueuedProposal,
) -> Result<AppliedEntry, ProposeError> {
    if let Some((write, late)) = queued.write {
        write.await?;
        drop(late);
    }

    match queued.answered.await {
        Ok(Outcome::Applied(applied)) => {
            if let Some(ticket) = queued.ticket {
                replica.commits.lock().note_applied(ticket, applied.log_id);
            }
            Ok(applied)
        }
        Ok(Outcome::NotLeader) => Err(not_leader(replica)),
        Ok(Outcome::Unknown) | Err(_) => Err(ProposeError::Unknown),
    }
}

fn other_leader(replica: &Replica) -> Option<NodeId> {
    replica.role.borrow().other_leader()
}

/// Builds a `NotLeader` error whose leader and epoch come from a single read of the replica's role. If a client
/// received the leader of one epoch with the number of another epoch, it would never correct its routing.
fn not_leader(replica: &Replica) -> ProposeError {
    let role = *replica.role.borrow();
    ProposeError::NotLeader {
        leader: role.other_leader(),
        epoch: role.epoch,
    }
}

/// Acquires `size_bytes` permits from `budget`, the semaphore that limits in-flight proposal bytes. A proposal that is
/// larger than the whole limit acquires all permits.
fn reserve(
    budget: &Arc<Semaphore>,
    size_bytes: usize,
    budget_bytes: usize,
) -> Result<OwnedSemaphorePermit, ProposeError> {
    let count = u32::try_from(size_bytes.min(budget_bytes)).unwrap_or(u32::MAX);
    let permit = budget.clone().try_acquire_many_owned(count);
    permit.map_err(|_| ProposeError::Busy)
}
