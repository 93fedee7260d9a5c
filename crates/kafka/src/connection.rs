//! Serves one Kafka connection, and sends responses in the order of the requests.
//!
//! The reader queues a future for each request, and the writer awaits these futures in order.
//!
//! Invariants:
//! - A Produce request starts as soon as it is read, so that pipelined batches are appended in
//!   order and can share a journal write.
//! - Consecutive queries for offsets run together, so that they share the round trips that confirm
//!   their leaders. The first of them starts like any other request.
//! - Consecutive offset commits run as one batch, in the turn of the first, so that they share a sync.
//! - Any other request starts only after all earlier requests on the connection are answered, as on
//!   a Kafka broker. A client may therefore rely on the effects of its earlier requests.

pub(crate) mod addresses;
mod commit_batches;
pub(crate) mod element_budget;
pub(crate) mod frame_reader;
pub(crate) mod frame_writer;
pub(crate) mod limits;
mod pipeline;
pub(crate) mod request_budget;
pub(crate) mod throttle;

use std::future::poll_fn;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use floe_access::{Protocol, UserName};
use floe_broker::SESSION_END_GRACE;
use floe_broker::api::AuthenticationMethod;
use floe_env::{AcceptedConnection, Connection, SecuredStream, TlsError};
use floe_kafka_codec::ApiKey;
use futures::StreamExt as _;
use futures::future::select;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, split};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::GatewayLimits;
use crate::api::produce::Producer;
use crate::connection::addresses::AddressPermit;
use crate::connection::commit_batches::CommitBatches;
use crate::connection::frame_reader::{FrameReader, ReadEnd, RequestFrame};
use crate::connection::frame_writer::write_frame;
use crate::connection::limits::within;
use crate::connection::pipeline::{PendingAnswer, Pipeline, Query};
use crate::connection::request_budget::RequestBudget;
use crate::context::{GatewayCore, KafkaListener, RequestContext};
use crate::dispatch::{self, Answer};
use crate::security::authentication::{Admission, Login};

/// The longest delay before closing a new connection that exceeds the `connection_creation_rate` quota. Kafka
/// uses the same delay.
const REFUSAL_DELAY_MAX: Duration = Duration::from_secs(1);

/// The gateway state that each connection uses.
#[derive(Clone)]
pub(crate) struct ConnectionSetting {
    pub(crate) shared: Arc<GatewayCore>,
    pub(crate) limits: GatewayLimits,
    /// The memory budget for the requests in progress on all connections.
    pub(crate) budget: RequestBudget,
    /// Cancelled when the gateway stops accepting requests.
    pub(crate) draining: CancellationToken,
}

/// Serves a Kafka connection until the connection ends or the node's Kafka listener shuts down.
pub(crate) async fn serve(
    connection: Connection,
    listener: KafkaListener,
    setting: ConnectionSetting,
) {
    let peer_addr = connection.peer_addr;
    let limits = setting.limits;
    let shared = Arc::clone(&setting.shared);
    let Some(_guard) = ConnectionGuard::take(&shared, peer_addr) else {
        return;
    };

    // The `end` token is cancelled on shutdown. It is also cancelled if this connection is still
    // unauthenticated and is evicted in favour of a newer connection.
    let end = setting.draining.child_token();
    let now = shared.env.clock.now();
    let must_authenticate = listener.requires_authentication(&shared.broker);
    let slot = must_authenticate.then(|| shared.unauthenticated.enter(end.clone()));
    let handshake_limit = if must_authenticate {
        limits.login_limit
    } else {
        limits.first_request_limit
    };

    // Boxed, because the handshake's state would otherwise occupy memory for as long as the connection is open.
    let securing =
        Box::pin(end.run_until_cancelled(secure(&shared, connection, listener, handshake_limit)));
    let Some(Some(secured)) = securing.await else {
        return;
    };

    let mut cx = RequestContext::new(Arc::clone(&shared), peer_addr, listener);
    // If the client presented a TLS certificate, the certificate's user is the connection's principal until the
    // client authenticates with SASL.
    let user = secured.user.and_then(|name| UserName::new(name).ok());
    let user = user.filter(|user| !shared.broker.is_reserved_for_group(user));
    if let Some(user) = user.filter(|_| listener.allows(AuthenticationMethod::Certificate)) {
        cx.open_session(user, None, None);
    }
    let login = Login::new(secured.uris.is_some(), slot, now + limits.login_limit);

    let memory = Arc::clone(&cx.connection);
    let (from, to) = split(secured.stream);
    let pipeline = Pipeline::new(limits.pipeline_max);
    let writing = pin!(write_answers(to, &pipeline, limits, &shared));
    let mut writing = pin!(pipeline.with_queries(writing));

    let read_end = {
        let mut reading = pin!(read_requests(from, &pipeline, cx, login, setting, &end));
        // In a `FuturesUnordered`, the tokens are polled only when they are cancelled, and not for every request.
        let stops = [end.cancelled(), memory.session_ended.cancelled()];
        let mut stops = FuturesUnordered::from_iter(stops);
        poll_fn(|context| {
            if stops.poll_next_unpin(context).is_ready() {
                return Poll::Ready(ControlFlow::Continue(None));
            }
            if writing.as_mut().poll(context).is_ready() {
                return Poll::Ready(ControlFlow::Break(()));
            }
            if let Poll::Ready(read_end) = reading.as_mut().poll(context) {
                return Poll::Ready(ControlFlow::Continue(Some(read_end)));
            }
            if !pipeline.has_work_for_writer() {
                return Poll::Pending;
            }
            writing.as_mut().poll(context).map(ControlFlow::Break)
        })
        .await
    };
    let ControlFlow::Continue(read_end) = read_end else {
        return;
    };

    record_end(&shared, peer_addr, read_end);
    memory.reading_ended.cancel();
    pipeline.close();

    let session_end = Box::pin(async {
        memory.session_ended.cancelled().await;
        tokio::time::sleep(SESSION_END_GRACE).await;
    });
    let drained = within(limits.drain_limit, select(session_end, writing));
    if drained.await.is_err() {
        tracing::debug!(%peer_addr, "closed a Kafka connection with unsent responses");
    }
}

