//! Polls a condition, so that tests wait for a state instead of sleeping for a fixed time.

use std::time::Duration;

const DEFAULT_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until `condition` is true.
///
/// # Panics
/// If that takes longer than 30 seconds. The panic message includes `what`.
pub async fn eventually(what: &str, condition: impl AsyncFnMut() -> bool) {
    eventually_within(DEFAULT_LIMIT, what, condition).await;
}

/// Waits until `condition` is true. `limit` is in Tokio's time, which is virtual when paused.
///
/// # Panics
/// If that takes longer than `limit`, even if a call of `condition` is still pending.
pub async fn eventually_within(
    limit: Duration,
    what: &str,
    mut condition: impl AsyncFnMut() -> bool,
) {
    let polling = async {
        while !condition().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let outcome = tokio::time::timeout(limit, polling).await;
    assert!(outcome.is_ok(), "timed out after {limit:?}: {what}");
}

/// Waits until `find` returns a value.
///
/// # Panics
/// If that takes longer than 30 seconds.
pub async fn until<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let polling = async {
        loop {
            if let Some(found) = find() {
                return found;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let outcome = tokio::time::timeout(DEFAULT_LIMIT, polling).await;
    outcome.unwrap_or_else(|_| panic!("timed out after {DEFAULT_LIMIT:?}: {what}"))
}

/// Blocks until `condition` is true. It is for tests that watch other processes and have no runtime.
///
/// # Panics
/// If that takes longer than a minute, or if it is called inside a runtime.
pub fn eventually_blocking(what: &str, mut condition: impl FnMut() -> bool) {
    block_until(what, &mut condition);
}

fn block_until(what: &str, condition: &mut dyn FnMut() -> bool) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let waiting = eventually_within(2 * DEFAULT_LIMIT, what, async || condition());
    runtime.expect("a runtime").block_on(waiting);
}
