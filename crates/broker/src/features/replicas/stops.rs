//! Remembers which replicas have recently stopped because of an error. Reopening them would otherwise hide a lasting fault.
//!
//! Invariant: there is at most one entry for each Raft group, and every call drops the expired ones.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::RaftGroupId;
use parking_lot::Mutex;

/// How long a stop is remembered.
const REMEMBERED_FOR: Duration = Duration::from_secs(120);

/// The replicas that have recently stopped.
#[derive(Default)]
pub(crate) struct RecentStops(Mutex<BTreeMap<RaftGroupId, Stop>>);

struct Stop {
    at: Duration,
    is_repeated: bool,
}

impl RecentStops {
    pub(super) fn note(&self, group: RaftGroupId, now: Duration) {
        let mut stops = self.0.lock();
        stops.retain(|_, stop| now < stop.at + REMEMBERED_FOR);
        let is_repeated = stops.contains_key(&group);
        stops.insert(
            group,
            Stop {
                at: now,
                is_repeated,
            },
        );
    }

    /// The groups whose replica has stopped again soon after it was reopened.
    pub(crate) fn repeated(&self, now: Duration) -> Vec<RaftGroupId> {
        let mut stops = self.0.lock();
        stops.retain(|_, stop| now < stop.at + REMEMBERED_FOR);
        let repeated = stops.iter().filter(|(_, stop)| stop.is_repeated);
        repeated.map(|(&group, _)| group).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_second_stop_is_reported_and_it_expires() {
        let (stops, group, at) = (
            RecentStops::default(),
            RaftGroupId(1000),
            Duration::from_secs,
        );
        for now in [at(0), at(1000)] {
            stops.note(group, now);
            assert_eq!(stops.repeated(now), []);
        }
        stops.note(group, at(1005));
        assert_eq!(stops.repeated(at(1100)), [group]);
        assert_eq!(stops.repeated(at(7 * 86_400)), []);
        assert!(stops.0.lock().is_empty());
    }
}
