//! Presents each offsets partition as a compacted log of commits, for tools that monitor lag (ADR 70).
//!
//! The records are built from the leader's state when they are read. The offset of a record consists of the leader
//! epoch and the leader's number for the change.
//!
//! Invariants:
//! - A new leader presents all committed offsets again, above every position of its predecessors unless the offsets
//!   wrap around.
//! - The end offset directly follows the last record that the reader may see, because monitors wait for that record.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_group::offsets::{Change, ChangeKind, CommittedOffset};
use floe_metadata::State;
use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{GroupName, LeaderEpoch, Offset, PartitionIndex, RaftGroupId, TopicName};
use floe_rpc::PartitionInfo;

use super::Groups;
use crate::error::{Error, RetryCause};
use crate::features::groups::handle::Coordinator;
use crate::features::list_offsets::{FoundOffset, OffsetSought};

/// The offsets of one leader epoch. They last for more than a year at 100,000 changes per second.
const EPOCH_OFFSETS: i64 = 1 << 42;
/// The maximum number of records in a page.
const RECORDS_MAX: usize = 1024;

/// A commit or a deletion.
#[derive(Clone, Debug)]
pub struct OffsetsRecord {
    /// The position of this record in the view.
    pub offset: Offset,
    /// The time of the change. For a commit, it is the time at which the group became empty if that is later.
    pub timestamp_ms: i64,
    /// The group.
    pub group: GroupName,
    /// The partition, or `None` if the whole group was deleted.
    pub partition: Option<(TopicName, PartitionIndex)>,
    /// The committed offset, or `None` for a deletion.
    pub committed: Option<CommittedOffset>,
}

/// Consecutive records of the view of one offsets partition.
#[derive(Clone, Debug)]
pub struct OffsetsPage {
    /// The records, in offset order.
    pub records: Vec<OffsetsRecord>,
    /// The end offset, which is never below the requested offset.
    pub end: Offset,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
}

/// The leader's view of one offsets partition.
struct LeaderView {
    coordinator: Arc<Coordinator>,
    epoch: LeaderEpoch,
    /// The offset of the change with the number 0.
    base: i64,
    metadata: Arc<State>,
}

/// The first offset of an epoch. A restore or a repair can raise the epoch by a million, so the offsets wrap around.
/// A reader's position is then out of range, and the reader resets it.
fn base_of(epoch: LeaderEpoch) -> i64 {
    i64::from(epoch.0).rem_euclid(i64::MAX / EPOCH_OFFSETS) * EPOCH_OFFSETS
}

impl LeaderView {
    /// Whether the change can be presented. The name of a deleted topic is no longer known.
    fn can_name(&self, change: &Change<'_>) -> bool {
        match change.kind {
            ChangeKind::Offset(id, _) => self.metadata.topic(&id.topic_id).is_some(),
            ChangeKind::GroupDeleted => true,
        }
    }

    fn offset(&self, number: i64) -> Offset {
        Offset(self.base.saturating_add(number))
    }

    fn record(&self, change: Change<'_>) -> Option<OffsetsRecord> {
        let mut partition = None;
        let mut committed = None;
        if let ChangeKind::Offset(id, offset) = change.kind {
            let topic = self.metadata.topic(&id.topic_id)?.name.clone();
            partition = Some((topic, id.partition));
            committed = offset.cloned();
        }

        Some(OffsetsRecord {
            offset: self.offset(change.number),
            timestamp_ms: change.at_ms,
            group: change.group.clone(),
            partition,
            committed,
        })
    }
}

impl Groups {
    /// The leaders and replicas of the offsets partitions.
    pub(crate) fn offsets_partitions(&self) -> Vec<PartitionInfo> {
        let core = &self.core;
        let state = core.metadata.state();

        let info = |index| {
            let set = state.replica_set(RaftGroupId::offsets(index))?;
            let available = core.availability(&state, set);
            let in_sync = set
                .kept()
                .filter(|replica| core.is_in_sync(set, replica, available.elected));

            Some(PartitionInfo {
                partition: PartitionIndex(index),
                leader: available
                    .leader
                    .or_else(|| core.presumed_leader(&state, set)),
                leader_epoch: available.epoch,
                replicas: set.kept().map(|replica| replica.node_id).collect(),
                alive_replicas: in_sync.map(|replica| replica.node_id).collect(),
                log_start_offset: None,
                high_watermark: None,
            })
        };

        (0..OFFSETS_PARTITIONS).filter_map(info).collect()
    }

