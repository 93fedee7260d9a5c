//! The link to one peer node, which has a control connection, a bulk connection (snapshots), and up to four data
//! connections (appends).
//!
//! The control connection is opened immediately and kept open. Its state shows whether the peer is
//! reachable.
//!
//! Invariants:
//! - While a connection is down, its messages fail immediately instead of being queued.
//! - Queued messages are bounded in bytes, for all data connections together.
//! - The link's tasks end when the link is dropped.

pub(crate) mod connection;
mod data_connection;
pub(crate) mod health_report;
pub(crate) mod node_facts;
pub(crate) mod pump;
mod router;
mod stragglers;
mod timing;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_env::Env;
use floe_model::limits::FRAME_BYTES_MAX;
use floe_model::{NodeId, NodeUuid};
use parking_lot::Mutex;
use tarpc::client::RpcError;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout as within;
use tokio_util::sync::CancellationToken;

use crate::link::connection::LinkConnection;
use crate::link::data_connection::{QueuedAppend, Waiter};
use crate::link::pump::{AppendQueues, Pump};
use crate::link::router::FIRST;
use crate::link::timing::LinkTiming;
use crate::{
    AppendEntries, AppendReply, CallError, CallStub, Channel, Context, LinkLimits, PeerApiClient,
    PeerApiRequest, PeerApiResponse, PeerIdentity, Refusal,
};

/// The maximum size of one append. It leaves space for the rest of the frame.
const APPEND_BYTES_MAX: usize = FRAME_BYTES_MAX - (64 << 10);
/// The maximum number of queued appends. Their total size has a separate limit.
const APPENDS_QUEUED_MAX: usize = 16 << 10;
/// With the first one, these carry 2.5 GB/s where a flow is limited to 5 Gbit/s, which is more than a disk writes.
const EXTRA_DATA_CONNECTIONS: u8 = 3;

/// The peer that a link connects to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTarget {
    /// The node.
    pub node_id: NodeId,
    /// Its peer listener, `host:port`.
    pub addr: String,
    /// An alternative address of the peer, and the disk id that the node at that address must have. The link tries
    /// this address when `addr` stays unreachable.
    pub other_addr: Option<(String, NodeUuid)>,
    /// The id of the disk with which the peer is registered, if known. The link refuses a node that reports a
    /// different disk id.
    pub node_uuid: Option<NodeUuid>,
}

/// Whether the peer can be reached, judged by the state of the link's control connection (the one for votes and
/// heartbeats).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// Connected.
    Up {
        /// The identity of the peer.
        identity: PeerIdentity,
    },
    /// Not connected.
    Down {
        /// Whether the TCP connection was refused, which means that the peer's process is not
        /// running.
        refused: bool,
        /// The reason, if either side refused the last handshake.
        refusal: Option<Refusal>,
    },
}

/// Why a message received no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// There is no connection; the message was not sent.
    #[error("not connected to the peer")]
    Down,
    /// No answer in time; the outcome is unknown.
    #[error("timed out waiting for a response")]
    Timeout,
    /// The connection was lost; the outcome is unknown.
    #[error("connection lost")]
    Closed,
    /// The link's queue is full; the message was not sent.
    #[error("the send queue for the peer is full")]
    Full,
    /// The message is larger than a frame; it was not sent.
    #[error("message too large")]
    TooLarge,
    /// The peer's handler failed.
    #[error("the peer failed to process the request")]
    Failed,
    /// The handshake was refused; the message was not sent.
    #[error("refused: {0}")]
    Refused(Refusal),
}

/// The `PeerApi` methods of one connection, with a fixed timeout.
pub type PeerCalls = PeerApiClient<CallStub<PeerApiRequest, PeerApiResponse>>;

/// The link to one peer node. It closes when the last clone is dropped.
#[derive(Clone)]
pub struct PeerLink {
    shared: Arc<LinkCore>,
}

struct LinkCore {
    control: Arc<LinkConnection>,
    data: Vec<Arc<LinkConnection>>,
    bulk: Arc<LinkConnection>,
    urgent_appends: mpsc::Sender<QueuedAppend>,
    appends: mpsc::Sender<QueuedAppend>,
    saturated_at: watch::Receiver<Option<Duration>>,
    has_slow_disk: Arc<AtomicBool>,
    timing: Arc<Mutex<LinkTiming>>,
    /// The remaining memory budget for appends, with one permit per byte.
    budget: Arc<Semaphore>,
    budget_bytes: usize,
    stop: CancellationToken,
    /// Aborted when dropped.
    tasks: Mutex<JoinSet<()>>,
}

