//! The methods of [`Broker`] that `core/` implements.

use floe_metadata::TopicConfig;
use floe_model::{Level, TopicId, TopicName};

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    /// Whether clients must get their metadata from another node.
    #[must_use]
    pub fn is_metadata_frozen(&self) -> bool {
        self.features.core.is_metadata_frozen()
    }

    /// The cluster's feature level, according to the local metadata.
    #[must_use]
    pub fn feature_level(&self) -> Level {
        self.features.core.feature_level()
    }

    /// The id of the topic with this name.
    #[must_use]
    pub fn topic_id_named(&self, name: &TopicName) -> Option<TopicId> {
        self.features.core.topic_id_named(name)
    }

    /// The settings of a topic, as this node knows them.
    #[must_use]
    pub fn topic_config(&self, name: &TopicName) -> Option<TopicConfig> {
        self.features.core.topic_config(name)
    }

    /// The settings of a topic, after confirming with the controller that the local metadata is current.
    pub fn newest_topic_config(
        &self,
        name: &TopicName,
    ) -> impl Future<Output = Result<TopicConfig, Error>> {
        self.features.core.newest_topic_config(name)
    }

    /// The id of a topic.
    pub fn known_topic(&self, name: &TopicName) -> impl Future<Output = Result<TopicId, Error>> {
        self.features.core.known_topic(name)
    }

    /// The name of a topic.
    pub fn known_topic_name(
        &self,
        topic_id: &TopicId,
    ) -> impl Future<Output = Result<TopicName, Error>> {
        self.features.core.known_topic_name(topic_id)
    }
}
