//! The effect of a change of the cluster-wide topic defaults, or of one topic's settings.

use floe_client::{AffectedTopic, AlterTopicPreview, TopicDefault, TopicDefaultsPreview};
use floe_model::ordering::OrderBy as _;
use floe_model::units::{show_bytes, show_ms};
use serde::Serialize;

use super::UndoRow;

/// A change that was previewed or applied.
#[derive(Clone, Debug, Serialize)]
pub struct DefaultsChange {
    /// Whether nothing was changed.
    pub preview: bool,
    /// The topics that remove records sooner. Those that lose no records yet come last.
    pub topics: Vec<AffectedTopicRow>,
    /// The number of further such topics, which the user may not describe or which exceed the length of the list.
    pub unlisted: u64,
    /// All defaults after the change, unless it was only previewed.
    pub defaults: Option<Vec<TopicDefault>>,
}

/// A topic that removes records sooner.
#[derive(Clone, Debug, Serialize)]
pub struct AffectedTopicRow {
    /// The name of the topic.
    pub topic: String,
    /// Whether it already holds records that the new limits allow to be removed, if that is known.
    pub loses_records: Option<bool>,
    /// Which records are removed, as text for people.
    pub removes: String,
}

impl DefaultsChange {
    /// Describes a change that has not been applied.
    #[must_use]
    pub fn new(preview: &TopicDefaultsPreview) -> Self {
        let mut topics: Vec<_> = preview.topics.iter().map(row).collect();
        topics.order_by_key(|row| row.loses_records == Some(false));
        Self {
            preview: true,
            topics,
            unlisted: preview.unlisted,
            defaults: None,
        }
    }

    /// Marks the change as applied.
    #[must_use]
    pub fn applied(self, defaults: Vec<TopicDefault>) -> Self {
        Self {
            preview: false,
            defaults: Some(defaults),
            ..self
        }
    }
}

/// What a change of one topic would remove.
#[derive(Clone, Debug, Serialize)]
pub struct TopicChangeEffect {
    /// The name of the topic.
    pub topic: String,
    /// Whether it already holds records that the change allows to be removed, if that is known.
    pub loses_records: Option<bool>,
    /// Which records are removed, as text for people, or `None` if none is removed sooner.
    pub removes: Option<String>,
    /// Whether that can be undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<UndoRow>,
}

impl TopicChangeEffect {
    /// Describes a change that has not been applied.
    #[must_use]
    pub fn new(topic: &str, preview: &AlterTopicPreview) -> Self {
        let mut loses_records = Some(false);
        let mut reasons = Vec::new();

        if let Some(affected) = &preview.affected {
            loses_records = affected.loses_records;
            reasons.push(row(affected).removes);
        }

        if preview.discards_remote_records {
            reasons.push("the records that only the bucket has".to_owned());
            if loses_records == Some(false) {
                loses_records = None;
            }
        }

        Self {
            topic: topic.to_owned(),
            loses_records,
            removes: (!reasons.is_empty()).then(|| reasons.join("; ")),
            undo: None,
        }
    }
}

fn row(affected: &AffectedTopic) -> AffectedTopicRow {
    let cleanup = &affected.cleanup;
    let reasons = [
        cleanup
            .retention_ms
            .map(|ms| format!("records older than {}", show_ms(ms))),
        cleanup
            .retention_bytes
            .map(|bytes| format!("records beyond {} per partition", show_bytes(bytes))),
        cleanup
            .compacts_sooner
            .then(|| "superseded records, tombstones and records without a key".to_owned()),
    ];
    AffectedTopicRow {
        topic: cleanup.topic.to_string(),
        loses_records: affected.loses_records,
        removes: reasons.into_iter().flatten().collect::<Vec<_>>().join("; "),
    }
}