impl PeerLink {
    /// Starts the link's tasks on the current runtime. `me` holds this node's identity, and each handshake sends
    /// the latest value of `me`. Each extra data connection takes a permit of `extra_slots`, which a node's links share.
    #[must_use]
    pub fn start(
        env: &Env,
        me: &watch::Receiver<PeerIdentity>,
        target: &PeerTarget,
        limits: LinkLimits,
        extra_slots: &Arc<Semaphore>,
    ) -> Self {
        let connection = |channel| Arc::new(LinkConnection::new(channel, Arc::clone(extra_slots)));
        let [control, bulk] = [Channel::Control, Channel::Bulk].map(connection);
        let extras = (1..=EXTRA_DATA_CONNECTIONS).map(Channel::ExtraData);
        let data_channels = [Channel::Data].into_iter().chain(extras);
        let data: Vec<_> = data_channels.map(connection).collect();

        let (urgent_appends, urgent) = mpsc::channel(APPENDS_QUEUED_MAX);
        let (appends, records) = mpsc::channel(APPENDS_QUEUED_MAX);
        let queues = AppendQueues { urgent, records };
        let (saturation, saturated_at) = watch::channel(None);
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();

        // Each connection has its own task, so that several cores can encrypt.
        for connection in [&control, &bulk].into_iter().chain(&data) {
            let (connection, env, me) = (Arc::clone(connection), env.clone(), me.clone());
            let (target, stop) = (target.clone(), stop.clone());
            tasks.spawn(async move { connection.keep(&env, &me, &target, &stop).await });
        }
        for watched in data.iter().chain([&bulk]) {
            let (watched, control) = (Arc::clone(watched), Arc::clone(&control));
            let until = stop.clone();
            tasks.spawn(async move {
                let watching = watched.close_if_silent_after_outages(&control);
                until.run_until_cancelled(watching).await;
            });
        }

        let has_slow_disk = Arc::<AtomicBool>::default();
        let timing = Arc::<Mutex<LinkTiming>>::default();
        let pump = Pump::new(
            &data,
            limits,
            env.clock.clone(),
            queues,
            saturation,
            Arc::clone(&has_slow_disk),
            Arc::clone(&timing),
        );
        let pump_stop = stop.clone();
        tasks.spawn(async move { pump.run(&pump_stop).await });

        let budget_bytes = limits.append_bytes.min(Semaphore::MAX_PERMITS);
        let shared = LinkCore {
            control,
            data,
            bulk,
            urgent_appends,
            appends,
            saturated_at,
            has_slow_disk,
            timing,
            budget: Arc::new(Semaphore::new(budget_bytes)),
            budget_bytes,
            stop,
            tasks: Mutex::new(tasks),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Queues a Raft append behind all earlier appends of the same Raft group. The append is queued when this
    /// method is called, not when the returned future is first polled.
    ///
    /// Appends of many Raft groups share one RPC call and its outcome, so the receiver must not let one group delay
    /// the other groups for long. While the link is down, the append fails immediately, and the caller must
    /// rate-limit its retries.
    pub fn append(
        &self,
        request: AppendEntries,
    ) -> impl Future<Output = Result<AppendReply, LinkError>> + Send + use<> {
        let (reply, outcome) = oneshot::channel();
        // The send fails only if the caller has stopped waiting.
        self.append_then(request, move |outcome| drop(reply.send(outcome)));
        async move { outcome.await.unwrap_or(Err(LinkError::Closed)) }
    }

    /// Like [`append`](Self::append), but calls `on_reply` with the outcome, exactly once. That happens in the link's
    /// task, or in this call if the append cannot be queued, so `on_reply` must be quick and must not block.
    pub fn append_then(
        &self,
        request: AppendEntries,
        on_reply: impl FnOnce(Result<AppendReply, LinkError>) + Send + 'static,
    ) {
        let size_bytes = request.size_bytes();
        let share = match self.reserve(size_bytes) {
            Ok(share) => share,
            Err(error) => return on_reply(Err(error)),
        };

        let queued = QueuedAppend {
            request,
            size_bytes,
            waiter: Waiter::new(Box::new(on_reply), share),
        };
        let queue = match queued.is_urgent() {
            true => &self.shared.urgent_appends,
            false => &self.shared.appends,
        };

        match queue.try_send(queued) {
            Ok(()) => {}
            Err(TrySendError::Full(queued)) => queued.waiter.complete(Err(LinkError::Full)),
            Err(TrySendError::Closed(queued)) => queued.waiter.complete(Err(LinkError::Down)),
        }
    }

    /// Takes an append's share of the link's memory budget.
    fn reserve(&self, size_bytes: usize) -> Result<OwnedSemaphorePermit, LinkError> {
        if size_bytes > APPEND_BYTES_MAX {
            return Err(LinkError::TooLarge);
        }

        let share = u32::try_from(size_bytes.min(self.shared.budget_bytes))
            .map_err(|_| LinkError::TooLarge)?;
        Arc::clone(&self.shared.budget)
            .try_acquire_many_owned(share)
            .map_err(|_| LinkError::Full)
    }

    /// Declares whether the peer's disk is so slow that appends need more than the usual timeout.
    pub fn set_slow_disk(&self, is_slow: bool) {
        self.shared.has_slow_disk.store(is_slow, Ordering::Relaxed);
    }

    /// Reports how long a call took that the peer answers without using its disk.
    pub fn note_round_trip(&self, sample: Duration) {
        self.shared.timing.lock().note_round_trip(sample);
    }

    /// Whether the link's traffic calls for another [`note_round_trip`](Self::note_round_trip).
    #[must_use]
    pub fn needs_round_trip(&self) -> bool {
        self.shared.timing.lock().is_sample_due()
    }

    /// Discards the measurements, because the connection was lost or replaced.
    pub fn forget_round_trips(&self) {
        *self.shared.timing.lock() = LinkTiming::default();
    }

    /// The network's round-trip time to the peer, if it is known.
    #[must_use]
    pub fn round_trip(&self) -> Option<Duration> {
        self.shared.timing.lock().round_trip()
    }

    /// Whether the network accounts for most of the latency of appends.
    #[must_use]
    pub fn is_pipelining(&self) -> bool {
        self.shared.timing.lock().pace.is_pipelining()
    }

    /// The last time at which the link was saturated: it delivered appends, but more slowly than
    /// they were queued.
    #[must_use]
    pub fn saturated_at(&self) -> Option<Duration> {
        *self.shared.saturated_at.borrow()
    }

    /// Makes a call on the control connection, such as
    /// `|api, context| async move { api.vote(context, request).await }`.
    ///
    /// # Errors
    /// There is no connection, or the call timed out.
    pub async fn control<T, F>(
        &self,
        timeout: Duration,
        method: impl FnOnce(PeerCalls, Context) -> F,
    ) -> Result<T, LinkError>
    where
        F: Future<Output = Result<T, RpcError>>,
    {
        call(&self.shared.control, timeout, method).await
    }

    /// Makes a call on the first data connection. Only the frames of data connections hold a whole Raft entry.
    ///
    /// # Errors
    /// There is no connection, or no answer within `timeout`.
    pub async fn data<T, F>(
        &self,
        timeout: Duration,
        method: impl FnOnce(PeerCalls, Context) -> F,
    ) -> Result<T, LinkError>
    where
        F: Future<Output = Result<T, RpcError>>,
    {
        call(&self.shared.data[FIRST], timeout, method).await
    }

    /// Makes a call on the bulk connection.
    ///
    /// # Errors
    /// There is no connection, or no answer within `timeout`.
    pub async fn bulk<T, F>(
        &self,
        timeout: Duration,
        method: impl FnOnce(PeerCalls, Context) -> F,
    ) -> Result<T, LinkError>
    where
        F: Future<Output = Result<T, RpcError>>,
    {
        call(&self.shared.bulk, timeout, method).await
    }

    /// Whether the peer can be reached.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<LinkState> {
        self.shared.control.state()
    }

    /// Whether the [state](Self::state) is up.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.shared.control.is_up()
    }

