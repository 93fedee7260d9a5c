//! Creates topics.
//!
//! Invariant: every creation is validated and turned into a command by `TopicCatalog::creation`. The protocols differ
//! only in how they retry and in how long they wait for leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_metadata::{Command, MetadataEffect, NewTopic, State, TopicConfig};
use floe_model::{Level, NodeId, RequestId, TopicId, TopicName};
use floe_rpc::{CreateTopic, TopicInfo, WaitTarget};

use super::TopicCatalog;
use super::plan::REMOTE_STORAGE;
use super::plan::{Intent, LIMIT_MAX};
use super::reserved_names::{OFFSETS_VIEW_ID, is_reserved, refuse_reserved};
use crate::error::{Error, timed_out};
use crate::metadata::METADATA_TIMEOUT;

/// A topic to create.
#[derive(Clone, Debug)]
pub struct TopicPlan {
    /// Its name.
    pub name: TopicName,
    /// How many partitions; `None` is the default of the cluster or of the node.
    pub partitions: Option<u32>,
    /// The replication factor, or `None` for the default.
    pub replication: Option<u32>,
    /// The replica assignment of each partition, preferred leader first. It also determines the number of
    /// partitions and the replication factor. With `None`, replicas are placed automatically.
    pub nodes: Option<Vec<Vec<NodeId>>>,
    /// Settings that differ from the default.
    pub configs: BTreeMap<String, String>,
}

/// A topic that was created, or that a dry run would create.
#[derive(Clone, Debug)]
pub struct PlannedTopic {
    /// The topic id. The id from a dry run is never used for a real topic.
    pub topic_id: TopicId,
    /// Partitions.
    pub partitions: u32,
    /// The replication factor.
    pub replication: u32,
    /// Its settings.
    pub config: TopicConfig,
}

impl From<CreateTopic> for TopicPlan {
    fn from(request: CreateTopic) -> Self {
        Self {
            name: request.name,
            partitions: Some(request.partitions),
            replication: request.replication,
            nodes: None,
            configs: request.configs,
        }
    }
}

impl TopicCatalog {
    /// Creates a topic, and returns once every partition has a leader.
    ///
    /// # Errors
    /// The topic exists, its layout or settings are invalid, or the request timed out. After a timeout the topic
    /// may still be created.
    pub(crate) async fn create_topic(&self, request: CreateTopic) -> Result<TopicInfo, Error> {
        let limit = match request.timeout_ms {
            0 => LIMIT_MAX,
            timeout_ms => Duration::from_millis(timeout_ms.into()).min(LIMIT_MAX),
        };
        tokio::time::timeout(limit, self.create(request, limit))
            .await
            .unwrap_or_else(|_| Err(timed_out(WaitTarget::Leaders, limit)))
    }

    async fn create(&self, request: CreateTopic, limit: Duration) -> Result<TopicInfo, Error> {
        let chosen = request.topic_id;
        let topic_id = chosen.unwrap_or_else(|| TopicId(self.core.env.rng.bytes16()));
        let (name, if_not_exists) = (request.name.clone(), request.if_not_exists);
        let command = self.creation(topic_id, request.into(), if_not_exists)?;
        // The topic id is unique to this request, so it also serves as the request id.
        let request_id = RequestId(topic_id.0);
        let controller = &self.core.controller;
        let proposed = controller.propose_request(request_id, &command, limit);
        let topic_id = match proposed.await {
            Ok(MetadataEffect::TopicCreated { topic_id, .. }) => topic_id,
            Ok(_) => return Err(Error::Internal),
            Err(rejected) => {
                tracing::info!(topic = %name, reason = %rejected, "could not create the topic");
                return Err(rejected.into());
            }
        };
        self.describe_with_leaders(topic_id).await
    }

    /// Creates a topic, or validates its creation. The call succeeds once the topic exists, even if some partitions
    /// have not elected a leader in time.
    ///
    /// # Errors
    /// The topic exists, its layout or settings are invalid, or the controller did not respond.
    pub(crate) async fn make_topic(
        &self,
        plan: TopicPlan,
        intent: Intent,
    ) -> Result<PlannedTopic, Error> {
        let ours = TopicId(self.core.env.rng.bytes16());
        let command = self.creation(ours, plan, false)?;
        let state = self.carry_out(&command, intent).await?;
        planned(&state, &ours)
    }

