//! [`Consumer::process`]: runs a handler for many messages at a time.
//!
//! Invariants:
//! - A message counts as processed only when its handler has succeeded.
//! - A handler starts only after the previous message of its key was processed, and only during the member's lease.
//! - No handler is polled after the consumer has given up its partition, or while the lease has expired.

mod key_queues;
mod supervision;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio_util::sync::CancellationToken;

use self::key_queues::{KeyQueues, OrderingKey};
use super::Consumer;
use super::shared::ConsumerCore;
use super::unfinished::{FinishedBy, MessageId};
use crate::error::Cause;
use crate::{Error, Message};

const CONCURRENCY_MAX: usize = 10_000;
/// How far the consumer reads past busy keys to find work. A higher value repeats more messages after a crash.
const WAITING_PER_HANDLER: usize = 32;
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Consumer {
    /// Calls `handler` for every message, with up to `concurrency` calls in progress, until an error occurs.
    ///
    /// - Messages with the same key and partition are handled one at a time, in order. Those without a key have no order.
    /// - A partition is committed only up to its first message whose handler has not succeeded, so delivery is at
    ///   least once.
    /// - A rebalance waits for the handlers of a revoked partition, for up to half of the
    ///   [rebalance timeout](crate::ConsumerBuilder::rebalance_timeout). Handlers that take longer, or whose partition
    ///   is lost, are cancelled, and the next owner receives their messages.
    /// - No handler is polled while the member's session may have expired. Code that is already running when the
    ///   process is paused continues to its next `.await`, and a request that it has sent can still arrive late.
    /// - A handler that runs for 10 seconds is logged. [`handler_timeout`](crate::ConsumerBuilder::handler_timeout) limits it.
    ///
    /// The handlers run on the calling task, so they may borrow, but must not block. Dropping this future, or a panic,
    /// cancels them and leaves the group. To let them finish, use [`process_until`](Self::process_until).
    ///
    /// # Errors
    /// The first error of a handler or of [`next`](Self::next), or `TimedOut` for a handler. No further handler starts then,
    /// and the consumer drains and closes. `InvalidInput` if auto-commit is disabled, or if `concurrency` is not from 1 to 10,000.
    pub async fn process<F, E>(
        self,
        concurrency: usize,
        handler: impl Fn(Message) -> F,
    ) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
        E: From<Error>,
    {
        self.process_until(concurrency, std::future::pending::<()>(), handler)
            .await
    }

    /// Like [`process`](Self::process), until `shutdown` completes. It then waits for the running handlers as long as
    /// a rebalance would, commits, and closes the consumer.
    ///
    /// Dropping this future cancels the handlers at once. Those that have succeeded are committed in the background.
    ///
    /// # Errors
    /// Those of [`process`](Self::process), of the final commit, and of leaving the group.
    pub async fn process_until<F, E>(
        mut self,
        concurrency: usize,
        shutdown: impl Future,
        handler: impl Fn(Message) -> F,
    ) -> Result<(), E>
    where
        F: Future<Output = Result<(), E>>,
        E: From<Error>,
    {
        let shared = Arc::clone(&self.shared);
        shared.begin_processing(concurrency)?;

        let mut shutdown = pin!(async { drop(shutdown.await) });
        // This timer starts when it is first polled, which is when reading stops.
        let mut overdue = pin!(async { tokio::time::sleep(shared.release_timeout()).await });
        let mut queues = KeyQueues::new(
            concurrency * WAITING_PER_HANDLER,
            shared.fetch.prefetch_bytes,
        );
        let mut running = FuturesUnordered::new();
        let mut is_reading = true;
        let mut first_error = None;

        while is_reading || !running.is_empty() {
            // Handlers that never wait must not keep the heartbeats from being sent.
            tokio::task::coop::consume_budget().await;

            let has_room = running.len() < concurrency && queues.has_room();
            let next: Result<Option<Message>, E> = tokio::select! {
                biased;
                () = &mut shutdown, if is_reading => {
                    is_reading = false;
                    shared.drain_all(shared.gap_timeout());
                    Ok(None)
                }
                () = &mut overdue, if !is_reading => {
                    tracing::warn!(handlers = running.len(), "cancelling handlers; consider a longer rebalance_timeout");
                    break;
                }
                Some(ended) = running.next() => match ended {
                    Ok(key) => Ok(queues.next_of(key)),
                    Err(error) => Err(error),
                },
                Some(received) = self.next(), if is_reading && has_room => {
                    received.map(|message| queues.admit(message)).map_err(E::from)
                }
            };

            match next {
                Ok(Some(message)) => running.push(handle(&shared, &handler, message)),
                Ok(None) => {}
                Err(error) => {
                    first_error.get_or_insert(error);
                    is_reading = false;
                    shared.drain_all(Duration::ZERO);
                    for message in queues.take_waiting() {
                        shared.end_handler(&MessageId::of(&message), false);
                    }
                }
            }
        }

        drop(running);
        let closed = self.close().await;
        match first_error {
            Some(error) => Err(error),
            None => closed.map_err(E::from),
        }
    }
}

