//! Exponential backoff: the delays between the attempts of an operation that keeps failing.
//!
//! The delays are deterministic. Where many callers could retry at the same moment, they add jitter with their own
//! random numbers, usually with `Rng::equal_jitter`.

use std::time::Duration;

/// A delay that starts at `first` and doubles up to `max`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    delay: Duration,
}

impl Backoff {
    /// Creates a backoff whose current delay is `first`.
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            delay: first,
        }
    }

    /// The current delay.
    #[must_use]
    pub const fn delay(&self) -> Duration {
        self.delay
    }

    /// Doubles the delay, up to the maximum.
    pub fn grow(&mut self) {
        self.delay = self.delay.saturating_mul(2).min(self.max);
    }

    /// Returns the current delay, and doubles it for the next call.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay;
        self.grow();
        delay
    }

    /// Returns to the first delay, usually after a successful attempt.
    pub fn reset(&mut self) {
        self.delay = self.first;
    }

    /// Reduces the current delay to at most `limit`. It grows again from there.
    pub fn shorten_to(&mut self, limit: Duration) {
        self.delay = self.delay.min(limit);
    }

    /// The first delay doubled this many times, up to the maximum. This is for callers that count their own failures.
    #[must_use]
    pub fn delay_after(&self, doublings: u32) -> Duration {
        let factor = 2_u32.saturating_pow(doublings);
        self.first.saturating_mul(factor).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn delays_double_up_to_the_maximum_and_start_again() {
        let mut backoff = Backoff::new(10 * MS, 50 * MS);

        for (doublings, expected_ms) in (0..).zip([10, 20, 40, 50, 50]) {
            assert_eq!(backoff.delay_after(doublings), MS * expected_ms);
            assert_eq!(backoff.next_delay(), MS * expected_ms);
        }
        assert_eq!(backoff.delay_after(u32::MAX), 50 * MS);

        backoff.shorten_to(15 * MS);
        assert_eq!(backoff.next_delay(), 15 * MS);
        assert_eq!(backoff.delay(), 30 * MS);

        backoff.reset();
        assert_eq!(backoff.delay(), 10 * MS);
    }
}