    /// Validates a creation, and returns its metadata command.
    pub(crate) fn creation(
        &self,
        topic_id: TopicId,
        mut plan: TopicPlan,
        if_not_exists: bool,
    ) -> Result<Command, Error> {
        self.core.check_serving_metadata()?;
        refuse_reserved(&plan.name)?;
        if topic_id == OFFSETS_VIEW_ID {
            return Err(Error::invalid_request("the topic id is reserved"));
        }
        self.check_bucket(plan.configs.get(REMOTE_STORAGE))?;
        self.tier_by_default(&mut plan.configs);
        let topic = NewTopic {
            topic_id,
            name: plan.name,
            partitions: plan.partitions.unwrap_or_else(|| self.default_partitions()),
            replication: plan.replication,
            configs: plan.configs,
            at_ms: self.core.clock.wall_ms(),
            if_not_exists,
        };
        let state = self.core.metadata.state();
        let assign = || {
            self.core
                .place_around_faults(&state, topic.partitions, topic.replication)
        };
        Ok(match plan.nodes.or_else(assign) {
            Some(nodes) => Command::CreateTopicAt { topic, nodes },
            None => Command::CreateTopic(topic),
        })
    }

    /// Adds `remote.storage.enable=true` if `remote.new_topics` asks for it and the other settings allow it.
    fn tier_by_default(&self, configs: &mut BTreeMap<String, String>) {
        if !self.core.config.remote.tiers_new_topics || configs.contains_key(REMOTE_STORAGE) {
            return;
        }

        let state = self.core.metadata.state();
        let value = |key: &str| {
            configs
                .get(key)
                .map(String::as_str)
                .or(state.topic_defaults().get(key))
        };
        let needs_whole_log = value("cleanup.policy")
            .is_some_and(|policy| policy.contains("compact"))
            || value("key.index.enable").is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
        if state.level() >= Level::TIERED && !needs_whole_log {
            configs.insert(REMOTE_STORAGE.to_owned(), "true".to_owned());
        }
    }

    /// Creates a missing topic that a Kafka client requested, if automatic topic creation is enabled.
    ///
    /// # Errors
    /// The node is stopping, or the topic could not be created.
    pub(crate) async fn create_for_kafka(&self, name: &TopicName) -> Result<(), Error> {
        self.core.check_serving_metadata()?;
        let creates = self.core.config.creates_topics_for_kafka();
        self.find_missing(std::slice::from_ref(name), creates).await
    }

    /// Asks the controller whether the topics that are missing from the local metadata really do not exist. If `create`
    /// is set, creates those topics.
    pub(super) async fn find_missing(
        &self,
        names: &[TopicName],
        create: bool,
    ) -> Result<(), Error> {
        let state = self.core.metadata.state();
        if names.iter().all(|name| state.topic_named(name).is_some()) {
            return Ok(());
        }
        let state = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        if !create {
            return Ok(());
        }
        for name in names
            .iter()
            .filter(|name| state.topic_named(name).is_none() && !is_reserved(name))
            .filter(|name| state.restores().running_named(name).is_none())
        {
            let made = CreateTopic {
                name: name.clone(),
                partitions: self.default_partitions(),
                replication: None,
                configs: BTreeMap::new(),
                if_not_exists: true,
                timeout_ms: u32::try_from(METADATA_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
                topic_id: None,
            };
            self.create_topic(made).await?;
        }
        Ok(())
    }
}

fn planned(state: &State, topic_id: &TopicId) -> Result<PlannedTopic, Error> {
    let topic = state
        .topic(topic_id)
        // The topic may have been deleted in the meantime.
        .ok_or(Error::UnknownTopicOrPartition)?;
    Ok(PlannedTopic {
        topic_id: topic.topic_id,
        partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
        replication: topic.replication,
        config: topic.config.clone(),
    })
}
