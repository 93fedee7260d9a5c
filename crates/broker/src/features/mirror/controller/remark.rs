//! The ways in which the copy of a queue can differ from the queue at the source.

use floe_kafka_client::Error as SourceError;
use floe_metadata::{DEAD_LETTER_CONTENT, DEAD_LETTER_TOPIC, MetadataRefusal};

use crate::error::Error;
use crate::features::mirror::peers::reason;

/// A problem of one queue. Its message continues "the queue".
#[derive(Debug, thiserror::Error)]
pub(in crate::features::mirror) enum Remark {
    #[error("follows without its settings: {0}")]
    SettingsUnreadable(SourceError),
    #[error("does not keep {key}: {refusal}")]
    SettingRefused {
        key: String,
        refusal: MetadataRefusal,
    },
    #[error("does not keep {DEAD_LETTER_CONTENT}, because the source's ACLs overrule it")]
    ContentDenied,
    #[error(
        "does not keep {DEAD_LETTER_CONTENT}, because Floe 0.1.0 does not report whether ACLs overrule it; upgrade the source, or set it after the cutover"
    )]
    ContentPossiblyDenied,
    #[error("lacks its dead-letter topic '{0}' in this cluster")]
    DeadLetterTopicMissing(String),
    #[error(
        "cannot follow while it has members in this cluster; stop them, and wait until their sessions have expired"
    )]
    FormerMembers,
    #[error("is not copied, because it is used in this cluster; delete it here to let it follow")]
    UsedHere,
    #[error("is used in this cluster, so it follows only in a failback")]
    FollowsOnlyInFailback,
    #[error("is not copied: {}", reason(.0))]
    NotCopied(Error),
}

impl Remark {
    /// Whether the copy has lost the setting that keeps its failed jobs.
    pub(super) fn discards_failed_jobs(&self) -> bool {
        matches!(self, Self::SettingRefused { key, .. } if key == DEAD_LETTER_TOPIC)
    }
}
