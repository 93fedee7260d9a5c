//! Tells whether the disk of this node or of a peer is full, slow or hanging. The thresholds are in [`disk`].

use floe_journal::StoreStatus;
use floe_model::NodeId;
use floe_raft::{SlowDisks, disk};
use floe_rpc::{DiskSpeed, StoreHealth};

use crate::core::Core;

/// The size and free space of the file system that holds the data directory, or zero if unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskUse {
    pub(crate) size_bytes: u64,
    pub(crate) free_bytes: u64,
}

impl Core {
    /// Whether one write to the journal has been pending for so long that this node has stopped leading the Raft
    /// groups that others can take over.
    pub(crate) fn is_disk_hanging(&self) -> bool {
        disk::is_hanging(
            self.journal.writing_for(),
            self.config.raft.disk_hangs_after,
        )
    }

    /// Whether the latest measurement of a node's disk shows a write that hangs.
    pub(crate) fn has_hanging_disk(&self, node: NodeId) -> bool {
        let latency = self.disk_speed(node).write_latency;
        latency.is_some_and(|latency| disk::is_hanging(latency, self.config.raft.disk_hangs_after))
    }

    pub(crate) fn store_health(&self) -> StoreHealth {
        health_of(&self.journal.status().borrow())
    }

    /// Whether the disk of `node` is full. For a peer, this is the state that it last reported.
    pub(crate) fn has_full_disk(&self, node: NodeId) -> bool {
        if node != self.config.node_id {
            let heard = self.cluster.peer_facts.get(node);
            return heard.is_some_and(|heard| heard.facts.is_disk_full);
        }
        let status = self.journal.status().borrow().clone();
        matches!(status, StoreStatus::Full { disk: true, .. })
    }

    pub(crate) fn disk_use(&self) -> DiskUse {
        let (vfs, dir) = (&self.env.vfs, &self.config.data_dir);
        DiskUse {
            size_bytes: vfs.size_bytes(dir).unwrap_or(0),
            free_bytes: vfs.available_bytes(dir).unwrap_or(0),
        }
    }

    /// The latest measurement of a node's disk. It is empty if the node is unreachable or runs an earlier release.
    pub(crate) fn disk_speed(&self, node: NodeId) -> DiskSpeed {
        if node == self.config.node_id {
            return *self.health.disk_speed.lock();
        }
        let heard = self.cluster.peer_facts.get(node);
        let heard = heard.filter(|_| self.is_alive(node));
        heard.map(|it| it.facts.disk_speed).unwrap_or_default()
    }

    /// Whether a node's disk is much slower than those of other nodes, or was so recently.
    pub(crate) fn has_slow_disk(&self, node: NodeId) -> bool {
        self.disk_speed(node).is_slow
    }

    /// Whether a node's journal writes are slow, whatever the speed of the other nodes' disks.
    pub(crate) fn has_slow_writes(&self, node: NodeId) -> bool {
        disk::has_slow_writes(&self.disk_speed(node))
    }

    /// Passes the latest measurements to the Raft layer, which adapts its timeouts and its order of candidates.
    pub(crate) fn share_slow_disks(&self) {
        let nodes = self.peers().into_iter().chain([self.config.node_id]);
        let speeds = nodes.map(|node| (node, self.disk_speed(node)));
        self.raft.set_slow_disks(slow_disks(speeds));
    }
}

pub(crate) fn slow_disks(speeds: impl Iterator<Item = (NodeId, DiskSpeed)>) -> SlowDisks {
    let mut disks = SlowDisks::default();
    for (node, speed) in speeds {
        if let Some(latency) = speed.write_latency
            && disk::delays_elections(latency)
        {
            disks.latencies.insert(node, latency);
        }
        if speed.is_slow {
            disks.avoided.insert(node);
        }
        if speed.is_behind {
            disks.behind.insert(node);
        }
    }
    disks
}

/// Converts the storage status to a health value. A full journal counts as healthy, because the
/// journal frees space by itself without any action by an operator.
fn health_of(status: &StoreStatus) -> StoreHealth {
    match status {
        StoreStatus::Healthy | StoreStatus::Full { disk: false, .. } => StoreHealth::Healthy,
        StoreStatus::Full { disk: true, .. } => StoreHealth::Full,
        StoreStatus::Poisoned { .. } => StoreHealth::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_whose_journal_is_full_has_a_healthy_store() {
        let full = |disk, journal| health_of(&StoreStatus::Full { disk, journal });
        assert_eq!(full(false, true), StoreHealth::Healthy);
        assert_eq!(full(true, true), StoreHealth::Full);
        assert_eq!(full(true, false), StoreHealth::Full);
    }
}
