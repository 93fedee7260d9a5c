//! Batches the appends of all Raft groups for one peer into few RPC calls.
//!
//! A call starts after the tasks that are ready have run and queued their appends. While the allowed number of calls is
//! in flight on a connection, its appends accumulate, and the next call carries them all. Two kinds of call need not
//! wait for a reply:
//! - A call that has reached its size limit (a full call) gains nothing by waiting, so it has a higher in-flight limit.
//!   That limit increases while full calls complete quickly, and decreases otherwise.
//! - Calls to a distant peer follow the link's [`Pace`](crate::Pace).
//!
//! The [`Router`] spreads the groups over the data connections. These share one congestion window, the bytes that full
//! calls may have in flight, because they may also share one slow network or disk.
//!
//! Appends of the metadata and of committed offsets overtake queued records, so that the cluster
//! stays manageable while producers saturate the link.
//!
//! Invariants:
//! - The receiver starts the appends of a group in the order in which they were queued. Only an append that has already
//!   failed can arrive late, which Raft tolerates.
//! - No connection waits for the handshake of another.
//! - Each append gets exactly one reply or error.
//! - The queue and the calls in flight together stay within the link's memory budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_env::{Clock, yield_to_ready_tasks};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::link::connection::{LinkConnection, PeerStub};
use crate::link::data_connection::{AppendLoad, DataConnection, QueuedAppend, Waiter};
use crate::link::router::{FIRST, Router};
use crate::link::stragglers::{CallId, Stragglers};
use crate::link::timing::LinkTiming;
use crate::{AppendEntries, AppendOutcome, CallError, LinkError, LinkLimits, PeerCalls};

/// If a call that was filled to its size limit takes longer than this, the link is considered saturated. Sending
/// more calls on a saturated link would only make them time out.
const CONGESTED_AFTER: Duration = Duration::from_millis(400);
const _: () = assert!(CONGESTED_AFTER.as_millis() < LinkLimits::APPEND_TIMEOUT.as_millis());

/// While this many appends wait in the router, which is two full calls for each connection, further records stay in the
/// link's queue. Urgent appends come from few groups, each of which limits its own.
const ROUTED_APPENDS_MAX: usize = 4096;

/// The Raft appends that wait to be batched into RPC calls.
pub(crate) struct AppendQueues {
    /// Appends to the metadata log and to the partitions that store committed offsets. They are sent before
    /// `records`.
    pub(crate) urgent: mpsc::Receiver<QueuedAppend>,
    pub(crate) records: mpsc::Receiver<QueuedAppend>,
}

impl AppendQueues {
    /// Returns `None` when the link is dropped, which closes both queues together.
    async fn recv(&mut self, takes_records: bool) -> Option<QueuedAppend> {
        tokio::select! {
            biased;
            queued = self.urgent.recv() => queued,
            queued = self.records.recv(), if takes_records => queued,
        }
    }

    fn try_recv(&mut self, takes_records: bool) -> Option<QueuedAppend> {
        match self.urgent.try_recv() {
            Ok(queued) => Some(queued),
            Err(_) if takes_records => self.records.try_recv().ok(),
            Err(_) => None,
        }
    }

    fn close(&mut self) {
        self.urgent.close();
        self.records.close();
    }
}

/// A call that may start. The derived order puts the one first that should start first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct NextCall {
    delay: Duration,
    is_ordinary: bool,
    oldest_sequence: u64,
    connection: usize,
}

/// A call in flight.
struct SentCall {
    id: CallId,
    connection: usize,
    sent_at: Duration,
    loads: Vec<AppendLoad>,
    size_bytes: usize,
    /// Whether its latency shows if the link can carry more: it is full, or leaves no room for a full call in a window
    /// that several connections use.
    tests_window: bool,
    has_entries: bool,
}

/// The sending end of the data connections.
pub(crate) struct Pump {
    router: Router,
    stragglers: Stragglers,
    limits: LinkLimits,
    clock: Arc<dyn Clock>,
    /// The current limit on calls in flight that applies when the next call is full (has reached its size limit).
    full_calls: usize,
    /// The last time at which a maximum-size call succeeded but took at least `CONGESTED_AFTER`, which indicates
    /// that the link is saturated.
    saturated_at: watch::Sender<Option<Duration>>,
    /// Whether the peer's disk needs more than the usual timeout.
    has_slow_disk: Arc<AtomicBool>,
    timing: Arc<Mutex<LinkTiming>>,
    in_flight_bytes: usize,
    queue: AppendQueues,
    /// Whether appends wait for the handshake of the first connection.
    is_connecting: bool,
    /// The connection of the latest call.
    last_connection: usize,
}

impl Pump {
    pub(crate) fn new(
        connections: &[Arc<LinkConnection>],
        limits: LinkLimits,
        clock: Arc<dyn Clock>,
        queue: AppendQueues,
        saturated_at: watch::Sender<Option<Duration>>,
        has_slow_disk: Arc<AtomicBool>,
        timing: Arc<Mutex<LinkTiming>>,
    ) -> Self {
        Self {
            router: Router::new(connections, limits.connection_fill_bytes),
            stragglers: Stragglers::default(),
            limits,
            clock,
            full_calls: limits.append_calls,
            saturated_at,
            has_slow_disk,
            timing,
            in_flight_bytes: 0,
            queue,
            is_connecting: false,
            last_connection: FIRST,
        }
    }

