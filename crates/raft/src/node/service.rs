//! Serves the Raft and liveness requests of other nodes.
//!
//! Invariant: a message names its target replica and disk. A message for an unknown, deleted or different replica is
//! refused and creates nothing.

use std::sync::Arc;

use floe_model::{LeaderEpoch, RaftGroupId, Term};
use floe_rpc::{
    AgreeLeaderless, AgreeLeaderlessReply, AppendEntries, AppendReply, Beat, BeatReply,
    ClusterReply, ClusterRequest, CompactedReply, CompactedTransfer, Context, Failure, LastLogIds,
    LastLogIdsReply, LeaderlessQuestion, LeaderlessVerdict, LogEnd, Payload, PeerApi,
    PeerApiRequest, PeerApiResponse, PeerIdentity, Route, Serve as _, ServerError, SnapshotChunk,
    SnapshotReply, TransferLeader, TransferReply, VoteReply, VoteRequest,
};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::raft::TransferLeaderRequest;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};

use super::appending::begin_appends;
use super::core::NodeCore;
use super::snapshot_inbox::ChunkOutcome;
use super::takeover::is_left_behind;
use crate::binding::layout;
use crate::binding::type_config::{Types, from_raft, to_raft};
use crate::replica::Replica;

/// Serves one connection of one peer.
#[derive(Clone)]
pub(crate) struct PeerService {
    core: Arc<NodeCore>,
    peer: PeerIdentity,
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
                let replies = begin_appends(&self.core, &self.peer, requests);
                replies
                    .map(|replies| Ok(PeerApiResponse::Append(replies)))
                    .boxed()
            }
            request => self.clone().serve().serve(context, request).boxed(),
        }
    }

    /// The replica that `route` addresses, unless the sender is fenced.
    fn addressed(&self, route: &Route, vote: Option<&[u8]>) -> Option<Arc<Replica>> {
        let replica = self.core.addressed_replica(route)?;
        let is_disk_retired = self.core.cluster.is_retired(&self.peer.node_uuid);
        (!is_left_behind(&replica, is_disk_retired, route.from, vote)).then_some(replica)
    }

    /// The replica that `route` addresses, if that replica may vote for the requesting peer. The replica must be
    /// running and, after a restart, its peers must have checked that its log has lost no data.
    fn voter(&self, route: &Route, vote: Option<&[u8]>) -> Result<Arc<Replica>, VoteReply> {
        let replica = self
            .addressed(route, vote)
            .ok_or(VoteReply::UnknownReplica)?;
        let checked = self
            .core
            .liveness
            .lock()
            .may_vote_for(route.group, self.peer.node_id);
        if checked && !replica.is_stopped() && !replica.signals.restraint.is_held() {
            Ok(replica)
        } else {
            Err(VoteReply::MayNotVote)
        }
    }

    async fn decide(&self, request: VoteRequest, pre_vote: bool) -> VoteReply {
        let replica = match self.voter(&request.route, Some(&request.vote)) {
            Ok(replica) => replica,
            Err(refusal) => return refusal,
        };
        if !replica.signals.restraint.may_elect(request.last_log_id) {
            return VoteReply::MayNotVote;
        }
        let Ok(vote) = layout::decode_vote(&request.vote) else {
            return VoteReply::MayNotVote;
        };
        let last_log_id = request.last_log_id.map(to_raft);

        let now = self.core.now();
        let group = request.route.group;
        let may_elect = self
            .core
            .liveness
            .lock()
            .may_elect(group, request.last_log_id, now);
        if !may_elect {
            return VoteReply::MayNotVote;
        }
        // In a transfer, this vote would arrive too late to count, and thousands of them would fill the connection.
        if request.leadership_transfer && self.core.liveness.lock().may_abstain(group) {
            return VoteReply::MayNotVote;
        }

        let passes = self
            .core
            .liveness
            .lock()
            .may_bypass_lease(group, self.peer.node_id, now);
        let vote_request = openraft::raft::VoteRequest::new(vote, last_log_id);
        let _pause = replica.pause_direct_paths().await;
        let decision = if pre_vote {
            replica.raft.pre_vote(vote_request).await
        } else if request.leadership_transfer || passes {
            replica.vote_despite_lease(vote, last_log_id).await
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
        let Ok(replica) = self.voter(&request.route, None) else {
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
        if !liveness.may_elect(group, request.last_log_id, now) {
            return LeaderlessVerdict::MayNotVote;
        }

        liveness.note_other_candidate(group, now);
        LeaderlessVerdict::Agreed
    }

    /// Whether a restarted replica has lost a vote or entries that it acknowledged to this node.
    fn has_lost(&self, end: &LogEnd) -> bool {
        let replica = self.core.replica(end.group);
        replica.is_some_and(|replica| replica.acknowledged.is_lost(end))
    }

    async fn take_snapshot(&self, chunk: SnapshotChunk) -> SnapshotReply {
        let Some(replica) = self.addressed(&chunk.route, Some(&chunk.vote)) else {
            return SnapshotReply::UnknownReplica;
        };
        let group = chunk.route.group;
        let sender = self.peer.node_id;
        let unchecked = !self.core.liveness.lock().may_accept_from(group, sender);
        let full = !replica.log.has_space_for_snapshot(chunk.total_bytes);
        if unchecked || full || replica.is_stopped() || replica.signals.restraint.is_held() {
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
        let snapshot = SnapshotOf::<Types, _> { meta, snapshot };

        let term = vote.leader_id.term;
        replica.commits.yield_to(Term(term)).await;
        let pause = replica.pause_direct_appends().await;
        let install = replica.raft.install_full_snapshot(vote, snapshot);
        let Ok(response) = pause.until(install).await else {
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

impl PeerApi for PeerService {
    async fn append(self, _: Context, requests: Vec<AppendEntries>) -> Vec<AppendReply> {
        begin_appends(&self.core, &self.peer, requests).await
    }

    async fn vote(self, _: Context, request: VoteRequest) -> VoteReply {
        self.decide(request, false).await
    }

    async fn pre_vote(self, _: Context, request: VoteRequest) -> VoteReply {
        self.decide(request, true).await
    }

    async fn transfer_leader(self, _: Context, request: TransferLeader) -> TransferReply {
        let Ok(replica) = self.voter(&request.route, Some(&request.vote)) else {
            return TransferReply::Refused;
        };
        let Ok(vote) = layout::decode_vote(&request.vote) else {
            return TransferReply::Refused;
        };
        let last_log_id = request.last_log_id.map(to_raft);
        let request = TransferLeaderRequest::new(vote, request.route.to.0, last_log_id);
        let _pause = replica.pause_direct_paths().await;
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
        let (reply, effects, is_rescheduled) = {
            let mut liveness = self.core.liveness.lock();
            let due = liveness.due_times();
            let (reply, effects) = liveness.beat(self.peer.node_id, &beat, now);
            (reply, effects, liveness.due_times() != due)
        };
        self.core.carry_out(&effects);
        if is_rescheduled {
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
        let now = self.core.now();
        let mut damaged = Vec::new();
        for end in &request.logs {
            if self.has_lost(end) {
                damaged.push(end.group);
            } else {
                self.core.liveness.lock().note_reopened(end.group, now);
            }
        }

        self.core.queue_wake.notify_one();
        LastLogIdsReply { damaged }
    }

    async fn cluster(self, _: Context, request: ClusterRequest) -> Result<ClusterReply, Failure> {
        let handler = self.core.cluster.clone();
        handler.handle(self.peer, request).await
    }

    async fn compacted_transfer(self, _: Context, request: CompactedTransfer) -> CompactedReply {
        match self.addressed(&request.route, None) {
            Some(replica) => Box::pin(super::compacted::receive(&replica, request)).await,
            None => CompactedReply::Failed,
        }
    }

    async fn report_logs(
        self,
        _: Context,
        groups: Vec<RaftGroupId>,
    ) -> Vec<Option<floe_rpc::LogReport>> {
        groups
            .into_iter()
            .map(|group| super::rejoin::report(&self.core, group))
            .collect()
    }

    async fn read_stored(self, _: Context, group: RaftGroupId, request: Payload) -> Payload {
        match self.core.journal.group(group) {
            Some(log) => Box::pin(log.serve_peer(&request)).await.into(),
            None => Vec::new().into(),
        }
    }

    async fn request_leaders(self, _: Context, groups: Vec<RaftGroupId>) {
        for group in groups {
            self.core.note_requested(group);
        }
    }
}
