//! Implements openraft's network interface, with one client per remote replica, on the peer links.
//!
//! Appends to a replica are pipelined; see [`appends`]. While a link is down, the append stream
//! waits instead of failing, so a failed node causes no retries in its groups.
//!
//! Invariants:
//! - A stream that waits for its link does not block a log purge indefinitely. Openraft does not purge entries that a
//!   stream may be sending, so a waiting stream returns an error when a purge is overdue.
//! - Openraft polls a stream to its end even after closing it. A stream therefore ends by itself once the local replica
//!   no longer replicates to its target.

mod appends;
mod commit_delay;
mod compacted;
mod replies;
mod snapshots;
mod votes;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use floe_env::Clock;
use floe_journal::LogKind;
use floe_model::{LogId, NodeId, RaftGroupId, ReplicaId, Term};
use floe_rpc::{
    AppendEntries, AppendReply, LinkError, PeerLink, Route, TransferLeader, TransferReply,
    WireEntry,
};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::anyerror::AnyError;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{OptionalSend, RPCTypes, RaftNetworkV2};
use tokio_util::sync::CancellationToken;

use self::appends::{Append, Appends};
use self::replies::{append_result, failed, stale_acknowledgement, streaming, unreachable};
use super::acknowledged::Acknowledgements;
use super::group_tasks::disk_patience;
use super::layout;
use super::log_store::LogStore;
use super::type_config::{RaftVote, ReplicaLocation, Types, from_raft, to_raft};
use crate::links::Links;
use crate::liveness::QuorumRole;
use crate::node::rejoin::term_of;
use crate::readers::Readers;
use crate::recovery::Recovery;

/// The minimum timeout of a vote request or a leadership transfer request. Openraft derives its timeouts from the
/// election settings, which may be too short for a round trip and a disk write.
const CONTROL_TIMEOUT: Duration = Duration::from_millis(500);

/// How often a replication stream that waits for a connection to its follower checks whether it is blocking a purge of
/// the log, or is no longer needed. Neither is urgent, and an unreachable node has such a stream for each of its
/// replicas.
const PARKED_CHECK: Duration = Duration::from_secs(3);

/// A condition on the local replica that is evaluated on demand.
pub(crate) type Predicate = Arc<dyn Fn() -> bool + Send + Sync>;
pub(crate) type ReplicaPredicate = Arc<dyn Fn(ReplicaId) -> bool + Send + Sync>;
pub(crate) type NodePredicate = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// Reports how much the group's commits depend on the replica on a given node.
pub(crate) type QuorumRoleOf = Arc<dyn Fn(NodeId) -> QuorumRole + Send + Sync>;

/// Waits until the group may try again to replicate to a given node.
pub(crate) type RetryTurn = Arc<dyn Fn(NodeId) -> BoxFuture<'static, ()> + Send + Sync>;

type RpcResult<T> = Result<T, RPCError<Types>>;

/// Creates the clients with which the local replica reaches the other replicas.
pub(crate) struct RaftGroupNetwork {
    pub(crate) group: RaftGroupId,
    pub(crate) replica_id: ReplicaId,
    pub(crate) links: Arc<Links>,
    pub(crate) transfers: Arc<AtomicU64>,
    pub(crate) recovery: Arc<Recovery>,
    pub(crate) readers: Arc<Readers>,
    pub(crate) acknowledged: Arc<Acknowledgements>,
    pub(crate) store: LogStore,
    pub(crate) clock: Arc<dyn Clock>,
    /// Whether the local replica may request a vote from this node.
    pub(crate) may_request_votes: NodePredicate,
    pub(crate) quorum_role_of: QuorumRoleOf,
    /// Whether the local log holds entries that should have been purged by now.
    pub(crate) purge_overdue: Predicate,
    /// Whether the local replica is running, and this replica is in its membership.
    pub(crate) is_member: ReplicaPredicate,
    pub(crate) retry_turn: RetryTurn,
    /// Cancelled when the local replica is closed.
    pub(crate) closed: CancellationToken,
}

