//! Accepts native client connections and serves each in its own task.
//!
//! Invariants:
//! - An error on one connection ends only that connection.
//! - The numbers of connections and of unfinished handshakes are limited for all listeners together.

use std::convert::Infallible;
use std::sync::Arc;

use floe_env::{Connection, UnauthenticatedConnections, UnauthenticatedSlot};
use floe_rpc::{
    ClientApi as _, ClientApiRequest, ClientApiResponse, ClientPort, Context, Failure, Serve as _,
    ServerError, ServerLimits, serve_client,
};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use tarpc::RequestName as _;
use tokio_util::sync::CancellationToken;

use crate::broker::Broker;
use crate::config::listeners::ListenerId;
use crate::core::{Core, WarningLimit};
use crate::features::Features;
use crate::features::security::sessions::SESSION_END_GRACE;
use crate::native::accept::{BoundPort, accept_all};
use crate::native::authentication::ConnectionGate;
use crate::native::authorization::ClientService;
use crate::native::connection_limit::ConnectionLimit;
use crate::native::throttle;

/// Accepts connections until the node begins to stop.
pub(crate) async fn run(features: Arc<Features>, ports: Vec<BoundPort>) {
    let core = &features.core;
    let draining = core.draining.clone();
    let addresses = ports.iter().map(|(_, port)| port.local_addr().ip());
    let limit = ConnectionLimit::new(&core.config, addresses.collect());
    let unauthenticated =
        UnauthenticatedConnections::for_clients(core.config.client_connections_max);
    let warnings = WarningLimit::default();
    let mut incoming = accept_all(ports);
    while let Some(Some((listener, accepted))) = draining.run_until_cancelled(incoming.next()).await
    {
        let connection = match accepted {
            Ok(connection) => connection,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a client connection");
                core.metrics.connections_refused.inc();
                // The process is probably out of file descriptors, and retrying at once would only waste CPU
                // time.
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
                continue;
            }
        };
        let from = connection.peer_addr.ip();
        let Some(place) = unauthenticated
            .admit_or_displace(|| limit.admit(from))
            .await
        else {
            if let Some(left_out) = warnings.allow(core.env.clock.now()) {
                tracing::warn!(peer_addr = %connection.peer_addr, left_out, "too many connections");
            }
            core.metrics.connections_refused.inc();
            continue;
        };
        let stop = core.stop.child_token();
        let slot = unauthenticated.enter(stop.clone());
        let serving = serve(Arc::clone(&features), listener, connection, slot, stop);
        core.spawn(serving.map(move |()| drop(place)));
    }
}

async fn serve(
    features: Arc<Features>,
    listener: ListenerId,
    connection: Connection,
    slot: UnauthenticatedSlot,
    stop: CancellationToken,
) {
    let core = &features.core;
    let peer_addr = connection.peer_addr;
    let broker = Broker::new(Arc::clone(&features), listener);
    let gate = ConnectionGate::new(broker, peer_addr.ip());
    let session_ended = CancellationToken::new();
    core.metrics.connections.inc();
    let limits = ServerLimits::default();
    let wanted = || core.fetch_budget.exhausted();
    let me = core.identity_now();
    let tls = core.env.net.tls(listener.client_port());
    let read_gate = features.producing.read_gate();
    let port = ClientPort {
        me: &me,
        tls: tls.as_ref(),
        gate: Some(&gate),
        read_gate: Some(&read_gate),
    };
    let make_handler = |caller| {
        drop(slot);
        let service = gate.admit(caller, tls.as_ref(), session_ended.clone());
        let service = service.with_read_gate(read_gate.clone());
        let service = service.with_client_id(gate.client_id.get().map(String::as_str));
        let (core, hang_up) = (Arc::clone(core), stop.clone());
        move |context, request| answer(&core, &service, &hang_up, context, request)
    };
    let serving = serve_client(connection, port, limits, make_handler, wanted, stop.clone());
    let ended = tokio::select! {
        biased;
        ended = serving => ended,
        never = stop_after(&session_ended, &stop) => match never {},
    };
    core.metrics.connections.dec();
    if let Err(error) = ended {
        gate.audit_end(&error);
        tracing::debug!(%peer_addr, %error, "client connection ended");
    }
}

