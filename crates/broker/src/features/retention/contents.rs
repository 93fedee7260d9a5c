//! Decides which segments of a partition have expired, and when the next ones will. It changes nothing itself.
//!
//! Invariant: only records count toward `retention.bytes`, so the acknowledgements of queues delete nothing (ADR 91).

use floe_journal::SegmentInfo;
use floe_model::Offset;
use floe_remote::RemoteObject;

use super::tiered::stored_ranges;
use crate::core::Moment;
use crate::partition::Partition;

/// A time in the distant past, which schedules a partition's retention check to run immediately.
const NOW: i64 = i64::MIN;
/// Producers' buffers and uploads explain this much time between a record's timestamp and its arrival.
const LATENESS_MIN_MS: i64 = 24 * 3_600_000;

/// The retention limits of a topic, with the current time.
pub(super) struct RetentionBounds {
    pub(super) moment: Moment,
    /// Records are kept until they reach this age (`retention.ms`).
    pub(super) age_ms: Option<i64>,
    /// At least this many bytes of the newest records are kept (`retention.bytes`).
    pub(super) bytes: Option<u64>,
}

/// The segments and offsets of one replica.
pub(super) struct Contents {
    pub(super) segments: Vec<SegmentInfo>,
    /// The first offset that is still in a file or in memory.
    pub(super) first_offset: Offset,
    pub(super) log_start: Offset,
    pub(super) high_watermark: Offset,
}

impl Contents {
    /// `oldest` is as for [`stored_ranges`].
    pub(super) fn of(partition: &Partition, oldest: &[RemoteObject]) -> Self {
        let log = partition.log();
        Self {
            segments: stored_ranges(partition, oldest),
            first_offset: log.first_offset(),
            log_start: partition.log_start_offset(),
            high_watermark: log.high_watermark(),
        }
    }

    /// The new log start offset, if it should advance. Whole segments are removed, oldest first. The active
    /// segment is removed only when even its newest record has expired.
    pub(super) fn next_start(&self, keep: &RetentionBounds) -> Option<Offset> {
        let (growing, closed) = self.segments.split_last()?;
        let mut bytes: u64 = self.segments.iter().map(|one| one.record_bytes).sum();
        let mut start = self.log_start;
        for segment in closed {
            let left = bytes - segment.record_bytes;
            let is_too_much = keep.bytes.is_some_and(|limit| left >= limit);
            if !keep.is_too_old(segment) && !is_too_much {
                return (start > self.log_start).then_some(start);
            }
            bytes = bytes.saturating_sub(segment.record_bytes);
            start = start.max(segment.next_offset);
        }
        if self.is_written() && keep.is_too_old(growing) {
            start = self.high_watermark;
        }
        (start > self.log_start).then_some(start)
    }

    /// Whether advancing the log to `start` deletes a segment whose records were too old when they were appended, and not
    /// merely because the retention is short or has been shortened since.
    pub(super) fn has_expired_on_arrival(&self, start: Offset, keep: &RetentionBounds) -> bool {
        let Some(age_ms) = keep.age_ms.map(|age_ms| age_ms.max(LATENESS_MIN_MS)) else {
            return false;
        };

        let now_ms = keep.moment.now_ms;
        self.segments.iter().any(|segment| {
            let is_deleted = self.log_start < segment.next_offset && segment.next_offset <= start;
            let lateness_ms = segment
                .last_appended_at_ms
                .saturating_sub(newest_ms(segment, now_ms));
            is_deleted && segment.record_bytes > 0 && lateness_ms > age_ms
        })
    }

    /// When to check this partition again. `None` if no check is needed until the partition changes.
    pub(super) fn next_check_ms(&self, keep: &RetentionBounds) -> Option<i64> {
        // Check again at once if the log start offset still has to advance, or if a segment below the log start offset
        // has not been deleted yet.
        let is_gone = |one: &SegmentInfo| {
            one.base_offset < one.next_offset && one.next_offset <= self.log_start
        };
        if self.next_start(keep).is_some() || self.segments.first().is_some_and(is_gone) {
            return Some(NOW);
        }
        // The size of the partition is known only when all applied records have been written to segments.
        if keep.bytes.is_some() && !self.is_written() {
            return Some(NOW);
        }
        let mut segments = self.segments.iter();
        match segments.find(|one| one.next_offset > self.log_start) {
            Some(oldest) => keep.expiry_ms(oldest),
            None => (!self.is_written()).then_some(NOW),
        }
    }

    /// Whether all applied records have been written to segments.
    fn is_written(&self) -> bool {
        let last = self.segments.last();
        last.map_or(self.first_offset, |last| last.next_offset) >= self.high_watermark
    }
}

impl RetentionBounds {
    fn is_too_old(&self, segment: &SegmentInfo) -> bool {
        let expiry_ms = self.expiry_ms(segment);
        expiry_ms.is_some_and(|expiry_ms| expiry_ms < self.moment.now_ms)
    }

    /// When the newest record of a segment expires; `None` if the topic has no time limit.
    fn expiry_ms(&self, segment: &SegmentInfo) -> Option<i64> {
        let newest_ms = newest_ms(segment, self.moment.now_ms);
        let expiry_ms = |age_ms| self.moment.expiry_ms(newest_ms, age_ms);
        self.age_ms.map(expiry_ms)
    }
}

/// The timestamp from which retention computes the age of a segment. This is normally the largest record timestamp in
/// the segment. If the records have no timestamps, or the largest timestamp lies in the future, the time of the last
/// append is used instead. That includes a segment that compaction has emptied, because consumers may have committed
/// its offsets. A segment without offsets counts as infinitely old.
pub(crate) fn newest_ms(segment: &SegmentInfo, now_ms: i64) -> i64 {
    match segment.max_timestamp_ms {
        i64::MIN if segment.base_offset == segment.next_offset => i64::MIN,
        stated_ms if (0..=now_ms).contains(&stated_ms) => stated_ms,
        _ => segment.last_appended_at_ms,
    }
}

#[cfg(test)]
mod tests;