impl RaftNetworkFactory<Types> for RaftGroupNetwork {
    type Network = ReplicaClient;

    async fn new_client(&mut self, target: u64, location: &ReplicaLocation) -> ReplicaClient {
        ReplicaClient {
            route: Route {
                group: self.group,
                from: self.replica_id,
                to: ReplicaId(target),
                to_node_uuid: location.node_uuid,
            },
            location: *location,
            links: self.links.clone(),
            transfers: self.transfers.clone(),
            recovery: self.recovery.clone(),
            readers: self.readers.clone(),
            acknowledged: self.acknowledged.clone(),
            store: self.store.clone(),
            clock: self.clock.clone(),
            term: term_of(self.store.log()),
            is_for_heartbeats: false,
            is_doubted: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            may_request_votes: self.may_request_votes.clone(),
            quorum_role_of: self.quorum_role_of.clone(),
            purge_overdue: self.purge_overdue.clone(),
            is_member: self.is_member.clone(),
            retry_turn: self.retry_turn.clone(),
            closed: self.closed.clone(),
        }
    }

    async fn new_heartbeat_client(
        &mut self,
        target: u64,
        location: &ReplicaLocation,
    ) -> ReplicaClient {
        ReplicaClient {
            is_for_heartbeats: true,
            ..self.new_client(target, location).await
        }
    }
}

/// The client for one remote replica.
pub(crate) struct ReplicaClient {
    route: Route,
    location: ReplicaLocation,
    links: Arc<Links>,
    transfers: Arc<AtomicU64>,
    recovery: Arc<Recovery>,
    readers: Arc<Readers>,
    acknowledged: Arc<Acknowledgements>,
    store: LogStore,
    clock: Arc<dyn Clock>,
    /// The term in which openraft created this client.
    term: Term,
    is_for_heartbeats: bool,
    /// Set when the follower lacks an entry that it has acknowledged. The leader then no longer trusts the follower's
    /// earlier acknowledgements.
    is_doubted: AtomicBool,
    /// Whether the previous stream of appends ended with an error.
    has_failed: AtomicBool,
    may_request_votes: NodePredicate,
    quorum_role_of: QuorumRoleOf,
    purge_overdue: Predicate,
    is_member: ReplicaPredicate,
    retry_turn: RetryTurn,
    closed: CancellationToken,
}

impl ReplicaClient {
    fn link(&self) -> RpcResult<PeerLink> {
        self.links
            .get(self.location.node_id)
            .ok_or_else(|| unreachable(&LinkError::Down))
    }

    /// Returns the link for a new stream of appends. After an outage or a failed stream, this waits for the group's turn.
    ///
    /// # Errors
    /// See [`up`](Self::up).
    async fn link_for_stream(&self) -> RpcResult<PeerLink> {
        let node = self.location.node_id;
        let is_down = self.links.get(node).is_none_or(|link| !link.is_up());
        let has_failed = self.has_failed.swap(false, Ordering::Relaxed);

        let link = self.up().await?;
        if (is_down || has_failed) && !self.is_for_heartbeats {
            (self.retry_turn)(node).await;
        }
        Ok(link)
    }

    /// Waits until the link is up.
    ///
    /// # Errors
    /// `Unreachable` when a purge is overdue, because openraft purges only while no append is in
    /// flight. The replica later receives a snapshot instead of the purged entries. Also when this client is obsolete.
    async fn up(&self) -> RpcResult<PeerLink> {
        let mut up = std::pin::pin!(self.links.up(self.location.node_id));
        loop {
            tokio::select! {
                biased;
                link = &mut up => return Ok(link),
                () = self.closed.cancelled() => {}
                () = tokio::time::sleep(PARKED_CHECK) => {}
            }
            if self.is_obsolete() || (self.purge_overdue)() {
                return Err(unreachable(&LinkError::Down));
            }
        }
    }

