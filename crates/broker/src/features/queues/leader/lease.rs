//! Keeps a deposed leader from delivering records.
//!
//! Locks need no commit, so a leader whose process was paused would deliver records that its successor has finished,
//! until it notices the new epoch. In an ordered queue, they would follow later records of their keys.
//!
//! Invariant: a fetch locks records only if a majority has confirmed the epoch during the fetch, or so recently that no
//! successor can have been elected.

use std::time::Duration;

use floe_model::timeouts::RECORD_LOCK_MIN;

use super::LeaderState;
use crate::features::queues::Queues;

impl LeaderState {
    /// Whether this node may deliver. Commits renew the lease, so only a quiet partition has to ask its replicas.
    pub(in crate::features::queues) async fn confirm(&self, queues: &Queues) -> bool {
        let now = queues.core.env.clock.now();
        if now < self.inner.lock().leased_until {
            return true;
        }

        let is_confirmed = Box::pin(self.partition.is_confirmed_leader(self.epoch)).await;
        if is_confirmed {
            self.renew_lease(queues, now);
        }
        is_confirmed
    }

    /// Notes that a majority has answered a request that was sent no earlier than `asked_at`.
    pub(super) fn renew_lease(&self, queues: &Queues, asked_at: Duration) {
        // The successor of an ordered queue also waits for claims, which lasts at least as long as the shortest lock.
        let length = queues.core.config.raft.suspect_after.min(RECORD_LOCK_MIN) / 2;

        let mut inner = self.inner.lock();
        inner.leased_until = inner.leased_until.max(asked_at + length);
    }
}
