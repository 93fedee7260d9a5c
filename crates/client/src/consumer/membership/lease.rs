//! Computes how long a consumer can be sure that it is still a member of its group.
//!
//! The group expels a member that sends no heartbeat within its session timeout, or that keeps
//! revoked partitions for longer than its rebalance timeout.
//!
//! Invariant: the lease counts both timeouts from when a request was sent, so it expires before the
//! coordinator can expel the member.

use std::time::Duration;

use floe_model::timeouts;

/// The minimum rebalance timeout that is assumed when computing how long the membership is certain to last (the
/// lease). With a shorter timeout, the lease could expire between two heartbeats.
const REBALANCE_LEASE_MIN: Duration = Duration::from_secs(2);
const _: () =
    assert!(2 * timeouts::GROUP_HEARTBEAT_MAX.as_millis() < REBALANCE_LEASE_MIN.as_millis());

/// The period in which the member cannot have been expelled, derived from its successful requests.
pub(super) struct Lease {
    session_timeout: Duration,
    rebalance_timeout: Duration,
    /// The send time of the latest successful request.
    heard_at: Duration,
    /// The send time of the latest successful request after which the member held no revoked
    /// partition.
    no_revoked_at: Duration,
}

impl Lease {
    /// Creates the lease of a member whose join request was sent at `asked_at`.
    pub(super) fn new(
        asked_at: Duration,
        session_timeout: Duration,
        rebalance_timeout: Duration,
    ) -> Self {
        Self {
            session_timeout,
            rebalance_timeout: rebalance_timeout.max(REBALANCE_LEASE_MIN),
            heard_at: asked_at,
            no_revoked_at: asked_at,
        }
    }

    /// Renews the lease after a heartbeat response. `holds_revoked` is true if the member still holds
    /// revoked partitions.
    pub(super) fn renew(&mut self, sent_at: Duration, holds_revoked: bool) {
        self.heard_at = sent_at;
        if !holds_revoked {
            self.no_revoked_at = sent_at;
        }
    }

    /// The time at which the member considers its session expired.
    pub(super) fn session_end(&self) -> Duration {
        self.heard_at.saturating_add(self.session_timeout)
    }

    /// The time after which the member may have been expelled, and must stop returning messages.
    pub(super) fn reading_end(&self) -> Duration {
        let release_due = self.no_revoked_at.saturating_add(self.rebalance_timeout);
        self.session_end().min(release_due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn ends_s(lease: &Lease) -> (u64, u64) {
        (lease.reading_end().as_secs(), lease.session_end().as_secs())
    }

    #[test]
    fn heartbeats_of_a_member_that_owes_partitions_let_it_read_no_longer() {
        let mut lease = Lease::new(Duration::ZERO, 10 * SECOND, 10 * SECOND);
        lease.renew(SECOND, false);
        assert_eq!(ends_s(&lease), (11, 11));
        lease.renew(4 * SECOND, true);
        assert_eq!(ends_s(&lease), (11, 14));
        lease.renew(5 * SECOND, false);
        assert_eq!(ends_s(&lease), (15, 15));
    }

    #[test]
    fn a_member_that_sleeps_past_its_rebalance_timeout_reads_nothing_within_its_session() {
        let lease = Lease::new(SECOND, 45 * SECOND, 10 * SECOND);
        assert_eq!(ends_s(&lease), (11, 46));
        let hasty = Lease::new(SECOND, 45 * SECOND, Duration::ZERO);
        assert_eq!(ends_s(&hasty), (3, 46));
    }
}
