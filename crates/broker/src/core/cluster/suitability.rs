//! Ranks nodes by how well they can lead a Raft group.
//!
//! A node that should not lead may still be a better leader than the current one. Leaders therefore compare their
//! successors with themselves, instead of excluding every node that has a problem.
//!
//! Invariant: with current facts, a working node never ranks better for its peers than for itself. A leadership that
//! moves only to a better rank therefore does not move back.

use floe_model::NodeId;
use floe_raft::disk;
use floe_rpc::NodeFacts;

use super::fitness::Fitness;
use crate::core::Core;

/// How well a node can lead. The best comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Suitability {
    Fit,
    /// The node writes normally, but is being drained, cannot use the bucket, or had a full disk recently.
    Fallback,
    /// The node accepts records, but delays them.
    SlowDisk,
    /// The node serves reads, but refuses records.
    FullDisk,
    /// The node is stopping, or its disk hangs or has failed.
    Unable,
}

impl Core {
    /// The suitability of this node, given its current `fitness`.
    pub(crate) fn own_suitability(&self, fitness: Fitness) -> Suitability {
        let me = self.config.node_id;
        match fitness {
            Fitness::Fit => Suitability::Fit,
            Fitness::DiskHangs | Fitness::Unfit => Suitability::Unable,
            Fitness::DiskSlow => Suitability::SlowDisk,
            Fitness::DiskFull if self.has_full_disk(me) => Suitability::FullDisk,
            Fitness::DiskFull if self.has_slow_disk(me) => Suitability::SlowDisk,
            Fitness::DiskFull | Fitness::Leaving => Suitability::Fallback,
        }
    }

    /// The suitability that `peer` last reported. A peer without a report counts as fit, because old releases send none.
    pub(crate) fn suitability_of(&self, peer: NodeId) -> Suitability {
        let known = self.cluster.peer_facts.get(peer);
        known.map_or(Suitability::Fit, |known| reported(&known.facts))
    }
}

fn reported(facts: &NodeFacts) -> Suitability {
    let speed = &facts.disk_speed;
    let is_hanging = speed.write_latency.is_some_and(disk::is_about_to_hang);

    if facts.is_fit {
        Suitability::Fit
    } else if facts.is_fallback_controller && facts.is_disk_full {
        Suitability::FullDisk
    } else if speed.is_slow && !is_hanging && !facts.is_disk_full {
        Suitability::SlowDisk
    } else if facts.is_fallback_controller && !speed.is_slow {
        Suitability::Fallback
    } else {
        Suitability::Unable
    }
}
