//! Carries verifications and markers between nodes.
//!
//! The calls travel on the control connection, which also carries heartbeats and votes. Only a few requests per node
//! are therefore in flight, and the calls that accumulate meanwhile share the next request.
//!
//! Invariants:
//! - Markers and verifications never share a request, because a verification may wait for a marker.
//! - A call that is lost, late or dropped is reported as `Unavailable`, and its caller repeats it.
//! - If the link to a leader is down, a third node relays the call. A relay never uses another relay.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::transaction_partition_of;
use floe_model::{NodeId, Participant, RaftGroupId};
use floe_rpc::{ClusterReply, ClusterRequest, TransactionCall, TransactionReply};
use futures::future::{BoxFuture, join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::oneshot;

use super::{Transactions, lost_markers, lost_records, markers, pending_commits, verification};
use crate::core::Core;
use crate::error::Error;

/// How long the receiver works on one call.
const SERVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the sender waits for the response to a request.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(2500);
const _: () = assert!(SERVE_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
/// How many requests with one kind of call are in flight to one node.
const REQUESTS_IN_FLIGHT_MAX: usize = 8;
/// How many calls share a request. Even with the longest transactional ids, they fit into a control frame.
const REQUEST_CALLS_MAX: usize = 512;
/// How many calls of one kind can wait for one node. Further calls fail at once.
const QUEUED_CALLS_MAX: usize = 16_384;

/// How many calls to other nodes can wait for the task that sends them. Further callers wait.
pub(super) const OUTBOX: usize = 1024;

/// A call that waits to be sent to another node. Dropping `reply` reports that the node is unavailable.
pub(crate) struct OutgoingCall {
    pub(crate) to: NodeId,
    /// Whether `to` must pass the call on to the leader.
    pub(crate) is_relayed: bool,
    pub(crate) call: TransactionCall,
    pub(crate) reply: oneshot::Sender<TransactionReply>,
}

/// Executes a call on the leader that must serve it, which may be this node.
pub(super) async fn call(transactions: &Transactions, call: TransactionCall) -> TransactionReply {
    if let Some(leader) = reachable_leader(transactions, &call) {
        return call_leader(transactions, leader, call).await;
    }

    let Some(relay) = random_relay(&transactions.core) else {
        return TransactionReply::Unavailable;
    };
    call_peer(transactions, relay, true, call).await
}

/// Passes on the call of a node that cannot reach the leader.
async fn relay(transactions: &Transactions, call: TransactionCall) -> TransactionReply {
    let Some(leader) = reachable_leader(transactions, &call) else {
        return TransactionReply::Unavailable;
    };

    let timeout = SERVE_TIMEOUT + transactions.core.controller.disk_patience();
    let replied = tokio::time::timeout(timeout, call_leader(transactions, leader, call)).await;
    replied.unwrap_or(TransactionReply::Unavailable)
}

/// The leader that must serve a call, if it is known and this node can exchange messages with it.
fn reachable_leader(transactions: &Transactions, call: &TransactionCall) -> Option<NodeId> {
    let core = &transactions.core;
    let state = core.metadata.state();
    let group = match call {
        TransactionCall::Verify(asked) => {
            RaftGroupId::offsets(transaction_partition_of(&asked.transactional_id))
        }
        TransactionCall::WriteMarker(Participant::Offsets(index), _)
        | TransactionCall::IsCommitting(index, _)
        | TransactionCall::Inquire(index, ..) => RaftGroupId::offsets(*index),
        TransactionCall::WriteMarker(Participant::Partition(key), _) => {
            state.partition(key)?.replica_set.raft_group
        }
    };

    let (leader, _) = core.leader_of(&state, group)?;
    let is_reachable = leader == core.config.node_id || core.raft.reaches(leader);
    is_reachable.then_some(leader)
}

/// A reachable peer. The choice is random, so that a repeated call eventually finds one that reaches the leader.
fn random_relay(core: &Core) -> Option<NodeId> {
    let state = core.metadata.state();
    let nodes = state.nodes().map(|node| node.registration.node_id);
    let peers: Vec<NodeId> = nodes.filter(|&node| core.raft.reaches(node)).collect();

    let index = core.env.rng.below(peers.len().max(1) as u64);
    peers.get(usize::try_from(index).ok()?).copied()
}

async fn call_leader(
    transactions: &Transactions,
    leader: NodeId,
    call: TransactionCall,
) -> TransactionReply {
    if leader == transactions.core.config.node_id {
        serve(transactions, call).await
    } else {
        call_peer(transactions, leader, false, call).await
    }
}

/// Hands a call to the task that sends requests, and waits for its reply.
async fn call_peer(
    transactions: &Transactions,
    to: NodeId,
    is_relayed: bool,
    call: TransactionCall,
) -> TransactionReply {
    let (reply, response) = oneshot::channel();
    let exchange = async {
        let outgoing = OutgoingCall {
            to,
            is_relayed,
            call,
            reply,
        };
        transactions.outbox.send(outgoing).await.ok()?;
        response.await.ok()
    };

    let timeout = 2 * REQUEST_TIMEOUT + transactions.core.controller.disk_patience();
    match tokio::time::timeout(timeout, exchange).await {
        Ok(Some(reply)) => reply,
        Ok(None) | Err(_) => TransactionReply::Unavailable,
    }
}

/// Executes the calls of a request from another node concurrently.
pub(crate) async fn serve_all(
    transactions: &Transactions,
    calls: Vec<TransactionCall>,
    is_relayed: bool,
) -> Vec<TransactionReply> {
    let mut served: Vec<BoxFuture<'_, TransactionReply>> = Vec::with_capacity(calls.len());
    for call in calls {
        if is_relayed {
            served.push(Box::pin(relay(transactions, call)));
        } else {
            served.push(serve(transactions, call));
        }
    }
    join_all(served).await
}

/// Executes a call on this node. Any failure but a refusal, and a timeout, are reported as `Unavailable`.
fn serve(transactions: &Transactions, call: TransactionCall) -> BoxFuture<'_, TransactionReply> {
    Box::pin(async move {
        let timeout = SERVE_TIMEOUT + transactions.core.controller.disk_patience();
        match tokio::time::timeout(timeout, execute(transactions, call)).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(Error::Transaction(refusal))) => TransactionReply::Refused(refusal),
            Ok(Err(_)) | Err(_) => TransactionReply::Unavailable,
        }
    })
}

