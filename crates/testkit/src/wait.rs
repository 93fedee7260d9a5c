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
