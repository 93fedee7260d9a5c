//! Authorizes the native requests that read or change the cluster-wide topic defaults.

use std::collections::BTreeMap;

use floe_access::{Operation, Resource};
use floe_metadata::ConfigEdit;
use floe_rpc::{Failure, StricterCleanups, TopicDefault, TopicDefaultEdits};

use crate::error::Error;
use crate::features::topics::plan::Intent;
use crate::metadata::METADATA_TIMEOUT;
use crate::native::authorization::ClientService;

/// The number of topics that a preview names at most.
const LISTED_MAX: usize = 10_000;

impl ClientService {
    pub(super) async fn preview_defaults(
        &self,
        edits: TopicDefaultEdits,
    ) -> Result<StricterCleanups, Error> {
        let broker = self
            .with(Operation::AlterConfigs, Resource::Cluster)
            .await?;
        let mut topics = broker.preview_topic_defaults(decode(edits)).await?;
        let count = topics.len();
        topics.retain(|one| self.sees_topic(&one.topic));
        topics.truncate(LISTED_MAX);
        let unlisted = (count - topics.len()) as u64;
        Ok(StricterCleanups { topics, unlisted })
    }

    pub(super) async fn change_defaults(
        &self,
        edits: TopicDefaultEdits,
    ) -> Result<Vec<TopicDefault>, Error> {
        let broker = self
            .with(Operation::AlterConfigs, Resource::Cluster)
            .await?;
        let intent = Intent::CarryOut {
            limit: METADATA_TIMEOUT,
        };
        self.admin(broker)
            .edit_topic_defaults(false, decode(edits), intent)
            .await?;
        Ok(broker.defaults_in(&broker.metadata_state()))
    }

    pub(super) async fn read_defaults(&self) -> Result<Vec<TopicDefault>, Failure> {
        let broker = self
            .with(Operation::DescribeConfigs, Resource::Cluster)
            .await?;
        Ok(Box::pin(broker.topic_defaults()).await?)
    }
}

fn decode(edits: TopicDefaultEdits) -> BTreeMap<String, ConfigEdit> {
    edits
        .into_iter()
        .map(|(name, value)| (name, value.map_or(ConfigEdit::Reset, ConfigEdit::Set)))
        .collect()
}