async fn execute(
    transactions: &Transactions,
    call: TransactionCall,
) -> Result<TransactionReply, Error> {
    transactions.core.check_serving()?;

    match call {
        TransactionCall::Verify(asked) => {
            let number = verification::verify_locally(transactions, asked).await?;
            Ok(TransactionReply::Verified(number))
        }
        TransactionCall::WriteMarker(Participant::Partition(key), marker)
            if marker.number == lost_records::QUESTION =>
        {
            Box::pin(lost_records::answer_locally(
                &transactions.core,
                key,
                marker,
            ))
            .await?;
            Ok(TransactionReply::Written)
        }
        TransactionCall::WriteMarker(participant, marker) => {
            markers::write_locally(transactions, participant, marker).await?;
            Ok(TransactionReply::Written)
        }
        TransactionCall::IsCommitting(index, producer_id) => {
            pending_commits::answer_locally(transactions, index, producer_id).await
        }
        TransactionCall::Inquire(index, producer_id, number) => {
            lost_markers::inquire_locally(transactions, index, producer_id, number).await?;
            Ok(TransactionReply::Verified(number))
        }
    }
}

/// The calls that may share a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    to: NodeId,
    is_relayed: bool,
    carries_markers: bool,
}

impl Route {
    fn of(outgoing: &OutgoingCall) -> Self {
        Self {
            to: outgoing.to,
            is_relayed: outgoing.is_relayed,
            carries_markers: matches!(outgoing.call, TransactionCall::WriteMarker(..)),
        }
    }
}

#[derive(Default)]
struct RouteQueue {
    calls: VecDeque<OutgoingCall>,
    requests_in_flight: usize,
}

impl RouteQueue {
    /// Queues a call. A full queue drops it, which its caller sees as `Unavailable`.
    fn push(&mut self, call: OutgoingCall) {
        if self.calls.len() < QUEUED_CALLS_MAX {
            self.calls.push_back(call);
        }
    }

    /// Takes the calls for the next request, if one may be sent now.
    fn start_request(&mut self) -> Option<Vec<OutgoingCall>> {
        if self.calls.is_empty() || self.requests_in_flight >= REQUESTS_IN_FLIGHT_MAX {
            return None;
        }

        self.requests_in_flight += 1;
        let count = self.calls.len().min(REQUEST_CALLS_MAX);
        Some(self.calls.drain(..count).collect())
    }
}

/// Sends this node's calls to other nodes. Runs until it is dropped.
pub(crate) async fn run(transactions: Arc<Transactions>) {
    let outgoing = transactions.outgoing.lock().take();
    let Some(mut outgoing) = outgoing else {
        return;
    };

    let mut queues: BTreeMap<Route, RouteQueue> = BTreeMap::new();
    let mut requests: FuturesUnordered<BoxFuture<'static, Route>> = FuturesUnordered::new();
    let mut received = Vec::new();
    loop {
        tokio::select! {
            biased;
            Some(route) = requests.next() => queues.entry(route).or_default().requests_in_flight -= 1,
            count = outgoing.recv_many(&mut received, REQUEST_CALLS_MAX) => if count == 0 {
                return;
            },
        }

        for call in received.drain(..) {
            queues.entry(Route::of(&call)).or_default().push(call);
        }

        for (&route, queue) in &mut queues {
            while let Some(calls) = queue.start_request() {
                requests.push(Box::pin(send(Arc::clone(&transactions.core), route, calls)));
            }
        }
        queues.retain(|_, queue| queue.requests_in_flight > 0);
    }
}

/// Sends one request, and passes the replies to the callers that are still waiting.
async fn send(core: Arc<Core>, route: Route, mut outgoing: Vec<OutgoingCall>) -> Route {
    outgoing.retain(|queued| !queued.reply.is_closed());
    if outgoing.is_empty() {
        return route;
    }

    let (calls, callers): (Vec<_>, Vec<_>) = outgoing
        .into_iter()
        .map(|queued| (queued.call, queued.reply))
        .unzip();
    let request = ClusterRequest::Transactions {
        calls,
        is_relayed: route.is_relayed,
    };
    let timeout = REQUEST_TIMEOUT + core.controller.disk_patience();

    match core.raft.cluster_call(route.to, request, timeout).await {
        Ok(ClusterReply::Transactions(replies)) if replies.len() == callers.len() => {
            for (caller, reply) in callers.into_iter().zip(replies) {
                let _is_waiting = caller.send(reply).is_ok();
            }
        }
        response => {
            tracing::debug!(node = %route.to, ?response, "a node did not answer transaction calls");
        }
    }
    route
}
