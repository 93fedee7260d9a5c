//! The document of `floe cluster recover`.

use floe_client::{CopyOf, GroupRecovery, NodeId, RecoveredLog, RecoveryOrigin, RecoveryPlan};
use serde::Serialize;

/// What a recovery does, or would do.
#[derive(Serialize)]
pub struct RecoveryDocument {
    /// The nodes whose disks are given up.
    pub lost_nodes: Vec<u32>,
    /// The partitions and coordinators without a majority. A very long list is truncated.
    pub groups: Vec<RecoveryRow>,
    /// How many there are in all.
    pub total: u64,
    /// How many of them cannot be recovered yet.
    pub blocked: u64,
    /// How many of them an earlier command has begun to recover.
    pub running: u64,
}

/// One partition or coordinator in a [`RecoveryDocument`].
#[derive(Default, Serialize)]
pub struct RecoveryRow {
    /// The topic of a partition.
    pub topic: Option<String>,
    /// The index of a partition.
    pub partition: Option<u32>,
    /// The index of a coordinator.
    pub coordinator: Option<u32>,
    /// Where it continues from: `replica`, `backup`, `empty`, `blocked` or `unknown`.
    pub from: &'static str,
    /// The node on which it continues.
    pub node: Option<u32>,
    /// Whether an earlier command has begun its recovery.
    pub running: bool,
    /// Below this offset, no acknowledged record is lost.
    pub confirmed_end: Option<i64>,
    /// The end of the surviving log. Later records are lost.
    pub end: Option<i64>,
    /// The time of the last surviving write.
    pub last_write_at_ms: Option<i64>,
    /// The unreachable nodes that block it.
    pub unreachable_nodes: Vec<u32>,
    /// The nodes that block it with a replica that is damaged or not open.
    pub unusable_nodes: Vec<u32>,
}

impl From<RecoveryPlan> for RecoveryDocument {
    fn from(plan: RecoveryPlan) -> Self {
        Self {
            lost_nodes: ids(&plan.lost_nodes),
            groups: plan.groups.into_iter().map(RecoveryRow::from).collect(),
            total: plan.groups_total,
            blocked: plan.blocked_total,
            running: plan.running_total,
        }
    }
}

impl From<GroupRecovery> for RecoveryRow {
    fn from(group: GroupRecovery) -> Self {
        let mut row = Self {
            node: group.node.map(|node| node.0),
            running: group.is_running,
            ..Self::default()
        };

        match group.of {
            Some(CopyOf::Partition(topic, partition)) => {
                row.topic = Some(topic.to_string());
                row.partition = Some(partition.0);
            }
            Some(CopyOf::Coordinator(index)) => row.coordinator = Some(index),
            None => {}
        }

        row.from = match &group.origin {
            RecoveryOrigin::Replica(log) => {
                row.describe(log);
                "replica"
            }
            RecoveryOrigin::Backup(log) => {
                row.describe(log);
                "backup"
            }
            RecoveryOrigin::Blocked(blockers) => {
                row.unreachable_nodes = ids(&blockers.unreachable);
                row.unusable_nodes = ids(&blockers.unusable);
                "blocked"
            }
            RecoveryOrigin::Empty => "empty",
            _ => "unknown",
        };
        row
    }
}

impl RecoveryRow {
    fn describe(&mut self, log: &RecoveredLog) {
        self.confirmed_end = log.confirmed_end.map(|offset| offset.0);
        self.end = log.end.map(|offset| offset.0);
        self.last_write_at_ms = log.at_ms;
    }
}

fn ids(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.0).collect()
}
