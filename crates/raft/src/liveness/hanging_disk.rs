//! Makes a node whose disk hangs give up its leaderships.
//!
//! Invariant: a leader stops serving only if the other voters can elect a successor. Otherwise it still serves reads.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_model::NodeId;

use super::{Effects, Liveness, RaftGroupFacts};

impl Liveness {
    /// Records how long the journal has been working on its current write. While the disk hangs, this node's leaders
    /// are fenced, that is, they stop serving. Transferring the leaderships instead would be unreliable, because a
    /// transfer also waits for the disk.
    pub(crate) fn set_writing_for(&mut self, writing_for: Duration, now: Duration) -> Effects {
        let mut effects = Effects::default();
        let is_hanging = writing_for >= self.config.disk_hangs_after;
        if is_hanging != std::mem::replace(&mut self.is_disk_hanging, is_hanging) {
            match is_hanging {
                true => tracing::warn!(?writing_for, "the disk hangs; giving up leaderships"),
                false => tracing::info!("the disk completes writes again"),
            }
            self.update_fences(now, &mut effects.fences);
            effects.health = true;
        }
        effects
    }

    /// Records the peers that other nodes reach and this node does not.
    pub(crate) fn set_cut_off_peers(&mut self, peers: BTreeSet<NodeId>, now: Duration) -> Effects {
        let mut effects = Effects::default();
        self.cut_off_peers = peers;
        if self.is_disk_hanging {
            self.update_fences(now, &mut effects.fences);
        }
        effects
    }

    /// Whether this node must stop leading a Raft group because its disk hangs.
    pub(super) fn must_yield(&self, facts: &RaftGroupFacts) -> bool {
        let is_running = |node| self.detector.reaches(node) || self.cut_off_peers.contains(&node);
        self.is_disk_hanging && facts.is_majority(|node| node != self.me && is_running(node))
    }
}
