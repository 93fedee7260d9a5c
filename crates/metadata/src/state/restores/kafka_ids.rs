//! The ids under which Kafka clients know the topics that were restored with all their records (ADR 80).
//!
//! Invariants:
//! - A topic has an entry only while it exists or is being restored.
//! - A Kafka id is that of a deleted topic with the same name, so it stands for one topic at a time.

use floe_model::TopicId;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use crate::State;

/// The topics whose id in Kafka's protocol is not their own. It is empty below feature level 19.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaIds {
    by_topic: RedBlackTreeMapSync<TopicId, TopicId>,
    by_kafka_id: RedBlackTreeMapSync<TopicId, TopicId>,
    returns: u64,
}

impl KafkaIds {
    /// Whether Kafka clients know every topic by its own id.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_topic.is_empty()
    }

    /// The id by which Kafka clients know a topic.
    #[must_use]
    pub fn kafka_id(&self, topic_id: TopicId) -> TopicId {
        self.by_topic.get(&topic_id).copied().unwrap_or(topic_id)
    }

    /// The topic that a Kafka client means.
    #[must_use]
    pub fn topic_id(&self, kafka_id: TopicId) -> TopicId {
        self.by_kafka_id.get(&kafka_id).copied().unwrap_or(kafka_id)
    }

    /// How often a topic has returned under a former Kafka id.
    #[must_use]
    pub fn returns(&self) -> u64 {
        self.returns
    }

    pub(crate) fn assign(&mut self, topic_id: TopicId, kafka_id: TopicId) {
        self.by_topic.insert_mut(topic_id, kafka_id);
        self.by_kafka_id.insert_mut(kafka_id, topic_id);
    }

    /// Notes that the restore of a topic has created it.
    pub(crate) fn note_created(&mut self, topic_id: TopicId) {
        self.returns += u64::from(self.by_topic.contains_key(&topic_id));
    }

    pub(crate) fn forget(&mut self, topic_id: TopicId) {
        if let Some(&kafka_id) = self.by_topic.get(&topic_id) {
            self.by_topic.remove_mut(&topic_id);
            self.by_kafka_id.remove_mut(&kafka_id);
        }
    }
}

impl State {
    /// The ids of restored topics in Kafka's protocol.
    #[must_use]
    pub fn kafka_ids(&self) -> &KafkaIds {
        &self.kafka_ids
    }
}
