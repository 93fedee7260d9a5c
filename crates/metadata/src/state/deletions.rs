//! The topics that are closed to producers because they are about to be deleted, and where deleted topics ended (ADR 76).
//!
//! Invariants:
//! - Only an existing topic is closed.
//! - A deleted topic is remembered until no kept backup can have it, or until newer ones displace it. Whatever is not
//!   remembered counts as unknown.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use floe_model::{Level, Offset, RaftGroupId, TopicId, TopicName};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use crate::{State, Topic};

/// Together, these limits keep the deleted topics below 3 MiB.
const DELETED_TOPICS_MAX: usize = 4096;
const DELETED_PARTITIONS_MAX: usize = 50_000;

/// Why a topic is closed. Variants are stored, so they may only be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClosingPurpose {
    /// The topic is deleted after its final backup.
    Deletion,
    /// After its final backup, the topic waits for the command that replaces it.
    Replacement,
    /// Like `Replacement`, but without a backup, and the topic reopens unless it is empty.
    ReplacementIfEmpty,
}

/// What the controller has found in a closed topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalOffsets {
    /// The offsets of the partitions that have stopped accepting records. The others did not respond.
    pub partitions: BTreeMap<RaftGroupId, Range<Offset>>,
    /// Whether a stored backup has all records of the topic.
    pub is_backed_up: bool,
}

impl FinalOffsets {
    /// How many offsets the topic has, or `None` if a partition did not respond.
    #[must_use]
    pub fn count_in(&self, topic: &Topic) -> Option<u64> {
        let counts = topic.partitions.iter().map(|partition| {
            let offsets = self.partitions.get(&partition.replica_set.raft_group)?;
            Some(offsets.end.0.abs_diff(offsets.start.0))
        });
        counts.sum()
    }
}

/// One period in which a topic is closed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closing {
    /// What happens to the topic.
    pub purpose: ClosingPurpose,
    /// The first version of the metadata that has this closing, which also identifies it.
    pub version: u64,
    /// `None` until the controller has settled the closing.
    pub settled: Option<Settlement>,
}

/// The controller's result for a topic that waits for its replacement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    /// When the wait began.
    pub at_ms: i64,
    /// What the topic has.
    pub offsets: FinalOffsets,
}

/// A topic that backups may still have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    /// Its id.
    pub topic_id: TopicId,
    /// Its name.
    pub name: TopicName,
    /// The time of the deletion.
    pub at_ms: i64,
    /// Whether backups covered it.
    pub was_covered: bool,
    /// Whether its final backup has all its records.
    pub is_backed_up: bool,
    /// Its partitions, in index order.
    pub partitions: Vec<DeletedPartition>,
}

/// A partition of a [`DeletedTopic`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedPartition {
    /// Its Raft group.
    pub raft_group: RaftGroupId,
    /// No record was acknowledged from this offset on. It is `None` unless the partition was closed.
    pub end: Option<Offset>,
}

impl DeletedTopic {
    /// Whether the topic is known never to have had a record.
    #[must_use]
    pub fn was_unused(&self) -> bool {
        let mut partitions = self.partitions.iter();
        partitions.all(|partition| partition.end == Some(Offset::ZERO))
    }
}

/// The deletions that are in progress or recent. It is empty below feature level 18.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletions {
    pub(crate) closings: RedBlackTreeMapSync<TopicId, Closing>,
    deleted: Arc<VecDeque<Arc<DeletedTopic>>>,
}

impl Deletions {
    /// The closing of a topic, while it is closed.
    #[must_use]
    pub fn closing(&self, topic_id: &TopicId) -> Option<&Closing> {
        self.closings.get(topic_id)
    }

    /// All closed topics.
    pub fn closings(&self) -> impl Iterator<Item = (&TopicId, &Closing)> {
        self.closings.iter()
    }

    /// The remembered topics, oldest first.
    pub fn deleted(&self) -> impl DoubleEndedIterator<Item = &DeletedTopic> {
        self.deleted.iter().map(Arc::as_ref)
    }

