//! The wall clock that this node stamps and judges data by: its own, unless most nodes say otherwise.
//!
//! Invariant: where three or more clocks are known and most of them are right, so is this one, to
//! [`TOLERANCE_MS`]. Other nodes are told the own clock, `env.clock`, and never this one, or all would
//! drift away together.

pub(super) mod age;

use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock;
use parking_lot::Mutex;

use super::PeerFacts;

/// Clocks closer than this count as equal: a few seconds do no harm, and messages take time to arrive.
const TOLERANCE_MS: u64 = 10_000;
/// So many clocks can outvote one.
const MAJORITY_MIN: usize = 3;
/// Between two comparisons.
const INTERVAL: Duration = Duration::from_secs(1);
/// Within this time every reachable node reports its clock again.
const REPORTED_AGAIN_WITHIN: Duration = Duration::from_secs(10);

/// The clock. Its monotonic time is the machine's.
pub(crate) struct ClusterClock {
    own: Arc<dyn Clock>,
    /// Held to copy or to replace it; `None` while no other clock is known.
    median: Mutex<Option<MedianTime>>,
}

/// The median of all known clocks. An even number of clocks has two in the middle, and either may be right.
#[derive(Clone, Copy)]
struct MedianTime {
    /// What the earlier one showed when monotonic time was zero. So a jump of the own clock does not
    /// move it.
    earlier_ms: i64,
    /// The same of the later one.
    later_ms: i64,
    /// How many clocks are known.
    clocks: usize,
}

/// The time that deletions go by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeletionTime {
    /// Monotonic time of the reading.
    pub(crate) read_at: Duration,
    pub(crate) wall_ms: i64,
    /// Enough clocks are known to outvote a wrong one.
    pub(crate) is_of_majority: bool,
}

/// A clock that is not as the others are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockDifference {
    /// How far it is ahead of the one that counts.
    pub(crate) ahead_ms: i64,
    /// Nobody can tell which of the two is wrong.
    pub(crate) is_disputed: bool,
}

/// What the other nodes' clocks say of this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Right,
    Wrong,
    /// Another clock is earlier, and nobody can tell which one is right.
    Disputed,
}

impl ClusterClock {
    pub(crate) fn new(own: Arc<dyn Clock>) -> Self {
        Self {
            own,
            median: Mutex::default(),
        }
    }

    /// Milliseconds since the Unix epoch, as most nodes believe.
    pub(crate) fn wall_ms(&self) -> i64 {
        let own_ms = self.own.wall_ms();
        let Some(median) = *self.median.lock() else {
            return own_ms;
        };
        let now_ms = millis(self.own.now());
        let earlier_ms = median.earlier_ms.saturating_add(now_ms);
        let later_ms = median.later_ms.saturating_add(now_ms);
        unless_close(own_ms, own_ms.max(earlier_ms).min(later_ms))
    }

    /// Takes in how far the clocks of other nodes are ahead of this node's own.
    fn compare(&self, offsets_ms: &[i64]) {
        let median = median_of(offsets_ms).map(|(earlier_ms, later_ms)| {
            let origin_ms = self.own_origin_ms();
            MedianTime {
                earlier_ms: origin_ms.saturating_add(earlier_ms),
                later_ms: origin_ms.saturating_add(later_ms),
                clocks: offsets_ms.len() + 1,
            }
        });
        *self.median.lock() = median;
    }

