//! Faults of the network, the disks and the clocks of a cluster.

use std::time::Duration;

use floe_env::{DiskFault, Faults};
use floe_model::NodeId;

use super::{Cluster, FOR_GOOD, PATIENCE};

impl Cluster {
    /// Nothing that the others say reaches `id`, but what it says itself, and the answers to that.
    pub fn deafen(&self, id: NodeId) {
        let deaf = self.seeds.iter().find(|seed| seed.node_id == id).unwrap();
        for (_, faults) in self.faults.iter().filter(|(node, _)| **node != id) {
            faults.cut([deaf.peer_addr.clone()].into(), PATIENCE);
        }
    }

    /// Nothing passes between `id` and the others.
    pub fn cut_off(&self, id: NodeId) {
        let others = self.seeds.iter().filter(|seed| seed.node_id != id);
        let others = others.map(|seed| seed.peer_addr.clone()).collect();
        self.faults[&id].cut(others, PATIENCE);
        self.deafen(id);
    }

    /// Nothing passes between these two nodes.
    pub fn cut_link(&self, one: NodeId, other: NodeId) {
        for (from, to) in [(one, other), (other, one)] {
            let to = self.seeds.iter().find(|seed| seed.node_id == to).unwrap();
            self.faults[&from].cut([to.peer_addr.clone()].into(), FOR_GOOD);
        }
    }

    /// Every write and sync of one node takes this much longer.
    pub fn slow_disk(&self, id: NodeId, by: Duration) {
        self.faults[&id].break_disk(DiskFault::Slow(by), FOR_GOOD);
    }

    /// Sets how far the node's wall clock is off from now on.
    pub fn shift_wall_clock(&self, id: NodeId, offset_ms: i64) {
        self.faults[&id].shift_wall_clock(offset_ms, FOR_GOOD);
    }

    /// Every write and sync of the running nodes takes this much longer.
    pub fn slow_disks(&self, by: Duration) {
        for id in self.nodes.keys() {
            self.faults[id].break_disk(DiskFault::Slow(by), PATIENCE);
        }
    }

    /// From now on nothing more fits on the node's disk.
    pub fn fill_disk(&self, id: NodeId) {
        self.faults[&id].break_disk(DiskFault::Full, PATIENCE);
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.faults.values().for_each(Faults::heal);
    }
}
