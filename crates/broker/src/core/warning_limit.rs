//! Rate-limits warnings that clients cause, so that a client that fails in a loop cannot flood the log.

use std::time::Duration;

use parking_lot::Mutex;

/// At most `WARNINGS_MAX` warnings are logged in each period. Further ones are only counted.
const PERIOD: Duration = Duration::from_secs(10);
const WARNINGS_MAX: u32 = 5;

/// A rate limiter for one kind of warning.
#[derive(Debug, Default)]
pub struct WarningLimit {
    period: Mutex<Period>,
}

#[derive(Debug, Default)]
struct Period {
    end: Duration,
    warnings: u32,
    left_out: u64,
}

impl WarningLimit {
    /// Decides whether a warning may be logged now. Returns `None` if the warning must be suppressed. Otherwise returns
    /// how many warnings were suppressed since the last logged warning.
    pub fn allow(&self, now: Duration) -> Option<u64> {
        let mut period = self.period.lock();
        if now >= period.end {
            (period.end, period.warnings) = (now + PERIOD, 0);
        }
        if period.warnings == WARNINGS_MAX {
            period.left_out += 1;
            return None;
        }
        period.warnings += 1;
        Some(std::mem::take(&mut period.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_leaves_few_warnings_that_say_how_many_there_were() {
        let pace = WarningLimit::default();
        let at = |ms| pace.allow(Duration::from_millis(ms));
        let said: Vec<u64> = (0..1_000).filter_map(at).collect();
        assert_eq!(said, [0; WARNINGS_MAX as usize]);
        assert_eq!(at(10_000), Some(995));
        assert_eq!(at(10_001), Some(0));
    }
}
