//! Judges whether new settings make a topic delete records sooner. Previews and the protection of topics both use it.
//!
//! Invariant: it compares the limits that retention, compaction and tiered storage themselves read. Local retention is
//! not among them, because it deletes only what the bucket has.

use super::{TopicConfig, table};
use crate::{State, Topic};

/// The settings on which [`State::earlier_deletion`] depends.
const DELETION_SETTINGS: [&str; 9] = [
    table::CLEANUP_POLICY,
    table::COMPACTION_OPT_IN,
    table::DELETE_RETENTION_MS,
    table::MAX_COMPACTION_LAG_MS,
    table::MIN_CLEANABLE_DIRTY_RATIO,
    table::MIN_COMPACTION_LAG_MS,
    table::REMOTE_STORAGE,
    table::RETENTION_BYTES,
    table::RETENTION_MS,
];

/// The ways in which a change makes a topic delete records sooner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EarlierDeletion {
    /// The new age limit, if it is lower.
    pub retention_ms: Option<u64>,
    /// The new size limit, if it is lower.
    pub retention_bytes: Option<u64>,
    /// Whether compaction may remove records that it had to keep.
    pub compacts_sooner: bool,
    /// Whether compaction waits less for the records that it was already allowed to remove.
    pub compacts_more_often: bool,
    /// Whether the records that only the bucket has are given up.
    pub discards_remote_records: bool,
}

/// The settings of a topic, and whether it is compacted under them.
#[derive(Clone, Copy)]
struct Cleanup<'a> {
    config: &'a TopicConfig,
    compacts: bool,
}

impl EarlierDeletion {
    /// Compares settings for a client, which cannot know whether the topic predates compaction and is exempt from it.
    #[must_use]
    pub fn estimate(old: &TopicConfig, new: &TopicConfig) -> Self {
        let [old, new] = [old, new].map(|config| Cleanup {
            config,
            compacts: config.requires_keys(),
        });
        Self::between(old, new)
    }

    fn between(old: Cleanup<'_>, new: Cleanup<'_>) -> Self {
        let before = old.config.compaction();
        let after = new.config.compaction();
        let keeps_less = after.lag_min_ms < before.lag_min_ms
            || after.delete_retention_ms < before.delete_retention_ms;
        let waits_less =
            after.lag_max_ms < before.lag_max_ms || after.dirty_ratio < before.dirty_ratio;

        Self {
            retention_ms: if_lower(old.config.retention_ms(), new.config.retention_ms()),
            retention_bytes: if_lower(old.config.retention_bytes(), new.config.retention_bytes()),
            compacts_sooner: new.compacts && (keeps_less || !old.compacts),
            compacts_more_often: new.compacts && waits_less,
            discards_remote_records: old.config.is_tiered() && new.config.discards_remote_records(),
        }
    }

    pub(super) fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

impl State {
    /// Compares two versions of a topic.
    #[must_use]
    pub fn earlier_deletion(&self, old: &Topic, new: &Topic) -> EarlierDeletion {
        let [old, new] = [old, new].map(|topic| Cleanup {
            config: &topic.config,
            compacts: self.compacts(topic),
        });
        EarlierDeletion::between(old, new)
    }
}

/// `None` stands for no limit.
fn if_lower(old: Option<u64>, new: Option<u64>) -> Option<u64> {
    new.filter(|&new| old.is_none_or(|old| new < old))
}

/// The settings that decide when records are deleted, and whose effective values differ.
pub(super) fn changed_settings(old: &TopicConfig, new: &TopicConfig) -> Vec<&'static str> {
    let differs = |key: &&str| old.value(key) != new.value(key);
    DELETION_SETTINGS.into_iter().filter(differs).collect()
}
