//! Serves the Raft and liveness requests of other nodes.
//!
//! Invariants:
//! - A message names its target replica and disk. A message for an unknown, deleted or different
//!   replica is refused and creates nothing.
//! - Appends reach openraft in the order in which they arrive on the connection.
//!   [`PeerService::handle`] queues them before it returns its future.

use std::sync::Arc;
use std::time::Duration;

use floe_journal::{LogKind, StoreStatus};
use floe_model::{LeaderEpoch, RaftGroupId};
use floe_rpc::{
    AgreeLeaderless, AgreeLeaderlessReply, AppendEntries, AppendOutcome, AppendReply, Beat,
    BeatReply, ClusterReply, ClusterRequest, Context, Failure, LastLogIds, LastLogIdsReply,
    LeaderlessQuestion, LeaderlessVerdict, LogEnd, PeerApi, PeerApiRequest, PeerApiResponse,
    PeerIdentity, Route, Serve as _, ServerError, SnapshotChunk, SnapshotReply, TransferLeader,
    TransferReply, VoteReply, VoteRequest,
};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};

use super::core::NodeCore;
use super::snapshot_inbox::ChunkOutcome;
use crate::binding::layout::{self, LayoutError};
use crate::binding::type_config::{LogEntry, Types, from_raft, to_raft};
use crate::replica::Replica;

/// The timeout for an append to become durable on this follower. It is shorter than the timeout that the leader applies
/// to the append request.
const APPEND_TIMEOUT: Duration = Duration::from_secs(1);
/// An append counts as replica recovery if it ends more than this many entries before the leader's
/// commit position.
const RECOVERY_LAG_ENTRIES: u64 = 64;

/// Serves one connection of one peer.
#[derive(Clone)]
pub(crate) struct PeerService {
    core: Arc<NodeCore>,
    peer: PeerIdentity,
}

/// An append that was either refused or queued in openraft.
enum AppendAttempt {
    Refused(AppendOutcome),
    Queued(BoxFuture<'static, AppendOutcome>),
}

impl PeerService {
    pub(crate) fn new(core: Arc<NodeCore>, peer: PeerIdentity) -> Self {
        Self { core, peer }
    }

    /// Accepts a request, preserving arrival order, and returns a future for the response.
    pub(crate) fn handle(
        &self,
        context: Context,
        request: PeerApiRequest,
    ) -> BoxFuture<'static, Result<PeerApiResponse, ServerError>> {
        match request {
            PeerApiRequest::Append { requests } => {
                let replies = self.begin_appends(requests);
                async move { Ok(PeerApiResponse::Append(replies.await)) }.boxed()
            }
            request => self.clone().serve().serve(context, request).boxed(),
        }
    }

