//! Overlaps the closing of a node's Raft groups with that of its storage.
//!
//! Thousands of groups take seconds to end, and one that is waiting for space on a full disk ends only when the storage
//! closes. The storage therefore waits for them only briefly. That loses nothing, because it refuses all later writes.
//!
//! Invariant: success is reported only if the storage has closed without an error and every group has ended.

use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use tokio::time::timeout;

use crate::error::ShutdownError;

/// Runs both closings, and returns whether all groups have ended. The storage begins after at most `patience`. Once it is
/// closed, the wait continues only while `open_groups` falls within each `patience`.
pub(super) async fn close_groups_and_storage(
    mut groups: BoxFuture<'_, ()>,
    open_groups: impl Fn() -> usize,
    storage: BoxFuture<'_, Result<(), ShutdownError>>,
    patience: Duration,
) -> Result<bool, ShutdownError> {
    if timeout(patience, &mut groups).await.is_ok() {
        return storage.await.map(|()| true);
    }

    match select(&mut groups, storage).await {
        Either::Left(((), storage)) => return storage.await.map(|()| true),
        Either::Right((closed, _)) => closed?,
    }

    loop {
        let open_before = open_groups();
        if timeout(patience, &mut groups).await.is_ok() {
            return Ok(true);
        }
        if open_groups() == open_before {
            return Ok(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::time::sleep;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(1);
    /// Three groups end before the storage begins, and seven more while it flushes.
    const GROUP_TIME: Duration = Duration::from_millis(300);
    const FLUSH_TIME: Duration = Duration::from_millis(2100);

    struct Closed {
        outcome: Result<bool, ShutdownError>,
        /// The number of open groups when the storage had flushed.
        open_after_flush: Option<usize>,
    }

    /// Closes `count` groups, of which `stuck` never end, and a storage that returns `flushed`.
    async fn close(count: usize, stuck: usize, flushed: Result<(), ShutdownError>) -> Closed {
        let open = AtomicUsize::new(count);
        let open_groups = || open.load(Ordering::Relaxed);
        let groups = async {
            for _ in stuck..count {
                sleep(GROUP_TIME).await;
                open.fetch_sub(1, Ordering::Relaxed);
            }
            if stuck > 0 {
                std::future::pending::<()>().await;
            }
        };

        let open_after_flush = OnceLock::new();
        let storage = async {
            sleep(FLUSH_TIME).await;
            open_after_flush.set(open.load(Ordering::Relaxed)).unwrap();
            flushed
        };

        let outcome =
            close_groups_and_storage(Box::pin(groups), open_groups, Box::pin(storage), PATIENCE)
                .await;
        Closed {
            outcome,
            open_after_flush: open_after_flush.get().copied(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn groups_may_end_before_during_or_long_after_the_flush() {
        for (count, expected) in [(2, 0), (6, 0), (100, 90)] {
            let closed = close(count, 0, Ok(())).await;
            assert!(closed.outcome.unwrap());
            assert_eq!(closed.open_after_flush, Some(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_group_is_reported_but_does_not_keep_the_storage_open() {
        for count in [1, 100] {
            let closed = close(count, 1, Ok(())).await;
            assert!(!closed.outcome.unwrap());
            assert!(closed.open_after_flush.is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_flush_is_reported_whenever_the_groups_end() {
        for count in [2, 6, 100] {
            let closed = close(count, 0, Err(ShutdownError::DiskHangs)).await;
            assert!(matches!(closed.outcome, Err(ShutdownError::DiskHangs)));
        }
    }
}
