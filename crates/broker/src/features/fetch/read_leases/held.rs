//! The read leases that this node's followers hold or have requested.
//!
//! Invariants:
//! - A lease is valid only in the leader epoch in which it was granted.
//! - A lease is renewed only while the partition has readers.
//! - A follower gives up its lease if it does not reach the leader's high watermark in time. The leader cannot detect
//!   this, because it knows which entries a follower has stored, but not which it has applied.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{LeaderEpoch, Offset, RaftGroupId};

use super::READ_LEASE;

/// How long a partition still counts as having readers after its last fetch has ended.
const READERS_LINGER: Duration = Duration::from_secs(10);
/// How long a follower may take to reach a high watermark that its leader has reported.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(2);

/// The high watermarks of the leader and the follower when a lease was granted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HighWatermarks {
    pub(crate) leader: Offset,
    pub(crate) follower: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseState {
    /// The leader has not responded yet.
    Requested,
    Granted {
        /// The leader's high watermark when it granted the lease.
        leader_end: Offset,
        until: Duration,
        /// An earlier high watermark of the leader, and the time by which the follower must reach it.
        target: (Offset, Duration),
    },
    /// The leader refused the lease or did not respond. The request is repeated.
    Refused,
    /// The replica failed to read its log or to catch up. It requests no lease until this entry has expired, so that the
    /// leader stops redirecting consumers to it.
    Suspended,
}

impl LeaseState {
    fn renewed(self, ends: HighWatermarks, sent_at: Duration) -> Self {
        let target = match self {
            Self::Granted { target, .. } if ends.follower < target.0 => target,
            _ => (ends.leader, sent_at + CATCH_UP_LIMIT),
        };
        if sent_at >= target.1 {
            return Self::Suspended;
        }
        Self::Granted {
            leader_end: ends.leader,
            until: sent_at + READ_LEASE,
            target,
        }
    }
}

#[derive(Debug)]
struct Lease {
    epoch: LeaderEpoch,
    wanted_until: Duration,
    state: LeaseState,
}

/// The leases of the partitions that have readers on this node.
#[derive(Debug, Default)]
pub(crate) struct HeldLeases {
    leases: BTreeMap<RaftGroupId, Lease>,
}

impl HeldLeases {
    /// Records a fetch that ends by `fetch_end`. Returns whether the fetch should wait for the leader's first response.
    pub(crate) fn want(
        &mut self,
        group: RaftGroupId,
        epoch: LeaderEpoch,
        fetch_end: Duration,
    ) -> bool {
        let lease = self.leases.entry(group).or_insert(Lease {
            epoch,
            wanted_until: Duration::ZERO,
            state: LeaseState::Requested,
        });
        if lease.state == LeaseState::Suspended {
            return false;
        }
        if lease.epoch < epoch {
            (lease.epoch, lease.state) = (epoch, LeaseState::Requested);
        }
        lease.wanted_until = lease.wanted_until.max(fetch_end + READERS_LINGER);
        lease.state == LeaseState::Requested
    }

    /// Whether the first request for a lease is still unanswered.
    pub(crate) fn is_requested(&self, group: RaftGroupId) -> bool {
        let lease = self.leases.get(&group);
        lease.is_some_and(|lease| lease.state == LeaseState::Requested)
    }

    /// If the follower holds a lease for `epoch`, returns the high watermark that the leader reported with it.
    pub(crate) fn leader_end(
        &self,
        group: RaftGroupId,
        epoch: LeaderEpoch,
        now: Duration,
    ) -> Option<Offset> {
        let lease = self.leases.get(&group)?;
        match lease.state {
            LeaseState::Granted {
                leader_end, until, ..
            } if lease.epoch == epoch && now < until => Some(leader_end),
            _ => None,
        }
    }

    /// Forgets the partitions without readers, and returns those whose leases must be requested or renewed.
    pub(crate) fn due(&mut self, now: Duration) -> Vec<(RaftGroupId, LeaderEpoch)> {
        self.leases.retain(|_, lease| now < lease.wanted_until);
        let leases = self.leases.iter();
        let active = leases.filter(|(_, lease)| lease.state != LeaseState::Suspended);
        active.map(|(&group, lease)| (group, lease.epoch)).collect()
    }

