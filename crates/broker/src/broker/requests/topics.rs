//! The methods of [`Broker`] that `features/topics/` implements.

use std::collections::BTreeMap;

use floe_metadata::{ConfigEdit, State, Topic};
use floe_model::{NodeId, TopicId, TopicName};
use floe_rpc::{
    AlterTopic, CreateTopic, SetReplication, StricterCleanup, TopicDefault, TopicInfo,
    TopicRemovals, TopicSetting, TopicSettingsRequest, Topics, TopicsRequest,
};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::topics::creation::{PlannedTopic, TopicPlan};
use crate::features::topics::plan::Intent;

impl Broker {
    /// Changes settings or adds partitions, and returns once every partition has a leader.
    pub fn alter_topic(
        &self,
        request: AlterTopic,
    ) -> impl Future<Output = Result<TopicInfo, Error>> {
        Box::pin(async move {
            let edits = request
                .configs
                .clone()
                .into_iter()
                .map(|(key, value)| (key, value.map_or(ConfigEdit::Reset, ConfigEdit::Set)))
                .collect();
            let backups = &self.features.backups;
            backups.await_untiering(&request.name, false, edits).await?;

            self.features.topics.alter_topic(request).await
        })
    }

    /// Increases the number of partitions to `count`, or validates that change.
    pub fn add_partitions(
        &self,
        name: &TopicName,
        count: u32,
        nodes: Option<Vec<Vec<NodeId>>>,
        intent: Intent,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features
            .topics
            .add_partitions(name, count, nodes, intent)
    }

    /// Changes the settings of a topic, or validates the change.
    pub fn edit_topic_config(
        &self,
        name: &TopicName,
        replace: bool,
        edits: BTreeMap<String, ConfigEdit>,
        intent: Intent,
    ) -> impl Future<Output = Result<(), Error>> {
        Box::pin(async move {
            if matches!(intent, Intent::CarryOut { .. }) {
                let backups = &self.features.backups;
                backups
                    .await_untiering(name, replace, edits.clone())
                    .await?;
            }

            let topics = &self.features.topics;
            topics.edit_topic_config(name, replace, edits, intent).await
        })
    }

    /// Deletes a topic and its records.
    pub fn delete_topic(&self, topic: TopicName) -> impl Future<Output = Result<TopicId, Error>> {
        self.features.topics.delete_topic(topic)
    }

    /// Deletes a topic and its records, and returns its name.
    pub fn delete_topic_with_id(
        &self,
        topic_id: TopicId,
    ) -> impl Future<Output = Result<TopicName, Error>> {
        self.features.topics.delete_topic_with_id(topic_id)
    }

    /// Creates a topic, and returns once every partition has a leader.
    pub fn create_topic(
        &self,
        request: CreateTopic,
    ) -> impl Future<Output = Result<TopicInfo, Error>> {
        self.features.topics.create_topic(request)
    }

    /// Creates a topic, or validates its creation.
    pub fn make_topic(
        &self,
        plan: TopicPlan,
        intent: Intent,
    ) -> impl Future<Output = Result<PlannedTopic, Error>> {
        self.features.topics.make_topic(plan, intent)
    }

    pub(crate) fn create_for_kafka(
        &self,
        name: &TopicName,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features.topics.create_for_kafka(name)
    }

    /// The defaults of topic settings, sorted by name.
    pub fn topic_defaults(&self) -> impl Future<Output = Result<Vec<TopicDefault>, Error>> {
        self.features.topics.topic_defaults()
    }

    pub(crate) fn defaults_in(&self, state: &State) -> Vec<TopicDefault> {
        self.features.topics.defaults_in(state)
    }

    /// Changes the defaults, or validates the change.
    pub fn edit_topic_defaults(
        &self,
        replace: bool,
        edits: BTreeMap<String, ConfigEdit>,
        intent: Intent,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features
            .topics
            .edit_topic_defaults(replace, edits, intent)
    }

    pub(crate) fn preview_alter_topic(
        &self,
        request: AlterTopic,
    ) -> impl Future<Output = Result<TopicRemovals, Error>> {
        self.features.topics.preview_alter_topic(request)
    }

    pub(crate) fn preview_topic_defaults(
        &self,
        edits: BTreeMap<String, ConfigEdit>,
    ) -> impl Future<Output = Result<Vec<StricterCleanup>, Error>> {
        self.features.topics.preview_topic_defaults(edits)
    }

    /// The partitions, replicas and leaders of some or all topics.
    pub fn topics(&self, request: TopicsRequest) -> impl Future<Output = Result<Topics, Error>> {
        self.features.topics.topics(self.listener, request)
    }

    pub(crate) fn topic_info(&self, state: &State, topic: &Topic) -> TopicInfo {
        self.features.topics.topic_info(state, topic)
    }

    /// Sets the replication factor by starting a reassignment for each partition that needs one.
    pub fn set_replication(
        &self,
        request: SetReplication,
    ) -> impl Future<Output = Result<u32, Error>> {
        self.features.topics.set_replication(request)
    }

    /// The effective settings of a topic, sorted by name.
    pub fn effective_settings(
        &self,
        request: &TopicSettingsRequest,
    ) -> impl Future<Output = Result<Vec<TopicSetting>, Error>> {
        self.features.topics.effective_settings(request)
    }
}