    fn begin_appends(&self, requests: Vec<AppendEntries>) -> BoxFuture<'static, Vec<AppendReply>> {
        let begin = |request: AppendEntries| (request.route.group, self.begin_append(request));
        let attempts: Vec<_> = requests.into_iter().map(begin).collect();
        let replies = async move {
            // One deadline covers the whole call, so that a stuck group cannot delay the other
            // replies for long.
            let mut deadline = std::pin::pin!(tokio::time::sleep(APPEND_TIMEOUT));
            let mut replies = Vec::with_capacity(attempts.len());
            // All appends are already queued in openraft, so awaiting them in sequence delays none
            // of them.
            for (group, attempt) in attempts {
                let outcome = match attempt {
                    AppendAttempt::Refused(outcome) => outcome,
                    AppendAttempt::Queued(outcome) => tokio::select! {
                        biased;
                        outcome = outcome => outcome,
                        () = &mut deadline => AppendOutcome::Busy,
                    },
                };
                replies.push(AppendReply { group, outcome });
            }
            replies
        };
        replies.boxed()
    }

    fn begin_append(&self, mut request: AppendEntries) -> AppendAttempt {
        let Some(replica) = self.replica(&request.route) else {
            return AppendAttempt::Refused(AppendOutcome::UnknownReplica);
        };
        if replica.signals.is_damaged() {
            return AppendAttempt::Refused(AppendOutcome::Damaged);
        }
        let (group, sender) = (replica.spec.group, self.peer.node_id);
        if !self.core.liveness.lock().may_accept_from(group, sender) {
            return AppendAttempt::Refused(AppendOutcome::Busy);
        }
        // When the store has no capacity, drop the entries but still process the term and commit
        // position. Entries that waited inside openraft would fill the memory.
        let left_out = !request.entries.is_empty() && !self.has_capacity(&replica, &request);
        if left_out {
            request.entries.clear();
        }
        let Ok(request) = append_request(request) else {
            return AppendAttempt::Refused(AppendOutcome::Stopped);
        };
        let append = async move {
            let answer = replica.raft.append_entries(request).await;
            if let Ok(answer) = &answer
                && !matches!(answer, AppendEntriesResponse::HigherVote(_))
            {
                replica.signals.note_led();
            }
            match answer {
                Ok(AppendEntriesResponse::Success) if left_out => AppendOutcome::Busy,
                Ok(AppendEntriesResponse::Success) => AppendOutcome::Appended,
                Ok(AppendEntriesResponse::PartialSuccess(upto)) => {
                    AppendOutcome::AppendedUpto(upto.as_ref().map(from_raft))
                }
                Ok(AppendEntriesResponse::Conflict) => AppendOutcome::Conflict,
                Ok(AppendEntriesResponse::HigherVote(vote)) => {
                    AppendOutcome::HigherVote(layout::encode_vote(&vote).into())
                }
                Err(_) => AppendOutcome::Stopped,
            }
        };
        queue_now(append.boxed()).map_or_else(AppendAttempt::Refused, AppendAttempt::Queued)
    }

    fn has_capacity(&self, replica: &Replica, request: &AppendEntries) -> bool {
        let (log, size_bytes) = (&replica.log, request.size_bytes() as u64);
        if log.kind() != LogKind::Data {
            return true;
        }
        if matches!(*self.core.store_status.borrow(), StoreStatus::Full { .. }) {
            return log.has_room_for_sent(size_bytes);
        }
        let end = request.entries.last().map_or(0, |entry| entry.0.index.0);
        let is_recovery = request
            .commit
            .is_some_and(|commit| commit.index.0 > end + RECOVERY_LAG_ENTRIES);
        log.keeps_up_with_sent(is_recovery)
    }

    /// The replica that a message is addressed to, if it is open here and the disk id matches.
    fn replica(&self, route: &Route) -> Option<Arc<Replica>> {
        let replica = self.core.replica(route.group)?;
        let ours = self.core.journal.identity().node_uuid == route.to_node_uuid;
        (ours && replica.spec.replica_id == route.to).then_some(replica)
    }

    /// The replica that `route` addresses, if that replica may vote for the requesting peer. The replica must be
    /// running and, after a restart, its peers must have checked that its log has lost no data.
    fn voter(&self, route: &Route) -> Result<Arc<Replica>, VoteReply> {
        let replica = self.replica(route).ok_or(VoteReply::UnknownReplica)?;
        let checked = self
            .core
            .liveness
            .lock()
            .may_vote_for(route.group, self.peer.node_id);
        if checked && !replica.is_stopped() {
            Ok(replica)
        } else {
            Err(VoteReply::MayNotVote)
        }
    }

    async fn decide(&self, request: VoteRequest, pre_vote: bool) -> VoteReply {
        let replica = match self.voter(&request.route) {
            Ok(replica) => replica,
            Err(refusal) => return refusal,
        };
        let Ok(vote) = layout::decode_vote(&request.vote) else {
            return VoteReply::MayNotVote;
        };
        let last_log_id = request.last_log_id.map(to_raft);
        let mut vote_request = openraft::raft::VoteRequest::new(vote, last_log_id);
        let (now, group) = (self.core.now(), request.route.group);
        let passes = self
            .core
            .liveness
            .lock()
            .may_bypass_lease(group, self.peer.node_id, now);
        // Setting `leadership_transfer` makes openraft ignore the current leader's lease, which lasts a day. Raft's
        // checks of the candidate's log and term still apply.
        vote_request.leadership_transfer = request.leadership_transfer || passes;
        let decision = if pre_vote {
            replica.raft.pre_vote(vote_request).await
        } else {
            replica.raft.vote(vote_request).await
        };
        match decision {
            Ok(response) => VoteReply::Voted {
                vote: layout::encode_vote(&response.vote).into(),
                granted: response.vote_granted,
                last_log_id: response.last_log_id.as_ref().map(from_raft),
            },
            Err(_) => VoteReply::MayNotVote,
        }
    }

    fn verdict(&self, request: &LeaderlessQuestion) -> LeaderlessVerdict {
        let Ok(replica) = self.voter(&request.route) else {
            return LeaderlessVerdict::MayNotVote;
        };
        let now = self.core.now();
        let group = request.route.group;
        let mut liveness = self.core.liveness.lock();
        if !liveness.may_bypass_lease(group, self.peer.node_id, now) {
            let candidate_epoch = request.last_log_id.map(|id| id.term);
            let candidate_epoch = candidate_epoch.and_then(LeaderEpoch::from_term);
            let effects = liveness.note_unaware_voter(group, candidate_epoch, now);
            drop(liveness);
            self.core.carry_out(&effects);
            self.core.queue_wake.notify_one();
            return LeaderlessVerdict::HasLeader;
        }
        let ours = replica
            .log
            .last_log_id()
            .or_else(|| replica.log.log_start());
        if ours > request.last_log_id {
            liveness.campaign_now(group, now);
            drop(liveness);
            self.core.queue_wake.notify_one();
            return LeaderlessVerdict::LongerLog;
        }
        LeaderlessVerdict::Agreed
    }

    /// Whether a restarted replica has lost a vote or entries that it acknowledged to this node.
    fn has_lost(&self, end: &LogEnd) -> bool {
        let replica = self.core.replica(end.group);
        replica.is_some_and(|replica| replica.acknowledged.is_lost(end))
    }

    async fn take_snapshot(&self, chunk: SnapshotChunk) -> SnapshotReply {
        let Some(replica) = self.replica(&chunk.route) else {
            return SnapshotReply::UnknownReplica;
        };
        let (group, sender) = (chunk.route.group, self.peer.node_id);
        let unchecked = !self.core.liveness.lock().may_accept_from(group, sender);
        let full = matches!(*self.core.store_status.borrow(), StoreStatus::Full { .. });
        if unchecked || full || replica.is_stopped() {
            return SnapshotReply::Failed;
        }
        let Ok(vote) = layout::decode_vote(&chunk.vote) else {
            return SnapshotReply::Failed;
        };
        let transfer = (chunk.route.from, chunk.transfer_id);
        let received = {
            let mut inbox = replica.inbox.lock();
            inbox.take(transfer, chunk.offset_bytes, chunk.total_bytes, &chunk.data)
        };
        let snapshot = match received {
            ChunkOutcome::More => return SnapshotReply::Accepted(chunk.vote),
            ChunkOutcome::Restart => return SnapshotReply::Restart,
            ChunkOutcome::Whole(snapshot) => snapshot,
        };
        let Ok(state) = layout::decode_state(&snapshot) else {
            return SnapshotReply::Failed;
        };
        let meta = SnapshotMetaOf::<Types> {
            last_log_id: Some(to_raft(chunk.last_log_id)),
            last_membership: state.membership,
        };
        let snapshot = SnapshotOf::<Types, bytes::Bytes> { meta, snapshot };
        let term = vote.leader_id.term;
        let Ok(response) = replica.raft.install_full_snapshot(vote, snapshot).await else {
            return SnapshotReply::Failed;
        };
        // If the local log already has the snapshot's entries, openraft accepts the snapshot at once, even if those
        // entries are not synced yet. Report a failure in that case. Otherwise the leader would count the entries as
        // durable and, if this node crashed, would report this replica as damaged.
        let is_durable = replica.log.durable_log_id() >= Some(chunk.last_log_id);
        if response.vote.leader_id.term == term && !is_durable {
            return SnapshotReply::Failed;
        }
        SnapshotReply::Accepted(layout::encode_vote(&response.vote).into())
    }
}

