//! Limits the number of unauthenticated connections on a port.
//!
//! At the limit, a new connection evicts the one that has been idle the longest. Refusing the new
//! connection instead would let idle connections lock out valid clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// How often, and how many times, a new connection checks whether an evicted one has closed.
const CLOSING_POLL: Duration = Duration::from_millis(1);
const CLOSING_POLLS_MAX: usize = 50;

/// The unauthenticated connections of one port. Clones share the same set.
#[derive(Clone, Debug)]
pub struct UnauthenticatedConnections {
    max: usize,
    /// Locked only briefly, never across an await.
    queue: Arc<Mutex<EvictionQueue>>,
}

#[derive(Debug, Default)]
struct EvictionQueue {
    last_number: u64,
    /// The cancellation token of each connection, ordered from longest idle to most recently
    /// active.
    ends: BTreeMap<u64, CancellationToken>,
}

/// The slot of one unauthenticated connection, held until it authenticates or closes.
#[derive(Debug)]
pub struct UnauthenticatedSlot {
    queue: Arc<Mutex<EvictionQueue>>,
    number: u64,
}

impl EvictionQueue {
    fn push(&mut self, end: CancellationToken) -> u64 {
        self.last_number += 1;
        self.ends.insert(self.last_number, end);
        self.last_number
    }
}

impl UnauthenticatedConnections {
    /// Creates a limiter that allows `max` unauthenticated connections at a time.
    #[must_use]
    pub fn new(max: usize) -> Self {
        let queue = Arc::default();
        Self { max, queue }
    }

    /// Creates the limiter of a protocol that allows `connections_max` clients. It grows with that limit, so that
    /// clients that reconnect together rarely evict each other.
    #[must_use]
    pub fn for_clients(connections_max: usize) -> Self {
        Self::new((connections_max / 4).clamp(128, 8192))
    }

    /// Evicts the connection that has been idle the longest, and returns whether there was one.
    pub fn evict_oldest(&self) -> bool {
        let oldest = self.queue.lock().ends.pop_first();
        oldest.inspect(|(_, end)| end.cancel()).is_some()
    }

    /// Calls `admit` for a new connection. If the node is full, an unauthenticated connection makes room for it.
    pub async fn admit_or_displace<T>(&self, mut admit: impl FnMut() -> Option<T>) -> Option<T> {
        let mut admitted = admit();
        if admitted.is_none() && self.evict_oldest() {
            for _ in 0..CLOSING_POLLS_MAX {
                tokio::time::sleep(CLOSING_POLL).await;
                admitted = admit();
                if admitted.is_some() {
                    break;
                }
            }
        }
        admitted
    }

    /// Registers a new connection. `end` is cancelled if the connection is evicted.
    #[must_use]
    pub fn enter(&self, end: CancellationToken) -> UnauthenticatedSlot {
        let mut queue = self.queue.lock();
        if queue.ends.len() >= self.max
            && let Some((_, end)) = queue.ends.pop_first()
        {
            end.cancel();
        }
        UnauthenticatedSlot {
            queue: Arc::clone(&self.queue),
            number: queue.push(end),
        }
    }
}

impl UnauthenticatedSlot {
    /// Records activity on the connection, which makes it the last to be evicted.
    pub fn mark_active(&mut self) {
        let mut queue = self.queue.lock();
        if let Some(end) = queue.ends.remove(&self.number) {
            self.number = queue.push(end);
        }
    }

    /// Marks the connection as authenticated, so that it can no longer be evicted.
    pub fn leave(&self) {
        self.queue.lock().ends.remove(&self.number);
    }
}

impl Drop for UnauthenticatedSlot {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_grows_with_the_limit_of_connections_but_stays_bounded() {
        let limits = [16, 4096, 18_000, 1_000_000]
            .map(|max| UnauthenticatedConnections::for_clients(max).max);
        assert_eq!(limits, [128, 1024, 4500, 8192]);
    }

    #[test]
    fn the_connection_that_was_idle_longest_is_evicted() {
        let connections = UnauthenticatedConnections::new(2);
        let enter = || {
            let end = CancellationToken::new();
            (connections.enter(end.clone()), end)
        };
        let known = enter();
        known.0.leave();
        let (mut first, second) = (enter(), enter());
        first.0.mark_active();
        drop(enter());
        assert!(second.1.is_cancelled() && !first.1.is_cancelled() && !known.1.is_cancelled());
        assert_eq!(connections.queue.lock().ends.len(), 1);
    }
}
