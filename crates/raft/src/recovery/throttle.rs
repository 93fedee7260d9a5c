//! Limits the rate of replica recovery on one node, so that producers keep their latency.
//!
//! While no producers write to the node, only an operator's limit applies. Otherwise the throttle compares the commit
//! latency during recovery with a baseline latency, and lowers or raises the rate. The baseline is measured whenever no
//! recovery runs, and a long recovery pauses periodically so that the baseline can be measured again. All nodes pause
//! at the same wall-clock times, because one node's recovery traffic also delays the commits of the other nodes.
//!
//! Invariants:
//! - Chunks of entries pass the throttle in the order in which they started to wait.
//! - The rate never falls below `RATE_MIN`, unless an operator has set a lower limit.

use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::latencies::Latencies;

const MIB: f64 = (1 << 20) as f64;
/// The lowest rate in bytes per second while producers are active. A recovery starts at this rate. Two senders then
/// move 5 GB within 90 seconds, which they did not at 24 MiB/s.
const RATE_MIN: f64 = 36.0 * MIB;
/// The highest rate in bytes per second. The measured throughput normally caps the rate first.
const RATE_MAX: f64 = 4096.0 * MIB;
/// The factor by which recovery may raise the 98th percentile of commit latency.
const SLOWDOWN_MAX: f64 = 2.0;
/// An increase in latency below this many seconds is always tolerated. A commit that is this fast can double from noise
/// alone.
const UNNOTICED_S: f64 = 0.001;
/// The rate is adjusted at most this often. Each rate must last long enough for its effect on the latency to be
/// sampled.
const ADJUSTED_EVERY: Duration = Duration::from_secs(1);
/// The minimum number of commit latencies from which a percentile is computed. If fewer commits occur within
/// [`SAMPLED_FOR_MAX`], the recovery rate doubles.
const SAMPLES_MIN: u32 = 100;
/// The longest wait for those samples, so that a few rare producers do not keep a recovery at its initial rate.
const SAMPLED_FOR_MAX: Duration = Duration::from_secs(3);
/// The baseline (the commit latency without recovery) is recomputed at most this often. Older samples are discarded
/// completely, because even a few samples from an earlier overload would determine the 98th percentile.
const BASELINE_RENEWED_EVERY: Duration = Duration::from_secs(3);
/// If a node has committed no records for this long, the throttle assumes that no producers are active.
const NO_PRODUCERS_AFTER: Duration = Duration::from_secs(2);
/// Recovery pauses for [`PAUSE`] at the start of each period of this length, so that the commit latency without
/// recovery can be measured.
const PERIOD: Duration = Duration::from_secs(10);
/// A twentieth of the period, so measuring costs a recovery 5% of its time.
const PAUSE: Duration = Duration::from_millis(500);
const _: () = assert!(PAUSE.as_millis() < PERIOD.as_millis());
/// If no entries have been sent to a recovering replica for this long, the throttle assumes that the recovery has
/// ended.
const ENDED_AFTER: Duration = Duration::from_secs(5);
/// If a chunk is sent late, the next chunk may be sent earlier by up to this much. Timers that fire late therefore do
/// not lower the rate.
const BURST: Duration = Duration::from_millis(2);

/// The throttle of one node.
pub(crate) struct Throttle {
    clock: Arc<dyn Clock>,
    /// Held by the task whose chunk of entries is next to pass the throttle, so that chunks are sent in order.
    queue: tokio::sync::Mutex<()>,
    /// The lock is held only briefly, and never across an await.
    state: Mutex<State>,
    ceiling_change: Notify,
}

/// The right to send one chunk.
pub(crate) struct Turn<'a> {
    throttle: &'a Throttle,
    _first_in_queue: tokio::sync::MutexGuard<'a, ()>,
}

/// The current time according to the monotonic clock and the wall clock.
#[derive(Clone, Copy)]
struct Moment {
    now: Duration,
    /// The wall-clock time modulo [`PERIOD`].
    in_period: Duration,
}

struct State {
    bytes_per_s: f64,
    /// The operator's limit in bytes per second.
    ceiling: Option<f64>,
    /// The earliest time at which the rate limit allows the next chunk of entries to be sent. `None` if no chunk has
    /// been sent since the limit was last changed.
    free_at: Option<Duration>,
    committed_at: Option<Duration>,
    adjusted_at: Duration,
    /// Bytes sent since the last adjustment.
    sent_bytes: u64,
    /// The 98th percentile of commit latency without recovery.
    baseline_s: Option<f64>,
    /// The commit latencies measured without recovery since `resting_since`. They determine the next `baseline_s`.
    resting: Latencies,
    resting_since: Duration,
    recovering: Latencies,
}