/// Polls `append` once, so that the message is in openraft's queue when this returns. The queue
/// preserves arrival order even when it is full.
fn queue_now(
    mut append: BoxFuture<'static, AppendOutcome>,
) -> Result<BoxFuture<'static, AppendOutcome>, AppendOutcome> {
    match tokio::task::unconstrained(&mut append).now_or_never() {
        Some(outcome) => Err(outcome),
        None => Ok(append),
    }
}

fn append_request(request: AppendEntries) -> Result<AppendEntriesRequest<Types>, LayoutError> {
    let entries = request.entries.into_iter();
    Ok(AppendEntriesRequest {
        vote: layout::decode_vote(&request.vote)?,
        prev_log_id: request.prev.map(to_raft),
        leader_commit: request.commit.map(to_raft),
        entries: entries
            .map(|entry| LogEntry::from_entry(entry.0))
            .collect::<Result<_, _>>()?,
    })
}

impl PeerApi for PeerService {
    async fn append(self, _: Context, requests: Vec<AppendEntries>) -> Vec<AppendReply> {
        self.begin_appends(requests).await
    }

    async fn vote(self, _: Context, request: VoteRequest) -> VoteReply {
        self.decide(request, false).await
    }

    async fn pre_vote(self, _: Context, request: VoteRequest) -> VoteReply {
        self.decide(request, true).await
    }