/// Cancels `stop` to close the connection after the client's session has ended. This future never completes, so that
/// the connection can wait for its request handlers to finish before it closes.
async fn stop_after(session_ended: &CancellationToken, stop: &CancellationToken) -> Infallible {
    session_ended.cancelled().await;
    tokio::time::sleep(SESSION_END_GRACE).await;
    stop.cancel();
    std::future::pending().await
}

/// Serves one request and records its latency. `hang_up` is used to disconnect a client that may no longer stay
/// connected, for example because its user was deleted. The client learns the reason when it reconnects.
fn answer(
    core: &Arc<Core>,
    service: &ClientService,
    hang_up: &CancellationToken,
    context: Context,
    request: ClientApiRequest,
) -> BoxFuture<'static, Result<ClientApiResponse, ServerError>> {
    if !service.is_admitted() {
        hang_up.cancel();
        return std::future::pending().boxed();
    }
    let (core, begun) = (Arc::clone(core), core.env.clock.now());
    let api = match request {
        // Dashboards select fetches by this label, whichever request the client uses.
        ClientApiRequest::FetchInSession { .. } => "fetch".to_owned(),
        _ => request.name().trim_start_matches("ClientApi.").to_owned(),
    };
    // Failures of produce and fetch requests are counted where they occur.
    let is_counted = matches!(
        request,
        ClientApiRequest::Produce { .. }
            | ClientApiRequest::ProduceInTransaction { .. }
            | ClientApiRequest::Fetch { .. }
            | ClientApiRequest::FetchInSession { .. }
    );
    // The future is polled at once, so records are queued in the order in which the requests arrive.
    let answered = match core.metadata.has_quotas() {
        true => throttle::answer(service.clone(), context, request).left_future(),
        false => service
            .clone()
            .serve()
            .serve(context, request)
            .right_future(),
    };
    let answered = service.for_client(answered);
    let frame_limit = service.frame_limit.clone();
    async move {
        let answer = answered.await.map(|answer| frame_limit.fit(answer));
        if let Some(failure) = answer.as_ref().ok().and_then(failure_of)
            && !is_counted
        {
            core.metrics.failed_with_code(&api, failure.code);
        }
        core.metrics
            .answered(api, core.env.clock.now().saturating_sub(begun));
        answer
    }
    .boxed()
}

