//! The settings of a topic, under Kafka's names: validated overrides of the defaults in one table.
//!
//! Only explicitly set values are stored. They are stored as a map of strings, so settings can be
//! added or removed without changing the disk format.
//!
//! Invariant: every stored value was valid for the topic's replication factor when it was set.

mod copies;
mod defaults;
mod earlier_deletion;
mod error;
mod protection;
mod schemas;
mod setting;
mod table;
#[cfg(test)]
mod tests;
mod tiering;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use floe_model::Level;
use floe_model::limits::{BATCH_BYTES_DEFAULT, LEGACY_BATCH_BYTES_MAX};
use floe_model::ordering::CollectMap as _;
use serde::{Deserialize, Serialize};

pub use defaults::TopicDefaults;
pub use earlier_deletion::EarlierDeletion;
pub use error::ConfigError;
pub use protection::is_repartition_topic;
pub use schemas::SubjectStrategy;
pub use setting::{Effect, Setting, SettingKind, setting, setting_at};
pub use table::{PROTECTION, SETTINGS};
pub use tiering::TierLimits;

/// The table as Markdown, for the manual, which assumes the newest feature level.
#[must_use]
pub fn settings_table() -> String {
    let mut table = String::from("| setting | values | default | effect |\n|---|---|---|---|\n");
    for setting in SETTINGS {
        let Setting {
            key, default, doc, ..
        } = setting;
        let values = setting.values();
        writeln!(table, "| `{key}` | {values} | {default} | {doc} |")
            .expect("writing to a String cannot fail");
    }

    table
}

/// One change of one setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigEdit {
    /// To this value.
    Set(String),
    /// Back to the default.
    Reset,
    /// Appends these items to a list setting.
    Append(String),
    /// These items leave a list.
    Subtract(String),
}

/// The form in which batches are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredCompression {
    /// In the form that the producer sent.
    AsProduced,
    /// Plain.
    Uncompressed,
    /// gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// The settings that schedule the compaction of a topic.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactionSettings {
    /// `min.cleanable.dirty.ratio`.
    pub dirty_ratio: f64,
    /// `min.compaction.lag.ms`.
    pub lag_min_ms: i64,
    /// `max.compaction.lag.ms`. The minimum lag takes precedence if it is larger.
    pub lag_max_ms: i64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
}

/// The settings of one topic, stored as validated overrides of the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicConfig {
    overrides: BTreeMap<String, String>,
    /// The cluster's defaults, which the state shares with all its topics and stores only once.
    #[serde(skip)]
    pub(crate) defaults: Arc<TopicDefaults>,
}

impl TopicConfig {
    /// Validates every key and value against the topic's replication factor and the cluster's
    /// feature level.
    ///
    /// # Errors
    /// The first invalid setting, in key order.
    pub fn new(
        overrides: BTreeMap<String, String>,
        replication: u32,
        level: Level,
    ) -> Result<Self, ConfigError> {
        let checked = overrides.into_iter().map(|(key, value)| {
            let value = canonical(known(&key, level)?, &value, replication, level)?;
            Ok((key, value))
        });
        let overrides = checked.collect::<Result<_, _>>()?;
        Ok(Self {
            overrides,
            defaults: Arc::default(),
        })
    }

    /// The effective settings that a cluster has reported, for a client to examine. They are not validated, because the
    /// cluster can be of another release.
    #[must_use]
    pub fn described(values: BTreeMap<String, String>) -> Self {
        Self {
            overrides: values,
            defaults: Arc::default(),
        }
    }

    /// The same settings after `changes`, where `None` returns a key to its default.
    ///
    /// # Errors
    /// As for [`TopicConfig::new`].
    pub fn altered(
        &self,
        changes: BTreeMap<String, Option<String>>,
        replication: u32,
        level: Level,
    ) -> Result<Self, ConfigError> {
        let edit =
            |(key, value): (_, Option<_>)| (key, value.map_or(ConfigEdit::Reset, ConfigEdit::Set));
        self.edited(
            changes.into_iter().map(edit).collect_map(),
            replication,
            level,
        )
    }

