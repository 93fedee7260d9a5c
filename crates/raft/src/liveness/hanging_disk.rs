//! Makes a node whose disk hangs give up its leaderships.
//!
//! Invariants:
//! - A leader stops serving only if the other voters can elect a successor, for which their disks must work. Otherwise
//!   it still serves reads, and writes wait.
//! - A peer that reports no latency is assumed to have a working disk.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};

use super::{Effects, Liveness, RaftGroupFacts};
use crate::disk;

/// How long a disk still counts as stalled, because disks that stall together do not resume at the same moment.
const STALL_REMEMBERED_FOR: Duration = Duration::from_secs(3);

impl Liveness {
    /// Records how long the journal has been working on its current write. While the disk hangs, this node's leaders
    /// are fenced, that is, they stop serving. Transferring the leaderships instead would be unreliable, because a
    /// transfer also waits for the disk.
    pub(crate) fn set_writing_for(&mut self, writing_for: Duration, now: Duration) -> Effects {
        let mut effects = Effects::default();
        let is_hanging = disk::is_hanging(writing_for, self.config.disk_hangs_after);
        let have_peers_changed = self.update_stalled_peers(writing_for, now);
        let has_changed = is_hanging != std::mem::replace(&mut self.is_disk_hanging, is_hanging);
        match (has_changed, is_hanging) {
            (true, true) => tracing::warn!(
                ?writing_for,
                "the disk hangs; giving up leaderships that others can take over"
            ),
            (true, false) => tracing::info!("the disk completes writes again"),
            (false, _) => {}
        }
        if has_changed || (is_hanging && have_peers_changed) {
            self.update_fences(now, &mut effects.fences);
            effects.health = true;
        }
        effects
    }

    /// Returns whether the set of stalled peers has changed.
    fn update_stalled_peers(&mut self, writing_for: Duration, now: Duration) -> bool {
        let before = self.stalled_peers();
        for (&node, &latency) in &self.slow_disks.latencies {
            let is_stalled = disk::is_stalled(latency, writing_for, self.config.disk_hangs_after);
            // A peer's slow moment during the takeover must not bring back a leader that has yielded.
            let may_stall = !self.is_disk_hanging || before.contains(&node);
            if node != self.me && is_stalled && may_stall {
                self.stalled_at.insert(node, now);
            }
        }
        self.stalled_at
            .retain(|_, at| now < *at + STALL_REMEMBERED_FOR);
        before != self.stalled_peers()
    }

    pub(crate) fn stalled_peers(&self) -> BTreeSet<NodeId> {
        self.stalled_at.keys().copied().collect()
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
        self.is_disk_hanging && facts.is_majority(|node| self.is_writing_peer(node))
    }

    /// Whether the other voters of `group` can elect a leader and commit without this node's disk.
    pub(crate) fn can_others_take_over(&self, group: RaftGroupId) -> bool {
        self.facts(group)
            .is_some_and(|facts| facts.is_majority(|node| self.is_writing_peer(node)))
    }

    fn is_writing_peer(&self, node: NodeId) -> bool {
        let is_running = self.detector.reaches(node) || self.cut_off_peers.contains(&node);
        node != self.me && is_running && !self.stalled_at.contains_key(&node)
    }
}
