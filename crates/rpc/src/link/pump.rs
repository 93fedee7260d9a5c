//! Batches the appends of all Raft groups for one peer into few RPC calls.
//!
//! Batching needs no timer. A call starts after the tasks that are ready have run and queued their appends. While the allowed number of calls is in flight, appends accumulate, and the next call
//! carries them all. A call that has reached its size limit (a full call) gains nothing by waiting, so full calls
//! have a higher in-flight limit, which keeps a link with a long round-trip time busy. That limit increases while
//! full calls complete quickly, and decreases otherwise.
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
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::link::connection::{LinkConnection, PeerStub};
use crate::{
    AppendEntries, AppendOutcome, AppendReply, CallError, LinkError, LinkLimits, PeerCalls,
};

/// If a call that was filled to its size limit takes longer than this, the link is considered saturated. Sending
/// more calls on a saturated link would only make them time out.
const CONGESTED_AFTER: Duration = Duration::from_millis(400);
/// The factor by which the timeout of a call grows while the link is saturated.
const SATURATED_TIMEOUT_FACTOR: u32 = 4;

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
    ) -> Self {
        Self {
            connection,
            limits,
            clock,
            full_calls: limits.append_calls,
            saturated_at,
            has_slow_disk,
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
            let calls_max = match self.is_call_full() {
                true => self.full_calls,
                false => self.limits.append_calls,
            };
            let may_send = calls.len() < calls_max.max(1) && !self.gathered.is_empty();
            let may_gather = !self.is_call_full();
            let ready = async {
                yield_to_ready_tasks().await;
                self.connection.ready().await
            };
            tokio::select! {
                // The calls in flight are polled before the other branches. This also ensures that the calls start
                // in the order in which they were created.
                biased;
                Some((full_call_sent_at, has_appended)) = calls.next(), if !calls.is_empty() => {
                    if let Some(sent_at) = full_call_sent_at {
                        self.adjust_window(sent_at, has_appended);
                    }
                }
                ready = ready, if may_send => match ready {
                    Ok(stub) => {
                        self.gather_queued();
                        let is_full = self.is_call_full();
                        let timeout = self.call_timeout();
                        let (requests, waiters) = self.batch();
                        let sent_at = is_full.then(|| self.clock.now());
                        let call = send(stub.with_timeout(timeout), requests, waiters);
                        calls.push(async move { (sent_at, call.await) });
                    }
                    Err(error) => self.fail_queued(&error),
                },
                queued = self.queue.recv(), if may_gather => match queued {
                    Some(queued) => self.gather(queued),
                    None => return,
                },
            }
        }
    }

    /// The timeout for the next call. A saturated link gets more time, because a call that times out is sent
    /// again and adds to the load.
    fn call_timeout(&self) -> Duration {
        let extended = self.limits.append_timeout * SATURATED_TIMEOUT_FACTOR;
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
