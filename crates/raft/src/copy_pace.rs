//! How fast this node sends entries that are no longer in memory: to replicas that are new, and to those
//! of nodes that were away.
//!
//! Copies share disk and links with the appends that producers wait for. One second in ten they rest;
//! where appends take much longer in the other nine, the pace halves, else it grows. So the load's own ups
//! and downs do not count, only what the copies add. Invariant: pieces leave one at a time, in the order in
//! which they asked, and the pace never falls below a floor.

use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// What a copy sends at once. An append that comes behind a piece waits for it on the link and in the journal.
pub(crate) const PIECE_BYTES: usize = 192 << 10;

const MIB: f64 = (1 << 20) as f64;
/// Bytes a second: at the start, at least and at most.
const PACE_FIRST: f64 = 16.0 * MIB;
const PACE_MIN: f64 = 8.0 * MIB;
const PACE_MAX: f64 = 4096.0 * MIB;
/// A copy shorter than this runs without rests, because it cannot delay appends for long.
const RUN_BYTES_MIN: u64 = 64 << 20;
/// Copies that pause for so long have ended.
const RUN_ENDS_AFTER: Duration = Duration::from_secs(2);
/// Copies rest for the first part of each period.
const PERIOD: Duration = Duration::from_secs(10);
const REST: Duration = Duration::from_secs(1);
/// Time between adjustments of the pace: normally, and when there are hardly any appends.
const JUDGED_EVERY: Duration = Duration::from_secs(20);
const JUDGED_EVERY_ALONE: Duration = Duration::from_secs(3);
/// How much longer the slowest appends may take beside copies. Producers' p99 grows faster than that, and is
/// not to double.
const SLOWER_MAX: f64 = 1.25;
/// No producer notices a delay of less.
const UNNOTICED_S: f64 = 0.000_25;
/// Fewer appends than these say nothing; then nobody waits for them either.
const APPENDS_MIN: u64 = 100;
/// Without copies for so long, appends are not measured, and the next copy begins at the first pace.
const IDLE_AFTER: Duration = Duration::from_secs(20);

/// The pace of one node.
pub(crate) struct CopyPace {
    clock: Arc<dyn Clock>,
    /// Held for one look or change.
    state: Mutex<State>,
    ceiling_change: Notify,
}

struct State {
    bytes_per_s: f64,
    /// The most that somebody allows, whatever is measured.
    ceiling: Option<f64>,
    /// When the next piece may leave; `None` before the first.
    free_at: Option<Duration>,
    /// Bytes copied without a pause.
    run_bytes: u64,
    judged_at: Duration,
    resting: Durations,
    copying: Durations,
}

impl CopyPace {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            state: Mutex::new(State::new(None, clock.now())),
            ceiling_change: Notify::new(),
            clock,
        }
    }

    /// Allows copies at most so many bytes a second, or as many as do no harm.
    pub(crate) fn set_ceiling(&self, bytes_per_s: Option<u64>) {
        let ceiling = bytes_per_s.map(|bytes| bytes.max(1) as f64);
        let mut state = self.state.lock();
        if state.ceiling != ceiling {
            // Turns that were given out under a low ceiling may be days ahead.
            *state = State::new(ceiling, self.clock.now());
            self.ceiling_change.notify_waiters();
        }
    }

    /// Waits until a piece of this size may be sent.
    pub(crate) async fn turn(&self, size_bytes: u64) {
        loop {
            let change = self.ceiling_change.notified();
            let wait = self.state.lock().book(size_bytes, self.clock.now());
            if wait.is_zero() || tokio::time::timeout(wait, change).await.is_err() {
                return;
            }
        }
    }

    /// Notes how long an append took whose entries came from memory.
    pub(crate) fn answered(&self, took: Duration) {
        self.state.lock().answered(took, self.clock.now());
    }
}

impl State {
    fn new(ceiling: Option<f64>, now: Duration) -> Self {
        Self {
            bytes_per_s: PACE_FIRST,
            ceiling,
            free_at: None,
            run_bytes: 0,
            judged_at: now,
            resting: Durations::default(),
            copying: Durations::default(),
        }
    }

    fn pace(&self) -> f64 {
        self.ceiling
            .map_or(self.bytes_per_s, |ceiling| self.bytes_per_s.min(ceiling))
    }

    fn has_paused_for(&self, pause: Duration, now: Duration) -> bool {
        self.free_at.is_none_or(|free_at| now >= free_at + pause)
    }

    /// Gives a piece the next free turn, and returns the time until then.
    fn book(&mut self, size_bytes: u64, now: Duration) -> Duration {
        if self.has_paused_for(IDLE_AFTER, now) {
            *self = Self::new(self.ceiling, now);
        } else if self.has_paused_for(RUN_ENDS_AFTER, now) {
            self.run_bytes = 0;
        }
        let every = match self.copying.count() < APPENDS_MIN {
            true => JUDGED_EVERY_ALONE,
            false => JUDGED_EVERY,
        };
        if now >= self.judged_at + every {
            self.judge(now);
        }
        let mut turn = self.free_at.map_or(now, |free_at| free_at.max(now));
        if self.run_bytes >= RUN_BYTES_MIN {
            turn += REST.saturating_sub(in_period(turn));
        }
        self.free_at = Some(turn + Duration::from_secs_f64(size_bytes as f64 / self.pace()));
        self.run_bytes += size_bytes;
        turn - now
    }

    fn answered(&mut self, took: Duration, now: Duration) {
        if self.has_paused_for(IDLE_AFTER, now) {
            return;
        }
        match in_period(now) < REST {
            true => self.resting.add(took),
            false => self.copying.add(took),
        }
    }

