//! Says what a restore brings back, what it loses, and whose work it may skip.
//!
//! Invariant: what the backup does not know is `None`, never zero.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use floe_metadata::BACKUPS_RECORDED_MAX;
use floe_model::{ClusterId, GroupName, Offset, PartitionIndex, RaftGroupId, TopicName};
use floe_remote::GroupBackup;
use floe_rpc::BackupSummary;

use super::{Restore, RestoreError};
use crate::features::backup::coverage::{
    behind_offsets, groups_of, has_deletion_after_offsets, is_covered, needing,
    restored_after_offsets, summarize,
};
use crate::report::wording::{Names, name_of};

/// What a restore brings back of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredPartition {
    /// Its topic.
    pub topic: TopicName,
    /// Its index.
    pub partition: PartitionIndex,
    /// The offsets that are restored.
    pub offsets: Range<Offset>,
    /// How many of them are known to lie in missing or damaged objects.
    pub unreadable_offsets: u64,
    /// How many offsets that the partition had when the backup began are not restored, if that is known.
    pub lost_offsets: Option<u64>,
    /// When its leader reported these records, if one has.
    pub reported_at_ms: Option<i64>,
}

/// The restore that has created a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descent {
    /// The cluster whose backup was restored.
    pub ancestor: ClusterId,
    /// When the new cluster began its first backup, if it still remembers that.
    pub at_ms: Option<i64>,
}

impl Restore<'_> {
    /// What a restore would bring back.
    #[must_use]
    pub fn partitions(&self) -> Vec<RestoredPartition> {
        let describe = |(&group, saved): (&RaftGroupId, &GroupBackup)| {
            let (topic, partition) = self.state.partition_of(group)?;
            let lost_offsets = if self.gaps.contains_key(&group) {
                None
            } else {
                self.backup.lost_offsets(self.stamp, group)
            };

            Some(RestoredPartition {
                topic: topic.name.clone(),
                partition: partition.index,
                offsets: saved.restored_offsets(),
                unreadable_offsets: self.gaps.get(&group).copied().unwrap_or(0),
                lost_offsets,
                reported_at_ms: saved.reported_at_ms(),
            })
        };

        self.backup.partitions.iter().filter_map(describe).collect()
    }

    /// What the backup says of itself.
    #[must_use]
    pub fn summary(&self) -> BackupSummary {
        let mut with_gaps: BTreeSet<_> = self.gaps.keys().copied().collect();
        with_gaps.extend(needing(&self.backup, self.state.all_unreadable()));

        summarize(self.stamp, &self.backup, &self.state, &with_gaps)
    }

    pub(super) fn partition_name(&self, group: RaftGroupId) -> String {
        match self.state.partition_of(group) {
            Some((topic, partition)) => format!("{}/{}", topic.name, partition.index),
            None => name_of(&self.state, group),
        }
    }

    /// Returns `None` unless the backup's cluster was itself restored, for example in a drill.
    #[must_use]
    pub fn descent(&self) -> Option<Descent> {
        let recorded = self.state.backups();
        let first_ms = recorded
            .front()
            .map_or(self.stamp.at_ms, |(at_ms, _)| *at_ms);

        Some(Descent {
            ancestor: *self.state.ancestors().last()?,
            at_ms: (recorded.len() < BACKUPS_RECORDED_MAX).then_some(first_ms),
        })
    }

    /// The topics that lose records because backups do not cover them.
    #[must_use]
    pub fn uncovered_topics(&self) -> Vec<TopicName> {
        let has_loss = |group| self.backup.lost_offsets(self.stamp, group) != Some(0);

        self.state
            .topics_by_name()
            .filter(|topic| !is_covered(&topic.config) && groups_of(topic).any(has_loss))
            .map(|topic| topic.name.clone())
            .collect()
    }

    /// The consumer groups and queues that may skip work if records are given up. A broker cannot know which group has
    /// produced a record, so these are all that may have made progress.
    ///
    /// # Errors
    /// The committed offsets cannot be read.
    pub async fn groups_at_risk(&self) -> Result<BTreeSet<GroupName>, RestoreError> {
        let shares = self.state.shares();
        let has_deletion = has_deletion_after_offsets(&self.backup, &self.state);
        let queues = shares
            .names()
            .filter(|name| has_deletion || shares.topics_of(name).next().is_some());
        let mut groups: BTreeSet<_> = queues.cloned().collect();
        if let Some(cut) = self.backup.cut() {
            groups.extend(cut.new_readers.iter().cloned());
        }

        for stored in self.committed_offsets().await?.values() {
            let offsets = stored.groups.lock();
            let has_offsets = |group: &&GroupName| offsets.committed_by(group).next().is_some();
            groups.extend(offsets.groups().filter(has_offsets).cloned());
        }

        // A group that has lost its offsets starts where its consumers choose, which may be the end.
        let has_all_offsets = self.backup.offsets.values().all(GroupBackup::has_content);
        let has_restored_topic = restored_after_offsets(&self.backup, &self.state)
            .next()
            .is_some();
        if has_deletion || !has_all_offsets || has_restored_topic {
            groups.extend(self.state.groups().map(|(name, _)| name.clone()));
        }

        Ok(groups)
    }

    /// Describes what the backup has lacked since it was written.
    pub(super) fn omissions(&self) -> Vec<String> {
        let unreported: BTreeSet<_> = self.backup.unreported().collect();
        let behind =
            behind_offsets(&self.backup, &self.state).filter(|group| !unreported.contains(group));
        let mut omissions = Vec::new();

        for names in self.names_by_topic(unreported.iter().copied()) {
            omissions.push(format!(
                "the backup has no report of {names}; any records there are lost"
            ));
        }
        for names in self.names_by_topic(behind) {
            omissions.push(format!(
                "the backup lacks records of {names} that are older than its committed offsets"
            ));
        }

        let mut offsets_groups = self.backup.offsets.keys();
        if offsets_groups.any(|group| unreported.contains(group)) {
            omissions.push("the backup lacks the committed offsets of some groups".to_owned());
        }
        for topic in restored_after_offsets(&self.backup, &self.state) {
            omissions.push(format!("the backup's committed offsets are from before the restore of the topic {}, so they lack it", topic.name));
        }
        if has_deletion_after_offsets(&self.backup, &self.state) {
            omissions.push("a topic was deleted after the backup's offsets were read, so its readers cannot repeat their work".to_owned());
        }

        omissions
    }

    fn names_by_topic(&self, groups: impl Iterator<Item = RaftGroupId>) -> Vec<Names> {
        let mut by_topic = BTreeMap::<&TopicName, Names>::new();

        for group in groups {
            if let Some((topic, _)) = self.state.partition_of(group) {
                by_topic
                    .entry(&topic.name)
                    .or_default()
                    .add(|| name_of(&self.state, group));
            }
        }

        by_topic.into_values().collect()
    }
}