    fn leader_view(&self, index: PartitionIndex) -> Result<LeaderView, Error> {
        self.core.check_serving()?;
        if index.0 >= OFFSETS_PARTITIONS {
            return Err(Error::UnknownTopicOrPartition);
        }

        let Ok((coordinator, epoch)) = self.coordinator_at(index.0) else {
            return Err(Error::NotLeader(None));
        };

        // Metadata that has this epoch also has every topic for which an earlier leader accepted a commit.
        let metadata = self.core.metadata.state();
        let recorded = metadata.offsets_partition(index.0);
        if recorded.is_none_or(|partition| partition.coordinator_epoch != epoch) {
            return Err(Error::Retry(RetryCause::MetadataBehind));
        }

        Ok(LeaderView {
            coordinator,
            epoch,
            base: base_of(epoch),
            metadata,
        })
    }

    /// Reads the view of an offsets partition, with only the groups for which `is_shown` returns true.
    ///
    /// # Errors
    /// This node does not lead the partition, or `from` is out of range.
    pub(crate) async fn read_offsets_view(
        &self,
        index: PartitionIndex,
        from: Offset,
        is_shown: impl Fn(&GroupName) -> bool + Copy,
    ) -> Result<OffsetsPage, Error> {
        let mut view = self.leader_view(index)?;
        let log_end = view.offset(view.coordinator.state.lock().next_change());
        if from.0 < 0 || from > log_end {
            // The position may come from a successor of which this node has not learned yet.
            let confirmed = view.coordinator.replica.read_index().await;
            confirmed.map_err(|_| Error::Retry(RetryCause::LeadershipUnconfirmed))?;
            return Err(Error::OffsetOutOfRange {
                offset: from,
                log_start: Offset(0),
                log_end,
            });
        }

        let state = view.coordinator.state.lock();
        // A commit for a new topic may have been applied in the meantime.
        view.metadata = self.core.metadata.state();

        // The page takes the oldest changes, but its end offset follows the newest one.
        let mut oldest = BTreeMap::new();
        let mut end = from;
        for change in state.changes(from.0 - view.base, is_shown) {
            if !view.can_name(&change) {
                continue;
            }

            end = end.max(view.offset(change.number + 1));
            oldest.insert(change.number, change);
            if oldest.len() > RECORDS_MAX {
                oldest.pop_last();
            }
        }

        let records = oldest
            .into_values()
            .filter_map(|change| view.record(change));
        Ok(OffsetsPage {
            records: records.collect(),
            end,
            leader_epoch: view.epoch,
        })
    }

    /// Finds an offset in the view that `read_offsets_view` reads.
    ///
    /// # Errors
    /// This node does not lead the partition.
    pub(crate) fn find_in_offsets_view(
        &self,
        index: PartitionIndex,
        sought: OffsetSought,
        is_shown: impl Fn(&GroupName) -> bool + Copy,
    ) -> Result<Option<FoundOffset>, Error> {
        let view = self.leader_view(index)?;
        let state = view.coordinator.state.lock();
        let changes = state
            .changes(0, is_shown)
            .filter(|change| view.can_name(change));

        let found = |offset, timestamp_ms| FoundOffset {
            offset,
            timestamp_ms,
            leader_epoch: None,
        };
        let record = |change: Change<'_>| found(view.offset(change.number), Some(change.at_ms));

        Ok(match sought {
            OffsetSought::LastUploaded | OffsetSought::FirstPending => None,
            OffsetSought::Start | OffsetSought::LocalStart => Some(found(Offset(0), None)),
            OffsetSought::End => {
                let end = changes.map(|change| view.offset(change.number + 1)).max();
                Some(found(end.unwrap_or(Offset(0)), None))
            }
            OffsetSought::Timestamp(at_ms) => changes
                .filter(|change| change.at_ms >= at_ms)
                .min_by_key(|change| change.number)
                .map(record),
            OffsetSought::LargestTimestamp => changes
                .max_by_key(|change| (change.at_ms, -change.number))
                .map(record),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_has_room_for_its_offsets_after_any_number_of_restores() {
        for epoch in (1..i32::MAX).step_by(1_000_000) {
            let [base, next] = [epoch, epoch + 1].map(|epoch| base_of(LeaderEpoch(epoch)));
            let end = base.checked_add(EPOCH_OFFSETS).unwrap();
            assert!(base >= 0 && (next == end || next == 0), "{epoch}");
        }
    }
}
