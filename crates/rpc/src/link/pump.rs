//! Batches the appends of all Raft groups for one peer into few RPC calls.
//!
//! A call starts after the tasks that are ready have run and queued their appends. While the allowed number of calls is
//! in flight, appends accumulate, and the next call carries them all. Two kinds of call need not wait for a reply:
//! - A call that has reached its size limit (a full call) gains nothing by waiting, so it has a higher in-flight limit.
//!   That limit increases while full calls complete quickly, and decreases otherwise.
//! - Calls to a distant peer follow the link's [`Pace`](crate::Pace), within the bytes that full calls may have in flight.
//!
//! Appends of the metadata and of committed offsets overtake queued records, so that the cluster
//! stays manageable while producers saturate the link.
//!
//! Invariants:
//! - On one connection, the receiver starts the appends of a group in the order in which they were
//!   queued.
//! - Each append gets exactly one reply or error.
//! - The queue and the calls in flight together stay within the link's memory budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_env::{Clock, yield_to_ready_tasks};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::link::connection::{LinkConnection, PeerStub};
use crate::link::timing::LinkTiming;
use crate::{
    AppendEntries, AppendOutcome, AppendReply, CallError, LinkError, LinkLimits, PeerCalls,
};

/// If a call that was filled to its size limit takes longer than this, the link is considered saturated. Sending
/// more calls on a saturated link would only make them time out.
const CONGESTED_AFTER: Duration = Duration::from_millis(400);
const _: () = assert!(CONGESTED_AFTER.as_millis() < LinkLimits::APPEND_TIMEOUT.as_millis());

/// An append that waits to be sent.
pub(crate) struct QueuedAppend {
    pub(crate) request: AppendEntries,
    pub(crate) size_bytes: usize,
    pub(crate) waiter: Waiter,
}

/// The caller that waits for an append's reply.
pub(crate) struct Waiter {
    pub(crate) reply: oneshot::Sender<Result<AppendReply, LinkError>>,
    /// The append's share of the link's memory budget.
    pub(crate) _share: OwnedSemaphorePermit,
}

impl Waiter {
    fn complete(self, outcome: Result<AppendReply, LinkError>) {
        // The send fails only if the caller has stopped waiting.
        drop(self.reply.send(outcome));
    }
}

/// The Raft appends that wait to be batched into RPC calls.
pub(crate) struct AppendQueues {
    /// Appends to the metadata log and to the partitions that store committed offsets. They are sent before
    /// `records`.
    pub(crate) urgent: mpsc::Receiver<QueuedAppend>,
    pub(crate) records: mpsc::Receiver<QueuedAppend>,
}

impl AppendQueues {
    /// Returns `None` when the link is dropped, which closes both queues together.
    async fn recv(&mut self) -> Option<QueuedAppend> {
        tokio::select! {
            biased;
            queued = self.urgent.recv() => queued,
            queued = self.records.recv() => queued,
        }
    }

    fn try_recv(&mut self) -> Option<QueuedAppend> {
        let queued = self.urgent.try_recv();
        queued.or_else(|_| self.records.try_recv()).ok()
    }

    fn close(&mut self) {
        self.urgent.close();
        self.records.close();
    }
}

/// A call in flight.
struct SentCall {
    sent_at: Duration,
    size_bytes: usize,
    is_full: bool,
    has_entries: bool,
}

/// The sending end of the data connection.
pub(crate) struct Pump {
    connection: Arc<LinkConnection>,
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
    /// The appends collected for the next call. Their total size can exceed the call's size limit, but only because
    /// of the last append in the list.
    gathered: Vec<QueuedAppend>,
    gathered_bytes: usize,
}

