//! The congestion window of a connection's produce requests, which shares saturated disks equally (ADR 45).
//!
//! The queues of partitions, links and journals serve requests in order, so a connection's rate is its bytes in flight
//! divided by the common latency. In each round trip, a window is divided by the congestion and grows by a constant.
//! All windows thus approach the same size, also on different nodes, and the queues stay short. They use the node's
//! average congestion, because a small bias in a connection's own latency would change its window severalfold.
//!
//! Invariants:
//! - Latency alone is no congestion. The journal must also have written enough meanwhile to keep its disk busy.
//! - A window loses at most half of its used size in a round trip, and a single delay causes no pause.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The queues may hold this much work.
const QUEUE_TIME: Duration = Duration::from_millis(250);
/// Replaces `QUEUE_TIME` while most appends are so small that they are written twice. The journal then competes with
/// segment writes for the disk, and holds its share only with large bundles.
const QUEUE_TIME_WRITTEN_TWICE: Duration = Duration::from_secs(2);
/// They may always hold these bytes, and `QUEUE_REQUESTS` requests.
const QUEUE_BYTES: usize = 2 << 20;
const QUEUE_REQUESTS: usize = 2;
/// The window of a new or quiet connection. It is small, because many connections can begin a burst together.
const INITIAL_BYTES: usize = 768 << 10;
/// What a window gains in each round trip.
const GROWTH_BYTES: f64 = 131_072.0;
/// Larger requests pause no longer, because a few of them would leave the disk idle.
const PAUSED_BYTES_MAX: usize = 1 << 20;
/// The limits on the divisor of one round trip.
const CONGESTION_MIN: f64 = 1.0 / 64.0;
const CONGESTION_MAX: f64 = 2.0;
/// The node's congestion is averaged over this many bytes of requests.
const AVERAGED_BYTES: f64 = 4.0 * 1_048_576.0;
/// A request takes at most this multiple of its own congestion, so that slow partitions do not limit much faster ones.
const OWN_CONGESTION_FACTOR: f64 = 8.0;
/// A limited connection may catch up on this much unused time, because timers are coarser than small requests.
const PACE_SLACK: Duration = Duration::from_millis(100);
/// A limited connection is never further ahead than this.
const PACE_DEBT_MAX: Duration = Duration::from_secs(3);

/// The average congestion of a node's latest requests, as the bits of an `f64`.
#[derive(Debug, Default)]
pub(super) struct Congestion(AtomicU64);

impl Congestion {
    /// Adds a request, and returns the new average. One of two concurrent updates may be lost, which is harmless.
    fn update(&self, congestion: f64, size_bytes: usize) -> f64 {
        let weight = (size_bytes as f64 / AVERAGED_BYTES).min(1.0);
        let before = f64::from_bits(self.0.load(Ordering::Relaxed));
        let average = (before + (congestion - before) * weight).max(CONGESTION_MIN);
        self.0.store(average.to_bits(), Ordering::Relaxed);
        average
    }
}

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
    /// Whether the last completed request met congestion.
    is_congested: bool,
    /// A request that exceeds the window is followed by a pause until this time.
    pub(super) resume_at: Duration,
    /// The time by which the limit on the connection's rate has paid for all requests, or zero without a limit.
    paid_at: Duration,
}

