//! Authorizes the native requests that create, describe, alter or delete topics, or delete their records.

use std::collections::BTreeMap;

use floe_access::{Operation, RequiredPermission, Resource};
use floe_model::{TopicId, TopicName};
use floe_rpc::{
    AlterTopic, CreateTopic, Failure, ReplicaSize, TopicInfo, TopicRemovals, TopicSetting,
    TopicSettingsRequest, Topics, TopicsRequest, Trim,
};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::topics::plan::Intent;
use crate::native::authorization::{ClientService, to_create};

impl ClientService {
    pub(super) async fn visible_topics(&self, request: TopicsRequest) -> Result<Topics, Failure> {
        let broker = self.with_named_topics(&request).await?;
        let mut found = self.admin(broker).topics(request).await?;
        found.topics.retain(|topic| self.sees_topic(&topic.name));
        let topics = found.topics.into_iter().map(|topic| self.shown(topic));
        Ok(Topics {
            topics: topics.collect(),
            ..found
        })
    }

    pub(super) async fn change_topic(&self, request: AlterTopic) -> Result<TopicInfo, Error> {
        let broker = self.for_topic_change(&request).await?;
        Ok(self.shown(self.admin(broker).alter_topic(request).await?))
    }

    async fn for_topic_change(&self, request: &AlterTopic) -> Result<&Broker, Error> {
        let topic = Resource::Topic(request.name.as_str());
        let configs = RequiredPermission::On(Operation::AlterConfigs, topic);
        let partitions = RequiredPermission::On(Operation::Alter, topic);
        let needs: &[_] = match (&request.configs.is_empty(), request.partitions) {
            (false, Some(_)) => &[configs, partitions],
            (false, None) => &[configs],
            (true, _) => &[partitions],
        };
        self.with_all(needs).await
    }

    pub(super) async fn delete_records(&self, request: Trim) -> Result<(), Error> {
        let topics = request.parts.iter().map(|(key, _)| key.topic_id);
        let broker = self.with_topics(Operation::Delete, topics).await?;
        self.admin(broker).trim(request).await
    }

    /// The sizes of this node's replicas of one topic or of all topics. Topics that the client may not describe are
    /// left out.
    pub(super) async fn visible_sizes(&self, topic: Option<TopicId>) -> Vec<ReplicaSize> {
        let mut is_visible = BTreeMap::new();
        let sizes = self.for_all().replica_sizes(topic, |id, name| {
            *is_visible
                .entry(id)
                .or_insert_with(|| self.sees_topic(name))
        });
        sizes.await
    }

    /// The effective settings of a topic, or `None` if the client may describe the topic but not its settings. That
    /// case is not a denial, because clients ask for the settings whenever they show a topic.
    pub(super) async fn visible_settings(
        &self,
        request: TopicSettingsRequest,
    ) -> Result<Option<Vec<TopicSetting>>, Error> {
        let topic = Resource::Topic(request.topic.as_str());
        let broker = self.with(Operation::Describe, topic).await?;
        let settings = broker.effective_settings(&request).await?;
        Ok(self
            .sees(Operation::DescribeConfigs, topic)
            .then_some(settings))
    }

    pub(super) async fn add_topic(&self, request: CreateTopic) -> Result<TopicInfo, Failure> {
        let broker = self.with_one(&to_create(&request.name)).await?;
        broker.core().check_controller().await?;
        Ok(self.shown(self.admin(broker).create_topic(request).await?))
    }

    pub(super) async fn check_new_topic(&self, request: CreateTopic) -> Result<(), Failure> {
        let broker = self.with_one(&to_create(&request.name)).await?;
        Box::pin(self.admin(broker).make_topic(request.into(), Intent::Check)).await?;
        Ok(())
    }

    pub(super) async fn preview_topic_change(
        &self,
        request: AlterTopic,
    ) -> Result<TopicRemovals, Failure> {
        let broker = self.for_topic_change(&request).await?;
        Ok(Box::pin(broker.preview_alter_topic(request)).await?)
    }

    pub(super) async fn current_topic_id(&self, name: TopicName) -> Result<TopicId, Failure> {
        let topic = Resource::Topic(name.as_str());
        let broker = self.with(Operation::Describe, topic).await?;
        broker.core().check_serving()?;
        Ok(broker.core().current_topic(&name).await?)
    }

    pub(super) async fn remove_topic(&self, topic_id: TopicId) -> Result<TopicName, Failure> {
        let broker = self.for_topic_deletion(topic_id).await?;
        Ok(self.admin(broker).delete_topic_with_id(topic_id).await?)
    }
}
