//! Lets hours pass without simulating them.
//!
//! A leap advances the wall clock and the monotonic clock of every host at once, so no node mistakes it for a wrong
//! clock. Pending timers and the times in the history do not advance.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_env::{Clock, SimClock};

/// The usual length of a leap. Replicated state ages by at most this much with one log entry.
pub const HOUR: Duration = Duration::from_secs(3_600);

static SKIPPED_S: AtomicU64 = AtomicU64::new(0);

/// Advances all clocks by the whole seconds of `time`.
pub fn leap(time: Duration) {
    SKIPPED_S.fetch_add(time.as_secs(), Ordering::Relaxed);
}

/// The time that all leaps have skipped.
pub fn skipped() -> Duration {
    Duration::from_secs(SKIPPED_S.load(Ordering::Relaxed))
}

/// The time since the start of the run, including the leaps.
pub fn elapsed() -> Duration {
    crate::book::now() + skipped()
}

/// Makes `inner` follow all later leaps.
pub fn following(inner: Arc<SimClock>) -> Arc<dyn Clock> {
    let before = skipped();
    Arc::new(LeapingClock { inner, before })
}

struct LeapingClock {
    inner: Arc<SimClock>,
    before: Duration,
}

impl Clock for LeapingClock {
    fn now(&self) -> Duration {
        self.inner.now() + (skipped() - self.before)
    }

    fn wall_ms(&self) -> i64 {
        self.inner.wall_ms() + i64::try_from((skipped() - self.before).as_millis()).unwrap_or(0)
    }
}
