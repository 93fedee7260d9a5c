//! Decides when a partition is compacted and how far, following Kafka's settings. It changes nothing itself.
//!
//! Invariant: ages are measured from the times at which the leader appended entries, never from record timestamps. A
//! record that is dated in the future therefore delays nothing.

use floe_journal::{CompactionStatus, DirtyRange};
use floe_model::Offset;

use crate::core::Moment;
use crate::partition::{CompactionMarks, Partition};

/// The shortest interval at which a partition without dirty records is checked for new ones.
const IDLE_CHECK_MS_MIN: i64 = 1000;

/// The settings of a topic that schedule compaction.
pub(super) struct Rules {
    /// `min.cleanable.dirty.ratio`.
    pub(super) dirty_ratio: f64,
    /// `min.compaction.lag.ms`.
    pub(super) lag_min_ms: i64,
    /// `max.compaction.lag.ms`.
    pub(super) lag_max_ms: i64,
    /// `delete.retention.ms`.
    pub(super) tombstone_ms: i64,
    /// The age from which the active segment may be closed for compaction.
    pub(super) segment_ms: i64,
    /// Whether the active segment may be closed at any age.
    pub(super) closes_segment: bool,
    /// When the topic was created. No record is older.
    pub(super) created_at_ms: i64,
}

/// What the leader should do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// Replicate these marks.
    Propose(CompactionMarks),
    /// Nothing is due before this time, unless the partition changes.
    WaitUntil(i64),
}

/// What one replica has compacted, and what it has not.
pub(super) struct Backlog {
    marks: CompactionMarks,
    status: CompactionStatus,
    /// The records that no `CleanBefore` entry covers yet.
    dirty: Vec<DirtyRange>,
    /// The offset before the high watermark.
    last_offset: Offset,
}

impl Backlog {
    pub(super) fn of(partition: &Partition) -> Self {
        let (log, marks) = (partition.log(), partition.compaction_marks());
        Self {
            marks,
            last_offset: Offset(log.high_watermark().0 - 1).max(Offset::ZERO),
            status: log.compaction_status(),
            dirty: log.dirty_ranges(marks.before.max(partition.log_start_offset())),
        }
    }

    /// Leaves out the ranges that reach beyond the last stable offset. Returns whether there were any.
    pub(super) fn hold_back_unstable(&mut self, last_stable_offset: Offset) -> bool {
        let count = self.dirty.len();
        self.dirty
            .retain(|range| range.offsets.end <= last_stable_offset);
        self.dirty.len() < count
    }

    /// The size of the compacted records.
    pub(super) fn clean_bytes(&self) -> u64 {
        self.status.size_bytes
    }

    /// Whether a closed segment waits for compaction.
    pub(super) fn has_closed_segments(&self) -> bool {
        self.dirty.first().is_some_and(|range| range.is_closed)
    }

    /// The offset below which this replica's tombstones have been kept for long enough. The last record never expires.
    pub(super) fn expired_before(&self, rules: &Rules, moment: Moment) -> Offset {
        let passes = self.status.passes.iter();
        let expired =
            passes.filter(|pass| has_aged(moment, pass.finished_at_ms, rules.tombstone_ms));
        expired
            .map(|pass| pass.clean_before)
            .max()
            .unwrap_or_default()
            .min(self.last_offset)
    }

    /// When the next tombstones may expire, or `i64::MAX` if none are waiting.
    pub(super) fn next_tombstone_expiry_ms(&self, rules: &Rules, moment: Moment) -> i64 {
        let first = self.status.first_tombstone;
        let passes = self.status.passes.iter();
        let covering = passes.filter(|pass| first.is_some_and(|first| first < pass.clean_before));
        let waiting =
            covering.filter(|pass| !has_aged(moment, pass.finished_at_ms, rules.tombstone_ms));
        let expiries =
            waiting.map(|pass| moment.expiry_ms(pass.finished_at_ms, rules.tombstone_ms));
        expiries.min().unwrap_or(i64::MAX)
    }