/// A request in flight, with the state at its admission.
pub(super) struct Admitted {
    size_bytes: usize,
    window: Window,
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
        self.held_bytes += size_bytes;
        Admitted {
            size_bytes,
            window: *self,
            progress,
        }
    }

    pub(super) fn complete(
        &mut self,
        request: &Admitted,
        now: JournalProgress,
        shared: &Congestion,
    ) {
        let (before, then) = (request.window, request.progress);
        let latency = now.at.saturating_sub(then.at);
        let queued_bytes = now.written_bytes.saturating_sub(then.written_bytes);
        let allowed_bytes = QUEUE_BYTES.max(QUEUE_REQUESTS * request.size_bytes);
        let large_bytes = now
            .large_append_bytes
            .saturating_sub(then.large_append_bytes);
        let allowed_time = match large_bytes >= queued_bytes / 2 {
            true => QUEUE_TIME,
            false => QUEUE_TIME_WRITTEN_TWICE,
        };
        let own = (queued_bytes as f64 / allowed_bytes as f64)
            .min(latency.div_duration_f64(allowed_time))
            .clamp(CONGESTION_MIN, CONGESTION_MAX);
        let congestion = shared
            .update(own, request.size_bytes)
            .min(own * OWN_CONGESTION_FACTOR);
        let is_congested = congestion > 1.0;
        // This covers the requests before and after the completed one. An unused window must not grow without bound.
        let used_bytes = (before.held_bytes + self.held_bytes) as f64;
        let limit_bytes = match is_congested {
            true => used_bytes / congestion,
            false => (2.0 * used_bytes).max(INITIAL_BYTES as f64),
        };
        let size_bytes = (before.size_bytes as f64 / congestion).min(limit_bytes) + GROWTH_BYTES;
        let excess = request.size_bytes.min(PAUSED_BYTES_MAX) as f64 / size_bytes - 1.0;
        let was_congested = std::mem::replace(&mut self.is_congested, is_congested);
        self.resume_at = match was_congested && is_congested && excess > 0.0 {
            true => now.at + latency.mul_f64(excess),
            false => Duration::ZERO,
        };
        self.size_bytes = size_bytes as usize;
        self.held_bytes -= request.size_bytes;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MIB: usize = 1 << 20;
    const TICK: Duration = Duration::from_millis(1);
    const WARM_UP: Duration = Duration::from_secs(30);
    const MEASURED: Duration = Duration::from_secs(60);

    /// The rates in MB/s of connections that share one disk. A load is a request size and a number of requests in flight.
    fn rates(disk_mb_per_s: f64, sync: Duration, loads: &[(usize, usize)]) -> Vec<f64> {
        let mut windows = vec![Window::default(); loads.len()];
        let shared = Congestion::default();
        let mut rates = vec![0.0; loads.len()];
        let (mut queue, mut writing) = (VecDeque::new(), Vec::<(usize, Admitted)>::new());
        let (mut now, mut done) = (JournalProgress::default(), JournalProgress::default());
        while now.at < WARM_UP + MEASURED {
            now.at += TICK;
            for (index, (window, &(bytes, count))) in windows.iter_mut().zip(loads).enumerate() {
                let wants_more = window.held_bytes < bytes * count;
                if wants_more && !window.is_full() && window.resume_at <= now.at {
                    queue.push_back((index, window.admit(bytes, now)));
                }
            }
            if now.at < done.at {
                continue;
            }
            now.written_bytes = done.written_bytes;
            now.large_append_bytes = done.written_bytes;
            for (index, request) in writing.drain(..) {
                windows[index].complete(&request, now, &shared);
                if now.at > WARM_UP {
                    rates[index] += request.size_bytes as f64 / 1e6 / MEASURED.as_secs_f64();
                }
            }
            let mut bytes = 0;
            while bytes < 4 * MIB
                && let Some(next) = queue.pop_front()
            {
                bytes += next.1.size_bytes;
                writing.push(next);
            }
            done.written_bytes += bytes as u64;
            done.at = now.at + sync + Duration::from_secs_f64(bytes as f64 / 1e6 / disk_mb_per_s);
        }
        rates
    }

    #[test]
    fn connections_get_similar_shares_whatever_they_keep_in_flight() {
        let loads = [(MIB, 32), (MIB, 1), (100_000, 64), (100_000, 5)];
        for (disk, copies) in [(10.0, 3), (30.0, 6), (30.0, 20)] {
            let rates = rates(disk, TICK, &loads.repeat(copies));
            let share = disk / rates.len() as f64;
            let similar = share * 0.6..share * 1.6;
            assert!(rates.iter().all(|it| similar.contains(it)), "{rates:.2?}");
            assert!(rates.iter().sum::<f64>() > disk * 0.95, "{rates:.2?}");
        }
    }

    #[test]
    fn the_disk_stays_busy_with_any_size_and_number_of_requests() {
        for bytes in [100_000, MIB, 16 * MIB] {
            for connections in [1, 2, 5, 12] {
                let rates = rates(30.0, TICK, &vec![(bytes, 64); connections]);
                assert!(rates.iter().sum::<f64>() > 28.0, "{bytes}: {rates:.2?}");
            }
        }
    }

    #[test]
    fn latency_alone_does_not_close_a_window() {
        let rates = rates(1000.0, Duration::from_secs(1), &[(100_000, 320)]);
        assert!(rates[0] > 1.0, "{rates:.2?}");
    }

    /// The sizes of windows whose requests always take the given times.
    fn sizes<const N: usize>(latencies_ms: [u64; N]) -> [usize; N] {
        let (mut windows, shared) = ([Window::default(); N], Congestion::default());
        for _ in 0..200 {
            for (window, latency_ms) in windows.iter_mut().zip(latencies_ms) {
                let now = JournalProgress {
                    at: Duration::from_millis(latency_ms),
                    written_bytes: 1 << 30,
                    large_append_bytes: 1 << 30,
                };
                window.held_bytes = window.size_bytes;
                let request = window.admit(100_000, JournalProgress::default());
                window.complete(&request, now, &shared);
                window.size_bytes = window.size_bytes.min(64 * MIB);
            }
        }
        windows.map(|window| window.size_bytes)
    }

    #[test]
    fn windows_stay_similar_if_their_latencies_differ_by_a_little_but_not_by_far() {
        let [quick, slow] = sizes([260, 380]);
        assert!(quick < slow * 5 / 4, "{quick} {slow}");
        let [fast, slow, ..] = sizes([5, 900, 900, 900]);
        assert!(fast > 8 * MIB && slow < MIB, "{fast} {slow}");
    }

    #[test]
    fn entries_that_are_written_twice_may_wait_longer_but_not_without_limit() {
        let size_after = |seconds, large_append_bytes| {
            let (mut window, shared) = (Window::default(), Congestion::default());
            let now = JournalProgress {
                at: Duration::from_secs(seconds),
                written_bytes: 14_000_000,
                large_append_bytes,
            };
            // The first requests only set the node's average.
            for _ in 0..30 {
                window = Window::default();
                let request = window.admit(INITIAL_BYTES, JournalProgress::default());
                window.complete(&request, now, &shared);
            }
            window.size_bytes
        };
        assert!(size_after(1, 13_000_000) < INITIAL_BYTES);
        assert!(size_after(1, 0) > INITIAL_BYTES);
        assert!(size_after(4, 0) < INITIAL_BYTES);
    }

    #[test]
    fn one_long_delay_causes_no_pause() {
        let mut window = Window::default();
        let request = window.admit(MIB, JournalProgress::default());
        let late = JournalProgress {
            at: Duration::from_secs(7 * 86_400),
            written_bytes: 1 << 40,
            large_append_bytes: 1 << 40,
        };
        window.complete(&request, late, &Congestion(CONGESTION_MAX.to_bits().into()));
        assert!(!window.is_full() && window.resume_at <= late.at);
    }
}
