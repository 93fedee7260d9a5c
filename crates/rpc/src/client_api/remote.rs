//! What the cluster's backups would bring back.

use floe_model::{ClusterId, TopicName};
use serde::{Deserialize, Serialize};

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
