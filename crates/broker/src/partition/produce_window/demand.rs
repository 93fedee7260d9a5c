//! Finds out whether a connection is *busy*: it waits for responses nearly all the time, so the latency may limit its rate.

use std::time::Duration;

/// A connection is judged over at least this time.
const PERIOD: Duration = Duration::from_secs(1);
/// A busy connection has no request in flight for at most this part of a period, in which its client reacts to responses.
const IDLE_DIVISOR: u32 = 4;

/// What a connection has had in flight during the current period.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Demand {
    noted_at: Duration,
    elapsed: Duration,
    idle: Duration,
    peak_bytes: usize,
}

impl Demand {
    /// Records that `held_bytes` have been in flight since the last call.
    pub(super) fn note(&mut self, held_bytes: usize, now: Duration) {
        let span = now.saturating_sub(self.noted_at);
        self.noted_at += span;
        self.elapsed += span;

        self.peak_bytes = self.peak_bytes.max(held_bytes);
        if held_bytes == 0 {
            self.idle += span;
        }
    }

    /// Ends the period if it is over. If the connection was busy in it, returns the most bytes that were in flight.
    pub(super) fn take_busy_peak(&mut self) -> Option<usize> {
        if self.elapsed < PERIOD {
            return None;
        }

        let period = std::mem::take(self);
        self.noted_at = period.noted_at;
        (period.idle <= period.elapsed / IDLE_DIVISOR).then_some(period.peak_bytes)
    }
}
