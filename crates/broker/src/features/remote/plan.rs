//! Decides what the leader of a tiered partition should upload, and what its replicas may delete. It changes nothing.

use floe_journal::SegmentInfo;
use floe_metadata::{TierLimits, TopicConfig};
use floe_model::{NodeId, Offset};

use super::millis;
use super::uploads::object_bytes;
use crate::config::remote::RemoteConfig;
use crate::core::{Core, Moment};
use crate::features::retention::contents::newest_ms;
use crate::partition::{Partition, StableView};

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
        let view = partition.stable_view();
        let segments = partition.log().segments();
        let is_space_short = partition
            .raft()
            .members()
            .iter()
            .any(|member| is_space_short(core, member.replica.node_id));
        let expired_before = passed_before(
            &segments,
            view.high_watermark,
            config.local_retention(),
            moment,
        );

        let planner = Planner {
            view,
            segments,
            is_space_short,
            expired_before,
            moment,
        };
        Self {
            upload_before: planner.upload_before(&core.config.remote, config),
            drop_before: planner.drop_before(partition),
            pending_bytes: pending_bytes(partition),
        }
    }
}

/// The state of a partition from which a plan is made.
struct Planner {
    view: StableView,
    segments: Vec<SegmentInfo>,
    /// Whether the disk of any replica is nearly full.
    is_space_short: bool,
    /// Local retention no longer keeps the records below this offset.
    expired_before: Offset,
    moment: Moment,
}

impl Planner {
    /// The end of the records to upload, if an object is due.
    fn upload_before(&self, remote: &RemoteConfig, topic: &TopicConfig) -> Option<Offset> {
        let uploaded = self.view.uploaded_offset();
        let end = self.uploadable_end(topic).min(self.view.last_stable_offset);
        if end <= uploaded || !topic.uploads() {
            return None;
        }

        let ready_bytes = bytes_between(&self.segments, uploaded, end);
        let fills_object = ready_bytes >= object_bytes(remote) as u64;
        let blocks_local_retention = self.expired_before > uploaded;
        let is_urgent = self.is_space_short && ready_bytes >= URGENT_UPLOAD_BYTES;

        let is_due =
            self.has_interval_passed(remote) || fills_object || blocks_local_retention || is_urgent;
        is_due.then_some(end)
    }

    /// The topic's copy lag holds the newest records back, unless space is short or they have expired locally.
    fn uploadable_end(&self, topic: &TopicConfig) -> Offset {
        let high_watermark = self.view.high_watermark;
        if self.is_space_short {
            return high_watermark;
        }

        let allowed = match topic.copy_lag() {
            Some(lag) => passed_before(&self.segments, high_watermark, lag, self.moment),
            None => high_watermark,
        };
        allowed.max(self.expired_before)
    }

    /// Counting from the last upload needs no state, so a change of the leader does not postpone the next one.
    fn has_interval_passed(&self, remote: &RemoteConfig) -> bool {
        let manifest = self.view.remote.as_ref();
        let Some(end) = manifest.and_then(|manifest| manifest.end()) else {
            return true;
        };

        let age_ms = end.newest.uploaded_at_ms.abs_diff(self.moment.now_ms);
        age_ms >= millis(remote.upload_interval).unsigned_abs()
    }

    /// The new local start offset, if it can advance.
    fn drop_before(&self, partition: &Partition) -> Option<Offset> {
        let uploaded = self.view.uploaded_offset();

        // A recovery may have lost the command by which this replica has deleted records.
        let mut droppable = partition.log().first_offset().min(uploaded);

        let closed_segments = self.segments.iter().rev().skip(1);
        let segment_ends = closed_segments.map(|segment| segment.next_offset);
        for end in segment_ends.chain([self.expired_before]) {
            if end <= uploaded && (self.is_space_short || end <= self.expired_before) {
                droppable = droppable.max(end);
            }
        }
        if self.is_space_short
            && let Some(end) = self.uploaded_before_grace()
        {
            droppable = droppable.max(end);
        }

        let is_compacted = partition.state().lock().has_compacted_records();
        if is_compacted || droppable <= self.view.local_start_offset {
            return None;
        }
        Some(droppable)
    }

    /// The end of the newest row that was uploaded at least [`UPLOADED_GRACE_MS`] ago.
    fn uploaded_before_grace(&self) -> Option<Offset> {
        let manifest = self.view.remote.as_ref()?;
        let row = manifest.rows().rfind(|row| {
            let uploaded_at_ms = row.newest().uploaded_at_ms;
            uploaded_at_ms.saturating_add(UPLOADED_GRACE_MS) <= self.moment.now_ms
        })?;

        Some(row.next_offset())
    }
}

/// About how many bytes of the partition are not in the bucket yet.
pub(super) fn pending_bytes(partition: &Partition) -> u64 {
    let view = partition.stable_view();
    let uploaded = view.uploaded_offset();
    let segment_bytes = bytes_between(&partition.log().segments(), uploaded, view.high_watermark);

    // The newest records may be only in the journal, and then count as at least a byte.
    if uploaded < view.high_watermark {
        segment_bytes.max(1)
    } else {
        segment_bytes
    }
}

/// Whether the node's disk is nearly full. An unreachable node does not count.
fn is_space_short(core: &Core, node: NodeId) -> bool {
    let is_short = |size_bytes: u64, free_bytes: u64| {
        free_bytes < size_bytes / FREE_SPACE_DIVISOR || (core.has_full_disk(node) && size_bytes > 0)
    };

    if node == core.config.node_id {
        let disk = core.disk_use();
        return is_short(disk.size_bytes, disk.free_bytes);
    }

    let Some(peer) = core.cluster.peer_facts.get(node) else {
        return false;
    };
    core.is_alive(node) && is_short(peer.facts.disk_size_bytes, peer.facts.disk_free_bytes)
}

/// The offset before which whole segments have passed one of the limits. As in retention, the active segment passes only
/// by age, and only if it holds all records up to `end`. Control entries count, because these limits are about disk space.
fn passed_before(
    segments: &[SegmentInfo],
    end: Offset,
    limits: TierLimits,
    moment: Moment,
) -> Offset {
    let mut left_bytes: u64 = segments.iter().map(|segment| segment.size_bytes).sum();
    let mut passed = Offset::ZERO;

    for (index, segment) in segments.iter().enumerate() {
        left_bytes -= segment.size_bytes;
        let is_old = limits.age_ms.is_some_and(|age_ms| {
            let age_ms = i64::try_from(age_ms).unwrap_or(i64::MAX);
            moment.expiry_ms(newest_ms(segment, moment.now_ms), age_ms) < moment.now_ms
        });

        let is_active = index + 1 == segments.len();
        let has_passed = if is_active {
            is_old && segment.next_offset >= end
        } else {
            is_old || limits.size_bytes.is_some_and(|limit| left_bytes >= limit)
        };
        if !has_passed {
            break;
        }
        passed = segment.next_offset;
    }

    passed
}

fn bytes_between(segments: &[SegmentInfo], from: Offset, to: Offset) -> u64 {
    segments
        .iter()
        .map(|segment| segment.bytes_within(from..to))
        .sum()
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
