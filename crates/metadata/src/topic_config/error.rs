//! The reasons why a topic setting is refused.
//!
//! They are sent over the network, so new variants may only be appended.

use serde::{Deserialize, Serialize};

use super::setting::{SettingKind, setting};

/// Why a setting is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ConfigError {
    /// The setting is unknown, or is not available at the cluster's feature level.
    #[error("unknown topic setting '{key}'{}", comes_later(key))]
    UnknownKey {
        /// The key.
        key: String,
    },
    /// Not a whole number.
    #[error("topic setting '{key}' must be an integer, not '{value}'")]
    NotANumber {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// A number outside the range.
    #[error("topic setting '{key}' must be between {min} and {max}, not {value}")]
    OutOfRange {
        /// The key.
        key: String,
        /// The value.
        value: i64,
        /// Smallest.
        min: i64,
        /// Largest.
        max: i64,
    },
    /// The value is not one of the allowed choices.
    #[error(
        "topic setting '{key}' cannot be '{value}', supported: {}",
        choices(key)
    )]
    NotAChoice {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// Neither `true` nor `false`.
    #[error("topic setting '{key}' must be true or false, not '{value}'")]
    NotABoolean {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// No number from 0 to 1.
    #[error("topic setting '{key}' must be a number from 0 to 1, not '{value}'")]
    NotAFraction {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// Neither `*` nor a list of `partition:node`.
    #[error("topic setting '{key}' must be '*' or a list of partition:node, not '{value}'")]
    NotReplicas {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// The value is not a Kafka version, or is older than 0.11, whose record format Floe stores.
    #[error(
        "topic setting '{key}' must be a Kafka version from 0.11 on, such as 3.0-IV1, not '{value}'"
    )]
    NotAFormatVersion {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// `min.insync.replicas` exceeds the majority that an acknowledgement waits for.
    #[error(
        "topic setting 'min.insync.replicas' must be between 1 and {majority}, not {value}: a \
         record is acknowledged as soon as a majority of the {replication} replicas has it on disk"
    )]
    AboveMajority {
        /// The value.
        value: i64,
        /// Replicas of the topic.
        replication: u32,
        /// A majority of them.
        majority: u32,
    },
    /// An append or subtract operation was applied to a setting that is not a list.
    #[error("topic setting '{key}' is not a list")]
    NotAList {
        /// The key.
        key: String,
    },
    /// Tiered storage was combined with a feature that needs the whole log on the disks.
    #[error(
        "topic setting 'remote.storage.enable' cannot be combined with the cleanup policy 'compact' or with 'key.index.enable'"
    )]
    NotTierable,
    /// A local retention exceeds the retention of the whole partition.
    #[error("topic setting '{key}' must not exceed '{}'", key.trim_start_matches("local."))]
    AboveRetention {
        /// The key of the local retention.
        key: String,
    },
    /// Tiered storage was turned off without the consent to lose records.
    #[error(
        "turning 'remote.storage.enable' off deletes the records that only the bucket has; also set \
         'remote.log.delete.on.disable', or stop only the uploads with 'remote.log.copy.disable'"
    )]
    RemoteRecordsWouldBeLost,
    /// Tiered storage was turned on through a node that has no bucket.
    #[error("topic setting 'remote.storage.enable' needs a bucket; set remote.url on all nodes")]
    WithoutBucket,
}

fn comes_later(key: &str) -> &'static str {
    match setting(key) {
        Some(_) => " at this feature level; upgrade all nodes, then run floe cluster upgrade",
        None => "",
    }
}

fn choices(key: &str) -> String {
    match setting(key).map(|setting| setting.kind) {
        Some(SettingKind::Choice(words) | SettingKind::Words(words)) => words.join(", "),
        Some(SettingKind::Boolean) => format!("false{}", comes_later(key)),
        Some(
            SettingKind::Int { .. }
            | SettingKind::Long { .. }
            | SettingKind::Fraction
            | SettingKind::Replicas
            | SettingKind::FormatVersion,
        )
        | None => String::new(),
    }
}
