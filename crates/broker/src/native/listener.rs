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
            core.metrics.responded_with(&api, failure);
        }
        core.metrics
            .answered(api, core.env.clock.now().saturating_sub(begun));
        answer
    }
    .boxed()
}

/// The error of a response, if the request failed as a whole.
pub(crate) fn failure_of(response: &ClientApiResponse) -> Option<&Failure> {
    // The variants hold different types, so they cannot share an arm. Without a wildcard, the compiler finds an omission.
    macro_rules! failure_in {
        ($($variant:ident,)*) => {
            match response {
                $(
                    ClientApiResponse::$variant(Ok(_)) => None,
                    // A `TaggedFailure` dereferences to its failure.
                    ClientApiResponse::$variant(Err(failure)) => Some::<&Failure>(failure),
                )*
            }
        };
    }

    failure_in! {
        AbortInPartition, AbortTransaction, AcceptLargeFrames, AlterAccess, AlterAcls, AlterQueue,
        AlterTopic, AlterTopicDefaults, AwaitTopicRestore, ChangeMirror, Chaos, CheckSource,
        ClientReport, CommitOffsets, CompactionBounds, CreateTopic, CurrentTopic, DeleteGroup,
        DeleteTopic, DeletedTopics, DescribeUndo, SaveRecords,
        DescribeAccess, DescribeBackup, DescribeCaller, DescribeCluster, DescribeGroup,
        DescribeQueue, DescribeRollback, DescribeTransaction, DescribeUser, DrainRack, ElectLeaders,
        EndTransaction, ExplainBalance, Fetch,
        FetchInSession, FetchOffsets, FindCoordinator, FindTransactionCoordinator, Findings,
        GroupHeartbeat, GroupPositions, InitCluster, InitProducer, InitTransactions, JoinGroup,
        LastKnownNodes, Latest, LatestInHistory, LeaveGroup, ListAcls, ListGroups, ListOffsets, ListQueues,
        ListTransactions, LocateKeys, LogLevel, LookUpRecords, MarkRedrive, MemberHosts, MirrorAccess,
        MirrorOmissions, Mirrors, NodeDiagnostics, NodeSettings, NodeStates, NodeStats, NodeTraffic,
        OpenTransactions, OrderMoves, PreviewAlterTopic, PreviewTopicDefaults, Produce,
        ProduceInTransaction, QueueAcknowledge, QueueClaim, QueueFetch, QueueHeartbeat, QueuePurge,
        QueueRedrive, QueueReopen, RackTolerance, Readiness, RecentLog, ReconcileAcls, RecordTimes,
        RecoverCluster, RemoteStatus, RemoveQueueTopics, ReplaceOffsets, ReplicaSizes, ReplicationThrottle,
        ResetQueue, RestoreTopic, RestoreTopicWith, SavedOffsets, SchemaRegistry, SetLogLevel, SetReplication,
        StageOffsets, StopTurn, TakeOverBucket, TopicDefaults, TopicSettings, Topics, Trim,
        UnreadRecords, UpgradeCluster, ValidateTopic, WriteBackup,
    }
}
