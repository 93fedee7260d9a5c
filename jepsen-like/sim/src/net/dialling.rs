//! Counts connection attempts in the network itself, so that the oracle need not trust the nodes' own counters.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// A link's control, bulk and first data connection.
const BASIC_CONNECTIONS: u32 = 3;

/// The connections that hosts open, by direction. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Dials {
    directions: Arc<Mutex<BTreeMap<(String, String), Direction>>>,
}

/// What one host did to reach another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Direction {
    /// Attempts so far.
    attempts: u64,
    /// Attempts under way and connections that are open.
    open: u32,
    /// Attempts that began while `BASIC_CONNECTIONS` were open.
    extras: u64,
}

impl Dials {
    /// Records an attempt. It counts as open until the returned guard is dropped.
    pub(super) fn begin(&self, from: &str, to: &str) -> DialAttempt {
        let direction = (from.to_owned(), to.to_owned());
        let mut directions = self.directions.lock();
        let dials = directions.entry(direction.clone()).or_default();
        dials.attempts += 1;
        dials.extras += u64::from(dials.open >= BASIC_CONNECTIONS);
        dials.open += 1;
        drop(directions);
        let dials = self.clone();
        DialAttempt { dials, direction }
    }

    /// How often `from` has tried to reach `to`, and whether it is trying or connected now.
    pub fn between(&self, from: &str, to: &str) -> (u64, bool) {
        let direction = (from.to_owned(), to.to_owned());
        let directions = self.directions.lock();
        let dials = directions.get(&direction).copied().unwrap_or_default();
        (dials.attempts, dials.open > 0)
    }

    /// A lower bound on the extra data connections that one node has dialled to another.
    pub fn extras_between(&self, from: &str, to: &str) -> u64 {
        let direction = (from.to_owned(), to.to_owned());
        let directions = self.directions.lock();
        directions.get(&direction).map_or(0, |dials| dials.extras)
    }
}

/// An attempt to connect, then the connection.
#[derive(Debug)]
pub struct DialAttempt {
    dials: Dials,
    direction: (String, String),
}

impl Drop for DialAttempt {
    fn drop(&mut self) {
        let mut directions = self.dials.directions.lock();
        if let Some(dials) = directions.get_mut(&self.direction) {
            dials.open -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_direction_is_open_until_its_last_connection_is_dropped() {
        let dials = Dials::default();
        assert_eq!(dials.between("a", "b"), (0, false));
        let first = dials.begin("a", "b");
        let second = dials.begin("a", "b");
        drop(first);
        assert_eq!(dials.between("a", "b"), (2, true));
        assert_eq!(dials.between("b", "a"), (0, false));
        drop(second);
        assert_eq!(dials.between("a", "b"), (2, false));
    }
}