    /// Returns the settings after applying `edits`.
    ///
    /// # Errors
    /// As for [`TopicConfig::new`], or a list edit of a setting that is not a list.
    pub fn edited(
        &self,
        edits: BTreeMap<String, ConfigEdit>,
        replication: u32,
        level: Level,
    ) -> Result<Self, ConfigError> {
        let mut edited = self.clone();
        for (key, edit) in edits {
            edited.edit(known(&key, level)?, edit, replication, level)?;
        }
        Ok(edited)
    }

    fn edit(
        &mut self,
        row: &Setting,
        edit: ConfigEdit,
        replication: u32,
        level: Level,
    ) -> Result<(), ConfigError> {
        let value = match edit {
            ConfigEdit::Set(value) => value,
            ConfigEdit::Reset => {
                self.overrides.remove(row.key);
                return Ok(());
            }
            ConfigEdit::Append(more) => [self.list(row)?, &more].join(","),
            ConfigEdit::Subtract(less) => {
                let less = setting::items(&less);
                let mut left = setting::items(self.list(row)?);
                left.retain(|item| !less.contains(item));
                left.join(",")
            }
        };

        let value = canonical(row, &value, replication, level)?;
        self.overrides.insert(row.key.to_owned(), value);
        Ok(())
    }

    /// The settings from which a request starts that replaces all of them. Omitting the protection does not lift it.
    #[must_use]
    pub fn cleared(&self) -> Self {
        let mut cleared = self.clone();
        cleared
            .overrides
            .retain(|key, value| key == PROTECTION && value == "true");
        cleared
    }

    fn list(&self, row: &Setting) -> Result<&str, ConfigError> {
        if row.is_list() {
            Ok(self.configured(row.key).unwrap_or(row.default))
        } else {
            Err(ConfigError::NotAList {
                key: row.key.to_owned(),
            })
        }
    }

    /// The explicitly set values.
    #[must_use]
    pub fn overrides(&self) -> &BTreeMap<String, String> {
        &self.overrides
    }

    /// The cluster's defaults, which apply where the topic has no value of its own.
    #[must_use]
    pub fn defaults(&self) -> &TopicDefaults {
        &self.defaults
    }

    /// The explicitly set values, and the inherited values that clients must know to write or delete records safely.
    #[must_use]
    pub fn for_clients(&self) -> BTreeMap<String, String> {
        let keys = [
            table::CLEANUP_POLICY,
            table::MAX_MESSAGE_BYTES,
            PROTECTION,
            table::RETENTION_BYTES,
            table::RETENTION_MS,
        ];
        let inherited = |key: &str| Some((key.to_owned(), self.defaults.get(key)?.to_owned()));
        keys.into_iter()
            .filter_map(inherited)
            .chain(self.overrides.clone())
            .collect_map()
    }

    /// The topic's own value, or else the cluster's default.
    fn configured(&self, key: &str) -> Option<&str> {
        let own = self.overrides.get(key).map(String::as_str);
        own.or_else(|| self.defaults.get(key))
    }

