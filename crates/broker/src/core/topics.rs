//! Looks up the ids, names and settings of topics, and asks the controller where stale metadata would mislead.

use floe_metadata::TopicConfig;
use floe_model::{TopicId, TopicName};

use super::Core;
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

impl Core {
    /// The id of the topic with this name.
    pub(crate) fn topic_id_named(&self, name: &TopicName) -> Option<TopicId> {
        let state = self.metadata.state();
        state.topic_named(name).map(|topic| topic.topic_id)
    }

    /// The settings of a topic, as this node knows them.
    pub(crate) fn topic_config(&self, name: &TopicName) -> Option<TopicConfig> {
        let state = self.metadata.state();
        state.topic_named(name).map(|topic| topic.config.clone())
    }

    /// The settings of a topic, after confirming with the controller that the local metadata is current. If the
    /// controller is unreachable, the local metadata is used as it is.
    ///
    /// # Errors
    /// The topic does not exist.
    pub(crate) async fn newest_topic_config(&self, name: &TopicName) -> Result<TopicConfig, Error> {
        self.check_serving_metadata()?;
        let confirmed = self.confirmer.confirm(METADATA_TIMEOUT / 4).await;
        let state = match confirmed {
            Ok(confirmed) => confirmed,
            Err(failure) if self.topic_id_named(name).is_none() => return Err(failure),
            Err(_) => self.metadata.state(),
        };
        let topic = state
            .topic_named(name)
            .ok_or(Error::UnknownTopicOrPartition)?;
        Ok(topic.config.clone())
    }

    /// The id of a topic. A topic is reported as unknown only after the controller has confirmed that.
    pub(crate) async fn known_topic(&self, name: &TopicName) -> Result<TopicId, Error> {
        if let Some(topic_id) = self.topic_id_named(name) {
            return Ok(topic_id);
        }
        let state = self.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let topic = state
            .topic_named(name)
            .ok_or(Error::UnknownTopicOrPartition)?;
        Ok(topic.topic_id)
    }

    /// The name of a topic. A topic is reported as unknown only after the controller has confirmed that.
    ///
    /// # Errors
    /// The topic does not exist, or the controller did not respond.
    pub(crate) async fn known_topic_name(&self, topic_id: &TopicId) -> Result<TopicName, Error> {
        let state = self.metadata.state();
        if let Some(topic) = state.topic(topic_id) {
            return Ok(topic.name.clone());
        }
        let state = self.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let topic = state.topic(topic_id);
        let topic = topic.ok_or(Error::UnknownTopicOrPartition)?;
        Ok(topic.name.clone())
    }

    /// The id of a topic, for callers that are about to change the topic. The local metadata is first confirmed with
    /// the controller, because stale metadata could return the id of a deleted topic with the same name.
    pub(crate) async fn current_topic(&self, name: &TopicName) -> Result<TopicId, Error> {
        let state = self.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let topic = state
            .topic_named(name)
            .ok_or(Error::UnknownTopicOrPartition)?;
        Ok(topic.topic_id)
    }
}
