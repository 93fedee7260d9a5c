//! How fast this node sends entries that are no longer in memory: to replicas that are new, and to those
//! of nodes that were away.
//!
//! Copies share disk and links with the appends that producers wait for. One second in ten they rest;
//! where appends take much longer in the other nine, the pace halves, else it grows. So the load's own ups
//! and downs do not count, only what the copies add. Invariant: a copy that rests goes on by itself, and
//! the pace never falls below a floor.

use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock;
use parking_lot::Mutex;

const MIB: f64 = (1 << 20) as f64;
/// Bytes a second: at the start, at least and at most.
const PACE_FIRST: f64 = 16.0 * MIB;
const PACE_MIN: f64 = 2.0 * MIB;
const PACE_MAX: f64 = 4096.0 * MIB;
/// A replica that lacks less gets it without a rest: then nobody is in the way for long.
const RUN_BYTES_MIN: u64 = 64 << 20;
/// Copies that pause for so long have ended.
const RUN_ENDS_AFTER: Duration = Duration::from_secs(2);
/// Copies rest for the first part of each period.
const PERIOD: Duration = Duration::from_secs(10);
const REST: Duration = Duration::from_secs(1);
/// Between two judgements.
const JUDGED_EVERY: Duration = Duration::from_secs(20);
/// How much longer the slowest appends may take beside copies.
const SLOWER_MAX: f64 = 1.5;
/// Fewer appends than these say nothing; then nobody waits for them either.
const APPENDS_MIN: u32 = 100;
/// Without copies for so long, appends are not measured.
const IDLE_AFTER: Duration = Duration::from_secs(20);

/// The pace of one node.
pub(crate) struct CopyPace {
    clock: Arc<dyn Clock>,
    /// Held for one look or change.
    state: Mutex<State>,
}

struct State {
    bytes_per_s: f64,
    /// The most that somebody allows, whatever is measured.
    ceiling: Option<f64>,
    /// When the next bytes may be read.
    free_at: Duration,
    last_copy: Option<Duration>,
    /// Bytes copied without a pause.
    run_bytes: u64,
    judged_at: Duration,
    resting: Durations,
    copying: Durations,
}

