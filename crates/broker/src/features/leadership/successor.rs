//! Chooses the replica to which a leader hands over its Raft group.
//!
//! A replica that lacks only a few entries looks like a good successor, but may take long to get them from a slow disk.
//! Failed transfers therefore count before the rank.
//!
//! Invariants:
//! - A successor ranks strictly better than the leader, so the leadership does not move back and forth.
//! - While transfers fail, all such candidates take turns.

use floe_model::NodeId;

/// A voter that is connected and has nearly caught up.
pub(super) struct Candidate<Rank> {
    pub(super) node: NodeId,
    /// Lower is better.
    pub(super) rank: Rank,
    /// Whether its writes are slow, which shows before its disk has been compared with the others.
    pub(super) has_slow_writes: bool,
    pub(super) failed_transfers: u32,
}

/// The candidate that should replace a leader of rank `own`, if any. Among equal candidates, the first one wins.
pub(super) fn choose<Rank: Copy + Ord>(
    own: Rank,
    candidates: impl Iterator<Item = Candidate<Rank>>,
) -> Option<NodeId> {
    candidates
        .filter(|one| one.rank < own)
        .min_by_key(|one| (one.failed_transfers, one.rank, one.has_slow_writes))
        .map(|one| one.node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::cluster::suitability::Suitability::{
        self, Fallback, Fit, FullDisk, SlowDisk, Unable,
    };

    /// The positions in `peers` of the targets of four transfers that all fail.
    fn attempts(own: Suitability, peers: &[Suitability]) -> Vec<u32> {
        let mut targets = Vec::new();

        for _ in 0..4 {
            let candidates = (0..).zip(peers).map(|(position, &rank)| Candidate {
                node: NodeId(position),
                rank,
                has_slow_writes: rank == SlowDisk,
                failed_transfers: targets.iter().map(|&one| u32::from(one == position)).sum(),
            });
            let target = choose(own, candidates);
            targets.extend(target.map(|node| node.0));
        }

        targets
    }

    #[test]
    fn a_fit_node_that_does_not_catch_up_takes_turns_with_the_next_best() {
        assert_eq!(attempts(SlowDisk, &[Fallback, Fit]), [1, 0, 1, 0]);
        assert_eq!(attempts(Unable, &[FullDisk, SlowDisk, Fit]), [2, 1, 0, 2]);
    }

    #[test]
    fn leadership_never_moves_to_an_equal_or_worse_node() {
        assert_eq!(attempts(Fallback, &[Fallback, SlowDisk, Fit]), [2; 4]);
        assert!(attempts(SlowDisk, &[SlowDisk, FullDisk, Unable]).is_empty());
    }
}
