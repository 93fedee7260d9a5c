//! Topics and partitions.

use std::collections::BTreeMap;

use floe_client::{
    NodeId, PartitionIndex, PartitionInfo, PartitionKey, TopicInfo, TopicSetting, TopicSizes,
};
use serde::Serialize;

/// A topic in a list.
#[derive(Clone, Debug, Serialize)]
pub struct TopicRow {
    /// Name.
    pub name: String,
    /// Identity.
    pub topic_id: String,
    /// Number of partitions.
    pub partitions: usize,
    /// Replicas of a partition.
    pub replication: usize,
    /// Partitions that cannot be written now.
    pub without_leader: usize,
    /// The size of the topic without replication, if known.
    pub size_bytes: Option<u64>,
    /// The disk space of all its replicas, if known.
    pub disk_bytes: Option<u64>,
}

impl TopicRow {
    /// From a layout.
    #[must_use]
    pub fn new(info: &TopicInfo) -> Self {
        let leaderless = info.partitions.iter().filter(|p| live_leader(p).is_none());
        Self {
            name: info.name.to_string(),
            topic_id: info.topic_id.to_string(),
            partitions: info.partitions.len(),
            replication: replication_of(info),
            without_leader: leaderless.count(),
            size_bytes: None,
            disk_bytes: None,
        }
    }

    /// Adds the sizes of the topic that `info` describes.
    #[must_use]
    pub fn with_sizes(self, info: &TopicInfo, sizes: &TopicSizes) -> Self {
        Self {
            size_bytes: sizes.topic_bytes(info),
            disk_bytes: sizes.disk_bytes(info),
            ..self
        }
    }
}

/// Replicas of each partition.
fn replication_of(info: &TopicInfo) -> usize {
    info.partitions
        .iter()
        .map(|p| p.replicas.len())
        .max()
        .unwrap_or(0)
}

/// The partition's leader, if the partition is available. The responding node decides that, but a node of an earlier
/// release also names a leader that has failed.
pub fn live_leader(info: &PartitionInfo) -> Option<NodeId> {
    info.leader
        .filter(|leader| info.alive_replicas.contains(leader))
}

/// A partition.
#[derive(Clone, Debug, Serialize)]
pub struct PartitionRow {
    /// Topic name.
    pub topic: String,
    /// Index.
    pub partition: u32,
    /// The leader, if the partition is available.
    pub leader: Option<u32>,
    /// Its epoch.
    pub leader_epoch: i32,
    /// Nodes, the preferred leader first.
    pub replicas: Vec<u32>,
    /// The replicas that are in sync: on a running node, undamaged and not lagging.
    pub alive_replicas: Vec<u32>,
    /// First offset, where known.
    pub log_start_offset: Option<i64>,
    /// First uncommitted offset, where known.
    pub high_watermark: Option<i64>,
    /// The size of the largest replica, if it was asked for and is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
}

impl PartitionRow {
    /// From a layout.
    #[must_use]
    pub fn new(topic: &str, info: &PartitionInfo) -> Self {
        Self {
            topic: topic.to_owned(),
            partition: info.partition.0,
            leader: live_leader(info).map(|node| node.0),
            leader_epoch: info.leader_epoch.0,
            replicas: info.replicas.iter().map(|node| node.0).collect(),
            alive_replicas: info.alive_replicas.iter().map(|node| node.0).collect(),
            log_start_offset: info.log_start_offset.map(|offset| offset.0),
            high_watermark: info.high_watermark.map(|offset| offset.0),
            size_bytes: None,
        }
    }

    /// Whether the partition has a leader and all its replicas are in sync.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.leader.is_some() && self.alive_replicas.len() == self.replicas.len()
    }
}

/// A setting of a topic, with the value that applies.
#[derive(Clone, Debug, Serialize)]
pub struct SettingRow {
    /// The Kafka name of the setting.
    pub name: String,
    /// The value that applies.
    pub value: String,
    /// The value that applies if the topic does not set one.
    pub default: String,
    /// Whether the topic does not set a value of its own.
    pub is_default: bool,
    /// Whether Floe acts on the setting, or only accepts it for compatibility.
    pub has_effect: bool,
    /// What the setting does.
    pub description: String,
}

impl SettingRow {
    fn new(setting: &TopicSetting) -> Self {
        Self {
            name: setting.name.clone(),
            value: setting.value.clone(),
            default: setting.default.clone(),
            is_default: setting.is_default,
            has_effect: setting.has_effect,
            description: setting.description.clone(),
        }
    }
}

/// A topic in full.
#[derive(Clone, Debug, Serialize)]
pub struct TopicDocument {
    /// Name.
    pub name: String,
    /// Identity.
    pub topic_id: String,
    /// Replicas of a partition.
    pub replication: usize,
    /// Settings that differ from the defaults, by Kafka's names.
    pub configs: BTreeMap<String, String>,
    /// All settings, sorted by name. They are unknown if the user may not describe them, or if the node is too old to
    /// report them.
    pub settings: Option<Vec<SettingRow>>,
    /// The size of the topic without replication, if known.
    pub size_bytes: Option<u64>,
    /// The disk space of all its replicas, if known.
    pub disk_bytes: Option<u64>,
    /// Its partitions, ascending.
    pub partitions: Vec<PartitionRow>,
}

impl TopicDocument {
    /// From a layout.
    #[must_use]
    pub fn new(info: &TopicInfo) -> Self {
        let name = info.name.to_string();
        Self {
            topic_id: info.topic_id.to_string(),
            replication: replication_of(info),
            configs: info.configs.clone(),
            settings: None,
            size_bytes: None,
            disk_bytes: None,
            partitions: info
                .partitions
                .iter()
                .map(|p| PartitionRow::new(&name, p))
                .collect(),
            name,
        }
    }

    /// Adds the sizes of the topic that `info` describes, and those of its partitions.
    #[must_use]
    pub fn with_sizes(mut self, info: &TopicInfo, sizes: &TopicSizes) -> Self {
        self.size_bytes = sizes.topic_bytes(info);
        self.disk_bytes = sizes.disk_bytes(info);
        for row in &mut self.partitions {
            row.size_bytes = sizes.partition_bytes(PartitionKey {
                topic_id: info.topic_id,
                partition: PartitionIndex(row.partition),
            });
        }
        self
    }

    /// Adds the result of [`floe_client::Admin::topic_settings`].
    #[must_use]
    pub fn with_settings(mut self, settings: Option<&[TopicSetting]>) -> Self {
        self.settings = settings.map(|all| all.iter().map(SettingRow::new).collect());
        self
    }
}

#[cfg(test)]
mod tests {
    use floe_client::LeaderEpoch;

    use super::*;

    #[test]
    fn a_dead_leader_leads_nothing() {
        let info = |alive: &[u32]| PartitionInfo {
            partition: PartitionIndex(0),
            leader: Some(NodeId(2)),
            leader_epoch: LeaderEpoch(1),
            replicas: vec![NodeId(1), NodeId(2), NodeId(3)],
            alive_replicas: alive.iter().copied().map(NodeId).collect(),
            log_start_offset: None,
            high_watermark: None,
        };
        assert_eq!(PartitionRow::new("t", &info(&[2, 3])).leader, Some(2));
        assert_eq!(PartitionRow::new("t", &info(&[1, 3])).leader, None);
    }
}
