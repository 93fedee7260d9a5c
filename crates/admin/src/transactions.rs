//! The rows that describe transactions, and what they hold back.
//!
//! A row joins two views: the coordinator knows a transaction's id and state, and the leaders of its partitions know
//! which offsets `read_committed` consumers cannot read because of it.

use std::collections::BTreeMap;

use floe_client::{
    NodeId, OpenTransaction, PartitionInfo, PartitionKey, ProducerId, TopicId, TopicInfo,
    TransactionInfo, TransactionList, TransactionPhase,
};
use floe_model::ordering::{CollectMap as _, OrderBy as _};
use serde::Serialize;

use crate::gaps::{Gaps, NO_LEADER_ANSWERED, Subject};
use crate::topics::live_leader;

/// A transactional id, or an orphaned transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TransactionRow {
    /// The transactional id. `None` for an orphaned transaction.
    pub transactional_id: Option<String>,
    /// Kafka's name of the state in snake case, such as `ongoing`, or `orphaned`.
    pub state: &'static str,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: Option<i16>,
    /// The node that coordinates the id.
    pub coordinator: Option<u32>,
    /// The transaction timeout.
    pub timeout_ms: Option<u32>,
    /// How long ago the unfinished transaction began.
    pub open_for_ms: Option<u64>,
    /// Whether the unfinished transaction includes the offsets of a consumer group.
    pub has_offsets: bool,
    /// The sum of the partitions' `held_back`, if any of them is known and all partitions could be asked.
    pub held_back: Option<i64>,
    /// The partitions of the unfinished transaction.
    pub partitions: Vec<TransactionPartition>,
    /// Those of them that could not be asked.
    #[serde(skip)]
    pub gaps: Gaps,
}

/// A partition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TransactionPartition {
    /// The topic. `None` if it was deleted, or if the user may not describe it.
    pub topic: Option<String>,
    /// The partition's index.
    pub partition: u32,
    /// The offset of the transaction's first record, if the partition's leader reports the transaction as open.
    pub first_offset: Option<i64>,
    /// The number of offsets from `first_offset` to the high watermark.
    pub held_back: Option<i64>,
}

/// Builds the rows of transactions.
pub struct TransactionRows<'a> {
    topics: BTreeMap<TopicId, &'a TopicInfo>,
    open: BTreeMap<(ProducerId, PartitionKey), &'a OpenTransaction>,
    silent_nodes: &'a [NodeId],
}

impl<'a> TransactionRows<'a> {
    /// `open` is what the leaders of partitions report, except for the `silent_nodes`.
    #[must_use]
    pub fn new(
        topics: &'a [TopicInfo],
        open: &'a [OpenTransaction],
        silent_nodes: &'a [NodeId],
    ) -> Self {
        let topics = topics.iter().map(|topic| (topic.topic_id, topic));
        let open = open.iter().map(|one| ((one.producer_id, one.key), one));
        Self {
            topics: topics.collect_map(),
            open: open.collect_map(),
            silent_nodes,
        }
    }

    /// What a list could not ask: coordinators, and partitions, any of which may have an orphaned transaction.
    #[must_use]
    pub fn gaps_of_list(&self, list: &TransactionList) -> Gaps {
        let mut gaps = Gaps::default();
        for &index in &list.silent_coordinators {
            gaps.add(Subject::Coordinator(index), NO_LEADER_ANSWERED);
        }

        for topic in self.topics.values() {
            for info in topic.partitions.iter().filter(|info| self.is_silent(info)) {
                gaps.add_partition(topic, info);
            }
        }
        gaps
    }

    fn is_silent(&self, info: &PartitionInfo) -> bool {
        live_leader(info).is_none_or(|leader| self.silent_nodes.contains(&leader))
    }

    /// The partitions among `keys` in which it is unknown what a producer holds back.
    fn gaps_of(&self, producer_id: ProducerId, keys: &[PartitionKey]) -> Gaps {
        let mut gaps = Gaps::default();
        for key in keys {
            if !self.open.contains_key(&(producer_id, *key))
                && let Some(topic) = self.topics.get(&key.topic_id)
                && let Some(info) = topic.partitions.get(key.partition.0 as usize)
                && self.is_silent(info)
            {
                gaps.add_partition(topic, info);
            }
        }
        gaps
    }

    /// The rows of a list: orphaned transactions, then unfinished ones from the oldest to the newest, then idle ids.
    #[must_use]
    pub fn of_list(&self, list: &TransactionList) -> Vec<TransactionRow> {
        let mut known: Vec<_> = list.transactions.iter().map(|one| self.of(one)).collect();
        known.order_by_key(|row| std::cmp::Reverse(row.open_for_ms));
        let mut rows = self.of_orphaned(&list.orphaned);
        rows.append(&mut known);
        rows
    }

    /// The row of a transactional id.
    #[must_use]
    pub fn of(&self, transaction: &TransactionInfo) -> TransactionRow {
        TransactionRow {
            transactional_id: Some(transaction.transactional_id.clone()),
            state: state_name(transaction.phase),
            producer_epoch: Some(transaction.producer_epoch.0),
            coordinator: Some(transaction.coordinator.0),
            timeout_ms: Some(transaction.timeout_ms),
            open_for_ms: transaction.open_for_ms,
            has_offsets: transaction.has_offsets,
            ..self.without_coordinator(transaction.producer_id, &transaction.partitions)
        }
    }

