//! Tracks which partitions have been checked for orphaned transactions.
//!
//! A list of transactions omits a partition that has no leader at that moment, just like one without open transactions.
//! A partition therefore counts as checked only with evidence from its leader: either a list accounts for all of its
//! open transactions, or its last stable offset has reached an end offset that was read during the search.
//! The offsets do not reveal an open transaction in a partition whose records have all been deleted.

use std::collections::{BTreeMap, BTreeSet};

use floe_client::{
    Admin, Error, NodeId, Offset, OpenTransaction, PartitionInfo, PartitionKey, TopicInfo,
    TransactionList,
};
use futures::future::join_all;

use crate::connect::connection::Connection;

type Offsets = BTreeMap<PartitionKey, Offset>;

/// The offsets that one node reports for the partitions that it leads.
struct LeaderOffsets {
    ends: Offsets,
    /// The last stable offsets, which were read after the `ends`.
    stable: Offsets,
}

#[derive(Default)]
pub(super) struct Coverage {
    checked: BTreeSet<PartitionKey>,
    /// The first end offset that was read of each partition. Later transactions are ignored, or a busy partition might
    /// never be checked.
    ends: Offsets,
}

impl Coverage {
    /// Adds the evidence of a list whose orphans have been aborted.
    pub(super) fn add_list(&mut self, list: &TransactionList) {
        let mut owned = BTreeSet::new();
        for transaction in &list.transactions {
            let keys = transaction.partitions.iter();
            owned.extend(keys.map(|key| (transaction.producer_id, *key)));
        }
        owned.extend(list.orphaned.iter().map(|one| (one.producer_id, one.key)));

        // A list does not report an orphan whose partition lost its leader before the orphan was confirmed.
        let is_doubtful = |one: &&OpenTransaction| {
            let end = self.ends.get(&one.key);
            let is_old = end.is_none_or(|end| one.first_offset < *end);
            is_old && !owned.contains(&(one.producer_id, one.key))
        };
        let doubtful = list.open.iter().filter(is_doubtful);
        let doubtful: BTreeSet<_> = doubtful.map(|one| one.key).collect();

        let listed = list.open.iter().map(|one| one.key);
        self.checked
            .extend(listed.filter(|key| !doubtful.contains(key)));
    }

    /// Adds the offsets of the unchecked partitions whose leaders respond.
    pub(super) async fn ask_leaders(
        &mut self,
        connection: &Connection,
        topics: &[TopicInfo],
    ) -> Result<(), Error> {
        let mut by_leader: BTreeMap<Option<NodeId>, Vec<PartitionKey>> = BTreeMap::new();
        for topic in topics {
            for partition in self.unchecked(topic) {
                let keys = by_leader.entry(partition.leader).or_default();
                keys.push(key_of(topic, partition));
            }
        }

        let admin = &connection.admin();
        let cluster = admin.cluster().await?;
        let asked = cluster.nodes.iter().filter_map(|node| {
            let keys = by_leader.get(&Some(node.node))?;
            Some(ask_leader(admin, &node.client_addr, keys))
        });
        let responses = join_all(asked).await;

        for offsets in responses.iter().flatten() {
            self.add_offsets(offsets);
        }
        Ok(())
    }

    fn add_offsets(&mut self, offsets: &LeaderOffsets) {
        for (key, end) in &offsets.ends {
            self.ends.entry(*key).or_insert(*end);
        }

        for (key, stable) in &offsets.stable {
            if self.ends.get(key).is_some_and(|end| stable >= end) {
                self.checked.insert(*key);
            }
        }
    }

    /// Names the unchecked partitions as TOPIC/PARTITION.
    pub(super) fn unchecked_names(&self, topics: &[TopicInfo]) -> Vec<String> {
        let mut names = Vec::new();
        for topic in topics {
            let unchecked = self.unchecked(topic);
            names.extend(unchecked.map(|one| format!("{}/{}", topic.name, one.partition)));
        }
        names
    }

    fn unchecked<'a>(&self, topic: &'a TopicInfo) -> impl Iterator<Item = &'a PartitionInfo> {
        let partitions = topic.partitions.iter();
        partitions.filter(|partition| !self.checked.contains(&key_of(topic, partition)))
    }
}

async fn ask_leader(
    admin: &Admin,
    addr: &str,
    keys: &[PartitionKey],
) -> Result<LeaderOffsets, Error> {
    let ends = admin.ends_led_by(addr, keys).await?;
    let stable = admin.last_stable_offsets_led_by(addr, keys).await?;
    Ok(LeaderOffsets { ends, stable })
}

fn key_of(topic: &TopicInfo, partition: &PartitionInfo) -> PartitionKey {
    PartitionKey {
        topic_id: topic.topic_id,
        partition: partition.partition,
    }
}

#[cfg(test)]
mod tests {
    use floe_client::ProducerId;
    use floe_testkit::partition_key as key;

    use super::*;

    fn open_at(first_offset: i64) -> OpenTransaction {
        OpenTransaction {
            key: key(0),
            producer_id: ProducerId(first_offset),
            first_offset: Offset(first_offset),
            high_watermark: Offset(100),
        }
    }

    fn list(open: &[i64], orphaned: &[i64]) -> TransactionList {
        let mut list = TransactionList::default();
        list.open.extend(open.iter().copied().map(open_at));
        list.orphaned.extend(orphaned.iter().copied().map(open_at));
        list
    }

    fn offsets(end: Option<i64>, stable: i64) -> LeaderOffsets {
        let entry = |offset| (key(0), Offset(offset));
        LeaderOffsets {
            ends: end.map(entry).into_iter().collect(),
            stable: Offsets::from([entry(stable)]),
        }
    }

    #[test]
    fn a_partition_that_a_list_omitted_is_checked_once_its_old_transactions_have_ended() {
        let mut coverage = Coverage::default();
        coverage.add_list(&list(&[], &[]));
        coverage.add_offsets(&offsets(None, 10));
        coverage.add_offsets(&offsets(Some(10), 4));
        assert!(coverage.checked.is_empty());

        coverage.add_offsets(&offsets(Some(30), 10));
        assert!(coverage.checked.contains(&key(0)));
    }

    #[test]
    fn a_listed_partition_is_checked_only_if_all_of_its_old_transactions_are_accounted_for() {
        let mut coverage = Coverage::default();
        coverage.add_list(&list(&[4, 10], &[4]));
        coverage.add_offsets(&offsets(Some(10), 4));
        coverage.add_list(&list(&[4, 9], &[4]));
        assert!(coverage.checked.is_empty());

        coverage.add_list(&list(&[4, 10], &[4]));
        assert!(coverage.checked.contains(&key(0)));
    }
}