    pub(super) fn plan(&self, rules: &Rules, moment: Moment) -> Plan {
        let first_ms = |range: &DirtyRange| range.first_appended_at_ms.max(rules.created_at_ms);
        let cleanable_at_ms = |range: &DirtyRange| {
            let old_enough_ms = match rules.lag_min_ms {
                0 => i64::MIN,
                lag_ms => moment.expiry_ms(range.last_appended_at_ms, lag_ms),
            };
            match range.is_closed || rules.closes_segment {
                true => old_enough_ms,
                false => old_enough_ms.max(moment.expiry_ms(first_ms(range), rules.segment_ms)),
            }
        };
        let ranges = self.dirty.iter();
        let count = ranges
            .take_while(|range| cleanable_at_ms(range) <= moment.now_ms)
            .count();
        let (cleanable, waiting) = self.dirty.split_at(count);
        let overdue_ms = cleanable
            .first()
            .map(|oldest| moment.expiry_ms(first_ms(oldest), rules.lag_max_ms));
        let dirty_bytes: u64 = cleanable.iter().map(|range| range.size_bytes).sum();
        let total_bytes = dirty_bytes + self.status.size_bytes;
        let is_due = dirty_bytes as f64 > rules.dirty_ratio * total_bytes as f64
            || overdue_ms.is_some_and(|at_ms| at_ms <= moment.now_ms);
        let before = cleanable
            .last()
            .filter(|_| is_due)
            .map(|last| last.offsets.end);
        let expired_before = self.expired_before(rules, moment).min(self.marks.before);
        let has_expired = expired_before > self.marks.tombstones_before
            && self
                .status
                .first_tombstone
                .is_some_and(|first| first < expired_before);
        if before.is_some() || has_expired {
            return Plan::Propose(CompactionMarks {
                before: before.unwrap_or(self.marks.before),
                tombstones_before: expired_before.max(self.marks.tombstones_before),
            });
        }
        // A few small records do not wake the scheduler, so look for them by the time they can be due.
        let idle_ms = moment
            .now_ms
            .saturating_add(rules.segment_ms.max(IDLE_CHECK_MS_MIN));
        let next_ms = waiting.first().map_or(idle_ms, cleanable_at_ms);
        Plan::WaitUntil(next_ms.min(overdue_ms.unwrap_or(i64::MAX)))
    }
}

/// Whether `age_ms` has passed since `stamp_ms`. An age of 0 has always passed, however the clocks differ.
fn has_aged(moment: Moment, stamp_ms: i64, age_ms: i64) -> bool {
    age_ms == 0 || moment.expiry_ms(stamp_ms, age_ms) <= moment.now_ms
}

#[cfg(test)]
mod tests {
    use floe_journal::FinishedPass;

    use super::*;

    const RULES: Rules = Rules {
        dirty_ratio: 0.5,
        lag_min_ms: 0,
        lag_max_ms: i64::MAX,
        tombstone_ms: 500,
        segment_ms: 100_000,
        closes_segment: false,
        created_at_ms: 0,
    };

    /// `closed` segments and an active one of 10 offsets and 100 bytes each. Segment `n` was written in second `n`.
    fn backlog(clean_bytes: u64, closed: i64) -> Backlog {
        let range = |n: i64| DirtyRange {
            offsets: Offset(10 * n)..Offset(10 * n + 10),
            size_bytes: 100,
            first_appended_at_ms: 1000 * n,
            last_appended_at_ms: 1000 * n + 999,
            is_closed: n < closed,
        };
        Backlog {
            marks: CompactionMarks::default(),
            status: CompactionStatus {
                size_bytes: clean_bytes,
                ..CompactionStatus::default()
            },
            last_offset: Offset(100),
            dirty: (0..=closed).map(range).collect(),
        }
    }

