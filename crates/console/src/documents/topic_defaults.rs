//! The effect of a change of the cluster-wide topic defaults.

use floe_client::{AffectedTopic, TopicDefault, TopicDefaultsPreview};
use floe_model::ordering::OrderBy as _;
use floe_model::units::{show_bytes, show_ms};
use serde::Serialize;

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
