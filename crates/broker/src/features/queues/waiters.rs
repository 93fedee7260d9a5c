//! Lines up the fetches that wait for the same partitions of the same group.
//!
//! Only the first fetch of a line watches the partitions, so a new record wakes one fetch however many wait.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::{RaftGroupId, SubscriptionId};
use parking_lot::Mutex;

type Key = Arc<[(RaftGroupId, SubscriptionId)]>;
type Line = Arc<tokio::sync::Mutex<()>>;

/// A line exists only while a fetch is in it.
#[derive(Default)]
pub(super) struct Waiters(Mutex<BTreeMap<Key, (Line, usize)>>);

/// A fetch's membership in a line. Locking [`Place::line`] waits for its turn.
pub(super) struct Place<'a> {
    waiters: &'a Waiters,
    key: Key,
    pub(super) line: Line,
}

impl Waiters {
    pub(super) fn enter(&self, mut shares: Vec<(RaftGroupId, SubscriptionId)>) -> Place<'_> {
        shares.sort_unstable();
        let (key, mut lines) = (Key::from(shares), self.0.lock());
        let (line, count) = lines.entry(Arc::clone(&key)).or_default();
        *count += 1;
        Place {
            waiters: self,
            key,
            line: Arc::clone(line),
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut lines = self.waiters.0.lock();
        if let Some((_, count)) = lines.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                lines.remove(&self.key);
            }
        }
    }
}
