//! Decides how long a leader delays an append that carries only a new commit position.
//!
//! Such an append costs leader and follower nearly as much as one with entries. If a partition is
//! written steadily, its next entry comes soon and can carry the commit position.
//!
//! Invariant: the delay never exceeds [`STEADY_WAIT_MAX`] plus one [`PERIOD`].

use std::time::Duration;

/// Appends that carry only a new commit position are delayed until a multiple of this period, so that all Raft groups
/// send them at the same time.
const PERIOD: Duration = Duration::from_millis(200);
/// A partition counts as steadily written if its entries are less than this far apart. This also bounds how long a
/// follower waits to learn of a commit.
const STEADY_WAIT_MAX: Duration = Duration::from_secs(2);

/// Tracks the intervals at which entries are sent to one follower.
#[derive(Default)]
pub(super) struct CommitDelay {
    sent_at: Option<Duration>,
    /// The longest recent interval between entries, or zero after a long idle period.
    gap: Duration,
}

impl CommitDelay {
    pub(super) fn note_entries(&mut self, now: Duration) {
        let gap = self.sent_at.replace(now).map(|at| now.saturating_sub(at));
        let steady = gap.filter(|gap| *gap < STEADY_WAIT_MAX);
        // The estimate rises at once but falls by halves, so that one short interval does not end the waiting.
        self.gap = steady.map_or(Duration::ZERO, |gap| gap.max(self.gap / 2));
    }

    /// How long after `now` the leader may wait for new entries to carry its commit position. After that time, the
    /// leader sends the commit position in an append without entries.
    pub(super) fn left(&self, now: Duration) -> Duration {
        // Twice the usual interval lets a somewhat late entry still carry the commit position.
        let overdue_at = self.sent_at.unwrap_or(now) + (2 * self.gap).min(STEADY_WAIT_MAX);
        let earliest = overdue_at.max(now);
        let passed = earliest.as_micros() % PERIOD.as_micros();
        let passed = u64::try_from(passed).expect("less than the period");
        earliest - now + PERIOD - Duration::from_micros(passed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time at which the commit position of the last entry is sent on its own.
    fn leaves_at_ms(entries_at_ms: &[u64]) -> u128 {
        let mut delay = CommitDelay::default();
        let mut now = Duration::ZERO;
        for &at_ms in entries_at_ms {
            now = Duration::from_millis(at_ms);
            delay.note_entries(now);
        }
        (now + delay.left(now)).as_millis()
    }

    #[test]
    fn the_commit_of_a_lone_entry_or_a_burst_leaves_with_the_next_period() {
        assert_eq!(leaves_at_ms(&[1_050]), 1_200);
        assert_eq!(leaves_at_ms(&[1_010, 1_020, 1_030]), 1_200);
        assert_eq!(leaves_at_ms(&[50, 1_050, 9_050]), 9_200);
    }

    #[test]
    fn the_commit_of_a_steady_partition_waits_for_its_next_entry() {
        assert_eq!(leaves_at_ms(&[50, 350, 650]), 1_400);
        assert_eq!(leaves_at_ms(&[50, 1_050, 2_050]), 4_200);
        // A single early entry does not reset the measured interval.
        assert_eq!(leaves_at_ms(&[50, 1_050, 1_060]), 2_200);
    }

    #[test]
    fn no_commit_waits_much_longer_than_two_seconds() {
        assert_eq!(leaves_at_ms(&[100, 2_000]), 4_200);
    }
}