    /// Compares the clock with those of `peers` again and again, and tells of a wrong one once. Runs until it is
    /// dropped.
    pub(crate) async fn follow(&self, peers: &PeerFacts) {
        let mut comparison = Comparison::begun_by(self);
        loop {
            let offsets_ms = peers.clock_offsets_ms(self.now());
            if let Some(verdict) = comparison.advance(self, &offsets_ms) {
                log_verdict(verdict, &offsets_ms);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Whether another clock is known.
    pub(crate) fn knows_others(&self) -> bool {
        self.median.lock().is_some()
    }

    /// The time that deletions go by: where two clocks are in the middle, the earlier one.
    pub(crate) fn deletion_time(&self) -> DeletionTime {
        let (read_at, own_ms) = (self.own.now(), self.own.wall_ms());
        let median = *self.median.lock();
        let earlier_ms = median.map(|median| median.earlier_ms.saturating_add(millis(read_at)));
        DeletionTime {
            read_at,
            wall_ms: earlier_ms.map_or(own_ms, |earlier_ms| unless_close(own_ms, earlier_ms)),
            is_of_majority: median.is_some_and(|median| median.clocks >= MAJORITY_MIN),
        }
    }

    /// How the own clock differs from the others; `None` while it is right.
    pub(crate) fn difference(&self) -> Option<ClockDifference> {
        let (other_ms, is_disputed) = match self.verdict() {
            Verdict::Right => return None,
            Verdict::Wrong => (self.wall_ms(), false),
            Verdict::Disputed => (self.deletion_time().wall_ms, true),
        };
        Some(ClockDifference {
            ahead_ms: self.own.wall_ms().saturating_sub(other_ms),
            is_disputed,
        })
    }

    fn verdict(&self) -> Verdict {
        let own_ms = self.own.wall_ms();
        let is_off = |other_ms| own_ms.abs_diff(other_ms) >= TOLERANCE_MS;
        if is_off(self.wall_ms()) {
            Verdict::Wrong
        } else if is_off(self.deletion_time().wall_ms) {
            Verdict::Disputed
        } else {
            Verdict::Right
        }
    }

    /// What the own clock would have shown when monotonic time was zero. Changes when it jumps.
    fn own_origin_ms(&self) -> i64 {
        self.own.wall_ms().saturating_sub(millis(self.own.now()))
    }
}

impl Clock for ClusterClock {
    fn now(&self) -> Duration {
        self.own.now()
    }

    fn wall_ms(&self) -> i64 {
        ClusterClock::wall_ms(self)
    }
}

/// What one comparison leaves to the next.
struct Comparison {
    own_origin_ms: i64,
    /// What was heard before is not to be relied on.
    reliable_at: Duration,
    reported: Verdict,
}

impl Comparison {
    fn begun_by(clock: &ClusterClock) -> Self {
        Self {
            own_origin_ms: clock.own_origin_ms(),
            reliable_at: Duration::ZERO,
            reported: Verdict::Right,
        }
    }

    /// Compares this node's clock with the others. Returns the verdict if it differs from the one returned last.
    fn advance(&mut self, clock: &ClusterClock, offsets_ms: &[i64]) -> Option<Verdict> {
        let (now, former_ms) = (clock.now(), self.own_origin_ms);
        self.own_origin_ms = clock.own_origin_ms();
        if former_ms.abs_diff(self.own_origin_ms) >= TOLERANCE_MS {
            // The others were compared with what the own clock showed before it jumped.
            self.reliable_at = now + REPORTED_AGAIN_WITHIN;
        }
        if now >= self.reliable_at {
            clock.compare(offsets_ms);
        }
        let verdict = clock.verdict();
        // Alone this node finds out nothing.
        let is_new = !offsets_ms.is_empty() && verdict != self.reported;
        is_new.then(|| {
            self.reported = verdict;
            verdict
        })
    }
}

fn log_verdict(verdict: Verdict, offsets_ms: &[i64]) {
    match verdict {
        Verdict::Right => tracing::info!("the clock of this node is right again"),
        Verdict::Wrong => tracing::warn!(
            ?offsets_ms,
            "the clock of this node is wrong: the time of most nodes counts here. Set the clock"
        ),
        Verdict::Disputed => tracing::warn!(
            ?offsets_ms,
            "the clocks of the nodes differ, and it is open which one is wrong: deletions go by the \
             earlier time. Set the clocks"
        ),
    }
}

/// The earlier and the later one of the clocks in the middle, relative to the own one, which is
/// counted; `None` when there is no other.
fn median_of(offsets_ms: &[i64]) -> Option<(i64, i64)> {
    let mut all = offsets_ms.to_vec();
    all.push(0);
    all.sort_unstable();
    (all.len() > 1).then(|| (all[(all.len() - 1) / 2], all[all.len() / 2]))
}

fn unless_close(own_ms: i64, other_ms: i64) -> i64 {
    match own_ms.abs_diff(other_ms) < TOLERANCE_MS {
        true => own_ms,
        false => other_ms,
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
