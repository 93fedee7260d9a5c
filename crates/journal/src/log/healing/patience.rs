//! Decides in which order the healer asks its peers, and how long it waits for each.
//!
//! A node heals one group at a time, so a wait for a peer whose disk hangs delays all of its damaged replicas. Such a
//! peer cannot be told from one that is checking a large file, so the first wait is short, and each retry waits longer.
//!
//! Invariant: no peer is left out, because it may hold the only intact copy.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};

/// Most replies need one read of a part, which takes far less time even on a busy disk.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);

/// What the healer has learned from late replies.
#[derive(Default)]
pub(crate) struct Patience {
    /// The extended timeouts of the groups that still have suspect files.
    timeouts: BTreeMap<RaftGroupId, Duration>,
    /// The peers that have missed a timeout, each once, and the most recent one last.
    late_peers: Vec<NodeId>,
}

impl Patience {
    /// Orders `peers` so that those that were late are asked last.
    pub(super) fn order(&self, peers: &mut [NodeId]) {
        peers.sort_by_key(|peer| self.late_peers.iter().position(|late| late == peer));
    }

    /// How long to wait for a reply about `group`. The transport may give up earlier.
    pub(super) fn timeout(&self, group: RaftGroupId) -> Duration {
        self.timeouts.get(&group).copied().unwrap_or(FIRST_TIMEOUT)
    }

    /// Records that `peer` has missed the timeout of `group`, and doubles that timeout.
    pub(super) fn note_late(&mut self, group: RaftGroupId, peer: NodeId) {
        let doubled = self.timeout(group).saturating_mul(2);
        self.timeouts.insert(group, doubled);

        self.late_peers.retain(|late| *late != peer);
        self.late_peers.push(peer);
    }

    /// Forgets the timeout of a group that has nothing left to heal.
    pub(super) fn forget(&mut self, group: RaftGroupId) {
        self.timeouts.remove(&group);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: RaftGroupId = RaftGroupId::METADATA;

    #[test]
    fn the_peer_that_was_late_most_recently_is_asked_last() {
        let mut patience = Patience::default();
        for peer in [1, 2, 1] {
            patience.note_late(GROUP, NodeId(peer));
        }

        let mut peers = [1, 2, 3].map(NodeId);
        patience.order(&mut peers);

        assert_eq!(peers, [3, 2, 1].map(NodeId));
        assert_eq!(patience.late_peers.len(), 2);
    }

    #[test]
    fn a_longer_timeout_applies_to_one_group_until_it_is_healed() {
        let mut patience = Patience::default();

        patience.note_late(GROUP, NodeId(1));
        assert_eq!(patience.timeout(GROUP), 2 * FIRST_TIMEOUT);
        assert_eq!(patience.timeout(RaftGroupId::offsets(0)), FIRST_TIMEOUT);

        patience.forget(GROUP);
        assert!(patience.timeouts.is_empty());
    }
}
