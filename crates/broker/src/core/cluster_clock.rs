//! The wall clock that a node uses for timestamps, retention and the expiry of tokens.
//!
//! A node with a wrong clock would write wrong timestamps and could delete data too early. This clock
//! therefore follows the node's own clock only while that is close to the median of all nodes' clocks, and
//! otherwise follows the median.
//!
//! Invariants:
//! - If at least three clocks are known and most of them are right, this clock is right within
//!   [`TOLERANCE_MS`].
//! - Nodes report their own clock, `env.clock`, to each other and never this one. Otherwise all nodes could
//!   drift away together.

pub(super) mod age;

use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock;
use parking_lot::Mutex;

use super::PeerFacts;

/// Clocks that differ by less than this count as equal. A few seconds do no harm, and messages take time to
/// arrive.
const TOLERANCE_MS: u64 = 10_000;
/// The minimum number of nodes whose clocks must be known so that a majority can overrule one wrong clock.
const MAJORITY_MIN: usize = 3;
/// The interval between comparisons of the clocks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Within this time every reachable node reports its clock again.
const REPORTED_AGAIN_WITHIN: Duration = Duration::from_secs(10);

/// The cluster's wall clock, together with the machine's monotonic clock.
pub(crate) struct ClusterClock {
    own: Arc<dyn Clock>,
    /// The median of all known clocks; `None` while only this node's clock is known.
    median: Mutex<Option<MedianTime>>,
    /// The last median on which a majority of the known clocks agreed, in the form of [`MedianTime::earlier_ms`].
    agreed_ms: Mutex<Option<i64>>,
}

/// The range in which the true time lies. It is a single instant unless the clocks disagree without a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeBounds {
    pub(crate) earliest_ms: i64,
    pub(crate) latest_ms: i64,
}

/// The median of the wall clocks of all known nodes. With an even number of nodes there are two middle clocks, and
/// either may be right, so both are stored.
#[derive(Clone, Copy)]
struct MedianTime {
    /// The earlier of the two middle clocks, stored as the wall time at which this node's monotonic clock was zero. A
    /// value in this form is unaffected by a jump of this node's wall clock.
    earlier_ms: i64,
    /// The later of the two middle clocks, stored as the wall time at which this node's monotonic clock was zero.
    later_ms: i64,
    /// How many clocks are known.
    clocks: usize,
}

/// A reading of the clock that retention uses to decide what has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeletionTime {
    /// Monotonic time of the reading.
    pub(crate) read_at: Duration,
    pub(crate) wall_ms: i64,
    /// Whether the clocks of enough nodes are known for a majority to overrule one wrong clock.
    pub(crate) is_of_majority: bool,
}

/// How this node's clock differs from those of the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockDifference {
    /// How far this node's clock is ahead of the cluster's time.
    pub(crate) ahead_ms: i64,
    /// True if the nodes' clocks disagree and there is no majority to decide which clock is wrong.
    pub(crate) is_disputed: bool,
}

/// The result of comparing this node's clock with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Right,
    Wrong,
    /// Another clock is earlier, and no majority exists to decide which one is right.
    Disputed,
}

impl ClusterClock {
    pub(crate) fn new(own: Arc<dyn Clock>) -> Self {
        Self {
            own,
            median: Mutex::default(),
            agreed_ms: Mutex::default(),
        }
    }

    /// The cluster's time, in milliseconds since the Unix epoch.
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

    /// Updates the median. `offsets_ms` says how far each other node's clock is ahead of this node's.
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
        if let Some(median) = median
            && median.earlier_ms.abs_diff(median.later_ms) < TOLERANCE_MS
        {
            *self.agreed_ms.lock() = Some(median.later_ms);
        }
    }

    /// The time for decisions about access. Unlike [`Self::wall_ms`], it does not return to a wrong clock when the nodes
    /// that overruled that clock become unreachable.
    pub(crate) fn bounds(&self) -> TimeBounds {
        let (own_ms, now_ms) = (self.own.wall_ms(), millis(self.own.now()));
        let (median, agreed_ms) = (*self.median.lock(), *self.agreed_ms.lock());
        let origins_ms = match (median, agreed_ms) {
            (Some(median), Some(agreed_ms)) => {
                [agreed_ms.clamp(median.earlier_ms, median.later_ms); 2]
            }
            (Some(median), None) => [median.earlier_ms, median.later_ms],
            (None, agreed_ms) => {
                let own_origin_ms = own_ms.saturating_sub(now_ms);
                [own_origin_ms, agreed_ms.unwrap_or(own_origin_ms)]
            }
        };
        let [one_ms, other_ms] =
            origins_ms.map(|origin_ms| unless_close(own_ms, origin_ms.saturating_add(now_ms)));
        TimeBounds {
            earliest_ms: one_ms.min(other_ms),
            latest_ms: one_ms.max(other_ms),
        }
    }

    /// How many clocks the last comparison included, counting this node's.
    pub(crate) fn compared_clocks(&self) -> usize {
        self.median.lock().map_or(1, |median| median.clocks)
    }

    /// Periodically compares this node's clock with those of its peers, and logs each change of the result.
    /// Runs until it is dropped.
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

    /// Whether the clock of any other node is known.
    pub(crate) fn knows_others(&self) -> bool {
        self.median.lock().is_some()
    }

    /// Returns the time that retention uses to decide what has expired. If an even number of nodes gives two median
    /// clocks, the earlier clock is used, so that nothing is deleted too early.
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

    /// How this node's clock differs from the others; `None` if it agrees with them.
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

    /// The time of this node's wall clock when monotonic time was zero. It changes only when the wall clock
    /// jumps.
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

/// The state that is kept between comparisons.
struct Comparison {
    own_origin_ms: i64,
    /// Until this time, the stored differences between the peers' clocks and this node's clock are unreliable, because
    /// they may have been measured before this node's clock jumped.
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

    /// Compares this node's clock with the clocks of its peers. Returns the result only if it differs from the result
    /// that this method last returned.
    fn advance(&mut self, clock: &ClusterClock, offsets_ms: &[i64]) -> Option<Verdict> {
        let (now, former_ms) = (clock.now(), self.own_origin_ms);
        self.own_origin_ms = clock.own_origin_ms();
        if former_ms.abs_diff(self.own_origin_ms) >= TOLERANCE_MS {
            // This node's clock jumped, so the stored differences to the peers' clocks are outdated.
            self.reliable_at = now + REPORTED_AGAIN_WITHIN;
        }
        if now >= self.reliable_at {
            clock.compare(offsets_ms);
        }
        let verdict = clock.verdict();
        // If no peer's clock is known, there is no comparison to report.
        let is_new = !offsets_ms.is_empty() && verdict != self.reported;
        is_new.then(|| {
            self.reported = verdict;
            verdict
        })
    }
}

fn log_verdict(verdict: Verdict, offsets_ms: &[i64]) {
    match verdict {
        Verdict::Right => tracing::info!("this node's clock agrees with the other nodes again"),
        Verdict::Wrong => tracing::warn!(
            ?offsets_ms,
            "this node's clock is wrong, so it uses the time of the majority of nodes; correct the clock"
        ),
        Verdict::Disputed => tracing::warn!(
            ?offsets_ms,
            "the nodes' clocks differ and no majority decides which is right, so retention uses \
             the earlier time; correct the clocks"
        ),
    }
}

/// Returns the two middle values of all nodes' clocks, in milliseconds relative to this node's clock. This node's own
/// clock is included with the value 0. Returns `None` if no peer's clock is known.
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