    fn propose(before: i64, tombstones_before: i64) -> Plan {
        Plan::Propose(CompactionMarks {
            before: Offset(before),
            tombstones_before: Offset(tombstones_before),
        })
    }

    #[test]
    fn the_dirty_ratio_counts_only_closed_segments() {
        let now = Moment::at(5000);
        assert_eq!(backlog(0, 0).plan(&RULES, now), Plan::WaitUntil(100_000));
        assert_eq!(backlog(200, 2).plan(&RULES, now), Plan::WaitUntil(102_000));
        assert_eq!(backlog(199, 2).plan(&RULES, now), propose(20, 0));
    }

    #[test]
    fn a_full_disk_includes_the_active_segment_but_respects_the_minimum_lag() {
        let mut rules = Rules {
            closes_segment: true,
            ..RULES
        };
        assert_eq!(backlog(0, 0).plan(&rules, Moment::at(1000)), propose(10, 0));
        rules.lag_min_ms = 3000;
        assert_eq!(
            backlog(0, 0).plan(&rules, Moment::at(1000)),
            Plan::WaitUntil(3999)
        );
    }

    #[test]
    fn an_open_transaction_holds_back_its_segment_and_the_later_ones() {
        let mut backlog = backlog(0, 3);
        assert!(!backlog.hold_back_unstable(Offset(40)));
        assert!(backlog.hold_back_unstable(Offset(29)));
        assert_eq!(backlog.plan(&RULES, Moment::at(5000)), propose(20, 0));
    }

    #[test]
    fn the_minimum_lag_holds_back_young_segments() {
        let rules = Rules {
            lag_min_ms: 3000,
            ..RULES
        };
        assert_eq!(
            backlog(0, 3).plan(&rules, Moment::at(3998)),
            Plan::WaitUntil(3999)
        );
        assert_eq!(backlog(0, 3).plan(&rules, Moment::at(5000)), propose(20, 0));
    }

    #[test]
    fn the_maximum_lag_overrides_the_ratio_and_includes_the_active_segment() {
        let rules = Rules {
            lag_max_ms: 5000,
            segment_ms: 5000,
            ..RULES
        };
        let backlog = backlog(1 << 30, 1);
        assert_eq!(
            backlog.plan(&rules, Moment::at(4999)),
            Plan::WaitUntil(5000)
        );
        assert_eq!(backlog.plan(&rules, Moment::at(5000)), propose(10, 0));
        assert_eq!(backlog.plan(&rules, Moment::at(6000)), propose(20, 0));
    }

    #[test]
    fn tombstones_of_an_idle_partition_expire_once() {
        let mut backlog = backlog(100, 0);
        backlog.dirty.clear();
        backlog.marks.before = Offset(20);
        backlog.status.first_tombstone = Some(Offset(15));
        let pass = |(offset, finished_at_ms)| FinishedPass {
            clean_before: Offset(offset),
            finished_at_ms,
        };
        backlog.status.passes = [(10, 1000), (20, 2000)].map(pass).into();
        let (early, late) = (Moment::at(2499), Moment::at(2500));
        assert!(matches!(backlog.plan(&RULES, early), Plan::WaitUntil(_)));
        assert_eq!(backlog.next_tombstone_expiry_ms(&RULES, early), 2500);
        assert_eq!(backlog.plan(&RULES, late), propose(20, 20));
        backlog.last_offset = Offset(15);
        assert!(
            matches!(backlog.plan(&RULES, late), Plan::WaitUntil(_)),
            "the tombstone is the last record"
        );
        backlog.last_offset = Offset(19);
        assert_eq!(backlog.plan(&RULES, late), propose(20, 19));
        backlog.marks.tombstones_before = Offset(20);
        assert!(matches!(backlog.plan(&RULES, late), Plan::WaitUntil(_)));
        assert_eq!(backlog.next_tombstone_expiry_ms(&RULES, late), i64::MAX);
    }
}