impl Pump {
    pub(crate) fn new(
        connection: Arc<LinkConnection>,
        limits: LinkLimits,
        clock: Arc<dyn Clock>,
        queue: AppendQueues,
        saturated_at: watch::Sender<Option<Duration>>,
        has_slow_disk: Arc<AtomicBool>,
        timing: Arc<Mutex<LinkTiming>>,
    ) -> Self {
        Self {
            connection,
            limits,
            clock,
            full_calls: limits.append_calls,
            saturated_at,
            has_slow_disk,
            timing,
            in_flight_bytes: 0,
            queue,
            gathered: Vec::new(),
            gathered_bytes: 0,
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
        self.fail_queued(&LinkError::Down);
    }

    async fn pump(&mut self) {
        let mut calls = FuturesUnordered::new();
        loop {
            let delay = self.next_call_delay(calls.len());
            let may_gather = !self.is_call_full();
            let ready = async {
                match delay {
                    Some(delay) if !delay.is_zero() => tokio::time::sleep(delay).await,
                    _ => yield_to_ready_tasks().await,
                }
                self.connection.ready().await
            };

            tokio::select! {
                // The calls in flight are polled before the other branches. This also ensures that the calls start
                // in the order in which they were created.
                biased;
                Some((call, has_appended)) = calls.next(), if !calls.is_empty() => {
                    self.finish_call(&call, has_appended);
                }
                ready = ready, if delay.is_some() => match ready {
                    Ok(stub) => calls.push(self.start_call(&stub)),
                    Err(error) => self.fail_queued(&error),
                },
                queued = self.queue.recv(), if may_gather => match queued {
                    Some(queued) => {
                        self.gather(queued);
                        self.gather_queued();
                    }
                    None => return,
                },
            }
        }
    }

    /// The time until the next call may start, or `None` if it has to wait for a reply or for appends.
    fn next_call_delay(&self, in_flight: usize) -> Option<Duration> {
        if self.gathered.is_empty() {
            return None;
        }

        let lanes = self.limits.append_calls;
        let calls_max = match self.is_call_full() {
            true => self.full_calls,
            false => lanes,
        };
        if in_flight < calls_max.max(1) {
            return Some(Duration::ZERO);
        }

        // A short latency says nothing about the bandwidth, so a burst must not exceed what the link has proved to carry.
        let window_bytes = self.full_calls.saturating_mul(self.limits.call_bytes);
        if self.in_flight_bytes + self.gathered_bytes > window_bytes {
            return None;
        }

        let next_at = self.timing.lock().pace.next_at(lanes, in_flight)?;
        Some(next_at.saturating_sub(self.clock.now()))
    }

    /// Turns the gathered appends into a call, which also returns whether the peer stored any of them.
    fn start_call(&mut self, stub: &PeerStub) -> impl Future<Output = (SentCall, bool)> + use<> {
        self.gather_queued();
        let is_full = self.is_call_full();
        let available_bytes = self.gathered_bytes;
        let (requests, waiters) = self.batch();

        let call = SentCall {
            sent_at: self.clock.now(),
            size_bytes: available_bytes - self.gathered_bytes,
            is_full,
            has_entries: requests.iter().any(|request| !request.entries.is_empty()),
        };
        let lanes = self.limits.append_calls;
        self.timing.lock().pace.note_sent(lanes, call.sent_at);
        self.in_flight_bytes += call.size_bytes;

        let stub = stub.with_timeout(self.call_timeout());
        async move { (call, send(stub, requests, waiters).await) }
    }

    fn finish_call(&mut self, call: &SentCall, has_appended: bool) {
        self.in_flight_bytes -= call.size_bytes;
        if call.is_full {
            self.adjust_window(call.sent_at, has_appended);
        }

        // Heartbeats and refusals do not wait for the peer's disk, so they would understate its work.
        if call.has_entries && has_appended {
            let latency = self.clock.now().saturating_sub(call.sent_at);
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

    fn is_call_full(&self) -> bool {
        self.gathered_bytes >= self.limits.call_bytes
            || self.gathered.len() >= self.limits.call_appends
    }

    fn gather(&mut self, queued: QueuedAppend) {
        self.gathered_bytes += queued.size_bytes;
        self.gathered.push(queued);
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

    fn gather_queued(&mut self) {
        while !self.is_call_full()
            && let Some(queued) = self.queue.try_recv()
        {
            self.gather(queued);
        }
    }

    /// Takes what fits one call.
    fn batch(&mut self) -> (Vec<AppendEntries>, Vec<Waiter>) {
        let is_over = self.gathered_bytes > self.limits.call_bytes && self.gathered.len() > 1;
        let left_over = self.gathered.pop_if(|_| is_over);
        let taken = self.gathered.drain(..);
        let call = taken.map(|queued| (queued.request, queued.waiter)).unzip();
        self.gathered_bytes = 0;
        if let Some(queued) = left_over {
            self.gather(queued);
        }
        call
    }

    fn fail_queued(&mut self, error: &LinkError) {
        self.gathered_bytes = 0;
        let queued = std::iter::from_fn(|| self.queue.try_recv());
        for queued in self.gathered.drain(..).chain(queued) {
            queued.waiter.complete(Err(error.clone()));
        }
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