    /// Runs until `stop` is cancelled or the link is dropped, and then fails all pending appends.
    pub(crate) async fn run(mut self, stop: &CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.pump() => {}
        }

        self.queue.close();
        let queued = std::iter::from_fn(|| self.queue.try_recv(true));
        for append in self.router.into_unsent().chain(queued) {
            append.waiter.complete(Err(LinkError::Down));
        }
    }

    async fn pump(&mut self) {
        let first = Arc::clone(&self.router.connections[FIRST].connection);
        let mut calls = FuturesUnordered::new();
        let mut idle_check = std::pin::pin!(tokio::time::sleep(Duration::ZERO));

        loop {
            let delay = self.next_call(calls.len()).map(|next| next.delay);
            let is_due = delay == Some(Duration::ZERO);
            let takes_records = self.takes_records();
            let turn = async {
                match delay {
                    Some(delay) if !is_due => tokio::time::sleep(delay).await,
                    _ => yield_to_ready_tasks().await,
                }
            };

            let replacement_in = self.stragglers.due_at();
            let replacement_in = replacement_in.map(|at| at.saturating_sub(self.clock.now()));
            let replacement =
                async { tokio::time::sleep(replacement_in.unwrap_or_default()).await };

            tokio::select! {
                // The calls in flight are polled before the other branches. This also ensures that the calls start
                // in the order in which they were created.
                biased;
                Some((call, has_appended)) = calls.next(), if !calls.is_empty() => {
                    self.finish_call(&call, has_appended);
                }
                () = replacement, if replacement_in.is_some() => self.replace_straggler(),
                () = turn, if delay.is_some() => {
                    self.route_queued();
                    if let Some(next) = self.next_call(calls.len())
                        && let Some(stub) = self.stub_of(next.connection)
                    {
                        calls.push(self.start_call(next.connection, &stub));
                    }
                }
                ready = first.ready(), if self.is_connecting => {
                    self.is_connecting = false;
                    if let Err(error) = ready {
                        self.router.fail_queued(FIRST, &error);
                    }
                }
                queued = self.queue.recv(takes_records), if !is_due => {
                    let Some(queued) = queued else { return };
                    self.router.route(queued);
                    self.route_queued();
                }
                () = &mut idle_check, if self.router.may_have_extras() => {
                    self.router.close_idle_extras();
                    idle_check.set(tokio::time::sleep(self.limits.extra_idle_after));
                }
            }
        }
    }

    /// Closes a connection that is far slower than its siblings. The next one gets another port, and probably another path.
    fn replace_straggler(&mut self) {
        if let Some(index) = self.stragglers.take_due(self.clock.now()) {
            let connection = &self.router.connections[index].connection;
            tracing::warn!(
                peer = connection.peer_id().map(|node| node.0),
                "a data connection is far slower than the others to the same peer; replacing it"
            );
            connection.close();
        }
    }

    fn takes_records(&self) -> bool {
        self.router.unsent_count() < ROUTED_APPENDS_MAX
    }

    fn route_queued(&mut self) {
        while let Some(queued) = self.queue.try_recv(self.takes_records()) {
            self.router.route(queued);
        }
    }

    /// The call that starts next, or `None` if the link has to wait for a reply or for appends.
    fn next_call(&self, in_flight: usize) -> Option<NextCall> {
        let connections = self.router.connections.iter().enumerate();
        let connected = connections.skip(usize::from(self.is_connecting));
        let candidates = connected.filter_map(|(connection, data)| {
            let oldest_sequence = data.oldest()?;
            Some(NextCall {
                delay: self.call_delay(data, in_flight)?,
                // Urgent appends get only every other turn, or the records in their calls could starve the rest.
                is_ordinary: !data.has_urgent() || self.last_connection == connection,
                oldest_sequence,
                connection,
            })
        });
        let next = candidates.min()?;

        // A short latency says nothing about the bandwidth, so a burst must not exceed what the link has proved to carry.
        let queued_bytes = self.router.connections[next.connection].queued_bytes();
        let has_room = self.window_has_room(queued_bytes.min(self.limits.call_bytes));
        (has_room || in_flight < self.limits.append_calls.max(1)).then_some(next)
    }

    /// The time until a connection may start a call if the window allows it, or `None` if it has to wait for a reply.
    fn call_delay(&self, data: &DataConnection, link_in_flight: usize) -> Option<Duration> {
        let lanes = self.limits.append_calls;
        let calls_max = match data.has_full_call(&self.limits) {
            true => self.full_calls,
            false => lanes,
        };
        if data.calls_in_flight < calls_max.max(1) {
            return Some(Duration::ZERO);
        }

        let next_at = self.timing.lock().pace.next_at(lanes, link_in_flight)?;
        Some(next_at.saturating_sub(self.clock.now()))
    }

    fn window_has_room(&self, size_bytes: usize) -> bool {
        let window_bytes = self.full_calls.saturating_mul(self.limits.call_bytes);
        self.in_flight_bytes + size_bytes <= window_bytes
    }

    /// Returns the connection if it is open. Otherwise its appends fail, unless the first connection is being opened.
    fn stub_of(&mut self, connection: usize) -> Option<PeerStub> {
        match self.router.connections[connection].connection.outcome() {
            Some(Ok(stub)) => return Some(stub),
            Some(Err(error)) => self.router.fail_queued(connection, &error),
            None if connection == FIRST => self.is_connecting = true,
            None => self.router.fail_queued(connection, &LinkError::Down),
        }
        None
    }

    /// Turns the queued appends of a connection into a call, which also returns whether the peer stored any of them.
    fn start_call(
        &mut self,
        connection: usize,
        stub: &PeerStub,
    ) -> impl Future<Output = (SentCall, bool)> + use<> {
        let data = &mut self.router.connections[connection];
        let is_full = data.has_full_call(&self.limits);
        let shares_window = self.in_flight_bytes > data.load_bytes - data.queued_bytes();
        let appends = data.take_call(&self.limits);
        data.calls_in_flight += 1;

        let size_bytes: usize = appends.iter().map(|it| it.size_bytes).sum();
        self.in_flight_bytes += size_bytes;
        self.last_connection = connection;

        let fills_window = !self.window_has_room(self.limits.call_bytes);
        let sent_at = self.clock.now();
        let call = SentCall {
            id: self.stragglers.note_sent(connection, size_bytes, sent_at),
            connection,
            sent_at,
            loads: appends.iter().map(QueuedAppend::load).collect(),
            size_bytes,
            tests_window: is_full || (shares_window && fills_window),
            has_entries: appends.iter().any(|it| !it.request.entries.is_empty()),
        };
        let lanes = self.limits.append_calls;
        self.timing.lock().pace.note_sent(lanes, call.sent_at);

        let stub = stub.with_timeout(self.call_timeout());
        let parts = appends.into_iter().map(|it| (it.request, it.waiter));
        let (requests, waiters) = parts.unzip();
        async move { (call, send(stub, requests, waiters).await) }
    }

    fn finish_call(&mut self, call: &SentCall, has_appended: bool) {
        self.in_flight_bytes -= call.size_bytes;
        self.router.connections[call.connection].calls_in_flight -= 1;
        for &load in &call.loads {
            self.router.release(load);
        }

        let now = self.clock.now();
        let latency = now.saturating_sub(call.sent_at);
        self.router.note_latency(latency);
        if call.tests_window {
            self.adjust_window(call.sent_at, has_appended);
        }

        // Heartbeats and refusals do not wait for the peer's disk, so they would understate its work.
        let has_stored = call.has_entries && has_appended;
        self.stragglers.note_finished(call.id, has_stored, now);
        if has_stored {
            self.timing.lock().note_call(latency);
        }
    }

    /// The timeout for the next call. A saturated link gets more time, because a call that times out is sent
    /// again and adds to the load.
    fn call_timeout(&self) -> Duration {
        let extended = self.limits.append_timeout * LinkLimits::EXTENDED_TIMEOUT_FACTOR;
        let saturated_at = *self.saturated_at.borrow();
        let is_saturated = saturated_at.is_some_and(|at| self.clock.now() < at + extended);
        match is_saturated || self.has_slow_disk.load(Ordering::Relaxed) {
            true => extended,
            false => self.limits.append_timeout,
        }
    }

    fn adjust_window(&mut self, sent_at: Duration, has_appended: bool) {
        let now = self.clock.now();
        let is_quick = now.saturating_sub(sent_at) < CONGESTED_AFTER;
        if has_appended && !is_quick {
            self.saturated_at.send_replace(Some(now));
        }
        let calls = match is_quick {
            true => self.full_calls + 1,
            false => self.full_calls.saturating_sub(1),
        };
        self.full_calls = calls
            .min(self.limits.full_calls)
            .max(self.limits.append_calls);
    }
}

/// Makes one call. Returns whether the peer stored any of the appends.
async fn send(stub: PeerStub, requests: Vec<AppendEntries>, waiters: Vec<Waiter>) -> bool {
    let context = crate::call::context(stub.timeout());
    let answered = PeerCalls::from(stub.clone())
        .append(context, requests)
        .await;
    match answered.map_err(CallError::from) {
        Ok(replies) if replies.len() == waiters.len() => {
            let mut has_appended = false;
            for (waiter, reply) in waiters.into_iter().zip(replies) {
                has_appended |= reply.outcome == AppendOutcome::Appended;
                waiter.complete(Ok(reply));
            }
            return has_appended;
        }
        Ok(_) => {
            stub.end_connection();
            fail(waiters, &LinkError::Closed);
        }
        Err(error) => fail(waiters, &LinkError::from(error)),
    }
    false
}

fn fail(waiters: Vec<Waiter>, error: &LinkError) {
    for waiter in waiters {
        waiter.complete(Err(error.clone()));
    }
}