    /// Waits until the link is up. Unlike with [`state`](Self::state), a failed attempt to connect wakes nobody, so
    /// thousands of tasks can wait.
    pub async fn up(&self) {
        self.shared.control.up().await;
    }

    /// Why the last handshakes of the data and bulk connections were refused, if they were. These connections are
    /// opened on demand, so they can be refused while an older control connection stays up.
    pub fn lazy_refusals(&self) -> impl Iterator<Item = Refusal> {
        let connections = self.shared.data.iter().chain([&self.shared.bulk]);
        connections.filter_map(|one| one.refusal())
    }

    /// Reconnects without waiting for the backoff. Call this when the peer is known to be up again.
    pub fn redial_now(&self) {
        let others = [&self.shared.control, &self.shared.bulk];
        for connection in others.into_iter().chain(&self.shared.data) {
            connection.redial_now();
        }
    }

    /// Pending until the link is shut down.
    pub async fn closed(&self) {
        self.shared.stop.cancelled().await;
    }

    /// Ends the connections and waits for their tasks.
    pub async fn shutdown(self) {
        self.shared.stop.cancel();
        let mut tasks = std::mem::take(&mut *self.shared.tasks.lock());
        while tasks.join_next().await.is_some() {}
    }
}

/// Makes one call on `connection`. Waiting for the connection counts towards `timeout`.
async fn call<T, F>(
    connection: &LinkConnection,
    timeout: Duration,
    method: impl FnOnce(PeerCalls, Context) -> F,
) -> Result<T, LinkError>
where
    F: Future<Output = Result<T, RpcError>>,
{
    let stub = within(timeout, connection.ready())
        .await
        .unwrap_or(Err(LinkError::Down))?
        .with_timeout(timeout);
    let context = crate::call::context(stub.timeout());
    let answered = method(PeerCalls::from(stub), context).await;
    answered.map_err(|error| CallError::from(error).into())
}

impl std::fmt::Debug for PeerLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PeerLink({:?})", *self.shared.control.state().borrow())
    }
}

impl From<CallError> for LinkError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Timeout => Self::Timeout,
            CallError::Closed => Self::Closed,
            CallError::TooLarge => Self::TooLarge,
            CallError::Server(_) | CallError::Unsupported => Self::Failed,
        }
    }
}
