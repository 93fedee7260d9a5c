//! The restore of a topic from a backup.

use std::collections::BTreeMap;

use floe_model::{ClusterId, GroupName, Offset, PartitionIndex, TopicId, TopicName};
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

/// Like [`RestoreTopic`], with the options that a cluster with running applications needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTopicWith {
    /// The topic's name in the backups.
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
    /// Which of the topics that have had the name is restored.
    pub source_id: Option<TopicId>,
    /// The name of a new topic into which the records are copied.
    pub new_name: Option<TopicName>,
    /// Whether the restored topic replaces an existing topic of the same name.
    pub replaces: bool,
}

impl RestoreTopicWith {
    /// The name of the topic that the restore creates.
    pub fn target_name(&self) -> &TopicName {
        self.new_name.as_ref().unwrap_or(&self.name)
    }

    /// The same request for an older node, unless it has an option that such a node lacks.
    pub fn for_older_node(&self) -> Option<RestoreTopic> {
        if self.source_id.is_some() || self.new_name.is_some() || self.replaces {
            return None;
        }

        Some(RestoreTopic {
            name: self.name.clone(),
            topic_id: self.topic_id,
            at_ms: self.at_ms,
            is_dry_run: self.is_dry_run,
            accepts_loss: self.accepts_loss,
            verifies_records: self.verifies_records,
        })
    }
}

impl From<RestoreTopic> for RestoreTopicWith {
    fn from(request: RestoreTopic) -> Self {
        Self {
            name: request.name,
            topic_id: request.topic_id,
            at_ms: request.at_ms,
            is_dry_run: request.is_dry_run,
            accepts_loss: request.accepts_loss,
            verifies_records: request.verifies_records,
            source_id: None,
            new_name: None,
            replaces: false,
        }
    }
}

/// A [`TopicRestore`], with what the restore replaces and what else it could have restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopicRestoreDetails {
    /// What the restore brings back.
    pub restore: TopicRestore,
    /// The id that the topic has in the backup. An older node does not report it.
    pub source_id: Option<TopicId>,
    /// The cluster that wrote the backup, if it is one from which this cluster was restored.
    pub ancestor: Option<ClusterId>,
    /// The existing topic that the restore replaces.
    pub replaced: Option<ReplacedTopic>,
    /// How many offsets each partition had at the topic's deletion beyond those in the backup, where that is known.
    pub lost_at_deletion: BTreeMap<PartitionIndex, u64>,
    /// Every topic that has had the name in the kept backups, newest first.
    pub history: Vec<BackedUpTopic>,
    /// Whether clients may have created the chosen topic in the place of a larger one. Only a dry run accepts that
    /// without a topic id or a time.
    pub is_ambiguous: bool,
    /// For a copy, the older backup that has the most records from before the copied ones.
    pub earlier_records: Option<EarlierRecords>,
    /// Whether the groups get the offsets that they had when the topic was deleted. The backup's offsets then apply only
    /// to the groups that no longer have those.
    pub has_final_offsets: bool,
    /// The time of the backup's committed offsets, if they apply and are older than its records.
    pub earlier_offsets_at_ms: Option<i64>,
    /// The time of the queues' positions, if they are older than the records.
    pub earlier_queues_at_ms: Option<i64>,
}

impl TopicRestoreDetails {
    /// How many offsets of the deleted topic are not restored, or `None` if that is unknown for some partition.
    #[must_use]
    pub fn lost_offsets(&self) -> Option<u64> {
        let mut count: u64 = self.lost_at_deletion.values().sum();

        for partition in &self.restore.partitions {
            self.lost_at_deletion.get(&partition.partition)?;
            count += partition.lost_offsets?;
        }
        Some(count)
    }

    /// Whether the restore brings back every record that was acknowledged before the deletion.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.lost_offsets() == Some(0) && self.restore.losses.is_empty()
    }
}

impl From<TopicRestore> for TopicRestoreDetails {
    fn from(restore: TopicRestore) -> Self {
        Self {
            restore,
            source_id: None,
            ancestor: None,
            replaced: None,
            lost_at_deletion: BTreeMap::new(),
            history: Vec::new(),
            is_ambiguous: false,
            earlier_records: None,
            has_final_offsets: false,
            earlier_offsets_at_ms: None,
            earlier_queues_at_ms: None,
        }
    }
}

/// A topic that a restore replaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedTopic {
    /// The topic's id.
    pub topic_id: TopicId,
    /// The number of its offsets, or `None` if a partition could not be asked.
    pub records: Option<u64>,
    /// Whether its final backup has all its records. A dry run writes no backup.
    pub is_backed_up: bool,
}

/// One of the topics that have had a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackedUpTopic {
    /// The topic's id.
    pub topic_id: TopicId,
    /// When the topic was created or restored, in milliseconds since the Unix epoch.
    pub created_at_ms: i64,
    /// The time of the newest backup that has the topic.
    pub backup_at_ms: i64,
    /// The number of offsets that this backup restores.
    pub records: u64,
    /// Whether the topic still exists.
    pub exists: bool,
}

/// A backup with records that retention or a trim has deleted since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierRecords {
    /// The time of the backup, in milliseconds since the Unix epoch.
    pub backup_at_ms: i64,
    /// The number of its offsets that precede the restored ones.
    pub records: u64,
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
