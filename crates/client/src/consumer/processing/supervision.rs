//! Watches over a running handler: suspends it while the member may have been expelled, and reports or cancels it if
//! it hangs.
//!
//! Invariant: the lease is checked before every poll of a handler, because the membership task may not have run since
//! the process was paused.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Poll, ready};
use std::time::Duration;

use super::LEASE_CHECK_INTERVAL;
use crate::Error;
use crate::client::warn_limited;
use crate::consumer::shared::ConsumerCore;
use crate::consumer::unfinished::MessageId;
use crate::error::Cause;

/// By default, a handler that takes this long would no longer survive a rebalance.
const REPORT_INTERVAL_DEFAULT: Duration = Duration::from_secs(10);

impl ConsumerCore {
    /// Runs `handler` until it ends or times out.
    pub(super) async fn supervise<E: From<Error>>(
        &self,
        message: &MessageId,
        handler: Pin<&mut impl Future<Output = Result<(), E>>>,
    ) -> Result<(), E> {
        let mut watched = pin!(async {
            tokio::select! {
                biased;
                outcome = handler => outcome,
                error = self.watch_handler(message) => Err(E::from(error)),
            }
        });

        loop {
            let leased = poll_fn(|cx| {
                let now = self.client.core.env.clock.now();
                ready!(self.client.core.time_slice.poll_proceed(now, cx));
                if now >= self.holding.lock().lease_until {
                    return Poll::Ready(None);
                }
                watched.as_mut().poll(cx).map(Some)
            });
            if let Some(outcome) = leased.await {
                return outcome;
            }

            tokio::time::sleep(LEASE_CHECK_INTERVAL).await;
        }
    }

    /// Reports a handler for as long as it runs, or once at half of its timeout. Returns when the timeout expires.
    async fn watch_handler(&self, message: &MessageId) -> Error {
        let timeout = self.fetch.handler_timeout;
        let interval = timeout.map_or(REPORT_INTERVAL_DEFAULT, |timeout| timeout / 2);
        let offset = message.offset;

        let mut running = Duration::ZERO;
        loop {
            tokio::time::sleep(interval).await;
            running += interval;
            warn_limited!(
                self.client,
                "a handler is still running, and holds back the commits of its partition",
                topic = %message.topic, partition = %message.partition, %offset, ?running
            );

            if let Some(after) = timeout {
                tokio::time::sleep(after - interval).await;
                let error = Error::from(Cause::HandlerTimeout { offset, after });
                return error.in_partition(&message.topic, message.partition);
            }
        }
    }
}