impl Throttle {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            queue: tokio::sync::Mutex::default(),
            state: Mutex::new(State::new()),
            ceiling_change: Notify::new(),
        }
    }

    /// Sets or removes the operator's limit.
    pub(crate) fn set_ceiling(&self, bytes_per_s: Option<u64>) {
        let ceiling = bytes_per_s.map(|bytes| bytes.max(1) as f64);
        let mut state = self.state.lock();
        if state.ceiling != ceiling {
            // Under the old rate limit, the next chunk of entries may have been scheduled days ahead, so clear its send
            // time, `free_at`.
            (state.ceiling, state.free_at) = (ceiling, None);
            self.ceiling_change.notify_waiters();
        }
    }

    /// Whether the operator has set a limit.
    pub(crate) fn has_ceiling(&self) -> bool {
        self.state.lock().ceiling.is_some()
    }

    /// Records the commit latency of one entry of produced records: the time from its proposal to its commit.
    pub(crate) fn committed(&self, latency: Duration) {
        let moment = self.moment();
        self.state.lock().committed(latency, moment);
    }

    pub(super) fn has_producers(&self) -> bool {
        let now = self.clock.now();
        self.state.lock().has_producers(now)
    }

    /// Waits until a chunk may be sent.
    pub(super) async fn turn(&self) -> Turn<'_> {
        let first_in_queue = self.queue.lock().await;
        loop {
            let change = self.ceiling_change.notified();
            let moment = self.moment();
            let wait = self.state.lock().wait(moment);
            if wait.is_zero() || tokio::time::timeout(wait, change).await.is_err() {
                return Turn {
                    throttle: self,
                    _first_in_queue: first_in_queue,
                };
            }
        }
    }

    fn moment(&self) -> Moment {
        let in_period_ms = self.clock.wall_ms().rem_euclid(PERIOD.as_millis() as i64);
        Moment {
            now: self.clock.now(),
            in_period: Duration::from_millis(in_period_ms.unsigned_abs()),
        }
    }
}

impl Turn<'_> {
    /// Records that a chunk of `size_bytes` has passed the throttle, and lets the next waiting chunk take its turn. The
    /// next chunk must wait for as long as sending `size_bytes` takes at the current rate.
    pub(super) fn charge(self, size_bytes: u64) {
        let now = self.throttle.clock.now();
        self.throttle.state.lock().charge(size_bytes, now);
    }
}

impl State {
    fn new() -> Self {
        Self {
            bytes_per_s: RATE_MIN,
            ceiling: None,
            free_at: None,
            committed_at: None,
            adjusted_at: Duration::ZERO,
            sent_bytes: 0,
            baseline_s: None,
            resting: Latencies::default(),
            resting_since: Duration::ZERO,
            recovering: Latencies::default(),
        }
    }

    fn has_producers(&self, now: Duration) -> bool {
        self.committed_at
            .is_some_and(|at| now < at + NO_PRODUCERS_AFTER)
    }

    fn is_recovering(&self, now: Duration) -> bool {
        self.free_at.is_some_and(|at| now < at + ENDED_AFTER)
    }

    /// The time until the next chunk may be sent.
    fn wait(&self, moment: Moment) -> Duration {
        let paid = self.free_at.unwrap_or_default().saturating_sub(moment.now);
        // Recovery pauses periodically so that the commit latency can be measured without it. The first chunk of a
        // recovery ignores this pause, so that a short recovery is not delayed.
        match self.has_producers(moment.now) && self.is_recovering(moment.now) {
            true => paid.max(PAUSE.saturating_sub(moment.in_period)),
            false => paid,
        }
    }

    fn charge(&mut self, size_bytes: u64, now: Duration) {
        if !self.is_recovering(now) {
            self.bytes_per_s = RATE_MIN;
            self.begin_sampling(now);
        }
        self.sent_bytes += size_bytes;
        self.adjust(now);
        let adaptive = match self.has_producers(now) {
            true => self.bytes_per_s,
            false => f64::INFINITY,
        };
        let rate = adaptive.min(self.ceiling.unwrap_or(f64::INFINITY));
        let from = self
            .free_at
            .map_or(now, |at| at.max(now.saturating_sub(BURST)));
        self.free_at = Some(from + Duration::from_secs_f64(size_bytes as f64 / rate));
    }