/// Runs the TLS handshake if the port uses TLS. Returns `None` on failure and logs the reason,
/// because most clients only report that they were disconnected.
async fn secure(
    shared: &GatewayCore,
    connection: Connection,
    listener: KafkaListener,
    handshake_limit: Duration,
) -> Option<SecuredStream> {
    let Connection { stream, peer_addr } = connection;

    if shared.broker.has_quotas() {
        let wait = shared.broker.charge_connection(peer_addr.ip());
        if !wait.is_zero() {
            if let Some(left_out) = shared.may_warn() {
                tracing::warn!(%peer_addr, left_out, "a Kafka connection exceeds connection_creation_rate and is closed");
            }
            tokio::time::sleep(wait.min(REFUSAL_DELAY_MAX)).await;
            return None;
        }
    }

    let audit = |reason: &str| {
        let broker = &shared.broker;
        broker.audit_failed_authentication(Protocol::Kafka, peer_addr.ip(), None, reason);
    };
    let Some(tls) = shared.env.net.tls(listener.tls_port) else {
        return Some(stream.into());
    };

    let accepted = timeout(handshake_limit, tls.accept(stream)).await;
    let error = match accepted.unwrap_or(Err(TlsError::Timeout)) {
        Ok(AcceptedConnection::Ready(secured)) => return Some(secured),
        // Send nothing, because a plaintext client would read any bytes as the length of a
        // response.
        Ok(AcceptedConnection::Plain(_)) => {
            audit(
                "a Kafka client without TLS was turned away: set its security.protocol to SSL or SASL_SSL",
            );
            return None;
        }
        Err(error) => error,
    };

    match &error {
        TlsError::Certificate(_) => audit(&error.to_string()),
        // Port scanners and health checks.
        TlsError::Io(_) | TlsError::Timeout => {
            tracing::debug!(%peer_addr, %error, "TLS handshake with a Kafka client failed");
        }
        _ => {
            if let Some(left_out) = shared.may_warn() {
                tracing::warn!(%peer_addr, %error, left_out, "TLS handshake with a Kafka client failed");
            }
        }
    }
    None
}

/// A guard that counts one open connection in the node's metrics, and towards the connection limit of the
/// client's IP address.
struct ConnectionGuard<'a> {
    shared: &'a GatewayCore,
    _address: Option<AddressPermit>,
}

impl<'a> ConnectionGuard<'a> {
    fn take(shared: &'a GatewayCore, peer_addr: SocketAddr) -> Option<Self> {
        let address = match shared.broker.config().connections_per_address {
            None => None,
            Some(max) => match shared.addresses.enter(peer_addr.ip(), max) {
                Some(slot) => Some(slot),
                None => {
                    shared.broker.gateway_metrics().connection_refused();
                    if let Some(left_out) = shared.may_warn() {
                        tracing::warn!(%peer_addr, max, left_out, "too many Kafka connections from one address");
                    }
                    return None;
                }
            },
        };
        shared.broker.gateway_metrics().opened();
        Some(Self {
            shared,
            _address: address,
        })
    }
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        self.shared.broker.gateway_metrics().closed();
    }
}

