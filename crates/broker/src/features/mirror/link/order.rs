//! Orders the partitions of a shared fetch, so that topics take turns, and so do the partitions of each topic.
//!
//! A broker fills its response in the order of the request. Only the first partition with a backlog is certain to be read:
//! a later one gets no batch that exceeds the limits, and usually none from tiered storage.
//!
//! Invariant: a topic moves to the back only when its longest-waiting partition has had its turn, so none can starve.

use std::collections::BTreeMap;

use floe_kafka_client::SourcePartition;
use floe_model::TopicName;

/// A topic that has had no turn for this many fetches is forgotten, which leaves it at the front.
const FETCHES_REMEMBERED: u64 = 1 << 16;

/// What a response has for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchOutcome {
    Records,
    /// No records, although the log has later offsets.
    Empty,
    /// The partition is at its end, or has failed.
    NotNeeded,
}

#[derive(Default)]
pub(super) struct FetchOrder {
    fetches: u64,
    topics: BTreeMap<TopicName, TopicTurns>,
}

/// The numbers of the fetches in which a topic and its partitions had their last turns.
#[derive(Default)]
struct TopicTurns {
    last: u64,
    partitions: BTreeMap<i32, u64>,
}

/// A partition's place in the next request.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    topic_turn: u64,
    topic: TopicName,
    partition_turn: u64,
}

impl FetchOrder {
    pub(super) fn position(&self, partition: &SourcePartition) -> Position {
        let topic = self.topics.get(&partition.topic);
        let partition_turn = topic.and_then(|topic| topic.partitions.get(&partition.index));

        Position {
            topic_turn: topic.map_or(0, |topic| topic.last),
            topic: partition.topic.clone(),
            partition_turn: partition_turn.copied().unwrap_or(0),
        }
    }

    /// Takes the outcomes in the order of the request, and returns for each partition whether it has had its turn.
    pub(super) fn record(&mut self, outcomes: &[(&SourcePartition, FetchOutcome)]) -> Vec<bool> {
        self.fetches += 1;
        let now = self.fetches;
        if now.is_multiple_of(FETCHES_REMEMBERED) {
            self.topics
                .retain(|_, topic| topic.last + FETCHES_REMEMBERED > now);
        }

        let mut had_turns = vec![false; outcomes.len()];
        let mut previous_topic = None;
        for (&(partition, outcome), had_turn) in outcomes.iter().zip(&mut had_turns) {
            if outcome == FetchOutcome::NotNeeded {
                continue;
            }

            // The first partition with a backlog had the whole response to itself, even if it got nothing.
            *had_turn = outcome == FetchOutcome::Records || previous_topic.is_none();
            if *had_turn {
                let topic = self.topics.entry(partition.topic.clone()).or_default();
                topic.partitions.insert(partition.index, now);
                if previous_topic != Some(&partition.topic) {
                    topic.last = now;
                }
            }
            previous_topic = Some(&partition.topic);
        }
        had_turns
    }
}

#[cfg(test)]
mod tests {
    use floe_kafka_client::Leader;
    use floe_model::LeaderEpoch;

    use super::*;

    /// Each word is a topic and a partition. `outcome` also learns whether no earlier partition of the fetch has a backlog.
    /// Returns the partitions that have received records in each fetch.
    fn served(
        words: &str,
        fetches: usize,
        outcome: impl Fn(&str, bool) -> FetchOutcome,
    ) -> Vec<String> {
        let partition = |word: &str| SourcePartition {
            topic: TopicName::new(&word[..1]).unwrap(),
            topic_id: None,
            index: word[1..].parse().unwrap(),
            leader: Leader {
                addr: "k:1".into(),
                epoch: LeaderEpoch(0),
            },
        };

        let mut order = FetchOrder::default();
        let mut served = vec![String::new(); fetches];
        for names in &mut served {
            let mut all: Vec<_> = words.split(' ').map(|it| (it, partition(it))).collect();
            all.sort_by_key(|it| order.position(&it.1));

            let mut outcomes = Vec::<(_, FetchOutcome)>::new();
            for (word, partition) in &all {
                let outcome = outcome(
                    word,
                    outcomes.iter().all(|it| it.1 == FetchOutcome::NotNeeded),
                );
                if outcome == FetchOutcome::Records {
                    names.push_str(word);
                }
                outcomes.push((partition, outcome));
            }
            order.record(&outcomes);
        }
        served
    }

    #[test]
    fn topics_alternate_and_an_idle_partition_gives_no_advantage() {
        let outcome = |word: &str, is_first| match word {
            "a0" => FetchOutcome::NotNeeded,
            _ if is_first => FetchOutcome::Records,
            _ => FetchOutcome::Empty,
        };
        assert_eq!(
            served("a0 a1 a2 b0", 5, outcome),
            ["a1", "b0", "a2", "b0", "a1"]
        );
    }

    #[test]
    fn a_large_batch_gets_the_first_place_beside_busy_and_unreadable_partitions() {
        let outcome = |word: &str, is_first: bool| match word {
            "a0" => FetchOutcome::Empty,
            "c1" if !is_first => FetchOutcome::Empty,
            _ => FetchOutcome::Records,
        };
        let served = served("a0 b0 c0 c1 d0", 12, outcome);
        assert!(
            served.windows(4).all(|it| it.concat().contains("c1")),
            "{served:?}"
        );
    }
}