impl CopyPace {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let now = clock.now();
        Self {
            clock,
            state: Mutex::new(State {
                bytes_per_s: PACE_FIRST,
                ceiling: None,
                free_at: now,
                last_copy: None,
                run_bytes: 0,
                judged_at: now,
                resting: Durations::default(),
                copying: Durations::default(),
            }),
        }
    }

    /// Allows copies at most so many bytes a second, or as many as do no harm.
    pub(crate) fn set_ceiling(&self, bytes_per_s: Option<u64>) {
        self.state.lock().ceiling = bytes_per_s.map(|bytes| bytes.max(1) as f64);
    }

    /// Waits until the next piece of a log may be copied.
    pub(crate) async fn turn(&self) {
        loop {
            let wait = self.state.lock().wait(self.clock.now());
            if wait.is_zero() {
                return;
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// Notes that a piece was read to be sent.
    pub(crate) fn copied(&self, size_bytes: u64) {
        self.state.lock().copied(size_bytes, self.clock.now());
    }

    /// Notes how long an append took whose entries came from memory.
    pub(crate) fn answered(&self, took: Duration) {
        self.state.lock().answered(took, self.clock.now());
    }
}

impl State {
    fn pace(&self) -> f64 {
        self.ceiling
            .map_or(self.bytes_per_s, |ceiling| self.bytes_per_s.min(ceiling))
    }

    fn wait(&self, now: Duration) -> Duration {
        let rest = match self.run_bytes < RUN_BYTES_MIN {
            true => Duration::ZERO,
            false => REST.saturating_sub(in_period(now)),
        };
        self.free_at.saturating_sub(now).max(rest)
    }

    fn copied(&mut self, size_bytes: u64, now: Duration) {
        let takes = Duration::from_secs_f64(size_bytes as f64 / self.pace());
        self.free_at = self.free_at.max(now) + takes;
        let last = self.last_copy.replace(now);
        if last.is_none_or(|last| now >= last + RUN_ENDS_AFTER) {
            self.run_bytes = 0;
        }
        self.run_bytes += size_bytes;
    }

    fn answered(&mut self, took: Duration, now: Duration) {
        let is_copying = self.last_copy.is_some_and(|last| now < last + IDLE_AFTER);
        if !is_copying {
            // Nearly every append ends here.
            if !self.judged_at.is_zero() {
                (self.judged_at, self.resting, self.copying) = Default::default();
            }
            return;
        }
        if self.judged_at.is_zero() {
            self.judged_at = now;
        }
        // The first moments after a rest still have its peace, and the other way round.
        match in_period(now) < REST {
            true => self.resting.add(took),
            false => self.copying.add(took),
        }
        if now >= self.judged_at + JUDGED_EVERY {
            self.judge(now);
        }
    }

    fn judge(&mut self, now: Duration) {
        let (resting, copying) = (
            std::mem::take(&mut self.resting),
            std::mem::take(&mut self.copying),
        );
        self.judged_at = now;
        let factor = match resting.p99().zip(copying.p99()) {
            Some((resting, copying)) if copying > resting * SLOWER_MAX => 0.5,
            Some(_) => 1.25,
            None => 2.0,
        };
        self.bytes_per_s = (self.bytes_per_s * factor).clamp(PACE_MIN, PACE_MAX);
        tracing::debug!(bytes_per_s = self.bytes_per_s, "pace of copies");
    }
}

fn in_period(now: Duration) -> Duration {
    Duration::from_nanos((now.as_nanos() % PERIOD.as_nanos()) as u64)
}

/// Durations by size: each bucket is a tenth wider than the one before.
#[derive(Clone, Debug)]
struct Durations {
    counts: [u32; BUCKETS],
}

const BUCKETS: usize = 160;
const WIDER: f64 = 1.1;
/// Upper end of the first bucket.
const FIRST_S: f64 = 20e-6;

impl Default for Durations {
    fn default() -> Self {
        Self {
            counts: [0; BUCKETS],
        }
    }
}

impl Durations {
    fn add(&mut self, took: Duration) {
        let steps = (took.as_secs_f64() / FIRST_S).max(1.0).ln() / WIDER.ln();
        self.counts[(steps as usize).min(BUCKETS - 1)] += 1;
    }

    /// The 99th percentile in seconds; `None` of too few.
    fn p99(&self) -> Option<f64> {
        let all: u32 = self.counts.iter().sum();
        if all < APPENDS_MIN {
            return None;
        }
        let mut above = all / 100;
        let found = self.counts.iter().rposition(|&count| {
            let is_here = count > above;
            above = above.saturating_sub(count);
            is_here
        });
        Some(FIRST_S * WIDER.powi(found.unwrap_or(0) as i32))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn state() -> State {
        State {
            bytes_per_s: PACE_FIRST,
            ceiling: None,
            free_at: Duration::ZERO,
            last_copy: None,
            run_bytes: 0,
            judged_at: Duration::ZERO,
            resting: Durations::default(),
            copying: Durations::default(),
        }
    }

    /// Copies until the first judgement, beside appends that take as long as is said; answers the pace after it.
    fn pace_after(beside_copies: Duration) -> f64 {
        let mut state = state();
        for at in 0..=21_000_u32 {
            let now = at * MS;
            if at % 1000 == 0 {
                state.copied(1 << 20, now);
            }
            let is_rest = in_period(now) < REST;
            state.answered(if is_rest { 2 * MS } else { beside_copies }, now);
        }
        state.bytes_per_s
    }

    #[test]
    fn the_pace_falls_when_producers_wait_longer_beside_copies_and_grows_else() {
        assert!(pace_after(2 * MS) > PACE_FIRST);
        assert!(pace_after(2 * MS) < 1.5 * PACE_FIRST);
        assert!(pace_after(4 * MS) < PACE_FIRST);
    }

    #[test]
    fn copies_wait_for_what_they_sent_and_for_the_rest() {
        let mut state = state();
        let now = Duration::from_secs(5);
        assert_eq!(state.wait(now), Duration::ZERO);
        state.copied(16 << 20, now);
        assert_eq!(state.wait(now), Duration::from_secs(1));
        assert_eq!(state.wait(Duration::from_millis(10_200)), Duration::ZERO);
        state.copied(48 << 20, Duration::from_secs(6));
        assert_eq!(state.wait(Duration::from_millis(10_200)), 800 * MS);
        state.ceiling = Some(MIB);
        state.copied(2 << 20, Duration::from_secs(21));
        assert_eq!(state.wait(Duration::from_secs(21)), Duration::from_secs(2));
    }

    #[test]
    fn the_99th_percentile_is_where_the_slowest_hundredth_begins() {
        let mut durations = Durations::default();
        (0..99).for_each(|_| durations.add(MS));
        assert_eq!(durations.p99(), None);
        (0..896).for_each(|_| durations.add(MS));
        (0..15).for_each(|_| durations.add(100 * MS));
        let p99 = durations.p99().unwrap();
        assert!((0.08..0.12).contains(&p99), "{p99}");
    }
}
