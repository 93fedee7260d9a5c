//! Connections that have not logged in to a closed cluster: few at a time and not for long, so that they never
//! keep out those who can.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Most of them. For one more the one that was silent longest goes.
const STRANGERS_MAX: usize = 1024;

/// When each was heard last, its number, and what ends it.
type WaitingStrangers = BTreeMap<(Duration, u64), CancellationToken>;

/// The strangers of a gateway.
#[derive(Default)]
pub(crate) struct Strangers {
    /// Held for one look or change.
    waiting: Mutex<(u64, WaitingStrangers)>,
}

/// The place of one of them, until it logs in or ends.
pub(crate) struct StrangerPlace {
    strangers: Arc<Strangers>,
    key: (Duration, u64),
}

impl Strangers {
    /// Takes a connection in. `end` is cancelled when another one takes its place.
    pub(crate) fn enter(self: &Arc<Self>, now: Duration, end: CancellationToken) -> StrangerPlace {
        let mut waiting = self.waiting.lock();
        let (number, waiting) = &mut *waiting;
        if waiting.len() >= STRANGERS_MAX
            && let Some((_, end)) = waiting.pop_first()
        {
            end.cancel();
        }
        *number += 1;
        let key = (now, *number);
        waiting.insert(key, end);
        StrangerPlace {
            strangers: Arc::clone(self),
            key,
        }
    }
}

impl StrangerPlace {
    /// The connection said something.
    pub(crate) fn heard(&mut self, now: Duration) {
        let mut waiting = self.strangers.waiting.lock();
        if let Some(end) = waiting.1.remove(&self.key) {
            self.key.0 = now;
            waiting.1.insert(self.key, end);
        }
    }
}

impl Drop for StrangerPlace {
    fn drop(&mut self) {
        self.strangers.waiting.lock().1.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stranger_who_was_silent_longest_makes_way() {
        let strangers = Arc::new(Strangers::default());
        let enter = |at_s| {
            let end = CancellationToken::new();
            let place = strangers.enter(Duration::from_secs(at_s), end.clone());
            (place, end)
        };
        let mut first = enter(0);
        let second = enter(1);
        let others: Vec<_> = (2..STRANGERS_MAX as u64).map(enter).collect();
        first.0.heard(Duration::from_secs(5000));
        let _one_more = enter(5001);
        assert!(second.1.is_cancelled() && !first.1.is_cancelled());
        drop(others);
        assert_eq!(strangers.waiting.lock().1.len(), 2);
    }
}
