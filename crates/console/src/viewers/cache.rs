//! Decides which users keep their clients between requests.
//!
//! Invariants:
//! - A client that a request or a stream holds is never evicted.
//! - The cache does not grow beyond the capacity that an insertion names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::ordering::OrderBy as _;

/// The number of idle clients that keep their snapshots of the cluster and the history of their charts.
const SNAPSHOTS_MAX: usize = 64;

/// What the cache needs to know about a client.
pub(super) trait Cached {
    /// Whether its user was deleted, or its token has expired.
    fn has_ended(&self) -> bool;

    /// Whether it has polled the cluster, which costs much more memory than its connections.
    fn has_snapshot(&self) -> bool;
}

pub(super) struct Cache<K, C> {
    entries: BTreeMap<K, Entry<C>>,
}

struct Entry<C> {
    client: Arc<C>,
    used_at: Duration,
}

impl<C> Entry<C> {
    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.client) == 1
    }
}

impl<K: Ord + Clone, C: Cached> Cache<K, C> {
    pub(super) fn new() -> Self {
        Self {
            entries: BTreeMap::new(),
        }
    }

    pub(super) fn get(&mut self, key: &K, now: Duration) -> Option<Arc<C>> {
        let entry = self.entries.get_mut(key)?;
        entry.used_at = now;
        Some(Arc::clone(&entry.client))
    }

    /// Adds or replaces a client. Returns false if the cache is full of clients that are in use.
    pub(super) fn insert(
        &mut self,
        key: K,
        client: Arc<C>,
        capacity: usize,
        now: Duration,
    ) -> bool {
        self.entries.remove(&key);
        if self.entries.len() >= capacity {
            let idle = self.entries.iter().filter(|(_, entry)| entry.is_idle());
            let oldest = idle.min_by_key(|(_, entry)| entry.used_at);
            let Some(oldest) = oldest.map(|(key, _)| key.clone()) else {
                return false;
            };
            self.entries.remove(&oldest);
        }

        let entry = Entry {
            client,
            used_at: now,
        };
        self.entries.insert(key, entry);
        true
    }

    /// Drops the clients that are no longer worth their connections and memory. `idle_max` applies to those without
    /// a snapshot.
    pub(super) fn sweep(&mut self, now: Duration, idle_max: Duration) {
        let mut with_snapshots = Vec::new();
        self.entries.retain(|key, entry| {
            if entry.client.has_ended() {
                return false;
            }

            if !entry.is_idle() {
                entry.used_at = now;
            } else if entry.client.has_snapshot() {
                with_snapshots.push((key.clone(), entry.used_at));
                return true;
            }
            now.saturating_sub(entry.used_at) < idle_max
        });

        with_snapshots.order_by_key(|(_, used_at)| *used_at);
        for (key, _) in with_snapshots.iter().rev().skip(SNAPSHOTS_MAX) {
            self.entries.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[derive(PartialEq)]
    enum User {
        Courier,
        Operator,
        Deleted,
    }

    impl Cached for User {
        fn has_ended(&self) -> bool {
            *self == Self::Deleted
        }

        fn has_snapshot(&self) -> bool {
            *self == Self::Operator
        }
    }

    fn add(cache: &mut Cache<u64, User>, key: u64, user: User, capacity: usize) -> bool {
        cache.insert(key, Arc::new(user), capacity, Duration::from_millis(key))
    }

    #[test]
    fn a_full_cache_evicts_only_idle_clients() {
        let mut cache = Cache::new();
        assert!(add(&mut cache, 1, User::Courier, 2));
        let _first = cache.get(&1, Duration::ZERO).unwrap();
        assert!(add(&mut cache, 2, User::Courier, 2));
        assert!(add(&mut cache, 3, User::Courier, 2));

        let _third = cache.get(&3, Duration::ZERO).unwrap();
        assert!(!add(&mut cache, 4, User::Courier, 2));
        assert!(cache.entries.into_keys().eq([1, 3]));
    }

    #[test]
    fn an_idle_week_leaves_the_open_streams_and_the_latest_operators() {
        let mut cache = Cache::new();
        for key in 0..100 {
            add(&mut cache, key, User::Operator, 1000);
            add(&mut cache, 100 + key, User::Courier, 1000);
        }
        add(&mut cache, 200, User::Deleted, 1000);
        let _watching = cache.get(&100, Duration::ZERO).unwrap();

        cache.sweep(Duration::from_secs(1), MINUTE);
        assert!(cache.entries.keys().copied().eq(36..200));

        cache.sweep(Duration::from_secs(7 * 86_400), MINUTE);
        assert!(cache.entries.into_keys().eq(36..=100));
    }
}