    /// The effective value, or `None` for an unknown key.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<&str> {
        match self.configured(key) {
            Some(value) => Some(value),
            None => setting(key).map(|setting| setting.default),
        }
    }

    /// The age at which records are deleted, or `None` if there is no limit.
    #[must_use]
    pub fn retention_ms(&self) -> Option<u64> {
        let age_ms = self.number(table::RETENTION_MS, -1);
        u64::try_from(age_ms)
            .ok()
            .filter(|_| self.cleans_up_by("delete"))
    }

    /// The partition size above which the oldest segments are deleted, or `None` if there is no
    /// limit.
    #[must_use]
    pub fn retention_bytes(&self) -> Option<u64> {
        let bytes = self.number(table::RETENTION_BYTES, -1);
        u64::try_from(bytes)
            .ok()
            .filter(|_| self.cleans_up_by("delete"))
    }

    /// Whether every record must have a key, which the `compact` cleanup policy requires.
    #[must_use]
    pub fn requires_keys(&self) -> bool {
        self.cleans_up_by("compact")
    }

    /// Checks that share groups may write their dead letters to the topic.
    ///
    /// # Errors
    /// The reason, as it follows "because".
    pub fn check_dead_letters(&self) -> Result<(), &'static str> {
        match () {
            () if self.value(table::DEAD_LETTERS) != Some("true") => {
                Err("it lacks errors.deadletterqueue.group.enable=true")
            }
            () if self.requires_keys() => Err("it is compacted"),
            () if self.key_subjects().or(self.value_subjects()).is_some() => {
                Err("it requires a schema")
            }
            () => Ok(()),
        }
    }

    /// Whether `compact` is the only cleanup policy, which forbids deleting records by offset.
    #[must_use]
    pub fn only_compacts(&self) -> bool {
        self.cleans_up_by("compact") && !self.cleans_up_by("delete")
    }

    /// The settings that schedule compaction. Whether the topic is compacted at all is decided by
    /// [`State::compacts`](crate::State::compacts).
    #[must_use]
    pub fn compaction(&self) -> CompactionSettings {
        let ratio = self.value(table::MIN_CLEANABLE_DIRTY_RATIO);
        CompactionSettings {
            // The fallback is Kafka's default, as in the table of settings.
            dirty_ratio: ratio.and_then(|ratio| ratio.parse().ok()).unwrap_or(0.5),
            lag_min_ms: self.number(table::MIN_COMPACTION_LAG_MS, 0),
            lag_max_ms: self.number(table::MAX_COMPACTION_LAG_MS, i64::MAX),
            delete_retention_ms: self.number(table::DELETE_RETENTION_MS, i64::MAX),
        }
    }

    pub(crate) fn opts_in_to_compaction(&self) -> bool {
        self.value(table::COMPACTION_OPT_IN) == Some("true")
    }

    fn cleans_up_by(&self, policy: &str) -> bool {
        let policies = self.value(table::CLEANUP_POLICY).unwrap_or("delete");
        setting::items(policies).contains(&policy)
    }

    /// The size at which a partition's active segment is closed and a new segment begins, or `None` for the node's
    /// default.
    #[must_use]
    pub fn segment_bytes(&self) -> Option<u64> {
        self.configured(table::SEGMENT_BYTES)?.parse().ok()
    }

    /// The maximum time span of a partition segment, or `None` for the node's default.
    #[must_use]
    pub fn segment_ms(&self) -> Option<i64> {
        self.configured(table::SEGMENT_MS)?.parse().ok()
    }

    /// Largest record batch.
    #[must_use]
    pub fn max_message_bytes(&self) -> usize {
        let bytes = self.number(table::MAX_MESSAGE_BYTES, -1);
        usize::try_from(bytes).unwrap_or(BATCH_BYTES_DEFAULT)
    }

    /// The maximum decompressed size of one record in a compressed batch, or `None` if the topic
    /// sets no limit.
    #[must_use]
    pub fn max_decompressed_message_bytes(&self) -> Option<usize> {
        let bytes = self.configured(table::MAX_DECOMPRESSED_MESSAGE_BYTES)?;
        bytes.parse().ok()
    }

    /// Whether the replicas keep an index of the newest record of each key.
    #[must_use]
    pub fn has_key_index(&self) -> bool {
        self.value(table::KEY_INDEX) == Some("true")
    }

    /// The form in which batches are stored.
    #[must_use]
    pub fn stored_compression(&self) -> StoredCompression {
        match self.value(table::COMPRESSION_TYPE) {
            Some("uncompressed") => StoredCompression::Uncompressed,
            Some("gzip") => StoredCompression::Gzip,
            Some("snappy") => StoredCompression::Snappy,
            Some("lz4") => StoredCompression::Lz4,
            Some("zstd") => StoredCompression::Zstd,
            Some(_) | None => StoredCompression::AsProduced,
        }
    }

    /// Whether the broker replaces the producer's timestamps with the append time.
    #[must_use]
    pub fn stamps_append_time(&self) -> bool {
        self.value(table::TIMESTAMP_TYPE) == Some("LogAppendTime")
    }

    /// How far a timestamp may be behind the broker's clock, or `None` if there is no limit.
    #[must_use]
    pub fn timestamp_before_max_ms(&self) -> Option<i64> {
        self.timestamp_bound(table::TIMESTAMP_BEFORE_MAX)
    }

    /// How far a timestamp may be ahead of the broker's clock, or `None` if there is no limit.
    #[must_use]
    pub fn timestamp_after_max_ms(&self) -> Option<i64> {
        self.timestamp_bound(table::TIMESTAMP_AFTER_MAX)
    }

    fn timestamp_bound(&self, key: &str) -> Option<i64> {
        let difference = || self.overrides.get(table::TIMESTAMP_DIFFERENCE_MAX);
        let own = self.overrides.get(key).or_else(difference);
        let bound = own.map(String::as_str).or_else(|| self.defaults.get(key))?;
        bound.parse().ok().filter(|&bound| bound != i64::MAX)
    }

    /// The topic's own `min.insync.replicas`, which never exceeds a majority. The cluster's default does not restrict
    /// the replication factor.
    #[must_use]
    pub fn min_insync_replicas(&self) -> u32 {
        let own = self.overrides.get(table::MIN_INSYNC_REPLICAS);
        own.and_then(|value| value.parse().ok()).unwrap_or(1)
    }

    /// The effective value of an integer setting. If the stored value is not a number, which can happen in a snapshot
    /// from another version of Floe, returns the setting's default, or else `fallback`.
    fn number(&self, key: &str, fallback: i64) -> i64 {
        let parsed = self.value(key).and_then(|value| value.parse().ok());
        let default = || setting(key).and_then(|setting| setting.default.parse().ok());
        parsed.or_else(default).unwrap_or(fallback)
    }
}