    fn committed(&mut self, latency: Duration, moment: Moment) {
        self.committed_at = Some(moment.now);
        if self.is_recovering(moment.now) && moment.in_period >= PAUSE {
            self.recovering.add(latency);
            return;
        }
        if self.resting.count() == 0 {
            self.resting_since = moment.now;
        }
        self.resting.add(latency);
        let is_due =
            self.baseline_s.is_none() || moment.now >= self.resting_since + BASELINE_RENEWED_EVERY;
        if is_due && self.resting.count() >= SAMPLES_MIN {
            self.baseline_s = Some(std::mem::take(&mut self.resting).p98_s());
        }
    }

    fn adjust(&mut self, now: Duration) {
        let sampled_for = now.saturating_sub(self.adjusted_at);
        let has_samples = self.recovering.count() >= SAMPLES_MIN;
        if sampled_for < ADJUSTED_EVERY || (!has_samples && sampled_for < SAMPLED_FOR_MAX) {
            return;
        }

        let tolerated_s = self
            .baseline_s
            .map(|p98_s| p98_s * SLOWDOWN_MAX + UNNOTICED_S);
        // With few commits, there is little to protect, so the rate doubles. Otherwise it moves by a quarter. A
        // decrease and an increase together lower it slightly, which favors the producers.
        let factor = match tolerated_s {
            _ if !has_samples => 2.0,
            None => 1.0,
            Some(tolerated_s) if self.recovering.p98_s() > tolerated_s => 0.75,
            Some(_) => 1.25,
        };

        // Cap the rate at twice the measured throughput. A higher rate would take too long to reduce.
        let reached = self.sent_bytes as f64 / sampled_for.as_secs_f64();
        let rate = (self.bytes_per_s * factor).min(2.0 * reached);
        self.bytes_per_s = rate.clamp(RATE_MIN, RATE_MAX);

        tracing::debug!(
            bytes_per_s = self.bytes_per_s,
            reached,
            baseline_p98_s = self.baseline_s,
            p98_s = self.recovering.p98_s(),
            "recovery rate adjusted"
        );
        self.begin_sampling(now);
    }

    fn begin_sampling(&mut self, now: Duration) {
        (self.adjusted_at, self.sent_bytes) = (now, 0);
        self.recovering = Latencies::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn at(ms: u32) -> Moment {
        Moment {
            now: ms * MS,
            in_period: (ms % 10_000) * MS,
        }
    }

    /// Recovers for 30 s beside one commit per millisecond, which takes `latency_ms(rate)` while chunks are
    /// being sent and 2 ms otherwise. Returns the final rate in MiB/s.
    fn settled_rate(latency_ms: impl Fn(f64) -> u32) -> f64 {
        let mut state = State::new();
        (0..1000).for_each(|ms| state.committed(2 * MS, at(ms)));
        for ms in 1000..31_000 {
            while state.wait(at(ms)).is_zero() {
                state.charge(1 << 20, at(ms).now);
            }
            let latency_ms = match at(ms).in_period < PAUSE {
                true => 2,
                false => latency_ms(state.bytes_per_s / MIB),
            };
            state.committed(latency_ms * MS, at(ms));
        }
        state.bytes_per_s / MIB
    }

    #[test]
    fn the_rate_settles_where_commit_latency_begins_to_suffer() {
        assert!(settled_rate(|_| 3) > 1000.0);
        let rate = settled_rate(|rate| if rate > 100.0 { 20 } else { 3 });
        assert!((70.0..130.0).contains(&rate), "{rate}");
        assert_eq!(settled_rate(|_| 20), RATE_MIN / MIB);
    }

    #[test]
    fn the_baseline_forgets_an_earlier_overload() {
        let mut state = State::new();
        (0..10_000).for_each(|ms| state.committed(100 * MS, at(ms)));
        (1000..1700).for_each(|step| state.committed(2 * MS, at(10 * step)));
        assert!(state.baseline_s < Some(0.003), "{:?}", state.baseline_s);
    }

    #[test]
    fn a_node_without_producers_is_limited_only_by_the_ceiling() {
        let mut state = State::new();
        state.charge(1 << 30, at(0).now);
        assert_eq!(state.wait(at(0)), Duration::ZERO);
        state.ceiling = Some(MIB);
        state.charge(3 << 20, at(0).now);
        assert_eq!(state.wait(at(0)), Duration::from_secs(3));
    }

    #[test]
    fn recovery_pauses_at_the_start_of_each_period_beside_producers() {
        let mut state = State::new();
        state.committed(MS, at(9_900));
        state.charge(1, at(9_900).now);
        assert_eq!(state.wait(at(9_990)), Duration::ZERO);
        assert_eq!(state.wait(at(10_000)), PAUSE);
    }
}