    /// One row for each producer id that has orphaned transactions.
    #[must_use]
    pub fn of_orphaned(&self, orphaned: &[OpenTransaction]) -> Vec<TransactionRow> {
        let mut by_producer: BTreeMap<ProducerId, Vec<PartitionKey>> = BTreeMap::new();
        for one in orphaned {
            by_producer
                .entry(one.producer_id)
                .or_default()
                .push(one.key);
        }
        let rows = by_producer.into_iter();
        rows.map(|(producer_id, keys)| self.without_coordinator(producer_id, &keys))
            .collect()
    }

    fn without_coordinator(
        &self,
        producer_id: ProducerId,
        keys: &[PartitionKey],
    ) -> TransactionRow {
        let partition = |key: &PartitionKey| {
            let open = self.open.get(&(producer_id, *key));
            TransactionPartition {
                topic: self
                    .topics
                    .get(&key.topic_id)
                    .map(|topic| topic.name.to_string()),
                partition: key.partition.0,
                first_offset: open.map(|open| open.first_offset.0),
                held_back: open.map(|open| open.high_watermark.0 - open.first_offset.0),
            }
        };
        let mut partitions: Vec<_> = keys.iter().map(partition).collect();
        partitions.order_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));

        let gaps = self.gaps_of(producer_id, keys);
        let known = partitions.iter().filter_map(|one| one.held_back);
        let held_back = known.reduce(i64::saturating_add);

        TransactionRow {
            transactional_id: None,
            state: "orphaned",
            producer_id: producer_id.0,
            producer_epoch: None,
            coordinator: None,
            timeout_ms: None,
            open_for_ms: None,
            has_offsets: false,
            held_back: held_back.filter(|_| gaps.is_empty()),
            partitions,
            gaps,
        }
    }
}

fn state_name(phase: TransactionPhase) -> &'static str {
    match phase {
        TransactionPhase::Empty => "empty",
        TransactionPhase::Ongoing => "ongoing",
        TransactionPhase::PrepareCommit => "prepare_commit",
        TransactionPhase::PrepareAbort => "prepare_abort",
        TransactionPhase::CompleteCommit => "complete_commit",
        TransactionPhase::CompleteAbort => "complete_abort",
        _ => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use floe_client::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, TopicName};
    use floe_testkit::partition_key as key;

    use super::*;

    fn open(producer_id: i64, partition: u32, first_offset: i64) -> OpenTransaction {
        OpenTransaction {
            key: key(partition),
            producer_id: ProducerId(producer_id),
            first_offset: Offset(first_offset),
            high_watermark: Offset(100),
        }
    }

    fn transaction(id: &str, producer_id: i64, open_for_ms: u64) -> TransactionInfo {
        TransactionInfo {
            transactional_id: id.to_owned(),
            phase: TransactionPhase::Ongoing,
            producer_id: ProducerId(producer_id),
            producer_epoch: ProducerEpoch(0),
            coordinator: NodeId(1),
            timeout_ms: 60_000,
            open_for_ms: Some(open_for_ms),
            began_at_ms: Some(0),
            partitions: vec![key(0), key(1)],
            has_offsets: false,
        }
    }

    #[test]
    fn orphans_come_first_and_an_unknown_count_is_not_zero() {
        let mut list = TransactionList::default();
        list.transactions
            .extend([transaction("new", 1, 5), transaction("old", 2, 9000)]);
        list.open
            .extend([open(2, 0, 90), open(2, 1, 70), open(3, 0, 40)]);
        list.orphaned.push(open(3, 0, 40));
        let rows = TransactionRows::new(&[], &list.open, &[]).of_list(&list);
        let shown: Vec<_> = rows
            .iter()
            .map(|row| (row.transactional_id.as_deref(), row.state, row.held_back))
            .collect();
        let expected = [
            (None, "orphaned", Some(60)),
            (Some("old"), "ongoing", Some(40)),
            (Some("new"), "ongoing", None),
        ];
        assert_eq!(shown, expected);
    }

    #[test]
    fn a_sum_is_unknown_if_the_leader_of_one_partition_has_not_answered() {
        let partition = |index: u32| PartitionInfo {
            partition: PartitionIndex(index),
            leader: Some(NodeId(index + 1)),
            leader_epoch: LeaderEpoch(1),
            replicas: vec![NodeId(index + 1)],
            alive_replicas: vec![NodeId(index + 1)],
            log_start_offset: None,
            high_watermark: None,
        };
        let topics = [TopicInfo {
            name: TopicName::new("t").unwrap(),
            topic_id: key(0).topic_id,
            metadata_version: 1,
            configs: BTreeMap::new(),
            partitions: vec![partition(0), partition(1)],
        }];
        let reported = [open(1, 0, 90)];
        let row = |silent_nodes: &[NodeId]| {
            TransactionRows::new(&topics, &reported, silent_nodes).of(&transaction("tx", 1, 5))
        };

        assert_eq!(row(&[]).held_back, Some(10));
        assert!(row(&[]).gaps.is_empty());

        let partial = row(&[NodeId(2)]);
        assert_eq!(partial.held_back, None);
        assert_eq!(partial.gaps.lines(), ["partition t-1: no response"]);
    }
}