/// Looks up a setting by its key. If the setting requires a higher feature level than `level`, it is refused as
/// unknown. Older versions of Floe refuse it in the same way, so all nodes reach the same outcome.
fn known(key: &str, level: Level) -> Result<&'static Setting, ConfigError> {
    setting_at(key, level).ok_or_else(|| ConfigError::UnknownKey {
        key: key.to_owned(),
    })
}

/// Validates a value and returns it in its stored form.
fn canonical(
    row: &Setting,
    value: &str,
    replication: u32,
    level: Level,
) -> Result<String, ConfigError> {
    let mut row = *row;
    if row.key == table::MAX_MESSAGE_BYTES && level < Level::TOPIC_DEFAULTS {
        // Refusals are part of the state, so they must name the same range as on older nodes.
        let max = LEGACY_BATCH_BYTES_MAX as i32;
        row.kind = SettingKind::Int { min: 0, max };
    }

    let enables_tiering =
        row.key == table::REMOTE_STORAGE && value.trim().eq_ignore_ascii_case("true");
    if enables_tiering && level < Level::TIERED {
        return Err(ConfigError::NotAChoice {
            key: row.key.to_owned(),
            value: value.trim().to_owned(),
        });
    }

    let value = row.canonical(value)?;

    // Raft commits a record once a majority has it, so a higher minimum could not be honored.
    let majority = replication / 2 + 1;
    if row.key == table::MIN_INSYNC_REPLICAS
        && let Ok(value) = value.parse::<i64>()
        && value > i64::from(majority)
    {
        return Err(ConfigError::AboveMajority {
            value,
            replication,
            majority,
        });
    }
    Ok(value)
}