    /// Records the result of a request that was sent at `sent_at`. `granted` is `None` unless the lease was granted.
    /// Returns whether waiting fetches are affected.
    pub(crate) fn settle(
        &mut self,
        group: RaftGroupId,
        epoch: LeaderEpoch,
        granted: Option<HighWatermarks>,
        sent_at: Duration,
    ) -> bool {
        let lease = self.leases.get_mut(&group);
        let lease = lease.filter(|it| it.epoch == epoch && it.state != LeaseState::Suspended);
        let Some(lease) = lease else {
            return false;
        };
        let state = granted.map_or(LeaseState::Refused, |ends| {
            lease.state.renewed(ends, sent_at)
        });
        let before = std::mem::replace(&mut lease.state, state);
        std::mem::discriminant(&before) != std::mem::discriminant(&state)
    }

    /// Gives up the lease of a replica that failed to read its log.
    pub(crate) fn suspend(&mut self, group: RaftGroupId) {
        if let Some(lease) = self.leases.get_mut(&group) {
            lease.state = LeaseState::Suspended;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The number of leases that are valid now.
    pub(crate) fn valid_count(&self, now: Duration) -> usize {
        let leases = self.leases.iter();
        let valid =
            leases.filter(|(group, lease)| self.leader_end(**group, lease.epoch, now).is_some());
        valid.count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: RaftGroupId = RaftGroupId(1000);
    const EPOCH: LeaderEpoch = LeaderEpoch(3);
    const END: Option<Offset> = Some(Offset(40));

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn ends(leader: i64, follower: i64) -> Option<HighWatermarks> {
        Some(HighWatermarks {
            leader: Offset(leader),
            follower: Offset(follower),
        })
    }

    fn granted() -> HeldLeases {
        let mut held = HeldLeases::default();
        assert!(held.want(GROUP, EPOCH, at(0)));
        assert!(held.is_requested(GROUP));
        assert_eq!(held.leader_end(GROUP, EPOCH, at(0)), None);
        assert!(held.settle(GROUP, EPOCH, ends(40, 40), at(0)));
        held
    }

    #[test]
    fn a_lease_expires_unless_it_is_renewed() {
        let mut held = granted();
        assert!(!held.want(GROUP, EPOCH, at(1)));
        assert_eq!(held.leader_end(GROUP, EPOCH, at(3)), END);
        assert_eq!(held.leader_end(GROUP, EPOCH, at(4)), None);
        assert!(
            !held.settle(GROUP, EPOCH, ends(40, 40), at(3)),
            "wakes no fetch"
        );
        assert_eq!(held.valid_count(at(6)), 1);
        assert_eq!(held.valid_count(at(7)), 0);
    }

    #[test]
    fn a_refusal_ends_the_lease_and_later_fetches_do_not_wait() {
        let mut held = granted();
        assert!(held.settle(GROUP, EPOCH, None, at(1)));
        assert_eq!(held.leader_end(GROUP, EPOCH, at(1)), None);
        assert!(!held.want(GROUP, EPOCH, at(1)));
        assert_eq!(held.due(at(2)), [(GROUP, EPOCH)]);
    }

    #[test]
    fn a_follower_that_stops_applying_entries_gives_up_its_lease() {
        let mut held = granted();
        for (second, leader, follower) in [(1, 50, 45), (2, 60, 55), (3, 70, 55)] {
            assert!(!held.settle(GROUP, EPOCH, ends(leader, follower), at(second)));
        }
        assert!(held.settle(GROUP, EPOCH, ends(70, 55), at(4)));
        assert_eq!(held.leader_end(GROUP, EPOCH, at(4)), None);
        assert!(held.due(at(5)).is_empty());
    }

    #[test]
    fn a_new_leader_must_grant_a_new_lease() {
        let (mut held, next) = (granted(), LeaderEpoch(4));
        assert_eq!(held.leader_end(GROUP, next, at(1)), None);
        assert!(held.want(GROUP, next, at(1)));
        assert!(!held.settle(GROUP, EPOCH, ends(40, 40), at(1)));
        assert!(held.is_requested(GROUP));
    }

    #[test]
    fn renewals_outlast_the_longest_poll_and_then_end() {
        let mut held = granted();
        held.want(GROUP, EPOCH, at(60));
        held.want(GROUP, EPOCH, at(2));
        assert_eq!(held.due(at(69)).len(), 1);
        assert!(held.due(at(70)).is_empty() && held.is_empty());
    }

    #[test]
    fn a_suspended_replica_requests_no_lease_for_a_while() {
        let mut held = granted();
        held.suspend(GROUP);
        assert!(!held.settle(GROUP, EPOCH, ends(40, 40), at(1)));
        assert!(!held.want(GROUP, EPOCH, at(9)));
        assert!(held.due(at(9)).is_empty() && !held.is_empty());
        assert!(held.due(at(10)).is_empty());
        assert!(held.want(GROUP, EPOCH, at(10)));
    }
}