/// Runs the handler, unless the message is left to the partition's next owner. Returns the key that is now free.
async fn handle<F, E>(
    shared: &ConsumerCore,
    handler: &impl Fn(Message) -> F,
    message: Message,
) -> Result<Option<OrderingKey>, E>
where
    F: Future<Output = Result<(), E>>,
    E: From<Error>,
{
    let id = MessageId::of(&message);
    let key = OrderingKey::of(&message);

    let outcome = match shared.start_handler(&id).await {
        Some(released) => {
            let running = pin!(handler(message));
            tokio::select! {
                biased;
                () = released.cancelled() => None,
                outcome = shared.supervise(&id, running) => Some(outcome),
            }
        }
        None => None,
    };

    shared.end_handler(&id, matches!(outcome, Some(Ok(()))));
    outcome.transpose()?;
    Ok(key)
}

impl ConsumerCore {
    fn begin_processing(&self, concurrency: usize) -> Result<(), Error> {
        if !(1..=CONCURRENCY_MAX).contains(&concurrency) {
            return Err(Error::from(Cause::Option {
                option: "concurrency",
                range: "from 1 to 10,000",
            }));
        }
        if let Some(group) = &self.group
            && group.auto_commit.is_none()
        {
            return Err(Error::from(Cause::Option {
                option: "the consumer",
                range: "built without manual_commit to use process",
            }));
        }

        self.holding.lock().finished_by = FinishedBy::Handler;
        Ok(())
    }

    /// Stops starting handlers, except those that close a gap before a started message within `gap_timeout`.
    fn drain_all(&self, gap_timeout: Duration) {
        let starts_until = self.client.core.env.clock.now().saturating_add(gap_timeout);
        for partition in self.holding.lock().partitions.values_mut() {
            partition.unfinished.drain(starts_until);
        }
    }

    /// Waits for a valid lease. Returns the token that cancels the handler, or `None` if it must not start.
    async fn start_handler(&self, message: &MessageId) -> Option<CancellationToken> {
        loop {
            {
                let mut holding = self.holding.lock();
                let now = self.client.core.env.clock.now();
                let has_lease = now < holding.lease_until;

                let unfinished = &mut holding.origin_of(message)?.unfinished;
                if !unfinished.may_start(message.offset, now) {
                    return None;
                }
                if has_lease {
                    unfinished.start(message.offset);
                    return Some(unfinished.released.clone());
                }
            }

            tokio::time::sleep(LEASE_CHECK_INTERVAL).await;
        }
    }

    fn end_handler(&self, message: &MessageId, has_succeeded: bool) {
        let mut holding = self.holding.lock();
        let Some(partition) = holding.origin_of(message) else {
            return;
        };

        partition.unfinished.handlers -= 1;
        if has_succeeded {
            partition.unfinished.finish(message.offset);
        }

        if partition.is_revoked && partition.unfinished.handlers == 0 {
            self.member_wake.notify_one();
        }
    }
}

#[cfg(test)]
mod tests;
