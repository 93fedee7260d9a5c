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
    in_progress: Option<InProgress>,
    has_backlog: bool,
    paused_until: Duration,
    last_turn: u64,
}

/// A fetch that has not been answered yet.
#[derive(Clone, Copy)]
struct InProgress {
    started_at: Duration,
    records_max: usize,
}

impl InProgress {
    fn is_late(self, now: Duration) -> bool {
        now > self.started_at + 2 * WAIT
    }
}

impl Leader {
    /// How many records of the room its fetch reserves. A leader that does not respond must not keep them from the others.
    fn reserved(&self, now: Duration) -> usize {
        match self.in_progress {
            Some(fetch) if self.has_backlog && now < fetch.started_at + WAIT => fetch.records_max,
            Some(_) | None => 0,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct PlannedFetch {
    pub(super) addr: String,
    pub(super) partitions: Arc<[PartitionKey]>,
    pub(super) records_max: usize,
    pub(super) wait: Duration,
}

impl Fetches {
    /// Divides `room` among the leaders, which are given by their addresses, and returns the fetches to start now.
    pub(super) fn plan(
        &mut self,
        by_leader: BTreeMap<String, Arc<[PartitionKey]>>,
        room: usize,
        now: Duration,
    ) -> Vec<PlannedFetch> {
        self.leaders
            .retain(|addr, leader| leader.in_progress.is_some() || by_leader.contains_key(addr));

        let reserved = self
            .leaders
            .values()
            .map(|leader| leader.reserved(now))
            .sum();
        let mut free = room.saturating_sub(reserved);
        let backlog_count = self
            .leaders
            .values()
            .filter(|leader| leader.has_backlog)
            .count();
        let records_per_backlog = room.div_ceil(backlog_count.max(1));
        let records_per_poll = room.div_ceil(by_leader.len().max(1));
        let poll_wait = if now < self.hurried_until {
            HURRIED_WAIT
        } else {
            WAIT
        };

        // The leader that has waited longest for its turn comes first.
        let mut in_turn = Vec::from_iter(by_leader);
        in_turn.sort_by_key(|(addr, _)| self.leaders.get(addr).map(|leader| leader.last_turn));

        let mut planned = Vec::new();
        for (addr, partitions) in in_turn {
            let leader = self.leaders.entry(addr.clone()).or_default();
            if leader.in_progress.is_some() || now < leader.paused_until {
                continue;
            }

            let mut fetch = PlannedFetch {
                addr,
                partitions,
                records_max: records_per_poll,
                wait: poll_wait,
            };
            if leader.has_backlog {
                fetch.records_max = records_per_backlog.min(free);
                fetch.wait = Duration::ZERO;
                free -= fetch.records_max;
            }
            if fetch.records_max == 0 {
                continue;
            }

            self.turn += 1;
            leader.last_turn = self.turn;
            leader.in_progress = Some(InProgress {
                started_at: now,
                records_max: fetch.records_max,
            });
            planned.push(fetch);
        }
        planned
    }

    /// Notes that a leader's fetch has returned this many records.
    pub(super) fn ended(&mut self, addr: &str, records: usize, paused_until: Duration) {
        let Some(leader) = self.leaders.get_mut(addr) else {
            return;
        };

        let fetch = leader.in_progress.take();
        leader.has_backlog = fetch.is_some_and(|fetch| records >= fetch.records_max);
        leader.paused_until = paused_until;
    }

    fn in_progress(&self) -> impl Iterator<Item = InProgress> {
        self.leaders
            .values()
            .filter_map(|leader| leader.in_progress)
    }

    /// Whether a leader is so late that it may have been replaced.
    pub(super) fn has_late(&self, now: Duration) -> bool {
        self.in_progress().any(|fetch| fetch.is_late(now))
    }

    /// Whether a fetch is in progress at a leader that is not late.
    pub(super) fn expects_response(&self, now: Duration) -> bool {
        self.in_progress().any(|fetch| !fetch.is_late(now))
    }

    /// Shortens the next long polls. Last deliveries often come in a series, and each waits for all fetches to end.
    pub(super) fn hurry(&mut self, now: Duration) {
        self.hurried_until = now + WAIT;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_progress().next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(fetches: &mut Fetches, room: usize, now: Duration) -> Vec<(String, usize)> {
        let by_leader = ["a", "b", "c"].map(|addr| (addr.to_owned(), Arc::default()));
        fetches
            .plan(by_leader.into(), room, now)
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
