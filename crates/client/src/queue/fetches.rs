//! Decides which leaders a queue consumer asks for how many records.
//!
//! The consumer's room must be shared among leaders without knowing which of them have records. A leader whose last
//! response was full has a backlog: it is asked without waiting, and its records are reserved in the room. The others
//! are asked with a long poll and no reservation, so a response can exceed the room, and the excess is given back.
//!
//! Invariant: at most one fetch per leader is in progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_rpc::PartitionKey;

/// A partition that a leader gains is read from its next fetch on, so this adds to the time of a failover.
const WAIT: Duration = Duration::from_millis(250);
const HURRIED_WAIT: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct Fetches {
    leaders: BTreeMap<String, Leader>,
    /// Counts the fetches, so that leaders with a backlog take turns.
    turn: u64,
    hurried_until: Duration,
}

#[derive(Default)]
struct Leader {
    /// The start of the fetch in progress, and the records that it has asked for.
    asked: Option<(Duration, usize)>,
    has_backlog: bool,
    paused_until: Duration,
    last_turn: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Planned {
    pub(super) addr: String,
    pub(super) partitions: Arc<[PartitionKey]>,
    pub(super) records_max: usize,
    pub(super) wait: Duration,
}

impl Fetches {
    pub(super) fn plan(
        &mut self,
        led: BTreeMap<String, Arc<[PartitionKey]>>,
        room: usize,
        now: Duration,
    ) -> Vec<Planned> {
        self.leaders
            .retain(|addr, it| it.asked.is_some() || led.contains_key(addr));
        // A leader that does not respond must not keep the room from the others.
        let reserved = |it: &Leader| {
            it.asked
                .filter(|asked| it.has_backlog && now < asked.0 + WAIT)
                .map(|asked| asked.1)
        };
        let mut free = room.saturating_sub(self.leaders.values().filter_map(reserved).sum());
        let (share, mut planned) = (room.div_ceil(led.len().max(1)), Vec::new());
        let backlog_share = room.div_ceil(
            self.leaders
                .values()
                .filter(|it| it.has_backlog)
                .count()
                .max(1),
        );
        let mut led = Vec::from_iter(led);
        led.sort_by_key(|(addr, _)| self.leaders.get(addr).map(|it| it.last_turn));
        for (addr, partitions) in led {
            let leader = self.leaders.entry(addr.clone()).or_default();
            let (records_max, wait) = match leader.has_backlog {
                true => (backlog_share.min(free), Duration::ZERO),
                false if now < self.hurried_until => (share, HURRIED_WAIT),
                false => (share, WAIT),
            };
            if leader.asked.is_none() && leader.paused_until <= now && records_max > 0 {
                free -= if leader.has_backlog { records_max } else { 0 };
                self.turn += 1;
                (leader.asked, leader.last_turn) = (Some((now, records_max)), self.turn);
                planned.push(Planned {
                    addr,
                    partitions,
                    records_max,
                    wait,
                });
            }
        }
        planned
    }

    pub(super) fn ended(&mut self, addr: &str, records: usize, paused_until: Duration) {
        if let Some(leader) = self.leaders.get_mut(addr) {
            leader.has_backlog = leader
                .asked
                .take()
                .is_some_and(|(_, asked)| records >= asked);
            leader.paused_until = paused_until;
        }
    }

    /// Whether a leader is so late that it may have been replaced.
    pub(super) fn has_late(&self, now: Duration) -> bool {
        self.leaders
            .values()
            .filter_map(|it| it.asked)
            .any(|(since, _)| now > since + 2 * WAIT)
    }

    /// Whether a fetch is in progress at a leader that is not late.
    pub(super) fn expects_response(&self, now: Duration) -> bool {
        let mut asked = self.leaders.values().filter_map(|it| it.asked);
        asked.any(|(since, _)| now <= since + 2 * WAIT)
    }

    /// Shortens the next long polls. Last deliveries often come in a series, and each waits for all fetches to end.
    pub(super) fn hurry(&mut self, now: Duration) {
        self.hurried_until = now + WAIT;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.leaders.values().all(|it| it.asked.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(fetches: &mut Fetches, room: usize, now: Duration) -> Vec<(String, usize)> {
        let led = ["a", "b", "c"].map(|addr| (addr.to_owned(), Arc::default()));
        fetches
            .plan(led.into(), room, now)
            .into_iter()
            .map(|it| (it.addr, it.records_max))
            .collect()
    }

    #[test]
    fn leaders_with_a_backlog_take_turns_and_a_silent_one_loses_its_room() {
        let (mut fetches, now) = (Fetches::default(), Duration::ZERO);
        assert_eq!(
            plan(&mut fetches, 1, now).len(),
            3,
            "any of them may have the record"
        );
        for addr in ["a", "b", "c"] {
            fetches.ended(addr, 1, now);
        }
        for addr in ["a", "b", "c", "a"] {
            assert_eq!(plan(&mut fetches, 1, now), [(addr.to_owned(), 1)]);
            assert_eq!(plan(&mut fetches, 1, now), []);
            fetches.ended(addr, 1, now);
        }
        assert_eq!(plan(&mut fetches, 1, now), [("b".to_owned(), 1)]);
        assert_eq!(plan(&mut fetches, 1, now + WAIT), [("c".to_owned(), 1)]);
    }
}