    /// Whether openraft has no more use for this client's streams.
    fn is_obsolete(&self) -> bool {
        self.closed.is_cancelled()
            || !self.is_still_in(self.term)
            || !(self.is_member)(self.route.to)
    }

    /// Whether this replica's saved vote is still for `term`. If so, all log reads before this call saw the log as it
    /// was in `term`, because a replica saves the vote of a later leader before that leader can change the log.
    fn is_still_in(&self, term: Term) -> bool {
        let vote = self
            .store
            .log()
            .vote()
            .map(|vote| layout::decode_vote(&vote));
        matches!(vote, Some(Ok(vote)) if vote.leader_id.term == term.0)
    }

    /// The last entry up to which the remote replica's log is known to match the local log.
    fn known_end(&self, term: Term) -> Option<LogId> {
        let is_doubted = self.is_doubted.load(Ordering::Relaxed);
        self.acknowledged
            .end(self.route.to, term)
            .filter(|_| !is_doubted)
    }

    /// Handles the replica's answer that it lacks the entry `missing`. Returns where its log ends if that is known,
    /// which saves openraft a binary search.
    fn hint_for(&self, missing: LogId) -> Option<ConflictHint<Types>> {
        let known = self.known_end(self.term)?;
        if known >= missing {
            self.is_doubted.store(true, Ordering::Relaxed);
            return None;
        }
        Some(ConflictHint::new(vec![to_raft(known)]))
    }

    /// Every reply that carries the remote replica's vote must wait for this. If the vote is higher, openraft steps down
    /// when it gets the reply, and would then refuse the report of direct commits.
    fn before_higher_vote(&self, vote: &RaftVote) -> BoxFuture<'_, ()> {
        let term = Term(vote.leader_id.term);
        Box::pin(self.store.direct_commits().yield_to(term))
    }

    /// The commit position to send with an append.
    ///
    /// Openraft sends no commit position until a majority has an entry of the new leader's term. A follower that is far
    /// behind could therefore apply nothing, and would run out of memory before it reached that entry. To prevent this,
    /// the leader sends its own last applied position instead, which is always committed. That position is also ahead
    /// of openraft's after direct commits.
    fn commit_to_send(&self, commit: Option<LogId>, term: Term) -> Option<LogId> {
        let applied = self.store.log().progress().applied;
        if applied <= commit {
            return commit;
        }
        // An entry that was applied under a later leader may differ from what this stream has sent.
        commit.max(applied.filter(|_| self.is_still_in(term)))
    }

    /// Sends an append over `link`. The append is already queued on the link when this function returns.
    fn send(
        &self,
        link: &PeerLink,
        append: Append,
    ) -> impl Future<Output = RpcResult<AppendResult<Types>>> + Send + 'static {
        let (message, term) = self.message(append);
        let answer = self.expect_reply(&message, term);
        link.append(message).map(answer)
    }

    /// Sends an append that has no entries and follows no other append of its stream.
    ///
    /// On slow disks, every call on a data connection waits for seconds. The controller's lease would expire meanwhile,
    /// so the few groups that hold metadata or offsets then use the control connection.
    fn send_heartbeat(
        &self,
        link: &PeerLink,
        append: Append,
    ) -> BoxFuture<'static, RpcResult<AppendResult<Types>>> {
        if self.store.log().kind() == LogKind::Data || disk_patience().is_zero() {
            return Box::pin(self.send(link, append));
        }
        let (link, timeout) = (link.clone(), CONTROL_TIMEOUT + disk_patience());
        let (message, term) = self.message(append);
        let answer = self.expect_reply(&message, term);
        Box::pin(async move {
            let call = link.control(timeout, |api, ctx| async move {
                api.append(ctx, vec![message]).await
            });
            answer(
                call.await
                    .and_then(|mut replies| replies.pop().ok_or(LinkError::Failed)),
            )
        })
    }

    /// Converts an append to its wire format, and returns its term too.
    fn message(&self, append: Append) -> (AppendEntries, Term) {
        let term = Term(append.vote.leader_id.term);
        let message = AppendEntries {
            route: self.route,
            vote: layout::encode_vote(&append.vote).into(),
            prev: append.prev,
            commit: self.commit_to_send(append.commit, term),
            entries: append.entries.into_iter().map(WireEntry).collect(),
        };
        (message, term)
    }

    /// Returns the function that records the reply to `message`. Call this before sending the message.
    fn expect_reply(
        &self,
        message: &AppendEntries,
        term: Term,
    ) -> impl FnOnce(Result<AppendReply, LinkError>) -> RpcResult<AppendResult<Types>> + Send + use<>
    {
        let prev = message.prev.map(to_raft);
        let last = message
            .entries
            .last()
            .map(|entry| to_raft(entry.0.log_id()));
        let last = last.or(prev);

        let acknowledged = self.acknowledged.clone();
        let to = self.route.to;
        let asked = acknowledged.ask(to);

        move |reply| {
            let result = append_result(reply, prev, last)?;
            if !matches!(result, Err(AppendError::HigherVote(_))) {
                acknowledged.note_followed(to, asked, term);
            }
            if let Ok(upto) = &result {
                let upto = upto.as_ref().map(from_raft);
                if !acknowledged.note(to, asked, term, upto) {
                    return Err(stale_acknowledgement());
                }
            }

            Ok(result)
        }
    }
}

