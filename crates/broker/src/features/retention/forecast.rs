//! Predicts whether retention will soon delete a record. Like retention itself, it judges whole segments.

use floe_journal::SegmentInfo;
use floe_model::Offset;

use super::contents::newest_ms;
use super::tiered::stored_ranges;
use crate::core::Core;
use crate::partition::Partition;

/// Whether the first remaining record at or after `offset` has used up four fifths of a retention limit.
pub(crate) fn is_expiring(core: &Core, partition: &Partition, offset: Offset) -> bool {
    let state = core.metadata.state();
    let offset = offset.max(partition.log_start_offset());
    let used = used_by(&stored_ranges(partition, &[]), offset, core.clock.wall_ms());
    let Some((topic, (age_ms, bytes))) = state.topic(&partition.key.topic_id).zip(used) else {
        return false;
    };
    let is_near = |used, limit: Option<u64>| limit.is_some_and(|limit| used > limit - limit / 5);
    is_near(age_ms, topic.config.retention_ms()) || is_near(bytes, topic.config.retention_bytes())
}

/// The age of the segment that contains `offset`, and the size of the segments after it.
fn used_by(segments: &[SegmentInfo], offset: Offset, now_ms: i64) -> Option<(u64, u64)> {
    let mut rest = segments.iter().skip_while(|one| one.next_offset <= offset);
    let age_ms = now_ms.saturating_sub(newest_ms(rest.next()?, now_ms));
    Some((
        u64::try_from(age_ms).unwrap_or(0),
        rest.map(|one| one.record_bytes).sum(),
    ))
}

#[cfg(test)]
mod tests {
    use floe_model::LogIndex;

    use super::*;

    #[test]
    fn a_record_is_judged_by_its_segment_and_the_later_ones() {
        let segments = [0, 10, 20].map(|base| SegmentInfo {
            base_offset: Offset(base),
            first_index: LogIndex(1),
            next_offset: Offset(base + 10),
            size_bytes: 900,
            record_bytes: 500,
            max_timestamp_ms: base,
            last_appended_at_ms: base,
        });
        let used = [9, 10, 29, 30].map(|offset| used_by(&segments, Offset(offset), 100));
        assert_eq!(
            used,
            [Some((100, 1000)), Some((90, 500)), Some((80, 0)), None]
        );
    }
}
