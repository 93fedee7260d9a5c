//! Gives a request to the bucket a deadline, and repeats it after a transient failure.
//!
//! Stores throttle and drop requests in normal operation, and a restore or a sweep needs thousands of them.
//!
//! Invariants:
//! - Every request can be repeated safely, because a name is never used for two contents.
//! - A definite answer, such as a missing object or a wrong key, is returned at once.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use floe_env::BucketError;
use floe_model::Backoff;

use super::request_timeout;

/// The pauses between these attempts add up to between 8 and 17 seconds.
const ATTEMPTS_MAX: u32 = 10;
/// Fewer attempts may run until their deadline, because each of those takes at least 10 seconds.
const TIMEOUTS_MAX: u32 = 6;
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
const UNKNOWN_SIZE_BYTES_MIN: u64 = 256 << 10;
const UNKNOWN_SIZE_BYTES_MAX: u64 = 32 << 20;

/// How much a request transfers, which determines its deadline.
#[derive(Clone, Copy)]
pub(crate) enum Size {
    Bytes(u64),
    /// Most such responses are small, so the deadline starts short and grows with each timeout.
    Unknown,
}

impl Size {
    fn timeout(self, earlier_timeouts: u32) -> Duration {
        let assumed_bytes = UNKNOWN_SIZE_BYTES_MIN << (2 * earlier_timeouts);

        request_timeout(match self {
            Self::Bytes(size_bytes) => size_bytes,
            Self::Unknown => assumed_bytes.min(UNKNOWN_SIZE_BYTES_MAX),
        })
    }
}

/// Sends a request for the object or folder `name` until it has a definite outcome, or returns its last error.
pub(crate) async fn with_retries<T, F: Future<Output = Result<T, BucketError>>>(
    name: &str,
    size: Size,
    send: impl Fn() -> F,
) -> Result<T, BucketError> {
    let mut attempts = 0;
    let mut timeouts = 0;

    loop {
        attempts += 1;
        let error = match tokio::time::timeout(size.timeout(timeouts), send()).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => error,
            Err(_) => {
                timeouts += 1;
                BucketError::TimedOut
            }
        };

        if !error.is_transient() || attempts == ATTEMPTS_MAX || timeouts == TIMEOUTS_MAX {
            return Err(error);
        }

        tracing::debug!(name, attempts, %error, "retrying a request to the bucket");
        tokio::time::sleep(backoff(name, attempts)).await;
    }
}

/// The name provides the jitter, so that requests which were throttled together do not return together.
fn backoff(name: &str, attempts: u32) -> Duration {
    let mut hasher = DefaultHasher::new();
    (name, attempts).hash(&mut hasher);
    let [jitter, ..] = hasher.finish().to_le_bytes();

    let half = Backoff::new(BACKOFF_MIN, BACKOFF_MAX).delay_after(attempts - 1) / 2;
    half + half * u32::from(jitter) / u32::from(u8::MAX)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Counts the attempts of a request that always has this outcome after `latency_s`.
    async fn attempts(latency_s: u64, outcome: Result<(), BucketError>) -> u32 {
        let count = Cell::new(0);
        let send = || async {
            count.set(count.get() + 1);
            tokio::time::sleep(Duration::from_secs(latency_s)).await;
            outcome.clone()
        };

        assert_eq!(with_retries("a", Size::Unknown, send).await, outcome);
        count.get()
    }

    #[tokio::test(start_paused = true)]
    async fn only_transient_failures_are_retried_and_not_forever() {
        let cause = || "cause".to_owned();

        assert_eq!(attempts(0, Err(BucketError::NotFound)).await, 1);
        assert_eq!(attempts(0, Err(BucketError::Refused(cause()))).await, 1);
        assert_eq!(
            attempts(0, Err(BucketError::Failed(cause()))).await,
            ATTEMPTS_MAX
        );
        assert_eq!(
            attempts(3600, Err(BucketError::TimedOut)).await,
            TIMEOUTS_MAX
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_grows_until_a_large_response_fits() {
        assert_eq!(attempts(130, Ok(())).await, 5);
    }
}
