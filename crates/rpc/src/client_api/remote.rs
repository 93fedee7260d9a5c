//! What the cluster's backups would bring back, and which removals they can undo.

use floe_model::{ClusterId, Offset, PartitionIndex, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use crate::tagged::declaration::tagged_message;

/// How a topic's records reach the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupMethod {
    /// They do not. A restore brings back only the topic's settings.
    None,
    /// The topic is tiered.
    Tiered,
    /// The topic is compacted or has a key index, and each backup has a copy of it.
    Copied,
}

/// What a restore would bring back of one topic. The counts include offsets without a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicBackup {
    /// The topic.
    pub name: TopicName,
    /// How its records are saved.
    pub method: BackupMethod,
    /// The time of its least recently saved partition, or `None` if the backup lacks a partition.
    pub saved_at_ms: Option<i64>,
    /// How many of its current offsets the backup has.
    pub restorable_offsets: u64,
    /// How many it lacks, or `None` if a leader has not answered.
    pub lost_offsets: Option<u64>,
}

/// The newest backup, compared with the running cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteStatus {
    /// The URL of the answering node's bucket, if it has one.
    pub bucket: Option<String>,
    /// Whether the cluster's feature level allows backups.
    pub is_supported: bool,
    /// Why the node cannot read the newest backup. The backup's time and the topics are then absent.
    pub bucket_error: Option<String>,
    /// The time of the newest backup, in milliseconds since the Unix epoch.
    pub backup_at_ms: Option<i64>,
    /// The topics that the client may describe, sorted by name.
    pub topics: Vec<TopicBackup>,
    /// The clusters from which this one was restored, oldest first. It may read records from their folders.
    pub ancestors: Vec<ClusterId>,
    /// Whether it also deletes unneeded objects there.
    pub has_taken_over: bool,
}

/// How a backup's committed offsets relate to its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BackupState {
    /// The backup has the offsets of its time, and all earlier records of the topics that it covers.
    Current,
    /// Some records or offsets could not be stored in time, so it keeps earlier offsets. A restore skips no work.
    Lagging,
    /// Its offsets were saved below feature level 17, and may be ahead of the output that it has.
    Unverified,
    /// It lacks partitions, or records that its offsets depend on. A restore requires `--accept-loss`.
    Incomplete,
    /// The backup itself is damaged or was deleted.
    Unreadable,
}

/// What one backup says of itself. The objects that it refers to have not been checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupSummary {
    /// When it was begun, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// Whether it can be restored without skipping work.
    pub state: BackupState,
    /// When its oldest committed offsets were read, or `None` if it lacks some.
    pub offsets_at_ms: Option<i64>,
    /// The topics of which it lacks or may lack records from before its time, as far as the client may describe them.
    pub lacking: Vec<TopicBackup>,
}

impl BackupSummary {
    /// A summary without offsets and topics.
    #[must_use]
    pub fn new(at_ms: i64, state: BackupState) -> Self {
        Self {
            at_ms,
            state,
            offsets_at_ms: None,
            lacking: Vec::new(),
        }
    }
}

tagged_message! {
    /// A new value of a topic setting.
    #[non_exhaustive]
    pub struct SettingChange {
        /// The name of the setting.
        1 critical name: String,
        /// The value, or `None` for the default.
        2 critical value: Option<String>,
    }
}

tagged_message! {
    /// Asks whether backups can undo the removal of records.
    #[non_exhaustive]
    pub struct UndoQuery {
        /// The topic, or `None` for all topics.
        1 critical topic: Option<TopicName>,
        /// Planned changes of its settings, or of the cluster-wide defaults if there is no topic.
        2 critical changes: Vec<SettingChange>,
    }
}

tagged_message! {
    /// Whether backups can undo the removal of records.
    #[non_exhaustive]
    pub struct UndoOutlook {
        /// Whether the cluster has a bucket. Without one, the lists of topics are empty.
        1 optional has_bucket: bool,
        /// Whether the cluster's feature level allows a backup before each removal.
        2 optional backs_up_first: bool,
        /// How long a backup is kept at least.
        3 optional delete_delay_ms: u64,
        /// Those of the topics in question that backups do not cover, sorted by name.
        4 optional uncovered: Vec<TopicName>,
        /// Those that backups would no longer cover after the planned changes.
        5 optional uncovered_by_change: Vec<TopicName>,
        /// Whether a restore has created the topic.
        6 optional is_restored: bool,
        /// Whether Kafka clients still know the topic by the id that it had before its restore.
        7 optional has_former_kafka_id: bool,
        /// Whether the node cannot use the bucket at the moment.
        8 optional is_bucket_failing: bool,
    }
}