/// The error of a response, if the request failed as a whole.
#[expect(clippy::too_many_lines, reason = "one line for each response")]
pub(crate) fn failure_of(response: &ClientApiResponse) -> Option<&Failure> {
    use ClientApiResponse as R;
    match response {
        R::DescribeCluster(answer) => answer.as_ref().err(),
        R::Topics(answer) => answer.as_ref().err(),
        R::CreateTopic(answer) | R::AlterTopic(answer) => answer.as_ref().err(),
        R::CurrentTopic(answer) => answer.as_ref().err(),
        R::DeleteTopic(answer) => answer.as_ref().err(),
        R::ElectLeaders(answer) | R::SetReplication(answer) => answer.as_ref().err(),
        R::InitProducer(answer) | R::InitTransactions(answer) | R::EndTransaction(answer) => {
            answer.as_ref().err()
        }
        R::Produce(answer) | R::ProduceInTransaction(answer) => answer.as_ref().err(),
        R::Fetch(answer) => answer.as_ref().err(),
        R::FetchInSession(answer) => answer.as_ref().err(),
        R::ListOffsets(answer) => answer.as_ref().err(),
        R::FindCoordinator(answer) | R::FindTransactionCoordinator(answer) => answer.as_ref().err(),
        R::JoinGroup(answer) => answer.as_ref().err(),
        R::GroupHeartbeat(answer) => answer.as_ref().err(),
        R::FetchOffsets(answer) => answer.as_ref().err(),
        R::ListGroups(answer) => answer.as_ref().err(),
        R::DescribeGroup(answer) => answer.as_ref().err(),
        R::NodeStats(answer) => answer.as_ref().err(),
        R::Chaos(answer) => answer.as_ref().err(),
        R::UpgradeCluster(answer) => answer.as_ref().err(),
        R::Findings(answer) => answer.as_ref().err(),
        R::RackTolerance(answer) => answer.as_ref().err(),
        R::Mirrors(answer) => answer.as_ref().err(),
        R::SchemaRegistry(answer) => answer.as_ref().err(),
        R::CheckSource(answer) => answer.as_ref().err(),
        R::MirrorAccess(answer) | R::ReconcileAcls(answer) => answer.as_ref().err(),
        R::MirrorOmissions(answer) => answer.as_ref().err(),
        R::ChangeMirror(answer) => answer.as_ref().err(),
        R::NodeStates(answer) => answer.as_ref().err(),
        R::OrderMoves(answer) | R::DrainRack(answer) => answer.as_ref().err(),
        R::GroupPositions(answer) => answer.as_ref().err(),
        R::RecordTimes(answer) => answer.as_ref().err(),
        R::DescribeAccess(answer) | R::DescribeUser(answer) => answer.as_ref().err(),
        R::ReplicationThrottle(answer) => answer.as_ref().err(),
        R::Latest(answer) => answer.as_ref().err(),
        R::LatestInHistory(answer) => answer.as_ref().err(),
        R::LocateKeys(answer) => answer.as_ref().err(),
        R::CompactionBounds(answer) => answer.as_ref().err(),
        R::ListAcls(answer) => answer.as_ref().err(),
        R::ListTransactions(answer) => answer.as_ref().err(),
        R::DescribeTransaction(answer) => answer.as_ref().err(),
        R::AbortTransaction(answer) | R::AbortInPartition(answer) => answer.as_ref().err(),
        R::OpenTransactions(answer) => answer.as_ref().err(),
        R::ReplicaSizes(answer) => answer.as_ref().err(),
        R::TopicSettings(answer) => answer.as_ref().err(),
        R::StopTurn(answer) => answer.as_ref().err(),
        R::Readiness(answer) => answer.as_ref().err(),
        R::NodeSettings(answer) => answer.as_ref().err(),
        R::SavedOffsets(answer) => answer.as_ref().err(),
        R::MemberHosts(answer) => answer.as_ref().err(),
        R::ClientReport(answer) => answer.as_ref().err(),
        R::UnreadRecords(answer) => answer.as_ref().err(),
        R::RemoteStatus(answer) => answer.as_ref().err(),
        R::WriteBackup(answer) | R::DescribeBackup(answer) => answer.as_ref().err(),
        R::NodeTraffic(answer) => answer.as_ref().err(),
        R::InitCluster(answer) => answer.as_ref().err(),
        R::TopicDefaults(answer) | R::AlterTopicDefaults(answer) => answer.as_ref().err(),
        R::ValidateTopic(answer) => answer.as_ref().err(),
        R::PreviewAlterTopic(answer) => answer.as_ref().err(),
        R::PreviewTopicDefaults(answer) => answer.as_ref().err(),
        R::QueueHeartbeat(answer) => answer.as_ref().err(),
        R::QueueFetch(answer) => answer.as_ref().err(),
        R::QueueAcknowledge(answer) => answer.as_ref().err(),
        R::QueueClaim(answer) => answer.as_ref().err(),
        R::QueueRedrive(answer) => answer.as_ref().err(),
        R::MarkRedrive(answer) => answer.as_ref().err(),
        R::LookUpRecords(answer) => answer.as_ref().err(),
        R::QueuePurge(answer) => answer.as_ref().err(),
        R::QueueReopen(answer) => answer.as_ref().err(),
        R::RestoreTopic(answer) => answer.as_ref().err(),
        R::RestoreTopicWith(answer) => answer.as_ref().err(),
        R::AwaitTopicRestore(answer) => answer.as_ref().err(),
        R::RemoveQueueTopics(answer) => answer.as_ref().err(),
        R::ListQueues(answer) => answer.as_ref().err(),
        R::DescribeQueue(answer) => answer.as_ref().err(),
        R::Trim(answer)
        | R::AlterQueue(answer)
        | R::ResetQueue(answer)
        | R::AcceptLargeFrames(answer)
        | R::TakeOverBucket(answer)
        | R::StageOffsets(answer)
        | R::AlterAcls(answer)
        | R::LeaveGroup(answer)
        | R::CommitOffsets(answer)
        | R::ReplaceOffsets(answer)
        | R::DeleteGroup(answer)
        | R::AlterAccess(answer) => answer.as_ref().err(),
    }
}
