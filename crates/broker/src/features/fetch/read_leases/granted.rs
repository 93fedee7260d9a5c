//! Decides which followers of the partitions led here may serve consumers.
//!
//! Lag is measured in time: the leader samples its commit index at most once per second, and compares a follower's log
//! with the last two samples. Samples are taken only when a decision is needed, so there is no timer.
//!
//! Invariants:
//! - A redirect needs the newer sample and a lease only the older one, so consumers do not move back and forth.
//! - A follower that requests no lease after a redirect gets no redirects for a while. A consumer therefore makes
//!   progress at the leader if that follower refuses it or is out of its reach.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use floe_model::{LeaderEpoch, LogIndex, NodeId, RaftGroupId};

use super::REQUEST_WITHIN;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a follower gets no redirects after it has lagged or failed to request a lease.
const AVOIDED_FOR: Duration = Duration::from_secs(10);
/// A partition that needed no decision for this long is forgotten.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// The state of a partition's leader at the time of a decision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderProgress {
    pub(crate) group: RaftGroupId,
    pub(crate) epoch: LeaderEpoch,
    /// The last entry that is committed and applied.
    pub(crate) committed: Option<LogIndex>,
    pub(crate) now: Duration,
}

#[derive(Debug)]
struct LedPartition {
    epoch: LeaderEpoch,
    /// The sample before `newer`, which is at least [`SAMPLE_INTERVAL`] old.
    older: Option<LogIndex>,
    newer: Option<LogIndex>,
    sampled_at: Duration,
    /// The period in which each follower gets no redirects. It may lie in the future.
    avoided: BTreeMap<NodeId, Range<Duration>>,
}

/// The decisions of this node's leaders.
#[derive(Debug, Default)]
pub(crate) struct GrantedLeases {
    partitions: BTreeMap<RaftGroupId, LedPartition>,
    swept_at: Duration,
}

impl GrantedLeases {
    /// Decides whether to redirect a consumer to the follower on `node`, whose log matches up to `matching`.
    pub(crate) fn redirect(
        &mut self,
        leader: LeaderProgress,
        node: NodeId,
        matching: Option<LogIndex>,
    ) -> bool {
        let (partition, now) = (self.sample(leader), leader.now);
        let avoided = partition.avoided.entry(node).or_default();
        if matching < partition.newer || avoided.contains(&now) {
            return false;
        }
        if now >= avoided.end {
            *avoided = now + REQUEST_WITHIN..now + REQUEST_WITHIN + AVOIDED_FOR;
        }
        true
    }

    /// Decides whether to grant a lease to the follower on `node`, whose log matches up to `matching`.
    pub(crate) fn grant(
        &mut self,
        leader: LeaderProgress,
        node: NodeId,
        matching: Option<LogIndex>,
    ) -> bool {
        let (partition, now) = (self.sample(leader), leader.now);
        let avoided = partition.avoided.entry(node).or_default();
        let is_in_sync = matching >= partition.older;
        if !is_in_sync {
            *avoided = now..now + AVOIDED_FOR;
        } else if now < avoided.start {
            *avoided = Range::default();
        }
        is_in_sync
    }

    fn sample(&mut self, leader: LeaderProgress) -> &mut LedPartition {
        let now = leader.now;
        if now >= self.swept_at + FORGOTTEN_AFTER {
            self.partitions
                .retain(|_, partition| now < partition.sampled_at + FORGOTTEN_AFTER);
            self.swept_at = now;
        }
        let fresh = || LedPartition {
            epoch: leader.epoch,
            older: None,
            newer: leader.committed,
            sampled_at: now,
            avoided: BTreeMap::new(),
        };
        let partition = self.partitions.entry(leader.group).or_insert_with(fresh);
        if partition.epoch != leader.epoch {
            *partition = fresh();
        }
        if now >= partition.sampled_at + SAMPLE_INTERVAL {
            partition.older = std::mem::replace(&mut partition.newer, leader.committed);
            partition.sampled_at = now;
        }
        partition
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    /// A leader that commits one entry per millisecond.
    fn leader(now_ms: u64) -> LeaderProgress {
        LeaderProgress {
            group: RaftGroupId(1000),
            epoch: LeaderEpoch(1),
            committed: index(now_ms),
            now: Duration::from_millis(now_ms),
        }
    }

    fn index(index: u64) -> Option<LogIndex> {
        Some(LogIndex(index))
    }

    #[test]
    fn a_follower_that_is_always_slightly_behind_gets_redirects_and_keeps_its_lease() {
        let mut leases = GrantedLeases::default();
        assert!(!leases.redirect(leader(1_000), NODE, index(950)));
        assert!(leases.redirect(leader(1_100), NODE, index(1_050)));
        for now_ms in (1_100..60_000).step_by(1_001) {
            assert!(leases.grant(leader(now_ms), NODE, index(now_ms - 50)));
        }
    }

    #[test]
    fn a_follower_that_falls_behind_loses_its_lease_and_is_avoided() {
        let mut leases = GrantedLeases::default();
        assert!(leases.grant(leader(1_000), NODE, index(1_000)));
        assert!(leases.grant(leader(2_000), NODE, index(1_000)));
        assert!(!leases.grant(leader(3_000), NODE, index(1_000)));
        assert!(leases.grant(leader(4_000), NODE, index(4_000)));
        assert!(!leases.redirect(leader(12_999), NODE, index(12_999)));
        assert!(leases.redirect(leader(12_999), NodeId(3), index(12_999)));
        assert!(leases.redirect(leader(13_000), NODE, index(13_000)));
    }

    #[test]
    fn redirects_pause_if_the_follower_requests_no_lease() {
        let mut leases = GrantedLeases::default();
        let mut redirects = |now_ms| leases.redirect(leader(now_ms), NODE, index(now_ms));
        assert!(redirects(1_000) && redirects(3_999));
        assert!(!redirects(4_000) && !redirects(13_999));
        assert!(redirects(14_000));
        assert!(leases.grant(leader(14_010), NODE, index(14_010)));
        assert!(leases.redirect(leader(18_000), NODE, index(18_000)));
    }

    #[test]
    fn idle_partitions_and_earlier_epochs_are_forgotten() {
        let mut leases = GrantedLeases::default();
        assert!(leases.redirect(leader(1_000), NODE, index(1_000)));
        let reelected = LeaderProgress {
            epoch: LeaderEpoch(2),
            ..leader(5_000)
        };
        assert!(leases.redirect(reelected, NODE, index(5_000)));
        let other = LeaderProgress {
            group: RaftGroupId(1001),
            ..leader(60_000)
        };
        leases.grant(other, NODE, None);
        assert_eq!(leases.partitions.len(), 1);
    }
}
