//! A timeout for work that waits for commits, which slow disks extend.
//!
//! Invariant: the extension is read while waiting, because disks can become slow, or recover, after the work has begun.

use std::time::Duration;

use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// How often the extension is read again. The extension changes with the disks' reports, which arrive once a second.
const RECHECK: Duration = Duration::from_millis(250);

/// Waits for `work` for `limit` plus the current `patience`, which is usually a group's
/// [`disk_patience`](crate::RaftGroup::disk_patience).
///
/// # Errors
/// The time has passed.
pub async fn patient_timeout<T>(
    limit: Duration,
    patience: impl Fn() -> Duration,
    mut work: impl Future<Output = T> + Unpin,
) -> Result<T, Elapsed> {
    let (mut wait, mut extended) = (limit, Duration::ZERO);
    loop {
        match timeout(wait, &mut work).await {
            Err(_) if extended < patience() => (wait, extended) = (RECHECK, extended + RECHECK),
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, poll_fn};
    use std::task::Poll;

    use super::*;

    #[tokio::test]
    async fn work_may_outlast_its_limit_only_by_the_patience() {
        for (patience, is_done) in [(Duration::ZERO, false), (RECHECK, true)] {
            let is_late = Cell::new(false);
            let work = poll_fn(|_| {
                if is_late.get() {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            });
            let read = || {
                is_late.set(true);
                patience
            };
            assert_eq!(
                patient_timeout(Duration::ZERO, read, work).await.is_ok(),
                is_done
            );
        }
        let endless = patient_timeout(Duration::ZERO, || RECHECK, pending::<()>());
        assert_eq!(endless.await.ok(), None);
    }
}
