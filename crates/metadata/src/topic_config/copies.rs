//! The settings of a topic into which a restore copies the records of another (ADR 80).
//!
//! Invariant: neither the original's settings nor the cluster's defaults remove a copied record.

use std::collections::BTreeMap;

use super::{TopicConfig, table};

/// The settings that a copy does not inherit.
const NOT_INHERITED: [&str; 7] = [
    // The copy is usually deleted soon.
    table::PROTECTION,
    // The subjects of its name have no schemas, so it would refuse every record.
    table::KEY_VALIDATION,
    table::VALUE_VALIDATION,
    // These keep records out of the backups, or give up those in the bucket.
    table::REMOTE_COPY_DISABLE,
    table::REMOTE_COPY_LAG_BYTES,
    table::REMOTE_COPY_LAG_MS,
    table::REMOTE_DELETE_ON_DISABLE,
];

impl TopicConfig {
    /// The own settings of a copy of this topic. `has_objects` means that some of its records are only in the bucket.
    #[must_use]
    pub fn for_copy(&self, has_objects: bool) -> BTreeMap<String, String> {
        let mut settings = self.overrides.clone();
        settings.retain(|key, _| !NOT_INHERITED.contains(&key.as_str()));
        let mut set = |key: &str, value: &str| settings.insert(key.to_owned(), value.to_owned());

        set(table::RETENTION_MS, "-1");
        set(table::RETENTION_BYTES, "-1");
        if let Some(policy) = self.value(table::CLEANUP_POLICY) {
            set(table::CLEANUP_POLICY, policy);
        }

        // The policy stays, because backups cover the topic by it. The overwritten values may be what the user needs.
        if self.requires_keys() {
            set(table::MIN_COMPACTION_LAG_MS, table::FOREVER);
            set(table::MAX_COMPACTION_LAG_MS, table::FOREVER);
            set(table::DELETE_RETENTION_MS, table::FOREVER);
        }
        if has_objects && self.can_be_tiered() {
            set(table::REMOTE_STORAGE, "true");
        }

        settings
    }

    /// Whether the topic has no other settings than one that a client has created automatically.
    #[must_use]
    pub fn may_be_auto_created(&self) -> bool {
        self.overrides
            .keys()
            .all(|key| key == table::REMOTE_STORAGE)
    }
}

#[cfg(test)]
mod tests {
    use floe_model::Level;

    use super::*;

    fn copy_of(settings: &str, has_objects: bool) -> TopicConfig {
        let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
        let settings = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let original = TopicConfig::new(settings.collect(), 3, Level::NEWEST).unwrap();

        TopicConfig::new(original.for_copy(has_objects), 3, Level::NEWEST).unwrap()
    }

    #[test]
    fn the_copy_of_a_tiered_topic_keeps_and_uploads_everything() {
        let copy = copy_of(
            "retention.ms=30 retention.bytes=9 remote.log.delete.on.disable=true remote.copy.lag.ms=-1 \
             remote.log.copy.disable=true max.message.bytes=500",
            true,
        );

        assert_eq!((copy.retention_ms(), copy.retention_bytes()), (None, None));
        assert!(copy.uploads() && copy.copy_lag().is_none());
        assert_eq!(copy.overrides()[table::CLEANUP_POLICY], "delete");
        assert_eq!(copy.max_message_bytes(), 500);
    }

    #[test]
    fn the_copy_of_a_compacted_topic_keeps_its_history() {
        let copy = copy_of("cleanup.policy=compact,delete delete.retention.ms=0", false);

        assert!(copy.requires_keys() && copy.retention_ms().is_none());
        assert_eq!(copy.compaction().lag_min_ms, i64::MAX);
        assert_eq!(copy.compaction().delete_retention_ms, i64::MAX);
    }
}
