//! The document of `floe remote status`.

use floe_client::{BackupMethod, RemoteStatus, TopicBackup};
use serde::Serialize;

use crate::gaps::{Gaps, Subject};

/// The newest backup, compared with the running cluster.
#[derive(Serialize)]
pub struct RemoteDocument {
    /// The URL of the bucket.
    pub bucket: Option<String>,
    /// Why there is no backup to describe.
    pub problem: Option<String>,
    /// The time of the newest backup.
    pub backup_at_ms: Option<i64>,
    /// The ids of the clusters from which this one was restored.
    pub ancestors: Vec<String>,
    /// Whether this cluster deletes unneeded objects in their folders.
    pub has_taken_over: bool,
    /// What a restore would bring back of each topic.
    pub topics: Vec<TopicBackupRow>,
}

/// One topic in a [`RemoteDocument`].
#[derive(Serialize)]
pub struct TopicBackupRow {
    /// Its name.
    pub topic: String,
    /// `tiered`, `copied` or `none`.
    pub backup: &'static str,
    /// The time of its least recently saved partition.
    pub saved_at_ms: Option<i64>,
    /// How many of its offsets a restore would bring back.
    pub restorable_offsets: u64,
    /// How many a restore would lose.
    pub lost_offsets: Option<u64>,
}

impl RemoteDocument {
    /// The topics whose loss is unknown.
    #[must_use]
    pub fn gaps(&self) -> Gaps {
        let mut gaps = Gaps::default();
        for row in self.topics.iter().filter(|row| row.lost_offsets.is_none()) {
            let reason = "a partition's leader has not reported its offsets";
            gaps.add(Subject::Topic(row.topic.clone()), reason);
        }
        gaps
    }
}

impl From<RemoteStatus> for RemoteDocument {
    fn from(status: RemoteStatus) -> Self {
        let problem = match (&status.bucket, status.bucket_error, status.backup_at_ms) {
            (None, ..) => Some("the node has no bucket; set remote.url on all nodes".to_owned()),
            _ if !status.is_supported => Some(
                "backups require feature level 13; upgrade all nodes, and run floe cluster upgrade"
                    .to_owned(),
            ),
            (_, Some(error), _) => Some(format!("the node cannot read the newest backup: {error}")),
            (_, None, None) => Some("the cluster has not written a backup yet".to_owned()),
            (_, None, Some(_)) => None,
        };
        let topics = status.topics.into_iter().map(TopicBackupRow::from);
        Self {
            bucket: status.bucket,
            problem,
            backup_at_ms: status.backup_at_ms,
            ancestors: status.ancestors.iter().map(ToString::to_string).collect(),
            has_taken_over: status.has_taken_over,
            topics: topics.collect(),
        }
    }
}

impl From<TopicBackup> for TopicBackupRow {
    fn from(topic: TopicBackup) -> Self {
        Self {
            topic: topic.name.to_string(),
            backup: match topic.method {
                BackupMethod::None => "none",
                BackupMethod::Tiered => "tiered",
                BackupMethod::Copied => "copied",
            },
            saved_at_ms: topic.saved_at_ms,
            restorable_offsets: topic.restorable_offsets,
            lost_offsets: topic.lost_offsets,
        }
    }
}