tagged_message! {
    /// Consecutive offsets of one partition.
    #[non_exhaustive]
    pub struct PartitionRange {
        /// The partition.
        1 critical partition: PartitionIndex,
        /// The first offset.
        2 critical start: Offset,
        /// The offset after the last one.
        3 critical end: Offset,
    }
}

impl PartitionRange {
    /// Describes the `offsets` of a partition.
    #[must_use]
    pub fn new(partition: PartitionIndex, offsets: std::ops::Range<Offset>) -> Self {
        Self {
            partition,
            start: offsets.start,
            end: offsets.end,
        }
    }
}

tagged_message! {
    /// A request for a backup of records that are about to be removed. It is repeated while the backup is pending.
    #[non_exhaustive]
    pub struct SaveRecords {
        /// The topic.
        1 critical topic: Option<TopicName>,
        /// The records. An empty list means all that the topic has.
        2 critical ranges: Vec<PartitionRange>,
        /// Whether this continues the wait of an earlier request.
        3 optional is_repeated: bool,
    }
}

tagged_message! {
    /// What the newest backup has of records that are about to be removed.
    #[non_exhaustive]
    pub struct SavedRecords {
        /// Whether the cluster is still trying to store them.
        1 optional is_pending: bool,
        /// The records in question.
        2 optional ranges: Vec<PartitionRange>,
        /// The time of the backup, if the controller has stored one.
        3 optional backup_at_ms: Option<i64>,
        /// How many of their offsets it lacks at most.
        4 optional unsaved_offsets: u64,
        /// How many partitions are not among the ranges, because their leaders did not respond.
        5 optional unknown_partitions: u32,
    }
}

tagged_message! {
    /// A deleted topic that backups have covered.
    #[non_exhaustive]
    pub struct DeletedTopicInfo {
        /// Its name.
        1 optional name: String,
        /// Its id.
        2 optional topic_id: TopicId,
        /// The time of the deletion.
        3 optional deleted_at_ms: i64,
        /// Its backups are kept at least until this time.
        4 optional kept_until_ms: i64,
        /// Whether its final backup has all its records.
        5 optional has_final_backup: bool,
        /// Its number of partitions.
        6 optional partitions: u32,
        /// Whether a later topic continues it, because a restore has created that from its backups.
        7 optional is_restored: bool,
    }
}

tagged_message! {
    /// The deleted topics that backups have covered, as far as the client may describe them.
    #[non_exhaustive]
    pub struct DeletedTopics {
        /// The topics, oldest first.
        1 optional topics: Vec<DeletedTopicInfo>,
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use floe_model::to_hex;

    use super::*;
    use crate::tagged::Value;

    fn hex_of(message: &impl Value) -> String {
        let mut out = BytesMut::new();
        message.write(&mut out);
        to_hex(&out)
    }

    #[test]
    fn the_messages_about_undoing_keep_their_bytes() {
        let topic = TopicName::new("t").unwrap();
        let ranges = vec![PartitionRange::new(PartitionIndex(1), Offset(2)..Offset(3))];
        let query = UndoQuery {
            topic: Some(topic.clone()),
            changes: vec![SettingChange {
                name: "a".to_owned(),
                value: Some("b".to_owned()),
            }],
        };
        let outlook = UndoOutlook {
            has_bucket: true,
            backs_up_first: true,
            delete_delay_ms: 5,
            uncovered: vec![topic.clone()],
            uncovered_by_change: vec![topic.clone()],
            is_restored: true,
            has_former_kafka_id: true,
            is_bucket_failing: true,
        };
        let request = SaveRecords {
            topic: Some(topic),
            ranges: ranges.clone(),
            is_repeated: true,
        };
        let saved = SavedRecords {
            is_pending: true,
            ranges,
            backup_at_ms: Some(4),
            unsaved_offsets: 5,
            unknown_partitions: 6,
        };
        let deleted = DeletedTopics {
            topics: vec![DeletedTopicInfo {
                name: "t".to_owned(),
                topic_id: TopicId([7; 16]),
                deleted_at_ms: 1,
                kept_until_ms: 2,
                has_final_backup: true,
                partitions: 3,
                is_restored: true,
            }],
        };

        let all = [
            hex_of(&query),
            hex_of(&outlook),
            hex_of(&request),
            hex_of(&saved),
            hex_of(&deleted),
        ];
        let expected = [
            "030301017405080703016105020162",
            "02010104010106010508030201740a030201740c01010e0101100101",
            "0303010174050a09030101050104070106060101",
            "020101040a09030101050104070106060201080801050a0106",
            "0225240201740410070707070707070707070707070707070601020801040a01010c01030e0101",
        ];
        assert_eq!(all, expected);
    }
}