/// Logs why reading has ended, and counts an invalid frame size as a refused request.
fn record_end(shared: &GatewayCore, peer_addr: SocketAddr, end: Option<ReadEnd>) {
    if matches!(end, Some(ReadEnd::FrameSize { .. })) {
        shared.broker.gateway_metrics().refused();
    }
    match end {
        Some(end @ (ReadEnd::FrameSize { .. } | ReadEnd::Stalled { .. })) => {
            if let Some(left_out) = shared.may_warn() {
                tracing::warn!(%peer_addr, %end, left_out, "Kafka connection closed");
            }
        }
        Some(end) => tracing::debug!(%peer_addr, %end, "Kafka connection ended"),
        None => {}
    }
}

async fn read_requests<R: AsyncRead + Unpin>(
    stream: R,
    pipeline: &Pipeline,
    mut cx: RequestContext,
    mut login: Login,
    setting: ConnectionSetting,
    end: &CancellationToken,
) -> ReadEnd {
    let limits = setting.limits;
    let producer = Producer::new(setting.budget.clone());
    let mut commits = CommitBatches::default();
    let mut reader = FrameReader::new(stream, setting.budget, limits);
    let mut wait = limits.first_request_limit;
    let mut size_max = limits.first_frame_bytes_max;

    loop {
        pipeline.wait_for_space().await;
        login.update_login_deadline(&cx, end, limits.login_limit);
        let login_time_left = login.time_left(cx.env().clock.now());
        reader.use_own_budget(login_time_left.is_some());
        let read = match login_time_left {
            None => next_frame(&mut reader, wait, size_max).await,
            Some(left) => {
                let size_max = size_max.min(limits.login_frame_bytes_max);
                let reading = next_frame(&mut reader, wait, size_max);
                let late = |_| Err(ReadEnd::Idle(limits.login_limit));
                Box::pin(timeout(left, reading)).await.unwrap_or_else(late)
            }
        };
        let frame = match read {
            // A client that is waiting for an answer does not count as idle.
            Err(ReadEnd::Idle(_)) if login_time_left.is_none() && !pipeline.is_empty() => continue,
            Err(end) => return end,
            Ok(frame) => frame,
        };

        if !frame.throttled.is_zero() {
            cx.broker().note_produce_wait(frame.throttled);
        }
        // A client that exceeds its quota is throttled by not reading from its connection.
        let pause = cx.connection.pause.left(cx.env().clock.now());
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }

        let mut query = None;
        let answer = match login.admit(&mut cx, &frame.bytes, frame.batches).await {
            Admission::Request(received) if received.is_commit() => {
                dispatch::count(&cx, ApiKey::OffsetCommit, &received);
                commits.add(cx.clone(), received)
            }
            // A Produce request may wait here until the node has memory for it. During that wait, the client's
            // later requests stay unread in the socket.
            Admission::Request(received) => {
                commits.end_batch();
                query = received.is_query().then(|| Query::new(received.body.len()));
                let turn = query.as_ref().map(|query| query.turn.clone());
                dispatch::begin(cx.clone(), received, &producer, turn).await
            }
            Admission::Answered(answer) => {
                commits.end_batch();
                Box::pin(std::future::ready(answer))
            }
        };

        pipeline.push(PendingAnswer {
            answer,
            query,
            _budget: frame.budget,
        });
        wait = limits.idle_limit;
        size_max = limits.frame_bytes_max;
    }
}

async fn next_frame<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
    wait: Duration,
    size_max: usize,
) -> Result<RequestFrame, ReadEnd> {
    let size = reader.size(wait, size_max).await?;
    reader.body(size).await
}

async fn write_answers<W: AsyncWrite + Unpin>(
    mut stream: W,
    pipeline: &Pipeline,
    limits: GatewayLimits,
    shared: &GatewayCore,
) {
    while let Some(mut next) = pipeline.next().await {
        let mut is_last = false;
        let (frame, reserved) = match (&mut next.answer).await {
            Answer::Frame(frame) => (frame, None),
            Answer::Reserved(frame, kind, memory) => (frame, Some((kind, memory))),
            Answer::Last(frame) => {
                is_last = true;
                (frame, None)
            }
            Answer::Nothing => continue,
            Answer::Close => {
                shared.broker.gateway_metrics().refused();
                break;
            }
        };

        shared.broker.gateway_metrics().sent(frame.size_bytes());
        let too_slow = async {
            tokio::time::sleep(limits.taking_limit).await;
            match &reserved {
                Some((kind, _)) => Box::pin(shared.broker.response_budget_exhausted(*kind)).await,
                None => Box::pin(shared.broker.fetch_budget_exhausted()).await,
            }
        };
        tokio::select! {
            biased;
            written = write_frame(&mut stream, frame, limits.stall_limit) => {
                if let Err(end) = written {
                    tracing::debug!(%end, "failed to send a Kafka response");
                    return;
                }
            }
            () = too_slow => {
                tracing::debug!("closing a Kafka connection: it did not read a response in time, and others need the memory");
                return;
            }
        }

        if is_last {
            break;
        }
    }

    // The peer may be gone already.
    drop(within(limits.stall_limit, stream.shutdown()).await);
}
