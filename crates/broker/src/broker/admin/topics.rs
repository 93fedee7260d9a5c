//! Audited changes of topics, their records and the topic defaults.

use std::collections::BTreeMap;

use floe_access::Resource;
use floe_metadata::ConfigEdit;
use floe_model::{NodeId, Offset, TopicId, TopicName};
use floe_rpc::{
    AlterTopic, CreateTopic, PartitionKey, RestoreTopicWith, TopicInfo, TopicRestoreDetails,
    Topics, TopicsRequest, Trim,
};

use super::Admin;
use crate::error::Error;
use crate::features::security::audit::AuditedChange;
use crate::features::topics::creation::{PlannedTopic, TopicPlan};
use crate::features::topics::defaults::resolve_names;
use crate::features::topics::plan::Intent;

impl Admin<'_> {
    /// Creates a topic, or validates its creation.
    pub async fn make_topic(self, plan: TopicPlan, intent: Intent) -> Result<PlannedTopic, Error> {
        let change = self
            .audit_creation(&plan, false)
            .unless(intent == Intent::Check);
        change.record(self.broker.make_topic(plan, intent).await)
    }

    pub(crate) async fn create_topic(self, request: CreateTopic) -> Result<TopicInfo, Error> {
        let change = self.audit_creation(&request.clone().into(), request.if_not_exists);
        change.record(self.broker.create_topic(request).await)
    }

    pub(crate) async fn restore_topic(
        self,
        request: &RestoreTopicWith,
    ) -> Result<TopicRestoreDetails, Error> {
        let change = self
            .audit("restore_topic", Resource::Topic(request.name.as_str()))
            .with_some("at_ms", request.at_ms)
            .with_some("topic_id", request.source_id.map(|id| id.to_string()))
            .with_some("as", request.new_name.as_ref().map(TopicName::as_str))
            .with_some("replace", request.replaces.then_some(true))
            .with_some("accept_loss", request.accepts_loss.then_some(true))
            .unless(request.is_dry_run);
        let result = self.broker.restore_topic(request).await;

        let replaced = result.as_ref().ok().and_then(|it| it.replaced.as_ref());
        let change = change
            .with_some("replaced_id", replaced.map(|it| it.topic_id.to_string()))
            .with_some("dropped_records", replaced.and_then(|it| it.records));
        change.record(result)
    }

    fn audit_creation(self, plan: &TopicPlan, if_not_exists: bool) -> AuditedChange {
        self.audit("create_topic", Resource::Topic(plan.name.as_str()))
            .with_some("partitions", plan.partitions)
            .with_some("replication_factor", plan.replication)
            .with_some("if_not_exists", if_not_exists.then_some(true))
            .with_settings(&plan.configs)
    }

    /// Automatically creates a missing topic that a Kafka client has asked for.
    pub async fn create_for_kafka(self, name: &TopicName) -> Result<(), Error> {
        let change = self.audit_auto_creation(name);
        change.record(self.broker.create_for_kafka(name).await)
    }

    /// Describes topics, and creates the missing ones if both the request and the node's settings say so.
    pub(crate) async fn topics(self, request: TopicsRequest) -> Result<Topics, Error> {
        let creates = request.auto_create && self.broker.config().auto_create_topics == Some(true);
        let names = request.names.iter().flatten();
        let changes: Vec<_> = names
            .filter(|name| creates && self.broker.topic_id_named(name).is_none())
            .map(|name| self.audit_auto_creation(name))
            .collect();
        record_all(changes, self.broker.topics(request).await)
    }

    fn audit_auto_creation(self, name: &TopicName) -> AuditedChange {
        self.audit("create_topic", Resource::Topic(name.as_str()))
            .with("automatic", true)
    }

    pub(crate) async fn alter_topic(self, request: AlterTopic) -> Result<TopicInfo, Error> {
        let settings = request.configs.iter();
        let settings =
            settings.map(|(name, value)| (name, value.as_deref().unwrap_or("(default)")));
        let change = self
            .audit_alteration(&request.name, request.partitions)
            .with_settings(settings);
        change.record(self.broker.alter_topic(request).await)
    }

    /// Increases the number of partitions to `count`, or validates that change.
    pub async fn add_partitions(
        self,
        name: &TopicName,
        count: u32,
        nodes: Option<Vec<Vec<NodeId>>>,
        intent: Intent,
    ) -> Result<(), Error> {
        let change = self
            .audit_alteration(name, Some(count))
            .unless(intent == Intent::Check);
        change.record(self.broker.add_partitions(name, count, nodes, intent).await)
    }

    /// Changes the settings of a topic, or validates the change. With `replace`, all other settings are reset.
    pub async fn edit_topic_config(
        self,
        name: &TopicName,
        replace: bool,
        edits: BTreeMap<String, ConfigEdit>,
        intent: Intent,
    ) -> Result<(), Error> {
        let change = self
            .audit_alteration(name, None)
            .with_some("replace_all", replace.then_some(true))
            .with_settings(&edits)
            .unless(intent == Intent::Check);
        change.record(
            self.broker
                .edit_topic_config(name, replace, edits, intent)
                .await,
        )
    }

    fn audit_alteration(self, name: &TopicName, partitions: Option<u32>) -> AuditedChange {
        self.audit("alter_topic", Resource::Topic(name.as_str()))
            .with_some("partitions", partitions)
    }

    /// Changes the topic defaults, or validates the change. A setting can have its topic name or its broker name.
    pub async fn edit_topic_defaults(
        self,
        replace: bool,
        edits: BTreeMap<String, ConfigEdit>,
        intent: Intent,
    ) -> Result<(), Error> {
        let mut change = self
            .audit("alter_topic_defaults", Resource::Cluster)
            .with_some("replace_all", replace.then_some(true))
            .unless(intent == Intent::Check);
        // The names are checked first, because the value of an unknown setting could be a password.
        let edits = match resolve_names(edits) {
            Ok(edits) => edits,
            Err(error) => return change.record(Err(error)),
        };
        for (key, edit) in &edits {
            change = change.with(key, edit);
        }
        change.record(
            self.broker
                .edit_topic_defaults(replace, edits, intent)
                .await,
        )
    }

    /// Deletes a topic, and returns its id.
    pub async fn delete_topic(self, name: TopicName) -> Result<TopicId, Error> {
        let change = self.audit("delete_topic", Resource::Topic(name.as_str()));
        change.record(self.broker.delete_topic(name).await)
    }

    /// Deletes a topic, and returns its name.
    pub async fn delete_topic_with_id(self, id: TopicId) -> Result<TopicName, Error> {
        // The lookup comes first so that the record names even a topic that another node has just created.
        let known = match self.broker.core().check_serving_metadata() {
            Ok(()) => self.broker.known_topic_name(&id).await,
            Err(error) => Err(error),
        };
        let change = self.audit("delete_topic", self.topic_resource(id));
        change.record(match known {
            Ok(_) => self.broker.delete_topic_with_id(id).await,
            Err(error) => Err(error),
        })
    }

    /// Deletes the records below `before`, or all records for `None`. Returns the new log start offset.
    pub async fn delete_records(
        self,
        key: PartitionKey,
        before: Option<Offset>,
    ) -> Result<Offset, Error> {
        let change = self.audit_trim(key, before);
        change.record(self.broker.delete_records(key, before).await)
    }

    pub(crate) async fn trim(self, request: Trim) -> Result<(), Error> {
        let parts = request.parts.iter();
        let changes = parts
            .map(|&(key, before)| self.audit_trim(key, Some(before)))
            .collect();
        record_all(changes, self.broker.trim(request).await)
    }

    fn audit_trim(self, key: PartitionKey, before: Option<Offset>) -> AuditedChange {
        self.audit("delete_records", self.topic_resource(key.topic_id))
            .with("partition", key.partition.0)
            .with("before_offset", before.map_or(-1, |offset| offset.0))
    }
}

fn record_all<T>(changes: Vec<AuditedChange>, result: Result<T, Error>) -> Result<T, Error> {
    for change in changes {
        change.record_ref(&result);
    }
    result
}
