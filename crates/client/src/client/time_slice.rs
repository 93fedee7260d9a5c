//! Makes a task yield when it has kept its thread for too long.
//!
//! A method that returns a prefetched record never waits, so a loop around it would keep the heartbeats of a runtime
//! with one thread from being sent. Tokio's budget alone does not prevent that: it allows 128 operations, however long
//! the application works between them.
//!
//! Invariant: a task is never made to yield if the runtime has had a turn since the slice began.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use tokio::task::coop;

use super::Client;

/// A request needs about three turns of the runtime, so it then takes a small part of its timeout.
const SLICE_DEFAULT: Duration = Duration::from_millis(10);
/// Tokio's budget is a `u8`. The limit ends the loop in an `unconstrained` task.
const BUDGET_MAX: u8 = u8::MAX;

pub(crate) struct TimeSlice {
    length: Duration,
    ends_at_us: AtomicU64,
    is_runtime_waiting: Arc<RuntimeWaiting>,
}

/// Set when a slice begins, and cleared when the runtime has run its other tasks and polled its sockets.
#[derive(Default)]
struct RuntimeWaiting(AtomicBool);

impl Wake for RuntimeWaiting {
    fn wake(self: Arc<Self>) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Default for TimeSlice {
    fn default() -> Self {
        Self::new(SLICE_DEFAULT)
    }
}

impl TimeSlice {
    pub(crate) fn new(length: Duration) -> Self {
        Self {
            length,
            ends_at_us: AtomicU64::new(0),
            is_runtime_waiting: Arc::default(),
        }
    }

    /// Returns `Pending` if the task has used up its slice, and keeps doing so until the task has yielded.
    pub(crate) fn poll_proceed(&self, now: Duration, cx: &mut Context<'_>) -> Poll<()> {
        if !self.has_ended(now) {
            return Poll::Ready(());
        }

        // Without a budget, the other branches of a `select!` cannot keep the task running either.
        let cost = if self.take_overrun() { BUDGET_MAX } else { 1 };
        for _ in 0..cost {
            ready!(coop::poll_proceed(cx)).made_progress();
        }

        self.begin(now);
        Poll::Ready(())
    }

    /// Returns `true` once for each slice that was used up, for a caller that has its own way to yield.
    pub(crate) fn is_used_up(&self, now: Duration) -> bool {
        if !self.has_ended(now) {
            return false;
        }
        if self.take_overrun() {
            return true;
        }

        self.begin(now);
        false
    }

    fn has_ended(&self, now: Duration) -> bool {
        micros(now) >= self.ends_at_us.load(Ordering::Relaxed)
    }

    fn take_overrun(&self) -> bool {
        self.is_runtime_waiting.0.swap(false, Ordering::Relaxed)
    }

    fn begin(&self, now: Duration) {
        self.ends_at_us
            .store(micros(now + self.length), Ordering::Relaxed);
        self.is_runtime_waiting.0.store(true, Ordering::Relaxed);

        // `yield_now` wakes this after the runtime's next turn, or at once on a thread that runs no other tasks.
        let waker = Waker::from(Arc::clone(&self.is_runtime_waiting));
        let _pending = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker));
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl Client {
    /// Every method that can return without waiting begins with this, or with [`Self::yield_if_busy`].
    pub(crate) fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let now = self.core.env.clock.now();
        self.core.time_slice.poll_proceed(now, cx)
    }

    pub(crate) async fn yield_if_busy(&self) {
        std::future::poll_fn(|cx| self.poll_proceed(cx)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proceeds(slice: &TimeSlice, now_ms: u64) -> bool {
        let cx = &mut Context::from_waker(Waker::noop());
        slice
            .poll_proceed(Duration::from_millis(now_ms), cx)
            .is_ready()
    }

    #[tokio::test]
    async fn only_a_task_that_has_not_yielded_for_a_slice_must_yield() {
        let slice = TimeSlice::default();
        assert!((0..10_000).all(|call| proceeds(&slice, call / 1_000)));
        assert!(!proceeds(&slice, 10));
        assert!(!proceeds(&slice, 10), "polling again is not yielding");

        for now_ms in [10, 1_000, 2_000] {
            tokio::task::yield_now().await;
            assert!(proceeds(&slice, now_ms));
        }
        assert!(!proceeds(&slice, 3_000));
    }
}
