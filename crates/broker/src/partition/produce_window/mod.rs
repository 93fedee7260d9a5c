//! The congestion window of a connection's produce requests, which shares saturated disks equally (ADR 109).
//!
//! The queues of partitions, links and journals serve requests in order, so a connection's rate is its bytes in flight
//! divided by the common latency. In each round trip, a window is divided by the congestion and grows by a constant.
//! All windows thus approach the same size, also on different nodes, and the queues stay short. They use the node's
//! average congestion, because a small bias in a connection's own latency would change its window severalfold.
//!
//! A client that keeps only a few small requests in flight cannot fill its window, so only a lower latency gives it its
//! share. Its batches cannot pass others that are already in the log. It overtakes them at admission instead: while such a
//! [light connection](LightConnection) exists, heavier ones aim at a shorter queue, and wait in their sockets.
//!
//! Invariants:
//! - Latency alone is no congestion. The journal must also have written enough meanwhile to keep its disk busy.
//! - A window loses at most half of its used size in a round trip, and a single delay causes no pause.
//! - A light connection never enlarges a window, and does not affect those of similar connections.

mod congestion;
mod demand;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub(super) use self::congestion::Congestion;
pub(crate) use self::congestion::LightConnection;
use self::congestion::RoundTrip;
use self::demand::Demand;

/// The window of a new or quiet connection. It is small, because many connections can begin a burst together.
const INITIAL_BYTES: usize = 768 << 10;
/// What a window gains in each round trip.
const GROWTH_BYTES: f64 = 131_072.0;
/// Replaces `GROWTH_BYTES` beside a light connection, because the gains of many windows alone would fill the short queue.
const YIELDING_GROWTH_BYTES: f64 = 32_768.0;
/// A window yields only down to this multiple of a light connection's bytes in flight.
const YIELDING_FLOOR_FACTOR: f64 = 2.0;
/// Larger requests pause no longer, because a few of them would leave the disk idle.
const PAUSED_BYTES_MAX: usize = 1 << 20;
/// A limited connection may catch up on this much unused time, because timers are coarser than small requests.
const PACE_SLACK: Duration = Duration::from_millis(100);
/// A limited connection is never further ahead than this.
const PACE_DEBT_MAX: Duration = Duration::from_secs(3);

/// How much the node's journal had written at some time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct JournalProgress {
    pub(crate) at: Duration,
    pub(crate) written_bytes: u64,
    /// The part of `written_bytes` that was large enough to be written only once.
    pub(crate) large_append_bytes: u64,
}

/// The requests of one connection that are in flight, and how many more it may start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) held_bytes: usize,
    size_bytes: usize,
    /// Whether the last completed request met congestion, or yielded to a light connection.
    is_congested: bool,
    /// A request that exceeds the window is followed by a pause until this time.
    pub(super) resume_at: Duration,
    /// The time by which the limit on the connection's rate has paid for all requests, or zero without a limit.
    paid_at: Duration,
    demand: Demand,
}

/// A request in flight, with the state at its admission.
pub(super) struct Admitted {
    size_bytes: usize,
    held_bytes: usize,
    window_bytes: usize,
    progress: JournalProgress,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            held_bytes: 0,
            size_bytes: INITIAL_BYTES,
            is_congested: false,
            resume_at: Duration::ZERO,
            paid_at: Duration::ZERO,
            demand: Demand::default(),
        }
    }
}

impl Window {
    pub(super) fn is_full(&self) -> bool {
        self.held_bytes >= self.size_bytes
    }

    /// The earliest time for the next request, or zero.
    pub(super) fn next_at(&self) -> Duration {
        self.resume_at.max(self.paid_at)
    }

    /// Counts a request against the limit on the connection's rate, if there is one.
    pub(super) fn pace(&mut self, size_bytes: usize, bytes_per_s: Option<u64>, now: Duration) {
        self.paid_at = bytes_per_s.map_or(Duration::ZERO, |rate| {
            let cost = Duration::from_secs_f64(size_bytes as f64 / rate as f64);
            let from = self.paid_at.max(now.saturating_sub(PACE_SLACK));
            (from + cost).min(now + PACE_DEBT_MAX)
        });
    }

    pub(super) fn admit(&mut self, size_bytes: usize, progress: JournalProgress) -> Admitted {
        self.demand.note(self.held_bytes, progress.at);
        self.held_bytes += size_bytes;

        Admitted {
            size_bytes,
            held_bytes: self.held_bytes,
            window_bytes: self.size_bytes,
            progress,
        }
    }

    pub(super) fn complete(
        &mut self,
        request: &Admitted,
        now: JournalProgress,
        shared: &Congestion,
    ) {
        self.demand.note(self.held_bytes, now.at);
        if let Some(peak_bytes) = self.demand.take_busy_peak() {
            shared.note_busy_connection(peak_bytes);
        }

        let trip = RoundTrip::between(request.progress, now, request.size_bytes);
        let congestion = shared.of_usual_queue(&trip);
        let mut size_bytes = self.divided(request, congestion) + GROWTH_BYTES;
        let mut is_congested = congestion > 1.0;

        if let Some(light) = shared.light_connection() {
            let congestion = shared.of_short_queue(&trip, light);
            let floor_bytes = YIELDING_FLOOR_FACTOR * light.held_bytes as f64;
            let short_bytes = self.divided(request, congestion) + YIELDING_GROWTH_BYTES;
            let yielding_bytes = short_bytes.max(floor_bytes);
            if yielding_bytes < size_bytes {
                size_bytes = yielding_bytes;
                is_congested = true;
            }
        }

        let excess = request.size_bytes.min(PAUSED_BYTES_MAX) as f64 / size_bytes - 1.0;
        let was_congested = std::mem::replace(&mut self.is_congested, is_congested);
        self.resume_at = match was_congested && is_congested && excess > 0.0 {
            true => now.at + trip.latency.mul_f64(excess),
            false => Duration::ZERO,
        };
        self.size_bytes = size_bytes as usize;
        self.held_bytes -= request.size_bytes;
    }

    /// The bytes of the window that admitted `request`, divided by `congestion`.
    fn divided(&self, request: &Admitted, congestion: f64) -> f64 {
        // This covers the requests before and after the completed one. An unused window must not grow without bound.
        let used_bytes = (request.held_bytes + self.held_bytes) as f64;
        let limit_bytes = match congestion > 1.0 {
            true => used_bytes / congestion,
            false => (2.0 * used_bytes).max(INITIAL_BYTES as f64),
        };

        (request.window_bytes as f64 / congestion).min(limit_bytes)
    }
}