    async fn transfer_leader(self, _: Context, request: TransferLeader) -> TransferReply {
        let Ok(replica) = self.voter(&request.route) else {
            return TransferReply::Refused;
        };
        let Ok(vote) = layout::decode_vote(&request.vote) else {
            return TransferReply::Refused;
        };
        let last_log_id = request.last_log_id.map(to_raft);
        let request = TransferLeaderRequest::new(vote, request.route.to.0, last_log_id);
        match replica.raft.handle_transfer_leader(request).await {
            Ok(Ok(())) => TransferReply::Accepted,
            Ok(Err(_)) | Err(_) => TransferReply::Refused,
        }
    }

    async fn snapshot_chunk(self, _: Context, chunk: SnapshotChunk) -> SnapshotReply {
        self.take_snapshot(chunk).await
    }

    async fn beat(self, _: Context, beat: Beat) -> BeatReply {
        let now = self.core.now();
        let (reply, effects, is_due_earlier) = {
            let mut liveness = self.core.liveness.lock();
            let due = liveness.next_due();
            let (reply, effects) = liveness.beat(self.peer.node_id, &beat, now);
            let due_now = liveness.next_due();
            let earlier = due_now.is_some_and(|now| due.is_none_or(|due| now < due));
            (reply, effects, earlier)
        };
        self.core.carry_out(&effects);
        if is_due_earlier {
            self.core.queue_wake.notify_one();
        }
        reply
    }

    async fn agree_leaderless(self, _: Context, request: AgreeLeaderless) -> AgreeLeaderlessReply {
        let verdicts = request.questions.iter().map(|one| self.verdict(one));
        AgreeLeaderlessReply {
            verdicts: verdicts.collect(),
        }
    }

    async fn last_log_ids(self, _: Context, request: LastLogIds) -> LastLogIdsReply {
        let lost = request.logs.iter().filter(|end| self.has_lost(end));
        let damaged: Vec<RaftGroupId> = lost.map(|end| end.group).collect();
        LastLogIdsReply { damaged }
    }

    async fn cluster(self, _: Context, request: ClusterRequest) -> Result<ClusterReply, Failure> {
        let handler = self.core.cluster.clone();
        handler.handle(self.peer, request).await
    }
}
