//! Until when a member is certain to be one.
//!
//! The group expels a member that is silent for its session, or that owes partitions for its rebalance timeout.
//! Invariant: both are counted from when a request was sent, so the lease ends before the group's patience.

use std::time::Duration;

/// A shorter rebalance timeout does not shorten the lease, which would else end between two heartbeats.
const REBALANCE_LEASE_MIN: Duration = Duration::from_secs(2);

/// What the answered requests of one member prove.
pub(super) struct Lease {
    session_timeout: Duration,
    rebalance_timeout: Duration,
    /// When the newest answered request was sent.
    heard_at: Duration,
    /// When the newest one was sent after which the member owed nothing. Any debt is younger.
    owed_nothing_at: Duration,
}

impl Lease {
    /// The lease of a member whose join was sent at `asked_at`.
    pub(super) fn new(
        asked_at: Duration,
        session_timeout: Duration,
        rebalance_timeout: Duration,
    ) -> Self {
        Self {
            session_timeout,
            rebalance_timeout: rebalance_timeout.max(REBALANCE_LEASE_MIN),
            heard_at: asked_at,
            owed_nothing_at: asked_at,
        }
    }

    /// A heartbeat was answered. `owes` says that it held partitions that it is to give up.
    pub(super) fn renew(&mut self, sent_at: Duration, owes: bool) {
        self.heard_at = sent_at;
        if !owes {
            self.owed_nothing_at = sent_at;
        }
    }

    /// From then on the member takes itself for expelled.
    pub(super) fn session_end(&self) -> Duration {
        self.heard_at.saturating_add(self.session_timeout)
    }

    /// From then on it may have been expelled, and returns no message until it hears from the group.
    pub(super) fn reading_end(&self) -> Duration {
        let debt_due = self.owed_nothing_at.saturating_add(self.rebalance_timeout);
        self.session_end().min(debt_due)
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
