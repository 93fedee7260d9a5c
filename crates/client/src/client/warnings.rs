//! Limits the warnings that retries, or many calls, would repeat for as long as their cause lasts.
//!
//! Invariant: the memory is bounded, because each kind of warning is a literal in the code.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

/// Enough to name several affected partitions or groups, and few enough that a day's outage logs only megabytes.
const LINES_PER_WINDOW: u64 = 5;
const WINDOW: Duration = Duration::from_secs(60);

/// Logs a warning with these fields, unless the client has logged the same message too often.
macro_rules! warn_limited {
    ($client:expr, $message:literal, $($fields:tt)+) => {{
        let core = &$client.core;
        if let Some(suppressed) = core.warnings.admit($message, core.env.clock.now()) {
            let suppressed = (suppressed > 0).then_some(suppressed);
            tracing::warn!($($fields)+, suppressed, $message);
        }
    }};
}
pub(crate) use warn_limited;

#[derive(Default)]
pub(crate) struct WarningLimits(Mutex<BTreeMap<&'static str, Window>>);

#[derive(Default)]
struct Window {
    ends_at: Duration,
    warnings: u64,
}

impl WarningLimits {
    /// If `message` may be logged, returns how often it was suppressed since its last line.
    pub(crate) fn admit(&self, message: &'static str, now: Duration) -> Option<u64> {
        let mut windows = self.0.lock();
        let window = windows.entry(message).or_default();

        let mut suppressed = 0;
        if now >= window.ends_at {
            suppressed = window.warnings.saturating_sub(LINES_PER_WINDOW);
            window.ends_at = now + WINDOW;
            window.warnings = 0;
        }

        window.warnings += 1;
        (window.warnings <= LINES_PER_WINDOW).then_some(suppressed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_warning_is_counted_and_hides_no_other() {
        let limits = WarningLimits::default();
        let logged = (0..1_000).filter_map(|_| limits.admit("one", Duration::ZERO));
        assert_eq!(Vec::from_iter(logged), [0; 5]);

        assert_eq!(limits.admit("another", Duration::ZERO), Some(0));
        assert_eq!(limits.admit("one", WINDOW), Some(995));
        assert_eq!(limits.0.lock().len(), 2);
    }
}
