//! Topic operations for Kafka's admin API: dry runs, explicit replica assignments and incremental changes of
//! settings.
//!
//! Invariant: a dry run applies the real command to a copy of confirmed metadata, so it fails exactly when the
//! command would.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{
    Command, ConfigEdit, MetadataEffect, MetadataRefusal, NewTopic, State, TopicConfig, apply,
};
use floe_model::{NodeId, TopicId, TopicName};

use crate::core::METADATA_TIMEOUT;
use crate::error::Error;
use crate::metadata::ProposalError;
use crate::topics::reserved_names::refuse_reserved;
use crate::{Broker, NodeConfig};

/// The lower and upper limits on the timeout of a metadata change, whatever the client requests.
pub(crate) const LIMIT_MIN: Duration = Duration::from_secs(2);
pub(crate) const LIMIT_MAX: Duration = Duration::from_secs(120);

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

/// Whether a change is applied or only validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Apply the change.
    CarryOut {
        /// The client's timeout.
        limit: Duration,
    },
    /// Only validate the change.
    Check,
}

impl Broker {
    /// The configuration of this node.
    #[must_use]
    pub fn config(&self) -> &NodeConfig {
        &self.core.config
    }

    /// The settings of a topic, as this node knows them.
    #[must_use]
    pub fn topic_config(&self, name: &TopicName) -> Option<TopicConfig> {
        let state = self.core.metadata.state();
        state.topic_named(name).map(|topic| topic.config.clone())
    }

    /// The settings of a topic, after confirming with the controller that the local metadata is current. If the
    /// controller is unreachable, the local metadata is used as it is.
    ///
    /// # Errors
    /// The topic does not exist.
    pub async fn newest_topic_config(&self, name: &TopicName) -> Result<TopicConfig, Error> {
        self.check_serving_metadata()?;
        let confirmed = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await;
        let state = match confirmed {
            Ok(confirmed) => confirmed,
            Err(failure) if self.topic_id_named(name).is_none() => return Err(failure),
            Err(_) => self.core.metadata.state(),
        };
        let topic = state
            .topic_named(name)
            .ok_or(Error::UnknownTopicOrPartition)?;
        Ok(topic.config.clone())
    }

    /// Creates a topic, or validates its creation. The call succeeds once the topic exists, even if some partitions
    /// have not elected a leader in time.
    ///
    /// # Errors
    /// The topic exists, its layout or settings are invalid, or the controller did not respond.
    pub async fn make_topic(&self, plan: TopicPlan, intent: Intent) -> Result<PlannedTopic, Error> {
        self.check_serving_metadata()?;
        refuse_reserved(&plan.name)?;
        self.await_level_of(&plan.configs).await;
        let ours = TopicId(self.core.env.rng.bytes16());
        let command = self.creation(ours, plan);
        let state = self.carry_out(&command, intent).await?;
        planned(&state, &ours)
    }

    fn creation(&self, topic_id: TopicId, plan: TopicPlan) -> Command {
        let topic = NewTopic {
            topic_id,
            name: plan.name,
            partitions: plan.partitions.unwrap_or_else(|| self.default_partitions()),
            replication: plan.replication,
            configs: plan.configs,
            at_ms: self.core.clock.wall_ms(),
            if_not_exists: false,
        };
        match plan.nodes {
            Some(nodes) => Command::CreateTopicAt { topic, nodes },
            None => self.topic_creation(topic),
        }
    }

    /// Increases the number of partitions to `count`, or validates that change. `nodes` optionally assigns the
    /// replicas of the new partitions.
    ///
    /// # Errors
    /// The topic does not exist, the change is refused, or the controller did not respond.
    pub async fn add_partitions(
        &self,
        name: &TopicName,
        count: u32,
        nodes: Option<Vec<Vec<NodeId>>>,
        intent: Intent,
    ) -> Result<(), Error> {
        self.check_serving_metadata()?;
        let topic_id = self.current_topic(name).await?;
        let command = match nodes {
            Some(nodes) => Command::AddPartitionsAt {
                topic_id,
                partitions: count,
                nodes,
            },
            None => self.topic_alteration(topic_id, BTreeMap::new(), Some(count)),
        };
        self.carry_out(&command, intent).await?;
        Ok(())
    }

    /// Changes the settings of a topic, or validates the change. With `replace`, settings that are not listed are
    /// reset to their defaults.
    ///
    /// # Errors
    /// The topic does not exist, an edit is refused, or the controller did not respond.
    pub async fn edit_topic_config(
        &self,
        name: &TopicName,
        replace: bool,
        edits: BTreeMap<String, ConfigEdit>,
        intent: Intent,
    ) -> Result<(), Error> {
        self.check_serving_metadata()?;
        self.await_level_of(&edits).await;
        let topic_id = self.current_topic(name).await?;
        let command = Command::EditTopicConfig {
            topic_id,
            replace,
            edits,
        };
        self.carry_out(&command, intent).await?;
        Ok(())
    }

