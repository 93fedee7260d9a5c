//! Cluster-wide defaults, which apply to every topic that has no value of its own.
//!
//! Invariants:
//! - Keys are the names of topic settings, not those of Kafka's broker settings.
//! - There is at most one short value for each row of [`TopicDefaults::settings`], so the size is bounded.

use std::collections::BTreeMap;

use floe_model::Level;
use floe_model::limits::TOPIC_PARTITIONS_MAX;
use serde::{Deserialize, Serialize};

use super::{
    ConfigEdit, ConfigError, Effect, PROTECTION, SETTINGS, Setting, SettingKind, TopicConfig,
};

/// Defaults are validated for the default replication factor. That limits `min.insync.replicas` to 2, which every
/// topic with two or more replicas meets.
const REPLICATION: u32 = 3;

const PARTITIONS: Setting = Setting {
    key: "num.partitions",
    node_key: Some("num.partitions"),
    kind: SettingKind::Int {
        min: 1,
        max: TOPIC_PARTITIONS_MAX as i32,
    },
    default: "1",
    effect: Effect::Honoured,
    since: Level::TOPIC_DEFAULTS,
    doc: "The number of partitions of a topic that is created automatically, or by a Kafka client that gives no number.",
};

/// The defaults that were set for the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDefaults {
    pub(super) values: BTreeMap<String, String>,
}

impl TopicDefaults {
    /// The settings that can have a cluster-wide default.
    pub fn settings() -> impl Iterator<Item = &'static Setting> {
        let rows = SETTINGS.iter().chain([&PARTITIONS]);
        rows.filter(|row| row.node_key.is_some() && row.effect != Effect::Retired)
    }

    /// Finds one of [`Self::settings`] by its name as a topic setting or as a Kafka broker setting.
    #[must_use]
    pub fn setting(name: &str) -> Option<&'static Setting> {
        Self::settings().find(|row| row.key == name || row.node_key == Some(name))
    }

    /// The default of a topic setting, if the cluster has one.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// The value of `num.partitions`, if the cluster has one.
    #[must_use]
    pub fn partitions(&self) -> Option<u32> {
        self.get(PARTITIONS.key)?.parse().ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The defaults from which a request starts that replaces all of them. Omitting the protection does not lift it.
    pub(crate) fn cleared(&self) -> Self {
        let mut cleared = self.clone();
        cleared
            .values
            .retain(|key, _| key == PROTECTION && self.protects());
        cleared
    }

    /// Returns the defaults after applying `edits`.
    pub(crate) fn edited(
        &self,
        edits: BTreeMap<String, ConfigEdit>,
        level: Level,
    ) -> Result<Self, ConfigError> {
        let mut config = TopicConfig {
            overrides: self.values.clone(),
            ..TopicConfig::default()
        };

        for (key, edit) in edits {
            let row = Self::settings().find(|row| row.key == key && row.since <= level);
            let row = row.ok_or(ConfigError::UnknownKey { key })?;
            config.edit(row, edit, REPLICATION, level)?;

            // A fraction is the only valid value that can have any length.
            if row.kind == SettingKind::Fraction
                && let Some(value) = config.overrides.get_mut(row.key)
                && let Ok(number) = value.parse::<f64>()
            {
                *value = format!("{number:?}");
            }
        }

        Ok(Self {
            values: config.overrides,
        })
    }
}
