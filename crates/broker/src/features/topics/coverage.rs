//! Completes a change of settings, so that a topic does not leave the backups because the request omits its tiering.
//!
//! Invariant: a request that sets `remote.storage.enable` itself, or that gives up the remote records, is not altered.

use std::collections::BTreeMap;

use floe_metadata::{ConfigEdit, State, Topic};
use floe_model::Level;

use super::TopicCatalog;
use super::plan::REMOTE_STORAGE;

/// What a request means by omitting or resetting `remote.storage.enable`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EditOrigin {
    /// A native request names only the settings that it changes, so a reset is deliberate.
    Native,
    /// Kafka's tools reset whatever their own files lack, one by one or by replacing all settings.
    Kafka { replaces_all: bool },
}

impl TopicCatalog {
    /// Whether the `edits` must be joined by `remote.storage.enable=true`. Invalid edits need nothing.
    pub(crate) fn must_add_tiering(
        &self,
        state: &State,
        topic: &Topic,
        edits: &BTreeMap<String, ConfigEdit>,
        origin: EditOrigin,
    ) -> bool {
        let is_deliberate = match edits.get(REMOTE_STORAGE) {
            Some(ConfigEdit::Reset) => origin == EditOrigin::Native,
            other => other.is_some(),
        };
        let start = match origin {
            EditOrigin::Kafka { replaces_all: true } => &topic.config.cleared(),
            EditOrigin::Kafka { .. } | EditOrigin::Native => &topic.config,
        };
        let Ok(edited) = start.edited(edits.clone(), topic.replicas_min(), state.level()) else {
            return false;
        };
        if is_deliberate || edited.is_tiered() || edited.discards_remote_records() {
            return false;
        }

        // Backups copy a topic with compaction or a key index, and need it tiered once it has neither.
        let ends_copies = !topic.config.can_be_tiered() && edited.can_be_tiered();
        let is_opted_out = edited.overrides().contains_key(REMOTE_STORAGE);
        let tiers_by_default =
            self.core.config.remote.tiers_new_topics && state.level() >= Level::TIERED;

        topic.config.is_tiered() || (ends_copies && tiers_by_default && !is_opted_out)
    }
}
