//! Changes the settings of a topic, or adds partitions to it.

use std::collections::BTreeMap;

use floe_metadata::{Command, ConfigEdit};
use floe_model::{NodeId, TopicId, TopicName};
use floe_rpc::{AlterTopic, TopicInfo, TopicRemovals, WaitTarget};

use super::TopicCatalog;
use super::defaults::stricter;
use super::plan::Intent;
use super::plan::REMOTE_STORAGE;
use crate::error::{Error, timed_out};
use crate::metadata::METADATA_TIMEOUT;

impl TopicCatalog {
    /// Changes settings or adds partitions, and returns once every partition has a leader.
    ///
    /// # Errors
    /// The topic does not exist, the change is invalid, or the request timed out.
    pub(crate) async fn alter_topic(&self, request: AlterTopic) -> Result<TopicInfo, Error> {
        let topic_id = self.topic_to_alter(&request).await?;
        let command = self.topic_alteration(topic_id, request.configs, request.partitions);
        let controller = &self.core.controller;
        controller
            .propose_request(request.request_id, &command, METADATA_TIMEOUT)
            .await?;
        let led =
            tokio::time::timeout(METADATA_TIMEOUT, self.describe_with_leaders(topic_id)).await;
        led.unwrap_or_else(|_| Err(timed_out(WaitTarget::Leaders, METADATA_TIMEOUT)))
    }

    /// Applies a change to a copy of the metadata, and reports which records it would remove.
    pub(crate) async fn preview_alter_topic(
        &self,
        request: AlterTopic,
    ) -> Result<TopicRemovals, Error> {
        let topic_id = self.topic_to_alter(&request).await?;
        let before = self.core.confirmed_metadata().await?;

        let command = self.topic_alteration(topic_id, request.configs, request.partitions);
        let after = self.carry_out(&command, Intent::Check).await?;

        let versions = before.topic(&topic_id).zip(after.topic(&topic_id));
        Ok(TopicRemovals {
            cleanup: versions.and_then(|(old, new)| stricter(&after, old, new)),
            discards_remote_records: versions
                .is_some_and(|(old, new)| after.earlier_deletion(old, new).discards_remote_records),
        })
    }

    /// Checks what the metadata's state machine cannot, and finds the topic.
    async fn topic_to_alter(&self, request: &AlterTopic) -> Result<TopicId, Error> {
        self.core.check_serving_metadata()?;
        self.check_bucket(request.configs.get(REMOTE_STORAGE).and_then(Option::as_ref))?;

        self.core.current_topic(&request.name).await
    }

    /// Increases the number of partitions to `count`, or validates that change. `nodes` optionally assigns the
    /// replicas of the new partitions.
    ///
    /// # Errors
    /// The topic does not exist, the change is refused, or the controller did not respond.
    pub(crate) async fn add_partitions(
        &self,
        name: &TopicName,
        count: u32,
        nodes: Option<Vec<Vec<NodeId>>>,
        intent: Intent,
    ) -> Result<(), Error> {
        self.core.check_serving_metadata()?;
        let topic_id = self.core.current_topic(name).await?;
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
    pub(crate) async fn edit_topic_config(
        &self,
        name: &TopicName,
        replace: bool,
        edits: BTreeMap<String, ConfigEdit>,
        intent: Intent,
    ) -> Result<(), Error> {
        self.core.check_serving_metadata()?;
        if let Some(ConfigEdit::Set(value)) = edits.get(REMOTE_STORAGE) {
            self.check_bucket(Some(value))?;
        }
        let topic_id = self.core.current_topic(name).await?;
        let command = Command::EditTopicConfig {
            topic_id,
            replace,
            edits,
        };
        self.carry_out(&command, intent).await?;
        Ok(())
    }

    /// The command that changes settings and the number of partitions of a topic.
    fn topic_alteration(
        &self,
        topic_id: TopicId,
        configs: BTreeMap<String, Option<String>>,
        partitions: Option<u32>,
    ) -> Command {
        let state = self.core.metadata.state();
        let placed = state.topic(&topic_id).zip(partitions);
        let placed = placed.and_then(|(topic, count)| {
            let present = u32::try_from(topic.partitions.len()).ok()?;
            let added = count.checked_sub(present)?;
            let nodes = self
                .core
                .place_around_faults(&state, added, Some(topic.replication))?;
            Some((count, nodes))
        });
        match placed {
            Some((partitions, nodes)) => Command::AlterTopicAt {
                topic_id,
                configs,
                partitions,
                nodes,
            },
            None => Command::AlterTopic {
                topic_id,
                configs,
                partitions,
            },
        }
    }
}
