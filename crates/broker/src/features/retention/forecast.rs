//! Predicts whether retention will soon delete a record. Like retention itself, it judges whole segments.

use floe_journal::SegmentInfo;
use floe_model::Offset;
use floe_remote::RemoteObject;

use super::contents::newest_ms;
use super::tiered::{oldest_objects, stored_ranges};
use crate::core::Core;
use crate::partition::Partition;

/// Whether the first remaining record at or after `offset` has used up four fifths of a retention limit.
pub(crate) fn is_expiring(core: &Core, partition: &Partition, offset: Offset) -> bool {
    is_near_limit(core, partition, offset, &[])
}

/// Like [`is_expiring`], but may wait for the bucket, to judge the objects of the oldest fold one by one.
pub(crate) async fn is_expiring_by_object(
    core: &Core,
    partition: &Partition,
    offset: Offset,
) -> bool {
    let first_row = partition.manifest().and_then(|it| it.rows().next());
    let mut oldest = Vec::new();
    if first_row.is_some_and(|row| offset < row.next_offset()) && core.remote.is_working() {
        oldest = oldest_objects(core, partition).await.unwrap_or_default();
    }

    is_near_limit(core, partition, offset, &oldest)
}

fn is_near_limit(
    core: &Core,
    partition: &Partition,
    offset: Offset,
    oldest: &[RemoteObject],
) -> bool {
    let state = core.metadata.state();
    let offset = offset.max(partition.log_start_offset());
    let used = used_by(
        &stored_ranges(partition, oldest),
        offset,
        core.clock.wall_ms(),
    );
    let Some((topic, (age_ms, bytes))) = state.topic(&partition.key.topic_id).zip(used) else {
        return false;
    };
    let is_near = |used, limit: Option<u64>| limit.is_some_and(|limit| used > limit - limit / 5);
    is_near(age_ms, topic.config.retention_ms()) || is_near(bytes, topic.config.retention_bytes())
}

/// The age of the segment that contains `offset`, and the size of the records after it.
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
