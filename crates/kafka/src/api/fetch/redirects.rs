//! Remembers the redirects of one connection, to find a consumer that cannot use its follower.
//!
//! A consumer may be unable to reach the follower, or its metadata may still list the follower as offline. The leader
//! cannot see this in the read leases, because other consumers keep them alive.
//!
//! Invariant: a consumer that returns to the leader without progress is served there for [`SERVED_FOR`].

use std::collections::BTreeMap;
use std::time::Duration;

use floe_broker::api::PartitionKey;
use floe_model::{NodeId, Offset};
use parking_lot::Mutex;

/// How long the leader serves such a consumer. Each failed redirect delays the consumer, so the next one must not come
/// soon.
const SERVED_FOR: Duration = Duration::from_secs(30);
/// A connection forgets its redirects at this number, because entries of deleted topics are not removed otherwise.
const PARTITIONS_MAX: usize = 16_384;

#[derive(Clone, Copy, Debug)]
enum Decision {
    RedirectedAt(Offset),
    ServedUntil(Duration),
}

/// The last decision for each partition that was redirected on a connection.
#[derive(Debug, Default)]
pub(crate) struct Redirects(Mutex<BTreeMap<PartitionKey, Decision>>);

impl Redirects {
    /// Returns the follower that `select` chooses for a fetch at `offset`, unless the last redirect has failed.
    pub(super) fn decide(
        &self,
        key: PartitionKey,
        offset: Offset,
        now: Duration,
        select: impl FnOnce() -> Option<NodeId>,
    ) -> Option<NodeId> {
        let mut decisions = self.0.lock();
        match decisions.get(&key).copied() {
            Some(Decision::ServedUntil(until)) if now < until => return None,
            Some(Decision::RedirectedAt(earlier)) if earlier == offset => {
                decisions.insert(key, Decision::ServedUntil(now + SERVED_FOR));
                return None;
            }
            Some(_) | None => {}
        }
        let node = select()?;
        if decisions.len() >= PARTITIONS_MAX {
            decisions.clear();
        }
        decisions.insert(key, Decision::RedirectedAt(offset));
        Some(node)
    }
}
