//! Decides what the leader of a tiered partition should upload, and what its replicas may delete. It changes nothing.

use floe_journal::SegmentInfo;
use floe_metadata::{TierLimits, TopicConfig};
use floe_model::Offset;

use super::millis;
use super::uploads::object_bytes;
use crate::core::{Core, Moment};
use crate::features::retention::contents::newest_ms;
use crate::partition::Partition;

/// A disk with less than this fraction of free space keeps only what the bucket lacks.
const FREE_SPACE_DIVISOR: u64 = 5;
/// While space is short, this much is uploaded without waiting for a full object.
const URGENT_UPLOAD_BYTES: u64 = 1 << 20;
/// While space is short, records of the active segment stay for this long after their upload, for live consumers.
const UPLOADED_GRACE_MS: i64 = 5_000;

/// What is due for a partition.
pub(super) struct Plan {
    /// The offset up to which an object should be uploaded now.
    pub(super) upload_before: Option<Offset>,
    /// The new local start offset.
    pub(super) drop_before: Option<Offset>,
    pub(super) pending_bytes: u64,
}

impl Plan {
    pub(super) fn of(
        core: &Core,
        partition: &Partition,
        config: &TopicConfig,
        moment: Moment,
    ) -> Self {
        let (view, segments) = (partition.stable_view(), partition.log().segments());
        let manifest = view.remote.clone().unwrap_or_default();
        let (uploaded, end) = (view.uploaded_offset(), view.high_watermark);
        let is_short = partition
            .raft()
            .members()
            .iter()
            .any(|it| is_space_short(core, it.replica.node_id));
        let expired = passed_before(&segments, end, config.local_retention(), moment);
        let allowed = config
            .copy_lag()
            .map_or(end, |lag| passed_before(&segments, end, lag, moment));
        let upload_before =
            if is_short { end } else { allowed.max(expired) }.min(view.last_stable_offset);
        let ready_bytes = bytes_between(&segments, uploaded, upload_before);
        // Counting from the last upload needs no state, so a change of the leader does not postpone it.
        let interval_ms = millis(core.config.remote.upload_interval).unsigned_abs();
        let newest = manifest
            .rows()
            .next_back()
            .map(|row| row.newest().uploaded_at_ms);
        let is_due = newest.is_none_or(|at_ms| at_ms.abs_diff(moment.now_ms) >= interval_ms)
            || ready_bytes >= object_bytes(&core.config.remote) as u64
            || expired > uploaded
            || (is_short && ready_bytes >= URGENT_UPLOAD_BYTES);

        let closed = segments.iter().rev().skip(1).map(|one| one.next_offset);
        let mut droppable = closed
            .chain([expired])
            .filter(|offset| *offset <= uploaded && (is_short || *offset <= expired))
            .max();
        if is_short {
            let mut rows = manifest.rows().rev();
            let rested = rows.find(|row| {
                row.newest()
                    .uploaded_at_ms
                    .saturating_add(UPLOADED_GRACE_MS)
                    <= moment.now_ms
            });
            droppable = droppable.max(rested.map(|row| row.next_offset()));
        }
        // A recovery may have lost the command by which this replica has deleted records.
        droppable = droppable.max(Some(partition.log().first_offset().min(uploaded)));
        let may_drop = !partition.state().lock().has_compacted_records();
        Self {
            upload_before: Some(upload_before)
                .filter(|end| is_due && *end > uploaded && config.uploads()),
            drop_before: droppable.filter(|offset| may_drop && *offset > view.local_start_offset),
            pending_bytes: pending_bytes(partition),
        }
    }
}

/// About how many bytes of the partition are not in the bucket yet.
pub(super) fn pending_bytes(partition: &Partition) -> u64 {
    let view = partition.stable_view();
    let (uploaded, end) = (view.uploaded_offset(), view.high_watermark);
    // The newest records may be only in the journal, and then count as at least a byte.
    bytes_between(&partition.log().segments(), uploaded, end).max(u64::from(uploaded < end))
}

fn is_space_short(core: &Core, node: floe_model::NodeId) -> bool {
    let (size_bytes, free_bytes) = if node == core.config.node_id {
        let disk = core.disk_use();
        (disk.size_bytes, disk.free_bytes)
    } else {
        let heard = core
            .cluster
            .peer_facts
            .get(node)
            .filter(|_| core.is_alive(node));
        heard.map_or((0, 0), |it| {
            (it.facts.disk_size_bytes, it.facts.disk_free_bytes)
        })
    };
    free_bytes < size_bytes / FREE_SPACE_DIVISOR || (core.has_full_disk(node) && size_bytes > 0)
}

/// The offset before which whole segments have passed one of the limits. As in retention, the active segment passes only
/// by age, and only if it holds all records up to `end`. Control entries count, because these limits are about disk space.
fn passed_before(
    segments: &[SegmentInfo],
    end: Offset,
    limits: TierLimits,
    moment: Moment,
) -> Offset {
    let mut left_bytes: u64 = segments.iter().map(|one| one.size_bytes).sum();
    let mut passed = Offset::ZERO;
    for (place, segment) in segments.iter().enumerate() {
        left_bytes -= segment.size_bytes;
        let expiry_ms = |age_ms| {
            moment.expiry_ms(
                newest_ms(segment, moment.now_ms),
                i64::try_from(age_ms).unwrap_or(i64::MAX),
            )
        };
        let is_old = limits
            .age_ms
            .is_some_and(|age_ms| expiry_ms(age_ms) < moment.now_ms);
        let has_passed = match place + 1 == segments.len() {
            true => is_old && segment.next_offset >= end,
            false => is_old || limits.size_bytes.is_some_and(|limit| left_bytes >= limit),
        };
        if !has_passed {
            break;
        }
        passed = segment.next_offset;
    }
    passed
}

fn bytes_between(segments: &[SegmentInfo], from: Offset, to: Offset) -> u64 {
    segments.iter().map(|one| one.bytes_within(from..to)).sum()
}

#[cfg(test)]
mod tests {
    use floe_model::LogIndex;

    use super::*;

    #[test]
    fn closed_segments_pass_by_size_or_age_and_the_active_one_only_by_age() {
        let segments = [0, 10, 20].map(|base| SegmentInfo {
            base_offset: Offset(base),
            first_index: LogIndex(1),
            next_offset: Offset(base + 10),
            size_bytes: 500,
            record_bytes: 500,
            max_timestamp_ms: base,
            last_appended_at_ms: base,
        });
        let passed = |age_ms, size_bytes, end| {
            passed_before(
                &segments,
                Offset(end),
                TierLimits { age_ms, size_bytes },
                Moment::at(100),
            )
            .0
        };
        assert_eq!(
            [1001, 1000, 0].map(|bytes| passed(None, Some(bytes), 30)),
            [0, 10, 20]
        );
        assert_eq!(
            [100, 95, 1].map(|age_ms| passed(Some(age_ms), None, 30)),
            [0, 10, 30]
        );
        assert_eq!((passed(Some(1), None, 31), passed(None, None, 30)), (20, 0));
        assert_eq!(bytes_between(&segments, Offset(5), Offset(22)), 850);
    }
}
