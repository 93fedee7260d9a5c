//! The rules of `deletion.protection`, which guards a topic's records against mistakes of its administrators (ADR 66).
//!
//! Invariants:
//! - A change is judged by the protection before it, so no request both lifts the protection and deletes.
//! - Only the value `false` lifts it. Tools reset or omit the settings that their own files lack.
//! - The setting requires feature level 18, so older nodes never reach another outcome.

use std::sync::Arc;

use floe_model::TopicName;

use super::earlier_deletion::changed_settings;
use super::table::PROTECTION;
use super::{TopicConfig, TopicDefaults};
use crate::{MetadataRefusal, ProtectedChange, State, Topic};

/// Kafka Streams gives its repartition topics these endings. The last two belong to foreign-key joins with a name.
const REPARTITION_SUFFIXES: [&str; 3] = [
    "-repartition",
    "-subscription-registration-topic",
    "-subscription-response-topic",
];
/// The topics of a foreign-key join without a name contain this.
const UNNAMED_JOIN: &str = "-KTABLE-FK-JOIN-SUBSCRIPTION-";

impl TopicConfig {
    /// Whether the topic is protected, by its own value or by the cluster's default.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.configured(PROTECTION) == Some("true")
    }
}

impl TopicDefaults {
    pub(super) fn protects(&self) -> bool {
        self.get(PROTECTION) == Some("true")
    }

    /// The defaults that a topic of this name inherits.
    ///
    /// A repartition topic has unlimited retention, and Kafka Streams only logs a refused purge. An inherited protection
    /// would therefore fill the disks unnoticed.
    pub(crate) fn inherited_by(self: &Arc<Self>, name: &TopicName) -> Arc<Self> {
        if !self.protects() || !is_repartition_topic(name.as_str()) {
            return Arc::clone(self);
        }

        let mut unprotected = Self::clone(self);
        unprotected.values.remove(PROTECTION);
        Arc::new(unprotected)
    }

    /// Refuses to replace the defaults `former` if that removes their protection.
    pub(crate) fn check_protection(&self, former: &Self) -> Result<(), MetadataRefusal> {
        if former.protects() && self.get(PROTECTION).is_none() {
            return Err(MetadataRefusal::ProtectionReset);
        }
        Ok(())
    }
}

/// Whether Kafka Streams may have created a topic with this name, and purges its records once they are processed.
#[must_use]
pub fn is_repartition_topic(name: &str) -> bool {
    let has_suffix = REPARTITION_SUFFIXES.iter().any(|it| name.ends_with(it));
    has_suffix || (name.contains(UNNAMED_JOIN) && name.ends_with("-topic"))
}

impl Topic {
    /// Checks that the topic's protection allows `change`.
    ///
    /// # Errors
    /// The topic is protected.
    pub fn check_unprotected(&self, change: ProtectedChange) -> Result<(), MetadataRefusal> {
        if self.config.is_protected() {
            let topic = self.name.clone();
            return Err(MetadataRefusal::TopicProtected { topic, change });
        }
        Ok(())
    }
}

impl State {
    /// Refuses new settings that the protection of `old` forbids.
    pub(crate) fn check_protected_change(
        &self,
        old: &Topic,
        new: &Topic,
    ) -> Result<(), MetadataRefusal> {
        let is_lifted = old.config.is_protected() && !new.config.is_protected();
        if is_lifted && !new.config.overrides.contains_key(PROTECTION) {
            return Err(MetadataRefusal::ProtectionReset);
        }

        if self.earlier_deletion(old, new).is_none() {
            return Ok(());
        }
        old.check_unprotected(change_of_settings(old, new))
    }

    /// Returns the topic under new `defaults`. If they would make a protected topic delete records sooner, it gets the
    /// values that it has inherited so far as its own.
    pub(crate) fn with_defaults(
        &self,
        old: &Topic,
        defaults: &Arc<TopicDefaults>,
    ) -> Result<Topic, MetadataRefusal> {
        let mut new = old.clone();
        new.config.defaults = defaults.inherited_by(&old.name);
        if !old.config.is_protected() || self.earlier_deletion(old, &new).is_none() {
            return Ok(new);
        }

        if !new.config.is_protected() {
            old.check_unprotected(change_of_settings(old, &new))?;
        }

        for key in changed_settings(&old.config, &new.config) {
            let inherited = old.config.value(key).unwrap_or_default().to_owned();
            new.config.overrides.insert(key.to_owned(), inherited);
        }
        debug_assert!(self.earlier_deletion(old, &new).is_none());
        Ok(new)
    }
}

fn change_of_settings(old: &Topic, new: &Topic) -> ProtectedChange {
    let keys = changed_settings(&old.config, &new.config);
    ProtectedChange::Settings {
        keys: keys.into_iter().map(str::to_owned).collect(),
    }
}
