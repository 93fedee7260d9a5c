//! Accounts for the memory that each connection's produce requests hold until their batches have an outcome.
//!
//! A connection is not read while its request waits for memory, so TCP slows the producer down and nothing is refused.
//!
//! Invariants:
//! - The admitted requests of all connections fit the node's budget. Each connection has at most one more.
//! - A connection that holds more than is still free waits for its own requests first. So the connections of a slow
//!   partition cannot take all of the memory, and others are not held up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use floe_env::Clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit};

use super::produce_window::{Admitted, Congestion, JournalProgress, Window};

/// A request waits for its connection's window for at most this part of its timeout.
const WINDOW_WAIT_DIVISOR: u32 = 3;
/// A pause is shorter, because the pauses of pipelined requests add up while their timeouts run.
const PAUSE_DIVISOR: u32 = 10;

/// What the windows of a node's connections know about its load.
pub(crate) struct NodeLoad {
    progress: Box<dyn Fn() -> JournalProgress + Send + Sync>,
    pub(crate) congestion: Congestion,
    /// The rate of each connection while lagging replicas catch up, or zero.
    connection_bytes_per_s: AtomicU64,
}

impl NodeLoad {
    /// `progress` reads the current progress of the node's journal.
    pub(crate) fn new(progress: impl Fn() -> JournalProgress + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            progress: Box::new(progress),
            congestion: Congestion::default(),
            connection_bytes_per_s: AtomicU64::default(),
        })
    }

    /// Sets or removes the limit on each connection's rate.
    pub(crate) fn limit_connections(&self, bytes_per_s: Option<u64>) {
        self.connection_bytes_per_s
            .store(bytes_per_s.unwrap_or(0), Ordering::Relaxed);
    }

    /// The limit on each connection, in bytes per second.
    pub(crate) fn connection_limit(&self) -> Option<u64> {
        Some(self.connection_bytes_per_s.load(Ordering::Relaxed)).filter(|&rate| rate > 0)
    }
}

/// The produce requests of one connection that are in the node's memory.
#[derive(Debug, Default)]
pub struct ProducerAccount {
    window: Mutex<Window>,
    released: Notify,
    resends_in_order: AtomicBool,
}

/// The memory that one produce request has reserved from the node's budget. Dropping this value releases the memory.
pub(crate) struct ProduceMemory {
    // This field must be dropped before `charge`. Dropping `charge` wakes the connection, which must then find the
    // memory already released.
    _permit: OwnedSemaphorePermit,
    /// The reservations for batches that have grown since they arrived.
    growth: Mutex<Vec<OwnedSemaphorePermit>>,
    charge: Charge,
}

struct Charge {
    account: Arc<ProducerAccount>,
    request: Admitted,
    load: Arc<NodeLoad>,
}

impl Drop for Charge {
    fn drop(&mut self) {
        let (account, now) = (&self.account, (self.load.progress)());
        account
            .window
            .lock()
            .complete(&self.request, now, &self.load.congestion);
        account.released.notify_one();
    }
}

impl ProduceMemory {
    /// Keeps a further reservation until the request's memory is released.
    pub(crate) fn hold(&self, permit: OwnedSemaphorePermit) {
        self.growth.lock().push(permit);
    }

    /// See [`ProducerAccount::set_resends_in_order`].
    pub(super) fn client_resends_in_order(&self) -> bool {
        self.charge.account.resends_in_order.load(Ordering::Relaxed)
    }
}

impl ProducerAccount {
    /// Declares whether the client never resends a batch while an earlier one is outstanding elsewhere (ADR 11).
    pub fn set_resends_in_order(&self, in_order: bool) {
        self.resends_in_order.store(in_order, Ordering::Relaxed);
    }

    fn window(&self) -> Window {
        *self.window.lock()
    }

    /// Waits until the connection's window allows another request, but only for a part of its `timeout`.
    pub(crate) async fn wait_for_window(&self, clock: &dyn Clock, timeout: Duration) {
        let window = self.window();
        if !window.is_full() && window.next_at().is_zero() {
            return;
        }
        let opening = async {
            while self.window().is_full() {
                self.released.notified().await;
            }
            if let Some(pause) = self.window().next_at().checked_sub(clock.now()) {
                tokio::time::sleep(pause.min(timeout / PAUSE_DIVISOR)).await;
            }
        };
        // The window only orders connections. It must not fail a request, or let a stuck partition block the others.
        drop(Box::pin(tokio::time::timeout(timeout / WINDOW_WAIT_DIVISOR, opening)).await);
    }