    /// Deletes a topic and its records, and returns its name.
    ///
    /// # Errors
    /// The topic does not exist, or the controller did not respond.
    pub async fn delete_topic_with_id(&self, topic_id: TopicId) -> Result<TopicName, Error> {
        self.check_serving_metadata()?;
        let mut state = self.core.metadata.state();
        if state.topic(&topic_id).is_none() {
            state = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        }
        let topic = state
            .topic(&topic_id)
            .ok_or(Error::UnknownTopicOrPartition)?;
        let name = topic.name.clone();
        let at_ms = self.core.clock.wall_ms();
        let command = Command::DeleteTopic { topic_id, at_ms };
        match self
            .core
            .controller
            .propose(&command, METADATA_TIMEOUT)
            .await
        {
            // The topic existed a moment ago, so an earlier attempt or a concurrent request has deleted it.
            Ok(_) | Err(ProposalError::Refused(MetadataRefusal::UnknownTopic { .. })) => Ok(name),
            Err(rejected) => Err(rejected.into()),
        }
    }

    /// The id of a topic. A topic is reported as unknown only after the controller has confirmed that.
    pub async fn known_topic(&self, name: &TopicName) -> Result<TopicId, Error> {
        if let Some(topic_id) = self.topic_id_named(name) {
            return Ok(topic_id);
        }
        let state = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let topic = state
            .topic_named(name)
            .ok_or(Error::UnknownTopicOrPartition)?;
        Ok(topic.topic_id)
    }

    /// The name of a topic. A topic is reported as unknown only after the controller has confirmed that.
    ///
    /// # Errors
    /// The topic does not exist, or the controller did not respond.
    pub async fn known_topic_name(&self, topic_id: &TopicId) -> Result<TopicName, Error> {
        let state = self.core.metadata.state();
        if let Some(topic) = state.topic(topic_id) {
            return Ok(topic.name.clone());
        }
        let state = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let topic = state.topic(topic_id);
        let topic = topic.ok_or(Error::UnknownTopicOrPartition)?;
        Ok(topic.name.clone())
    }

    /// The id of a topic, for callers that are about to change the topic. The local metadata is first confirmed with
    /// the controller, because stale metadata could return the id of a deleted topic with the same name.
    pub(crate) async fn current_topic(&self, name: &TopicName) -> Result<TopicId, Error> {
        let state = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
        let topic = state
            .topic_named(name)
            .ok_or(Error::UnknownTopicOrPartition)?;
        Ok(topic.topic_id)
    }

    /// Proposes `command` and returns the resulting metadata. In a dry run, the command is applied to a copy of the
    /// metadata instead.
    pub(super) async fn carry_out(
        &self,
        command: &Command,
        intent: Intent,
    ) -> Result<Arc<State>, ProposalError> {
        match intent {
            Intent::Check => {
                let confirmed = self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await?;
                let mut copy = State::clone(&confirmed);
                apply(&mut copy, command.clone())?;
                let admission = &self.core.controller.admission;
                // Other requests that are in progress do not fail a dry run.
                if let Err(refusal @ Error::OverBudget(_)) =
                    admission.admit_change(&confirmed, &copy)
                {
                    return Err(refusal.into());
                }
                Ok(Arc::new(copy))
            }
            Intent::CarryOut { limit } => {
                let limit = limit.clamp(LIMIT_MIN, LIMIT_MAX);
                let proposed = self.propose_once(command, limit);
                let applied = proposed.await?;
                if let MetadataEffect::TopicCreated { topic_id, .. } = applied {
                    self.wait_for_leaders(topic_id, limit).await;
                }
                Ok(self.core.metadata.state())
            }
        }
    }

    /// Waits up to `limit` for the partitions' first leaders, so that the client can produce to a new topic
    /// immediately.
    async fn wait_for_leaders(&self, topic_id: TopicId, limit: Duration) {
        let led = |state: &State| {
            state.topic(&topic_id).is_none_or(|topic| {
                let mut partitions = topic.partitions.iter();
                partitions.all(|partition| partition.replica_set.leader.is_some())
            })
        };
        let metadata = self.core.metadata.clone();
        let all_led = metadata.wait_for(|view| led(&view.state));
        if tokio::time::timeout(limit, all_led).await.is_err() {
            tracing::info!(%topic_id, "created the topic, but some partitions have no leader yet");
        }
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
