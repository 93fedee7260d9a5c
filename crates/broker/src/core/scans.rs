//! Keeps work that visits every partition from delaying the heartbeats and the requests of clients (ADR 42).
//!
//! A task divides such work into [`Slices`]. Synchronous code runs on the node's thread for scans instead.
//!
//! Invariants:
//! - Work that fits in one slice never yields.
//! - A caller receives only the result of a scan that began after its call.

use std::sync::{Arc, OnceLock, Weak};

use floe_env::Spawn;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Core;
use crate::error::Error;

/// A visit takes a few microseconds at most, so a slice takes a few milliseconds. Smaller slices would prolong the work on
/// a busy node, where each one waits for all other tasks.
pub(super) const SLICE_VISITS: usize = 1024;

/// Lets other tasks run between the slices of a long loop.
#[derive(Default)]
pub(crate) struct Slices {
    visits: usize,
}

impl Slices {
    /// Announces the next `count` visits, and yields first if the current slice is full.
    pub(crate) async fn visit(&mut self, count: usize) {
        if self.visits >= SLICE_VISITS {
            self.visits = 0;
            tokio::task::yield_now().await;
        }
        self.visits += count;
    }
}

/// Limits how many scans run at the same time.
pub(super) struct Scans {
    /// The threads for file work could all be waiting for a hanging disk, which is when metrics and findings matter most.
    thread: Spawn,
    /// Held by the scan in progress, so that abandoned ones do not pile up on the thread.
    turn: Arc<tokio::sync::Mutex<()>>,
    listings: Semaphore,
}

impl Scans {
    pub(super) fn new(spawn: &Spawn) -> Self {
        Self {
            thread: spawn.clone().with_blocking_threads("floe-scan", 1),
            turn: Arc::default(),
            listings: Semaphore::new(spawn.cores()),
        }
    }
}

impl Core {
    /// Runs `work` on the thread for scans.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub(crate) async fn scan<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let turn = Arc::clone(&self.scans.turn).lock_owned().await;
        let core = Arc::clone(self);

        let scan = self.scans.thread.blocking(move || {
            let _turn = turn;
            work(&core)
        });
        scan.await.map_err(|_| Error::ShuttingDown)
    }

    /// Waits for a turn to build a response in slices. Without turns, every client could have a large one in memory.
    pub(crate) async fn listing_turn(&self) -> SemaphorePermit<'_> {
        let permit = self.scans.listings.acquire().await;
        permit.expect("the semaphore is never closed")
    }
}

/// A scan that serves all callers who are waiting when it begins. Its result is freed with the last of them.
pub(crate) struct SharedScan<T> {
    work: fn(&Core) -> T,
    /// The place for the result of the scan that has not begun yet.
    next: Arc<Mutex<Weak<OnceLock<T>>>>,
}

impl<T: Clone + Send + Sync + 'static> SharedScan<T> {
    pub(crate) fn new(work: fn(&Core) -> T) -> Self {
        Self {
            work,
            next: Arc::default(),
        }
    }

    /// Returns the result of the next scan.
    ///
    /// # Errors
    /// The runtime is shutting down.
    pub(crate) async fn run(&self, core: &Arc<Core>) -> Result<T, Error> {
        let result = self.join_next();
        let next = Arc::clone(&self.next);
        let work = self.work;

        let scan = core.scan(move |core| {
            let shared = result.get_or_init(|| {
                *next.lock() = Weak::new();
                work(core)
            });
            shared.clone()
        });
        scan.await
    }

    fn join_next(&self) -> Arc<OnceLock<T>> {
        let mut next = self.next.lock();
        let result = next.upgrade().unwrap_or_default();
        *next = Arc::downgrade(&result);
        result
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_loop_yields_only_between_full_slices() {
        for (visits, expected) in [(SLICE_VISITS, 0), (SLICE_VISITS + 1, 1), (30_000, 29)] {
            let mut work = Box::pin(async move {
                let mut slices = Slices::default();
                for _ in 0..visits {
                    slices.visit(1).await;
                }
            });

            let mut yields = 0;
            while work.as_mut().now_or_never().is_none() {
                yields += 1;
            }
            assert_eq!(yields, expected);
        }
    }
}
