//! The methods of [`Broker`] that `features/topics/` implements.

use std::collections::BTreeMap;

use floe_metadata::{Command, ConfigEdit, State, Topic};
use floe_model::{NodeId, TopicId, TopicName};
use floe_rpc::{
    AlterTopic, CreateTopic, SetReplication, StricterCleanup, TopicDefault, TopicInfo,
    TopicRemovals, TopicSetting, TopicSettingsRequest, Topics, TopicsRequest,
};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::topics::coverage::EditOrigin;
use crate::features::topics::creation::{PlannedTopic, TopicPlan};
use crate::features::topics::plan::{Intent, REMOTE_STORAGE};

/// Converts the settings of a native request, in which `None` stands for the default.
pub(super) fn edits_of(
    settings: impl IntoIterator<Item = (String, Option<String>)>,
) -> BTreeMap<String, ConfigEdit> {
    let edit_of = |value: Option<String>| value.map_or(ConfigEdit::Reset, ConfigEdit::Set);
    settings
        .into_iter()
        .map(|(key, value)| (key, edit_of(value)))
        .collect()
}

impl Broker {
    /// Changes settings or adds partitions, and returns once every partition has a leader.
    pub fn alter_topic(
        &self,
        mut request: AlterTopic,
    ) -> impl Future<Output = Result<TopicInfo, Error>> {
        Box::pin(async move {
            let mut edits = edits_of(request.configs.clone());
            if self
                .prepare_edits(&request.name, &mut edits, EditOrigin::Native, true)
                .await?
            {
                request
                    .configs
                    .insert(REMOTE_STORAGE.to_owned(), Some("true".to_owned()));
            }

            self.features.topics.alter_topic(request).await
        })
    }

    /// Adds tiering to `edits` if the topic needs that to stay in the backups, and returns whether it has. If they are about
    /// to be applied, this also waits for what must precede them.
    async fn prepare_edits(
        &self,
        name: &TopicName,
        edits: &mut BTreeMap<String, ConfigEdit>,
        origin: EditOrigin,
        is_applied: bool,
    ) -> Result<bool, Error> {
        if self.config().remote.bucket.is_none() {
            return Ok(false);
        }

        self.core().check_serving_metadata()?;
        let topic_id = self.core().current_topic(name).await?;
        let state = self.core().metadata.state();
        let topic = state
            .topic(&topic_id)
            .ok_or(Error::UnknownTopicOrPartition)?;
        let adds_tiering = self.complete_edits(&state, topic, edits, origin);

        if is_applied {
            let backups = &self.features.backups;
            let replace = origin == EditOrigin::Kafka { replaces_all: true };
            backups
                .await_untiering(name, replace, edits.clone())
                .await?;

            let edits = edits.clone();
            let command = Command::EditTopicConfig {
                topic_id,
                replace,
                edits,
            };
            Box::pin(backups.save_before_change(command)).await;
        }
        Ok(adds_tiering)
    }

    pub(super) fn complete_edits(
        &self,
        state: &State,
        topic: &Topic,
        edits: &mut BTreeMap<String, ConfigEdit>,
        origin: EditOrigin,
    ) -> bool {
        let adds_tiering = self
            .features
            .topics
            .must_add_tiering(state, topic, edits, origin);
        if adds_tiering {
            edits.insert(
                REMOTE_STORAGE.to_owned(),
                ConfigEdit::Set("true".to_owned()),
            );
        }
        adds_tiering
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
        mut edits: BTreeMap<String, ConfigEdit>,
        intent: Intent,
    ) -> impl Future<Output = Result<(), Error>> {
        Box::pin(async move {
            let origin = EditOrigin::Kafka {
                replaces_all: replace,
            };
            self.prepare_edits(name, &mut edits, origin, intent != Intent::Check)
                .await?;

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
        Box::pin(async move {
            if intent != Intent::Check {
                let edits = edits.clone();
                let command = Command::EditTopicDefaults { replace, edits };
                self.features.backups.save_before_change(command).await;
            }

            let topics = &self.features.topics;
            topics.edit_topic_defaults(replace, edits, intent).await
        })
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
