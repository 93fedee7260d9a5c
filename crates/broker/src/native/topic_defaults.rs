//! Authorizes the native requests that change the cluster-wide topic defaults.

use std::collections::BTreeMap;

use floe_access::{Operation, Resource};
use floe_metadata::{ConfigEdit, TopicDefaults};
use floe_rpc::{StricterCleanups, TopicDefault, TopicDefaultEdits};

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
        let mut topics = broker.preview_topic_defaults(resolve(edits)?).await?;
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
        let edits = resolve(edits).inspect_err(|error| {
            self.audit("alter_topic_defaults", Resource::Cluster)
                .failed(error);
        })?;
        let intent = Intent::CarryOut {
            limit: METADATA_TIMEOUT,
        };
        self.admin(broker)
            .edit_topic_defaults(false, edits, intent)
            .await?;
        Ok(broker.defaults_in(&broker.metadata_state()))
    }
}

/// Translates either name of each setting to the name of the topic setting.
fn resolve(edits: TopicDefaultEdits) -> Result<BTreeMap<String, ConfigEdit>, Error> {
    let mut resolved = BTreeMap::new();
    for (name, value) in edits {
        let Some(setting) = TopicDefaults::setting(&name) else {
            return Err(Error::invalid_request(format!(
                "'{name}' cannot have a cluster-wide default"
            )));
        };
        let edit = value.map_or(ConfigEdit::Reset, ConfigEdit::Set);
        if resolved.insert(setting.key.to_owned(), edit).is_some() {
            return Err(Error::invalid_request(format!(
                "'{name}' is given under both of its names"
            )));
        }
    }
    Ok(resolved)
}