impl RaftNetworkV2<Types> for ReplicaClient {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        let mut replies = self.stream_append(stream::iter([request]), option).await?;
        let reply = replies.next().await;
        reply.unwrap_or_else(|| Err(unreachable(&AnyError::error("no answer"))))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let client: &'s Self = self;
        let replies = stream::unfold(Some(Appends::new(input)), move |appends| async move {
            let mut appends = appends?;
            let mut reply = appends.next_reply(client).await?;
            if let Ok(Err(AppendError::Conflict { log_id, hint })) = &mut reply {
                *hint = client.hint_for(from_raft(log_id));
            }
            if let Ok(Err(AppendError::HigherVote(vote))) = &reply {
                client.before_higher_vote(vote).await;
            }
            client.has_failed.store(reply.is_err(), Ordering::Relaxed);

            // An error or a conflict ends the stream and drops its input.
            let go_on = matches!(reply, Ok(Ok(_)));
            Some((reply, go_on.then_some(appends)))
        });
        Box::pin(async move {
            // Openraft sends no further heartbeat while one is unanswered, however long that takes.
            let limit = || tokio::time::sleep(option.hard_ttl() + disk_patience());
            Ok(match client.is_for_heartbeats {
                true => replies.take_until(limit()).boxed(),
                false => replies.boxed(),
            })
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        self.ask(request, option, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        self.ask(request, option, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: SnapshotOf<Types, Bytes>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let answered = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(&vote, snapshot) => sent.map_err(streaming)?,
        };

        self.before_higher_vote(&answered).await;
        Ok(SnapshotResponse::new(answered))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        let message = TransferLeader {
            route: Route {
                to: ReplicaId(*request.to_node_id()),
                ..self.route
            },
            vote: layout::encode_vote(request.from_leader()).into(),
            last_log_id: request.last_log_id().map(from_raft),
        };

        let timeout = option.hard_ttl().max(CONTROL_TIMEOUT);
        let link = self.link()?;
        let call = link.control(timeout, |api, ctx| async move {
            api.transfer_leader(ctx, message).await
        });
        let reply = call.await;
        let reply =
            reply.map_err(|error| failed(&error, RPCTypes::TransferLeader, self.route, timeout))?;

        match reply {
            TransferReply::Accepted => Ok(Ok(())),
            TransferReply::Refused => Err(unreachable(&AnyError::error(
                "the target refused the transfer",
            ))),
        }
    }
}

#[cfg(test)]
mod tests;
