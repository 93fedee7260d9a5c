//! Limits the connections of a port that have not identified themselves. At the limit, a new one evicts the one
//! that has been silent longest. Refusing the new one instead would let idle connections lock out valid
//! clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The strangers of one port. Clones share them.
#[derive(Clone, Debug)]
pub struct Strangers {
    max: usize,
    /// Held for one look or change.
    line: Arc<Mutex<StrangerLine>>,
}

#[derive(Debug, Default)]
struct StrangerLine {
    last_number: u64,
    /// The token that closes each connection, the longest silent first.
    ends: BTreeMap<u64, CancellationToken>,
}

/// The slot of one connection, held until it identifies itself or closes.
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
    /// Room for `max` at a time.
    #[must_use]
    pub fn new(max: usize) -> Self {
        let line = Arc::default();
        Self { max, line }
    }

    /// Takes a connection in. `end` is cancelled when another one takes its place.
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
    /// The connection said something.
    pub fn heard(&mut self) {
        let mut line = self.line.lock();
        if let Some(end) = line.ends.remove(&self.number) {
            self.number = line.push(end);
        }
    }

    /// Marks the connection as identified, so that it can no longer be evicted.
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
