//! Describes and changes the cluster-wide topic defaults.
//!
//! Invariant: a preview applies the real command to a copy of the metadata, and compares the limits that retention
//! and compaction themselves read.

use std::collections::BTreeMap;

use floe_metadata::{Command, ConfigEdit, Effect, Setting, State, Topic, TopicDefaults, apply};
use floe_model::Level;
use floe_model::ordering::OrderBy as _;
use floe_rpc::{StricterCleanup, TopicDefault};

use super::TopicCatalog;
use crate::error::Error;
use crate::features::topics::plan::Intent;
use crate::metadata::ProposalError;

impl TopicCatalog {
    /// The defaults of topic settings, sorted by name.
    ///
    /// # Errors
    /// The controller did not respond.
    pub(crate) async fn topic_defaults(&self) -> Result<Vec<TopicDefault>, Error> {
        let state = self.core.confirmed_metadata().await?;
        Ok(self.defaults_in(&state))
    }

    pub(crate) fn defaults_in(&self, state: &State) -> Vec<TopicDefault> {
        let config = &self.core.config;
        let describe = |setting: &Setting| {
            let set = state.topic_defaults().get(setting.key);
            TopicDefault {
                name: setting.key.to_owned(),
                broker_name: setting.node_key.unwrap_or(setting.key).to_owned(),
                value: match (set, setting.key) {
                    (Some(value), _) => value.to_owned(),
                    (None, "segment.bytes") => config.journal.partition_segment_bytes.to_string(),
                    (None, "segment.ms") => config.journal.partition_segment_ms.to_string(),
                    (None, "num.partitions") => config.default_partitions.to_string(),
                    (None, _) => setting.default.to_owned(),
                },
                is_set: set.is_some(),
                has_effect: setting.effect == Effect::Honoured,
                description: setting.doc.to_owned(),
            }
        };
        let mut defaults: Vec<_> = TopicDefaults::settings().map(describe).collect();
        defaults.order_by(|one, other| one.name.cmp(&other.name));
        defaults
    }

    /// The number of partitions of a topic whose creator gives none.
    pub(super) fn default_partitions(&self) -> u32 {
        let of_cluster = self.core.metadata.state().topic_defaults().partitions();
        of_cluster.unwrap_or(self.core.config.default_partitions)
    }

    /// Changes the defaults, or validates the change. With `replace`, defaults that are not listed are removed.
    ///
    /// # Errors
    /// An edit is refused, the feature level is too low, or the controller did not respond.
    pub(crate) async fn edit_topic_defaults(
        &self,
        replace: bool,
        edits: BTreeMap<String, ConfigEdit>,
        intent: Intent,
    ) -> Result<(), Error> {
        let only_removes = edits.values().all(|edit| *edit == ConfigEdit::Reset);
        let state = self.core.confirmed_metadata().await?;
        // Tools remove settings that were never set, which succeeds at any level.
        if only_removes && state.level() < Level::TOPIC_DEFAULTS {
            return Ok(());
        }
        self.carry_out(&Command::EditTopicDefaults { replace, edits }, intent)
            .await?;
        Ok(())
    }

    /// The topics that would remove records sooner after `edits`, sorted by name. A setting can have either of its names.
    pub(crate) async fn preview_topic_defaults(
        &self,
        edits: BTreeMap<String, ConfigEdit>,
    ) -> Result<Vec<StricterCleanup>, Error> {
        let edits = resolve_names(edits)?;
        let before = self.core.confirmed_metadata().await?;
        let (mut after, replace) = (State::clone(&before), false);
        apply(&mut after, Command::EditTopicDefaults { replace, edits })
            .map_err(ProposalError::from)?;
        let compare = |old: &Topic| stricter(&after, old, after.topic(&old.topic_id)?);
        let mut topics: Vec<_> = before.topics().filter_map(compare).collect();
        topics.order_by(|one, other| one.topic.cmp(&other.topic));
        Ok(topics)
    }
}

/// Translates either name of each setting to the name of the topic setting.
pub(crate) fn resolve_names(
    edits: BTreeMap<String, ConfigEdit>,
) -> Result<BTreeMap<String, ConfigEdit>, Error> {
    let mut resolved = BTreeMap::new();
    for (name, edit) in edits {
        let Some(setting) = TopicDefaults::setting(&name) else {
            return Err(Error::invalid_request(format!(
                "'{name}' cannot have a cluster-wide default"
            )));
        };
        if resolved.insert(setting.key.to_owned(), edit).is_some() {
            return Err(Error::invalid_request(format!(
                "'{name}' is given under both of its names"
            )));
        }
    }
    Ok(resolved)
}

/// The limits of a topic that have become stricter, if any have.
pub(super) fn stricter(state: &State, old: &Topic, new: &Topic) -> Option<StricterCleanup> {
    let earlier = state.earlier_deletion(old, new);
    let is_stricter = earlier.retention_ms.is_some()
        || earlier.retention_bytes.is_some()
        || earlier.compacts_sooner;

    is_stricter.then(|| StricterCleanup {
        topic: new.name.clone(),
        retention_ms: earlier.retention_ms,
        retention_bytes: earlier.retention_bytes,
        compacts_sooner: earlier.compacts_sooner,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resets(names: &[&str]) -> BTreeMap<String, ConfigEdit> {
        names
            .iter()
            .map(|&name| (name.to_owned(), ConfigEdit::Reset))
            .collect()
    }

    #[test]
    fn both_names_of_every_default_resolve_to_its_topic_setting() {
        for setting in TopicDefaults::settings() {
            for name in setting.node_key.into_iter().chain([setting.key]) {
                assert_eq!(resolve_names(resets(&[name])), Ok(resets(&[setting.key])));
            }
        }
    }

    #[test]
    fn unknown_and_repeated_settings_are_refused() {
        let unknown = Error::invalid_request("'color' cannot have a cluster-wide default");
        assert_eq!(resolve_names(resets(&["color"])), Err(unknown));
        let both = resets(&["log.retention.ms", "retention.ms"]);
        let repeated = Error::invalid_request("'retention.ms' is given under both of its names");
        assert_eq!(resolve_names(both), Err(repeated));
    }
}
