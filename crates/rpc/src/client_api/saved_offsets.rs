//! The committed offsets of a group in the backups, and the request that puts offsets back.

use floe_model::{GroupName, Offset, TopicName};
use serde::{Deserialize, Serialize};

use super::PartitionKey;

/// A request for the offsets that the backups have of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindSavedOffsets {
    /// The group.
    pub group: GroupName,
    /// Backups after this time are ignored.
    pub at_ms: Option<i64>,
    /// The only topic of interest.
    pub topic: Option<TopicName>,
}

/// The committed offsets of a group in one backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedOffsets {
    /// The time of the backup, in milliseconds since the Unix epoch.
    pub backup_at_ms: i64,
    /// When the group's coordinator reported the offsets, which can be earlier.
    pub saved_at_ms: i64,
    /// The topics to which the offsets still apply, sorted by name.
    pub topics: Vec<SavedTopic>,
    /// The topics to which they do not, because those were deleted, created again, restored or repaired since.
    pub changed_topics: Vec<TopicName>,
    /// Some earlier backups that have offsets of the group, newest first.
    pub earlier: Vec<OffsetsSummary>,
}

/// The committed offsets of a group in one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTopic {
    /// The topic's name.
    pub name: TopicName,
    /// The offsets, sorted by partition. Retention may have removed their records since.
    pub offsets: Vec<GroupOffset>,
}

/// A group's position in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffset {
    /// The partition.
    pub key: PartitionKey,
    /// The next offset to read.
    pub offset: Offset,
    /// The text that a Kafka client has committed with the offset.
    pub metadata: String,
}

/// How far a group had got in a backup. A reset shows as a jump between two of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetsSummary {
    /// The time of the backup, in milliseconds since the Unix epoch.
    pub backup_at_ms: i64,
    /// The number of partitions with an offset that still applies.
    pub partitions: u64,
    /// The sum of those offsets.
    pub offset_sum: i64,
}

impl OffsetsSummary {
    /// Summarizes the offsets of one backup.
    #[must_use]
    pub fn of(saved: &SavedOffsets) -> Self {
        let offsets = saved.topics.iter().flat_map(|topic| &topic.offsets);
        Self {
            backup_at_ms: saved.backup_at_ms,
            partitions: offsets.clone().count() as u64,
            offset_sum: offsets.map(|it| it.offset.0).fold(0, i64::saturating_add),
        }
    }
}

/// A request to remove the members of a group, and to commit offsets before they join again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceOffsets {
    /// The group.
    pub group: GroupName,
    /// The new offsets. Other partitions keep theirs.
    pub offsets: Vec<GroupOffset>,
}
