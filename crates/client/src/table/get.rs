//! Gets named keys from their default partitions and from all others.
//!
//! Invariants:
//! - A result lacks a partition only if every key was found in its default partition and in no other.
//! - Such a result names that partition, or no other key of the topic suggests a second partitioner either.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use floe_model::PartitionIndex;
use floe_rpc::Payload;

use super::locate::PlacedKey;
use super::{Table, check_key_count, copied, keep_newest};
use crate::client::warn_limited;
use crate::{Error, Message, partition_for_key};

/// The result of [`Table::get_checked`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lookup {
    /// The newest record of each key, in the order of the keys.
    pub records: Vec<Option<Message>>,
    /// The partitions that could not be searched. They can have a newer record only if it was not placed by the
    /// default partitioner.
    pub unavailable_partitions: Vec<PartitionIndex>,
}

impl Table {
    /// Like [`get_many`](Self::get_many), but also returns the partitions that could not be searched. It leaves the
    /// decision to the caller, and does not fail because other keys are outside their default partitions.
    /// This method is cancel safe.
    ///
    /// # Errors
    /// The same as [`get_many`](Self::get_many).
    pub async fn get_checked<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Lookup, Error> {
        self.get_keys(copied(keys), true).await
    }

    pub(super) async fn get_records(
        &self,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Option<Message>>, Error> {
        let lookup = self.get_keys(keys.clone(), true).await?;
        if !lookup.unavailable_partitions.is_empty() {
            if Box::pin(self.has_misplaced_keys()).await {
                let rest = self.clone().timeout(self.timeout - self.outage_after());
                return Ok(Box::pin(rest.get_keys(keys, false)).await?.records);
            }
            let (topic, partitions) = (&self.topic, &lookup.unavailable_partitions);
            warn_limited!(
                self.client,
                "unavailable partitions were not searched for newer records",
                %topic, ?partitions
            );
        }
        Ok(lookup.records)
    }

    /// With `may_skip`, the result can lack unavailable partitions.
    pub(super) async fn get_keys(&self, keys: Vec<Bytes>, may_skip: bool) -> Result<Lookup, Error> {
        if !keys.is_empty() {
            check_key_count(keys.len())?;
        }
        let count = self.partition_count;
        let place = |key: &Bytes| (partition_for_key(key, count), key.clone());
        let placed: Vec<PlacedKey> = keys.iter().map(place).collect();
        let mut by_partition: BTreeMap<u32, Vec<Payload>> = BTreeMap::new();
        for (partition, key) in &placed {
            by_partition
                .entry(*partition)
                .or_default()
                .push(key.clone().into());
        }
        let (mut newest, mut skipped) = (BTreeMap::new(), BTreeSet::new());
        let usual = Box::pin(self.look_up(by_partition.into_iter(), &mut newest, BTreeSet::new()));
        let others = self.search_elsewhere(&placed, may_skip.then_some(&mut skipped));
        let (_, mut elsewhere) = futures::future::try_join(usual, others).await?;
        // Librdkafka spreads the records of the empty key over all partitions.
        let is_usual = |key: &Bytes| !key.is_empty() && newest.contains_key(key);
        let are_all_usual = elsewhere.is_empty() && keys.iter().all(is_usual);
        if !skipped.is_empty() && !are_all_usual {
            skipped.clear();
            let rest = self.clone().timeout(self.timeout - self.outage_after());
            elsewhere = Box::pin(rest.newest_elsewhere(&placed)).await?;
        }
        for message in elsewhere.into_values() {
            keep_newest(&mut newest, message);
        }
        // The other partitions were ruled out by leaders that have not confirmed their leadership.
        let missing = keys.iter().filter(|key| !newest.contains_key(*key));
        let missing: Vec<_> = missing.map(|key| Payload(key.clone())).collect();
        if !missing.is_empty() && self.is_linearizable && self.searches_partitions() {
            let others = (0..count).map(move |partition| {
                let mut keys = missing.clone();
                keys.retain(|key| partition_for_key(key, count) != partition);
                (partition, keys)
            });
            self.look_up(others, &mut newest, BTreeSet::new()).await?;
        }
        let live = |key| newest.get(key).filter(|message| message.value.is_some());
        Ok(Lookup {
            records: keys.iter().map(|key| live(key).cloned()).collect(),
            unavailable_partitions: skipped.into_iter().map(PartitionIndex).collect(),
        })
    }
}
