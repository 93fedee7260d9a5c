//! Messages for the cluster-wide defaults of topic settings.

use std::collections::BTreeMap;

use floe_model::TopicName;
use serde::{Deserialize, Serialize};

/// The value that applies to every topic without a value of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDefault {
    /// The name of the topic setting, such as `retention.ms`.
    pub name: String,
    /// The name of Kafka's broker setting, such as `log.retention.ms`.
    pub broker_name: String,
    /// The value.
    pub value: String,
    /// Whether the value was set for the cluster. If not, it is built in or comes from the responding node's
    /// configuration.
    pub is_set: bool,
    /// Whether Floe acts on the setting.
    pub has_effect: bool,
    /// What the setting does.
    pub description: String,
}

/// New defaults, by the name of the topic setting or of Kafka's broker setting. `None` removes a default.
pub type TopicDefaultEdits = BTreeMap<String, Option<String>>;

/// How a change of settings makes one topic remove records sooner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StricterCleanup {
    /// The topic.
    pub topic: TopicName,
    /// The new age limit, if it is lower than before.
    pub retention_ms: Option<u64>,
    /// The new size limit of a partition, if it is lower than before.
    pub retention_bytes: Option<u64>,
    /// Whether compaction begins, or must keep superseded records or tombstones for a shorter time.
    pub compacts_sooner: bool,
}

/// The records that a topic removes because of a change of its own settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRemovals {
    /// The limits that become stricter, if any do.
    pub cleanup: Option<StricterCleanup>,
    /// Whether the topic gives up the records that only the bucket has.
    pub discards_remote_records: bool,
}

/// The topics that a change of the defaults makes remove records sooner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StricterCleanups {
    /// The topics, sorted by name.
    pub topics: Vec<StricterCleanup>,
    /// The number of further topics, which the client may not describe or which exceed the length of the list.
    pub unlisted: u64,
}