    pub(crate) fn forget_before(&mut self, before_ms: i64) {
        Arc::make_mut(&mut self.deleted).retain(|topic| topic.at_ms >= before_ms);
    }

    fn remember(&mut self, topic: DeletedTopic) {
        let deleted = Arc::make_mut(&mut self.deleted);
        deleted.push_back(Arc::new(topic));

        let mut partition_count: usize = deleted.iter().map(|topic| topic.partitions.len()).sum();
        while deleted.len() > DELETED_TOPICS_MAX || partition_count > DELETED_PARTITIONS_MAX {
            // The topics that can be restored are worth more.
            let index = deleted.iter().position(|topic| !topic.was_covered);
            let Some(displaced) = deleted.remove(index.unwrap_or(0)) else {
                break;
            };
            partition_count -= displaced.partitions.len();
        }
    }
}

impl State {
    /// The deletions that are in progress or recent.
    #[must_use]
    pub fn deletions(&self) -> &Deletions {
        &self.deletions
    }

    /// Closes a topic, or starts its closing over. The command must change the state, which raises its version.
    pub(crate) fn close_topic(&mut self, topic_id: TopicId, purpose: ClosingPurpose) {
        let closing = Closing {
            purpose,
            version: self.version + 1,
            settled: None,
        };
        self.deletions.closings.insert_mut(topic_id, closing);
    }

    /// Ends the closing of a topic that has just been deleted, and remembers the topic if the cluster has backups.
    pub(crate) fn note_deletion(&mut self, topic: &Topic, at_ms: i64) {
        let closing = self.deletions.closing(&topic.topic_id).cloned();
        self.deletions.closings.remove_mut(&topic.topic_id);

        let has_backups = self.level() >= Level::LIVE_RESTORES && self.bucket_marker().is_some();
        if closing.is_none() && !has_backups {
            return;
        }

        let settled = closing.and_then(|closing| closing.settled);
        let offsets = settled.map(|settled| settled.offsets).unwrap_or_default();
        let partitions = topic.partitions.iter().map(|partition| {
            let raft_group = partition.replica_set.raft_group;
            let end = offsets.partitions.get(&raft_group).map(|range| range.end);
            DeletedPartition { raft_group, end }
        });

        self.deletions.remember(DeletedTopic {
            topic_id: topic.topic_id,
            name: topic.name.clone(),
            at_ms,
            was_covered: topic.config.is_covered_by_backups(),
            is_backed_up: offsets.is_backed_up,
            partitions: partitions.collect(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deleted(at_ms: i64, was_covered: bool, partition_count: usize) -> DeletedTopic {
        let partition = DeletedPartition {
            raft_group: RaftGroupId(7),
            end: None,
        };
        DeletedTopic {
            topic_id: TopicId([1; 16]),
            name: TopicName::new("t").unwrap(),
            at_ms,
            was_covered,
            is_backed_up: false,
            partitions: vec![partition; partition_count],
        }
    }

    fn times(deletions: &Deletions) -> Vec<i64> {
        deletions.deleted().map(|topic| topic.at_ms).collect()
    }

    #[test]
    fn uncovered_topics_are_displaced_first_and_then_the_oldest() {
        let mut deletions = Deletions::default();
        let half = DELETED_PARTITIONS_MAX / 2;

        for (at_ms, was_covered) in [(1, true), (2, false), (3, true)] {
            deletions.remember(deleted(at_ms, was_covered, half));
        }
        assert_eq!(times(&deletions), [1, 3]);

        deletions.remember(deleted(4, true, 1));
        assert_eq!(times(&deletions), [3, 4]);

        for _ in 0..DELETED_TOPICS_MAX {
            deletions.remember(deleted(5, true, 1));
        }
        assert_eq!(times(&deletions), [5; DELETED_TOPICS_MAX]);
    }
}
