//! Records which followers serve consumers, so that they learn of commits without delay.
//!
//! A follower normally applies an entry up to a few seconds after its commit, which saves messages and wake-ups. For a
//! follower with readers, the leader sends every new commit position at once, and the follower applies it at once.
//!
//! Invariants:
//! - This state affects only latency, never what is committed or applied.
//! - Every record expires, so a follower that fails or loses its readers needs to send no message.
//! - While no follower has readers, a lookup is one atomic load.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};
use parking_lot::Mutex;

/// The shortest interval between two removals of expired records. An expired record only takes a little memory, and a
/// removal visits all records.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// The followers with readers: those on this node, and those of the groups that this node leads.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// The latest expiry time of any record.
    latest_ms: AtomicU64,
    records: Mutex<Records>,
}

#[derive(Debug, Default)]
struct Records {
    expiries: BTreeMap<(RaftGroupId, NodeId), Duration>,
    swept_at: Duration,
}

impl Readers {
    /// Records that the replica of `group` on `node` has readers for `duration`. Returns whether it had none before.
    pub(crate) fn extend(
        &self,
        group: RaftGroupId,
        node: NodeId,
        now: Duration,
        duration: Duration,
    ) -> bool {
        let mut records = self.records.lock();
        if now >= records.swept_at + SWEEP_INTERVAL {
            records.expiries.retain(|_, expiry| now < *expiry);
            records.swept_at = now;
        }
        let expiry = now + duration;
        self.latest_ms.fetch_max(millis(expiry), Ordering::Relaxed);
        let before = records.expiries.insert((group, node), expiry);
        before.is_none_or(|before| before <= now)
    }

    /// Whether the replica of `group` on `node` has readers.
    pub(crate) fn exist(&self, group: RaftGroupId, node: NodeId, now: Duration) -> bool {
        if millis(now) >= self.latest_ms.load(Ordering::Relaxed) {
            return false;
        }
        let records = self.records.lock();
        let expiry = records.expiries.get(&(group, node));
        expiry.is_some_and(|expiry| now < *expiry)
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: RaftGroupId = RaftGroupId(1000);
    const NODE: NodeId = NodeId(2);
    const LEASE: Duration = Duration::from_secs(4);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn readers_are_recorded_for_one_replica_until_they_expire() {
        let readers = Readers::default();
        assert!(!readers.exist(GROUP, NODE, at(0)));
        assert!(readers.extend(GROUP, NODE, at(1), LEASE));
        assert!(!readers.extend(GROUP, NODE, at(2), LEASE));
        assert!(readers.exist(GROUP, NODE, at(5)));
        assert!(!readers.exist(GROUP, NodeId(3), at(5)));
        assert!(!readers.exist(RaftGroupId(1001), NODE, at(5)));
        assert!(!readers.exist(GROUP, NODE, at(6)));
        assert!(readers.extend(GROUP, NODE, at(6), LEASE));
    }

    #[test]
    fn expired_records_are_removed() {
        let readers = Readers::default();
        readers.extend(GROUP, NODE, at(1), LEASE);
        readers.extend(RaftGroupId(1001), NODE, at(60), LEASE);
        assert_eq!(readers.records.lock().expiries.len(), 1);
    }
}
