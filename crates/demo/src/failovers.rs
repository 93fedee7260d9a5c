//! Detects failovers, whatever caused them, and measures the produce latency that they cause.
//!
//! A failover is detected by polling the partition leaders, so it is noticed with a delay. This module therefore
//! keeps the produce latencies of the last few seconds, so that a failover can be measured from its real start.

use std::collections::VecDeque;
use std::time::Duration;

use crate::fleet::SLICE;
use crate::nodes::NODES;

/// How long produce latencies are kept. This period is longer than the delay with which a failover is detected.
const KEPT: Duration = Duration::from_secs(3);
/// The metadata can name a failed node as leader for up to this long.
const BELIEVED: Duration = Duration::from_secs(1);

/// The number of partitions that each node led at the last poll.
#[derive(Default)]
pub(crate) struct Leaders {
    counts: [u32; NODES],
    looked_at: Duration,
}

impl Leaders {
    /// Records how many partitions each node leads. If a node has lost all its leaderships, returns that node's id
    /// and the earliest time at which the node may have failed.
    pub(crate) fn look(&mut self, counts: [u32; NODES], now: Duration) -> Option<(u32, Duration)> {
        // A response without any leader comes from a node that has no metadata yet.
        if counts.iter().all(|&count| count == 0) {
            return None;
        }
        let before = std::mem::replace(&mut self.counts, counts);
        let looked_at = std::mem::replace(&mut self.looked_at, now);
        let mut pairs = (1..).zip(before.into_iter().zip(counts));
        let failed = pairs.find(|(_, (before, now))| *before > 0 && *now == 0);
        failed.map(|(node, _)| (node, looked_at.saturating_sub(BELIEVED)))
    }
}

/// How long positions waited for their acknowledgements.
#[derive(Default)]
pub(crate) struct Waits {
    /// The send time and produce latency of each record (a courier's position) from the last few seconds.
    recent: VecDeque<(Duration, Duration)>,
    failed_at: Option<Duration>,
    last: Duration,
    longest: Duration,
}

impl Waits {
    /// Notes that a record sent at `sent_at` was acknowledged. `failed_at` is the start of the last failover.
    pub(crate) fn acknowledged(
        &mut self,
        sent_at: Duration,
        now: Duration,
        failed_at: Option<Duration>,
    ) {
        while self.recent.front().is_some_and(|(at, _)| *at + KEPT < now) {
            self.recent.pop_front();
        }
        let waited = now.saturating_sub(sent_at);
        self.recent.push_back((sent_at, waited));
        let Some(begun) = failed_at else { return };
        // The records of each `SLICE` interval are sent together, so a failover that begins within the interval
        // delays all of them.
        let is_hit = |at: Duration| at + SLICE >= begun;
        if self.failed_at != failed_at {
            self.failed_at = failed_at;
            let hit = self.recent.iter().filter(|(at, _)| is_hit(*at));
            self.last = hit.map(|(_, waited)| *waited).max().unwrap_or_default();
        } else if is_hit(sent_at) {
            self.last = self.last.max(waited);
        }
        self.longest = self.longest.max(self.last);
    }

    /// The highest latency since the last failover began, in milliseconds. It is 0 before the first failover.
    pub(crate) fn last_ms(&self) -> u64 {
        millis(self.last)
    }

    /// The longest of all failovers, milliseconds.
    pub(crate) fn longest_ms(&self) -> u64 {
        millis(self.longest)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_node_that_loses_all_its_partitions_has_failed_and_one_that_gives_some_back_has_not() {
        let mut leaders = Leaders::default();
        assert_eq!(leaders.look([4, 4, 4], ms(1_100)), None);
        assert_eq!(leaders.look([0, 0, 0], ms(1_200)), None, "nobody knows");
        assert_eq!(leaders.look([6, 0, 6], ms(1_300)), Some((2, ms(100))));
        assert_eq!(leaders.look([4, 4, 4], ms(1_400)), None);
    }

    #[test]
    fn a_failover_noticed_late_counts_the_waits_since_it_began() {
        let mut waits = Waits::default();
        waits.acknowledged(ms(0), ms(900), None);
        waits.acknowledged(ms(1_000), ms(1_400), None);
        waits.acknowledged(ms(1_500), ms(1_501), Some(ms(1_000)));
        assert_eq!((waits.last_ms(), waits.longest_ms()), (400, 400));
        waits.acknowledged(ms(9_000), ms(9_200), Some(ms(9_000)));
        assert_eq!((waits.last_ms(), waits.longest_ms()), (200, 400));
    }
}
