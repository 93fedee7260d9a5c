//! Topics and partitions.

use std::collections::BTreeMap;

use floe_client::{NodeId, Offset, PartitionIndex, PartitionInfo, TopicInfo};
use serde::Serialize;

/// What [`floe_client::Admin::offsets`] answers.
pub type Offsets = BTreeMap<PartitionIndex, Option<Offset>>;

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

/// The partition's leader, if it is reachable. The metadata keeps naming a failed leader until a majority has
/// elected a new one.
fn live_leader(info: &PartitionInfo) -> Option<NodeId> {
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
    /// Leader, if one is alive.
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
        }
    }

    /// Updates the row's offsets with those that the topic's leaders reported.
    pub fn set_offsets(&mut self, starts: &Offsets, ends: &Offsets) {
        let of = |offsets: &Offsets| {
            let offset = offsets.get(&PartitionIndex(self.partition)).copied();
            offset.flatten().map(|offset| offset.0)
        };
        self.log_start_offset = of(starts).or(self.log_start_offset);
        self.high_watermark = of(ends).or(self.high_watermark);
    }

    /// Whether the partition has a leader and all its replicas are in sync.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.leader.is_some() && self.alive_replicas.len() == self.replicas.len()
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
            partitions: info
                .partitions
                .iter()
                .map(|p| PartitionRow::new(&name, p))
                .collect(),
            name,
        }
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