    fn judge(&mut self, now: Duration) {
        let (resting, copying) = (
            std::mem::take(&mut self.resting),
            std::mem::take(&mut self.copying),
        );
        self.judged_at = now;
        let factor = match resting.p98().zip(copying.p98()) {
            Some((resting, copying)) if copying > resting * SLOWER_MAX + UNNOTICED_S => 0.5,
            Some(_) => 1.25,
            None => 2.0,
        };
        self.bytes_per_s = (self.bytes_per_s * factor).clamp(PACE_MIN, PACE_MAX);
        tracing::debug!(bytes_per_s = self.bytes_per_s, "pace of copies");
    }
}

/// What a log has grown by while it is copied. So much is sent without a turn, since the copy of a partition
/// that is written faster than the pace would never end.
#[derive(Default)]
pub(crate) struct LogGrowth {
    log_bytes: Option<u64>,
    credit_bytes: u64,
}

impl LogGrowth {
    /// Whether the next piece needs no turn, now that the log has this size.
    pub(crate) fn covers_piece(&mut self, log_bytes: u64) -> bool {
        let before = self.log_bytes.replace(log_bytes).unwrap_or(log_bytes);
        self.credit_bytes += log_bytes.saturating_sub(before);
        self.credit_bytes >= PIECE_BYTES as u64
    }

    pub(crate) fn spend(&mut self, size_bytes: u64) {
        self.credit_bytes = self.credit_bytes.saturating_sub(size_bytes);
    }
}

fn in_period(now: Duration) -> Duration {
    Duration::from_nanos((now.as_nanos() % PERIOD.as_nanos()) as u64)
}

/// Durations by size: each bucket is a tenth wider than the one before.
#[derive(Clone, Debug)]
struct Durations {
    counts: [u64; BUCKETS],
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

    fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The 98th percentile in seconds; `None` of too few. The 99th would blame the copies for every rare stall of
    /// the machine, since nine of ten fall outside the rest.
    fn p98(&self) -> Option<f64> {
        let all = self.count();
        if all < APPENDS_MIN {
            return None;
        }
        let mut above = all / 50;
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
    use floe_env::{Rng, SimVfs};

    use super::*;
    use crate::binding::sim_log::sim_env;

    const MS: Duration = Duration::from_millis(1);

    fn state() -> State {
        State::new(None, Duration::ZERO)
    }

    /// Copies until the first judgement, beside appends that take as long as is said; answers the pace after it.
    fn pace_after(beside_copies: Duration) -> f64 {
        let mut state = state();
        for at in 0..=21_000_u32 {
            let now = at * MS;
            if at % 1000 == 0 {
                state.book(1 << 20, now);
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
        assert!(pace_after(3 * MS) < PACE_FIRST);
    }

    #[test]
    fn the_pace_doubles_where_nobody_writes_and_begins_anew_after_a_pause() {
        let mut state = state();
        for second in 0..=6 {
            state.book(1 << 20, Duration::from_secs(second));
        }
        assert_eq!(state.bytes_per_s, 4.0 * PACE_FIRST);
        state.book(1 << 20, Duration::from_secs(60));
        assert_eq!(state.bytes_per_s, PACE_FIRST);
    }

    #[test]
    fn pieces_that_ask_at_once_leave_one_by_one_and_not_in_the_rest() {
        let mut state = state();
        let now = Duration::from_secs(5);
        let waits = (0..7).map(|_| state.book(16 << 20, now).as_secs());
        assert_eq!(waits.collect::<Vec<_>>(), [0, 1, 2, 3, 4, 6, 7]);
    }

    #[tokio::test]
    async fn a_copy_goes_on_at_once_when_its_throttle_is_lifted() {
        let disk = SimVfs::new(Rng::from_seed(1), 1 << 20);
        let pace = CopyPace::new(sim_env(&disk).clock);
        pace.set_ceiling(Some(1));
        pace.turn(1 << 20).await;
        let mut turn = std::pin::pin!(pace.turn(1 << 20));
        assert!(futures::poll!(&mut turn).is_pending());
        pace.set_ceiling(Some(1));
        assert!(futures::poll!(&mut turn).is_pending());
        pace.set_ceiling(None);
        assert!(futures::poll!(&mut turn).is_ready());
    }

    #[test]
    fn a_copy_gets_what_its_partition_grows_by_without_a_turn() {
        let piece = PIECE_BYTES as u64;
        let mut growth = LogGrowth::default();
        assert!(!growth.covers_piece(100 * piece));
        assert!(!growth.covers_piece(100 * piece + 1));
        for _ in 0..3 {
            assert!(growth.covers_piece(103 * piece));
            growth.spend(piece);
        }
        assert!(!growth.covers_piece(103 * piece));
        // Retention has removed a segment.
        assert!(!growth.covers_piece(50 * piece));
        assert!(growth.covers_piece(51 * piece));
    }

    #[test]
    fn a_rare_stall_does_not_count_and_frequent_ones_do() {
        let mut durations = Durations::default();
        (0..99).for_each(|_| durations.add(MS));
        assert_eq!(durations.p98(), None);
        (0..871).for_each(|_| durations.add(MS));
        (0..15).for_each(|_| durations.add(100 * MS));
        assert!(durations.p98().unwrap() < 0.0012);
        (0..15).for_each(|_| durations.add(100 * MS));
        let p98 = durations.p98().unwrap();
        assert!((0.08..0.12).contains(&p98), "{p98}");
    }
}
