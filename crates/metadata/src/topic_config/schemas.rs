//! The settings by which a topic requires its keys or values to name a registered schema. They have Confluent's names.

use super::{TopicConfig, table};

pub(super) const TOPIC_NAME: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
const TOPIC_RECORD_NAME: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
const RECORD_NAME: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
pub(super) const STRATEGIES: &[&str] = &[TOPIC_NAME, TOPIC_RECORD_NAME, RECORD_NAME];

/// What the serializers of a topic name their subjects after.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// `TOPIC-` and the name of the record's type.
    TopicAndRecord,
    /// The name of the record's type.
    Record,
}

impl SubjectStrategy {
    /// Whether `subject` can have the schemas of a topic. `part` is `key` or `value`.
    #[must_use]
    pub fn admits(self, topic: &str, part: &str, subject: &str) -> bool {
        let rest = subject.strip_prefix(topic);
        let rest = rest.and_then(|rest| rest.strip_prefix('-'));

        match self {
            Self::Topic => rest == Some(part),
            Self::TopicAndRecord => rest.is_some(),
            Self::Record => true,
        }
    }
}

impl TopicConfig {
    /// Where the schemas of keys must be registered, or `None` if keys need no schema.
    #[must_use]
    pub fn key_subjects(&self) -> Option<SubjectStrategy> {
        self.subjects(table::KEY_VALIDATION, table::KEY_STRATEGY)
    }

    /// Where the schemas of values must be registered, or `None` if values need no schema.
    #[must_use]
    pub fn value_subjects(&self) -> Option<SubjectStrategy> {
        self.subjects(table::VALUE_VALIDATION, table::VALUE_STRATEGY)
    }

    /// Whether the name of `subject` shows that it has schemas of this topic, which need not validate them.
    #[must_use]
    pub fn may_use_subject(&self, topic: &str, subject: &str) -> bool {
        // The name of a record's type has no hyphen, so `orders-eu-value` belongs to another topic than `orders`.
        let named_topic = subject.rsplit_once('-').map(|(topic, _)| topic);
        let strategies = [self.key_subjects(), self.value_subjects()];

        match named_topic {
            Some(named) => named == topic,
            None => strategies.contains(&Some(SubjectStrategy::Record)),
        }
    }

    fn subjects(&self, validation: &str, strategy: &str) -> Option<SubjectStrategy> {
        if self.configured(validation) != Some("true") {
            return None;
        }

        Some(match self.configured(strategy) {
            Some(TOPIC_RECORD_NAME) => SubjectStrategy::TopicAndRecord,
            Some(RECORD_NAME) => SubjectStrategy::Record,
            Some(_) | None => SubjectStrategy::Topic,
        })
    }
}