    /// Waits until the produce requests of this connection hold at most as much memory as is still free for other
    /// connections.
    pub(crate) async fn wait_for_own_requests(&self, free_bytes: impl Fn() -> usize) {
        while self.window().held_bytes > free_bytes() {
            self.released.notified().await;
        }
    }

    /// Counts a request's share of the node's budget as held by this connection.
    pub(crate) fn charge(
        self: &Arc<Self>,
        permit: OwnedSemaphorePermit,
        size_bytes: usize,
        load: Arc<NodeLoad>,
    ) -> ProduceMemory {
        let now = (load.progress)();
        let mut window = self.window.lock();
        window.pace(size_bytes, load.connection_limit(), now.at);
        let request = window.admit(size_bytes, now);
        ProduceMemory {
            _permit: permit,
            growth: Mutex::default(),
            charge: Charge {
                account: Arc::clone(self),
                request,
                load,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_window_delays_a_request_until_it_opens_but_only_for_a_part_of_its_timeout() {
        let (clock, second) = (floe_env::SimClock::new(0), Duration::from_secs(1));
        let account = Arc::new(ProducerAccount::default());
        let waited = async || {
            let begun = clock.now();
            account.wait_for_window(&clock, 30 * second).await;
            clock.now() - begun
        };
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned();
        let stuck =
            permit.map(|it| account.charge(it, 8 << 20, NodeLoad::new(JournalProgress::default)));
        assert_eq!(waited().await, 10 * second);
        drop(stuck);
        assert_eq!(waited().await, Duration::ZERO);
        for (pause_s, expected_s) in [(1, 1), (8, 3)] {
            account.window.lock().resume_at = clock.now() + pause_s * second;
            assert_eq!(waited().await, expected_s * second);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_gives_large_and_small_requests_the_same_rate_until_it_is_removed() {
        let clock = Arc::new(floe_env::SimClock::new(0));
        let reader = Arc::clone(&clock);
        let load = NodeLoad::new(move || JournalProgress {
            at: reader.now(),
            ..JournalProgress::default()
        });
        for (size_bytes, limit) in [
            (500_000, Some(1_000_000)),
            (100, Some(1_000_000)),
            (100, None),
        ] {
            load.limit_connections(limit);
            let (account, begun) = (Arc::new(ProducerAccount::default()), clock.now());
            for _ in 0..10_000_000 / size_bytes {
                account
                    .wait_for_window(&*clock, Duration::from_secs(30))
                    .await;
                let permit = Arc::new(Semaphore::new(1)).try_acquire_owned();
                drop(permit.map(|it| account.charge(it, size_bytes, Arc::clone(&load))));
            }
            let took_s = (clock.now() - begun).as_secs_f64();
            let expected_s = if limit.is_some() { 9.0..10.1 } else { 0.0..0.1 };
            assert!(
                expected_s.contains(&took_s),
                "{size_bytes} {limit:?}: {took_s}"
            );
        }
    }

    #[tokio::test]
    async fn a_connection_whose_requests_are_stuck_leaves_memory_to_others() {
        let budget = Arc::new(Semaphore::new(64));
        let free_bytes = || budget.available_permits();
        let take = |account: &Arc<ProducerAccount>| {
            account.wait_for_own_requests(free_bytes).now_or_never()?;
            let permit = Arc::clone(&budget).try_acquire_owned().ok()?;
            Some(account.charge(permit, 1, NodeLoad::new(JournalProgress::default)))
        };
        let [stuck, other] = [(); 2].map(|()| Arc::new(ProducerAccount::default()));
        let mut held: Vec<_> = std::iter::from_fn(|| take(&stuck)).collect();
        assert_eq!(held.len(), 33);
        assert!(take(&other).is_some());

        let mut next = std::pin::pin!(stuck.wait_for_own_requests(free_bytes));
        assert!(futures::poll!(&mut next).is_pending());
        held.pop();
        assert!(futures::poll!(&mut next).is_ready());
    }
}
