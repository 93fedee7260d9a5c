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
pub(super) enum Share {
    Records,
    /// No records, although the log has later offsets.
    Nothing,
    /// The partition is at its end, or has failed.
    NotNeeded,
}

#[derive(Default)]
pub(super) struct Turns {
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
pub(super) struct Place {
    topic_turn: u64,
    topic: TopicName,
    partition_turn: u64,
}

impl Turns {
    pub(super) fn place(&self, partition: &SourcePartition) -> Place {
        let topic = self.topics.get(&partition.topic);
        let partition_turn = topic.and_then(|it| it.partitions.get(&partition.index));

        Place {
            topic_turn: topic.map_or(0, |it| it.last),
            topic: partition.topic.clone(),
            partition_turn: partition_turn.copied().unwrap_or(0),
        }
    }

    /// Takes the shares in the order of the request, and returns for each partition whether it has had its turn.
    pub(super) fn record(&mut self, shares: &[(&SourcePartition, Share)]) -> Vec<bool> {
        self.fetches += 1;
        let now = self.fetches;
        if now.is_multiple_of(FETCHES_REMEMBERED) {
            self.topics
                .retain(|_, it| it.last + FETCHES_REMEMBERED > now);
        }

        let mut had_turns = vec![false; shares.len()];
        let mut previous_topic = None;
        for (&(partition, share), had_turn) in shares.iter().zip(&mut had_turns) {
            if share == Share::NotNeeded {
                continue;
            }

            *had_turn = share == Share::Records || previous_topic.is_none();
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

    /// Each word is a topic and a partition. `share` also learns whether no earlier partition of the fetch has a backlog.
    /// Returns the partitions that have received records in each fetch.
    fn served(words: &str, fetches: usize, share: impl Fn(&str, bool) -> Share) -> Vec<String> {
        let partition = |word: &str| SourcePartition {
            topic: TopicName::new(&word[..1]).unwrap(),
            topic_id: None,
            index: word[1..].parse().unwrap(),
            leader: Leader {
                addr: "k:1".into(),
                epoch: LeaderEpoch(0),
            },
        };

        let mut turns = Turns::default();
        let mut served = vec![String::new(); fetches];
        for names in &mut served {
            let mut all: Vec<_> = words.split(' ').map(|it| (it, partition(it))).collect();
            all.sort_by_key(|it| turns.place(&it.1));

            let mut shares = Vec::<(_, Share)>::new();
            for (word, partition) in &all {
                let share = share(word, shares.iter().all(|it| it.1 == Share::NotNeeded));
                if share == Share::Records {
                    names.push_str(word);
                }
                shares.push((partition, share));
            }
            turns.record(&shares);
        }
        served
    }

    #[test]
    fn topics_alternate_and_an_idle_partition_gives_no_advantage() {
        let share = |word: &str, is_first| match word {
            "a0" => Share::NotNeeded,
            _ if is_first => Share::Records,
            _ => Share::Nothing,
        };
        assert_eq!(
            served("a0 a1 a2 b0", 5, share),
            ["a1", "b0", "a2", "b0", "a1"]
        );
    }

    #[test]
    fn a_large_batch_gets_the_first_place_beside_busy_and_unreadable_partitions() {
        let share = |word: &str, is_first: bool| match word {
            "a0" => Share::Nothing,
            "c1" if !is_first => Share::Nothing,
            _ => Share::Records,
        };
        let served = served("a0 b0 c0 c1 d0", 12, share);
        assert!(
            served.windows(4).all(|it| it.concat().contains("c1")),
            "{served:?}"
        );
    }
}
