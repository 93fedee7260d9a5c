//! The ways in which the copy of a queue can differ from the queue at the source, and which of them prevent a promotion.

use floe_kafka_client::Error as SourceError;
use floe_metadata::{DEAD_LETTER_CONTENT, DEAD_LETTER_TOPIC, MetadataRefusal, State};
use floe_model::GroupName;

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
    /// Why the queue's workers cannot move here, in words that continue "the queue". `floe mirror check`, `wait` and
    /// `promote` share this judgement.
    pub(in crate::features::mirror) fn obstacle(
        &self,
        state: &State,
        queue: &GroupName,
    ) -> Option<String> {
        match self {
            Self::SettingsUnreadable(error) => {
                // An empty name counts too: with it, the operator has chosen to keep no dead letters.
                let local = state.shares().settings(queue);
                if local.overrides().contains_key(DEAD_LETTER_TOPIC) {
                    return None;
                }
                Some(format!(
                    "would discard failed jobs without its settings; make them readable, or set {DEAD_LETTER_TOPIC} here: {error}"
                ))
            }
            Self::SettingRefused { key, .. } if key == DEAD_LETTER_TOPIC => {
                Some(format!("would discard failed jobs, because it {self}"))
            }
            Self::FormerMembers | Self::NotCopied(_) => Some(self.to_string()),
            Self::SettingRefused { .. }
            | Self::ContentDenied
            | Self::ContentPossiblyDenied
            | Self::DeadLetterTopicMissing(_)
            | Self::UsedHere
            | Self::FollowsOnlyInFailback => None,
        }
    }
}
