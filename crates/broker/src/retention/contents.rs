//! What a replica holds of a partition, and when which part of it is to go. Decides, changes nothing.

use floe_journal::SegmentInfo;
use floe_model::Offset;

use crate::core::Moment;
use crate::partition::Partition;

/// Due at once.
const NOW: i64 = i64::MIN;

/// What a topic's settings keep.
pub(super) struct RetentionBounds {
    pub(super) moment: Moment,
    /// Records that are younger.
    pub(super) age_ms: Option<i64>,
    /// At least the newest so many bytes.
    pub(super) bytes: Option<u64>,
}

/// A replica's part of a partition.
pub(super) struct Contents {
    pub(super) segments: Vec<SegmentInfo>,
    /// The first offset that is still in a file or in memory.
    pub(super) first_offset: Offset,
    pub(super) log_start: Offset,
    pub(super) high_watermark: Offset,
}

impl Contents {
    pub(super) fn of(partition: &Partition) -> Self {
        let log = partition.log();
        Self {
            segments: log.segments(),
            first_offset: log.first_offset(),
            log_start: partition.log_start_offset(),
            high_watermark: log.high_watermark(),
        }
    }

    /// Where the log is to start, if that is further on. Whole segments go from the front; the last
    /// one, which still grows, only when even its newest record is too old.
    pub(super) fn next_start(&self, keep: &RetentionBounds) -> Option<Offset> {
        let (growing, closed) = self.segments.split_last()?;
        let mut bytes: u64 = self.segments.iter().map(|one| one.size_bytes).sum();
        let mut start = self.log_start;
        for segment in closed {
            let left = bytes - segment.size_bytes;
            let is_too_much = keep.bytes.is_some_and(|limit| left >= limit);
            if !keep.is_too_old(segment) && !is_too_much {
                return (start > self.log_start).then_some(start);
            }
            bytes = bytes.saturating_sub(segment.size_bytes);
            start = start.max(segment.next_offset);
        }
        if self.is_written() && keep.is_too_old(growing) {
            start = self.high_watermark;
        }
        (start > self.log_start).then_some(start)
    }

    /// When there may be something to do here next; `None` before something is applied.
    pub(super) fn next_check_ms(&self, keep: &RetentionBounds) -> Option<i64> {
        // Another replica leads and trims, or this one could not; or files are still to be dropped.
        let is_gone = |one: &SegmentInfo| {
            one.base_offset < one.next_offset && one.next_offset <= self.log_start
        };
        if self.next_start(keep).is_some() || self.segments.first().is_some_and(is_gone) {
            return Some(NOW);
        }
        // How much there is shows only when all of it is written.
        if keep.bytes.is_some() && !self.is_written() {
            return Some(NOW);
        }
        let mut segments = self.segments.iter();
        match segments.find(|one| one.next_offset > self.log_start) {
            Some(oldest) => keep.expiry_ms(oldest),
            None => (!self.is_written()).then_some(NOW),
        }
    }

    /// Whether the segments have all records that are applied.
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

    /// When the newest record of a segment will be too old; `None` where age does not count.
    fn expiry_ms(&self, segment: &SegmentInfo) -> Option<i64> {
        let newest_ms = newest_ms(segment, self.moment.now_ms);
        let expiry_ms = |age_ms| self.moment.expiry_ms(newest_ms, age_ms);
        self.age_ms.map(expiry_ms)
    }
}

/// When the newest record of a segment was made; where none has a time, or one is said to be of the
/// future, when it was appended. A segment without records is older than all.
fn newest_ms(segment: &SegmentInfo, now_ms: i64) -> i64 {
    match segment.max_timestamp_ms {
        i64::MIN => i64::MIN,
        stated_ms if (0..=now_ms).contains(&stated_ms) => stated_ms,
        _ => segment.last_appended_at_ms,
    }
}

#[cfg(test)]
mod tests;
