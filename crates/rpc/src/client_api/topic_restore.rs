//! The restore of a deleted topic from a backup.

use floe_model::{GroupName, Offset, PartitionIndex, TopicId, TopicName};
use serde::{Deserialize, Serialize};

/// A request to restore a deleted topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTopic {
    /// The topic's name.
    pub name: TopicName,
    /// A random id for the restored topic, by which a retry is recognized.
    pub topic_id: TopicId,
    /// Backups after this time are ignored.
    pub at_ms: Option<i64>,
    /// Whether the backup is only checked.
    pub is_dry_run: bool,
    /// Whether the topic is restored despite [`TopicRestore::losses`].
    pub accepts_loss: bool,
    /// Whether the objects of a tiered topic are read, and not only listed.
    pub verifies_records: bool,
}

/// What a restore brings back of a topic. Records that were written after the backup are lost, and their number is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRestore {
    /// The id of the restored topic, which differs from that of the deleted one.
    pub topic_id: TopicId,
    /// The time of the backup, in milliseconds since the Unix epoch.
    pub backup_at_ms: i64,
    /// The replication factor. It is lower than before if the cluster no longer has that many nodes.
    pub replication: u32,
    /// The partitions, sorted by index.
    pub partitions: Vec<PartitionRestore>,
    /// The consumer groups that get their committed offsets back.
    pub groups: Vec<GroupName>,
    /// The queues that continue at their first unfinished records.
    pub queues: Vec<GroupName>,
    /// The queues that have been deleted, and the consumer groups whose names now belong to queues.
    pub skipped_groups: Vec<GroupName>,
    /// Descriptions of what is missing from the backup or unreadable. A restore must accept these losses.
    pub losses: Vec<String>,
}

/// What a restore brings back of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRestore {
    /// The partition's index.
    pub partition: PartitionIndex,
    /// The first restored offset.
    pub start_offset: Offset,
    /// The offset that the next record gets.
    pub end_offset: Offset,
    /// When the partition's leader last reported to a backup, if it ever did.
    pub saved_at_ms: Option<i64>,
    /// How many offsets the partition had at that time that are not restored, or `None` if that is unknown.
    pub lost_offsets: Option<u64>,
}
