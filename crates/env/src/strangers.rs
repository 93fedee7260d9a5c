//! Limits the number of unauthenticated connections on a port.
//!
//! At the limit, a new connection evicts the one that has been idle the longest. Refusing the new
//! connection instead would let idle connections lock out valid clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The unauthenticated connections of one port. Clones share the same set.
#[derive(Clone, Debug)]
pub struct Strangers {
    max: usize,
    /// Locked only briefly, never across an await.
    line: Arc<Mutex<StrangerLine>>,
}

#[derive(Debug, Default)]
struct StrangerLine {
    last_number: u64,
    /// The cancellation token of each connection, ordered from longest idle to most recently
    /// active.
    ends: BTreeMap<u64, CancellationToken>,
}

/// The slot of one unauthenticated connection, held until it authenticates or closes.
#[derive(Debug)]
pub struct StrangerPlace {
    line: Arc<Mutex<StrangerLine>>,
    number: u64,
}

impl StrangerLine {
    fn push(&mut self, end: CancellationToken) -> u64 {
        self.last_number += 1;
        self.ends.insert(self.last_number, end);
        self.last_number
    }
}

impl Strangers {
    /// Creates a limiter that allows `max` unauthenticated connections at a time.
    #[must_use]
    pub fn new(max: usize) -> Self {
        let line = Arc::default();
        Self { max, line }
    }

    /// Registers a new connection. `end` is cancelled if the connection is evicted.
    #[must_use]
    pub fn enter(&self, end: CancellationToken) -> StrangerPlace {
        let mut line = self.line.lock();
        if line.ends.len() >= self.max
            && let Some((_, end)) = line.ends.pop_first()
        {
            end.cancel();
        }
        StrangerPlace {
            line: Arc::clone(&self.line),
            number: line.push(end),
        }
    }
}

impl StrangerPlace {
    /// Records activity on the connection, which makes it the last to be evicted.
    pub fn heard(&mut self) {
        let mut line = self.line.lock();
        if let Some(end) = line.ends.remove(&self.number) {
            self.number = line.push(end);
        }
    }

    /// Marks the connection as authenticated, so that it can no longer be evicted.
    pub fn leave(&self) {
        self.line.lock().ends.remove(&self.number);
    }
}

impl Drop for StrangerPlace {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stranger_who_was_silent_longest_makes_way() {
        let strangers = Strangers::new(2);
        let enter = || {
            let end = CancellationToken::new();
            (strangers.enter(end.clone()), end)
        };
        let known = enter();
        known.0.leave();
        let (mut first, second) = (enter(), enter());
        first.0.heard();
        drop(enter());
        assert!(second.1.is_cancelled() && !first.1.is_cancelled() && !known.1.is_cancelled());
        assert_eq!(strangers.line.lock().ends.len(), 1);
    }
}
