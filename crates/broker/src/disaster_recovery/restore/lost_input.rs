//! Finds the input that was deleted while a backup kept older offsets.
//!
//! The output of that input may be missing from the backup, and no group can produce it again.
//!
//! Invariant: retention behind the positions of all groups is no loss, because it happens all the time.

use std::collections::{BTreeMap, BTreeSet};

use floe_metadata::{PartitionStart, RaftGroupOwner};
use floe_model::{GroupName, Offset, TopicIdPartition};
use floe_remote::Cut;

use super::{Restore, RestoreError, RestoreLoss};

/// The first restored offset of each covered partition whose start retention has moved.
type MovedStarts = BTreeMap<TopicIdPartition, Offset>;

impl Restore<'_> {
    /// Returns the loss, if there is one.
    pub(super) async fn lost_input(&self) -> Result<Option<RestoreLoss>, RestoreError> {
        let details = self.backup.details.as_ref();
        let is_current = details.is_some_and(|details| details.is_current);
        let cut = match self.backup.cut() {
            Some(cut) if !is_current => cut,
            Some(_) | None => return Ok(None),
        };

        let starts = self.moved_starts(cut);
        let mut groups = self.groups_behind(&starts).await?;
        groups.extend(self.queues_behind(&starts));
        groups.extend(cut.new_readers.iter().cloned());
        if groups.is_empty() {
            return Ok(None);
        }

        Ok(Some(RestoreLoss::InputDeleted(Vec::from_iter(groups))))
    }

    fn moved_starts(&self, cut: &Cut) -> MovedStarts {
        let mut starts = MovedStarts::new();

        for &group in &cut.expired {
            if let Some(RaftGroupOwner::Partition(key)) = self.state.owner_of(group)
                && let Some(start) = self.covered_start(&key)
            {
                starts.insert(key, start);
            }
        }

        starts
    }

    /// The consumer groups that may have to read records which the restore does not bring back.
    async fn groups_behind(
        &self,
        starts: &MovedStarts,
    ) -> Result<BTreeSet<GroupName>, RestoreError> {
        let is_gone = |key: &TopicIdPartition, offset: Offset| {
            self.state.partition(key).is_none()
                || starts.get(key).is_some_and(|start| offset < *start)
        };

        // A group without committed offsets may have begun anywhere since.
        let mut groups = BTreeSet::new();
        if !starts.is_empty() {
            let names = self.state.groups().map(|(name, _)| name);
            groups.extend(
                names
                    .filter(|name| !self.state.is_share_group(name))
                    .cloned(),
            );
        }

        for stored in self.committed_offsets().await?.values() {
            let offsets = stored.groups.lock();
            for group in offsets.groups() {
                let has_lost_input = offsets
                    .committed_by(group)
                    .any(|(key, committed)| is_gone(key, committed.offset));
                // The offsets that are kept for a deleted topic are no position.
                let has_position = offsets
                    .committed_by(group)
                    .any(|(key, _)| self.state.topic(&key.topic_id).is_some());

                if has_lost_input {
                    groups.insert(group.clone());
                } else if has_position {
                    groups.remove(group);
                }
            }
        }

        Ok(groups)
    }

    fn queues_behind(&self, starts: &MovedStarts) -> Vec<GroupName> {
        let mut queues = Vec::new();

        for (key, start) in starts {
            for (queue, subscription) in self.state.shares().of_topic(&key.topic_id) {
                match subscription.start_of(key.partition) {
                    (_, PartitionStart::Offset(offset)) if offset >= *start => {}
                    _ => queues.push(queue.clone()),
                }
            }
        }

        queues
    }
}
