//! Finds the records that keys have in other partitions than the one from which the caller has read them.
//!
//! One request per node rules out the partitions that lack the keys, which are usually all of them.
//!
//! Invariant: that request only saves work. If it fails, or the node is too old for it, its partitions are read.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use floe_model::PartitionIndex;
use floe_rpc::{Latest, LocateKeys, PartitionKey, Payload};
use futures::future::{BoxFuture, join_all};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use super::{CONCURRENT_PARTITIONS, Table, key_of};
use crate::routing::{ATTEMPT_TIMEOUT, Call};
use crate::{Error, Message};

/// A partition, and a key that was read from it.
pub(super) type PlacedKey = (u32, Bytes);

impl Table {
    /// The newest record of each key among the other partitions. It can be a tombstone.
    pub(super) async fn newest_elsewhere(
        &self,
        placed: &[PlacedKey],
    ) -> Result<BTreeMap<Bytes, Message>, Error> {
        self.search_elsewhere(placed, None).await
    }

    /// Like [`Table::newest_elsewhere`]. If `skipped` is given, its partitions are not asked, and it receives the
    /// other unavailable ones.
    pub(super) fn search_elsewhere<'a>(
        &'a self,
        placed: &'a [PlacedKey],
        mut skipped: Option<&'a mut BTreeSet<u32>>,
    ) -> BoxFuture<'a, Result<BTreeMap<Bytes, Message>, Error>> {
        Box::pin(async move {
            let mut newest = BTreeMap::new();
            if !self.searches_partitions() {
                return Ok(newest);
            }
            for chunk in request_chunks(placed) {
                let asked: Vec<_> = (0..self.partition_count)
                    .filter(|one| skipped.as_ref().is_none_or(|all| !all.contains(one)))
                    .collect();
                let located = self.locate(&chunk, &asked).await;
                // A partition that is known to have one of the keys is never skipped.
                let optional = (0..self.partition_count)
                    .filter(|one| skipped.is_some() && !located.contains_key(one))
                    .collect();
                let questions = asked.into_iter().map(move |partition| {
                    let candidates: Vec<_> = match located.get(&partition) {
                        Some(positions) => positions
                            .iter()
                            .filter_map(|&at| chunk.get(usize::from(at)))
                            .collect(),
                        None => chunk.iter().collect(),
                    };
                    let unread = candidates
                        .into_iter()
                        .filter(|(read, _)| *read != partition);
                    (
                        partition,
                        unread.map(|(_, key)| Payload(key.clone())).collect(),
                    )
                });
                let unavailable = self.look_up(questions, &mut newest, optional).await?;
                if let Some(skipped) = &mut skipped {
                    skipped.extend(unavailable);
                }
            }
            Ok(newest)
        })
    }

    /// Like [`Table::newest_elsewhere`], for the keys of `messages`.
    pub(super) async fn rivals_of(
        &self,
        messages: &[Message],
    ) -> Result<BTreeMap<Bytes, Message>, Error> {
        let placed: Vec<_> = messages
            .iter()
            .map(|one| (one.partition.0, key_of(one)))
            .collect();
        Box::pin(self.newest_elsewhere(&placed)).await
    }

    /// The partitions other than `home` in which the last record of `key` has a value.
    pub(super) async fn other_holders(&self, home: u32, key: &Bytes) -> Result<Vec<u32>, Error> {
        if !self.searches_partitions() || key.len() > Latest::BYTES_MAX {
            return Ok(Vec::new());
        }

        let mut others = Vec::from_iter((0..self.partition_count).filter(|one| *one != home));
        let located = self.locate(&[(home, key.clone())], &others).await;
        others.retain(|one| located.get(one).is_none_or(|found| !found.is_empty()));

        let reads = stream::iter(others).map(|one| self.all_pages(one, vec![Payload(key.clone())]));
        let reads = reads.buffered(CONCURRENT_PARTITIONS).boxed();
        let records: Vec<Message> = reads.try_concat().await?;

        let values = records.iter().filter(|record| record.value.is_some());
        Ok(values.map(|record| record.partition.0).collect())
    }

    /// For each partition whose leader can tell, the positions of the keys that may have a record there.
    async fn locate(&self, placed: &[PlacedKey], asked: &[u32]) -> BTreeMap<u32, Vec<u16>> {
        let (topic_id, mut by_node) = (self.topic_id, BTreeMap::<_, Vec<_>>::new());
        for partition in asked.iter().copied().map(PartitionIndex) {
            let key = PartitionKey {
                topic_id,
                partition,
            };
            if placed.iter().any(|(read, _)| *read != partition.0)
                && !self.has_outage(partition.0)
                && let Some((_, _, addr)) = self.client.core.layouts.leader(key)
            {
                by_node.entry(addr).or_default().push(partition);
            }
        }
        let mut requests = Vec::new();
        for (addr, partitions) in &by_node {
            for partitions in partitions.chunks(LocateKeys::PARTITIONS_MAX) {
                let request = LocateKeys {
                    topic_id,
                    partitions: partitions.to_vec(),
                    keys: placed.iter().map(|(_, key)| Payload(key.clone())).collect(),
                };
                requests.push(self.locate_on(addr, request));
            }
        }
        join_all(requests).await.into_iter().flatten().collect()
    }

    async fn locate_on(&self, addr: &str, request: LocateKeys) -> Vec<(u32, Vec<u16>)> {
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.locate_keys(call.context, request).await }
        };
        let timeout = self.timeout.min(ATTEMPT_TIMEOUT);
        let located = self.client.ask_once(addr, timeout, ask).await;
        let pairs = request.partitions.iter().zip(located.unwrap_or_default());
        pairs
            .filter_map(|(partition, positions)| Some((partition.0, positions?)))
            .collect()
    }
}

/// Divides keys into groups that fit into a request. It leaves out a key that is too long for any request.
pub(super) fn request_chunks(placed: &[PlacedKey]) -> Vec<Vec<PlacedKey>> {
    let (mut chunks, mut bytes) = (Vec::<Vec<_>>::new(), 0);
    for one in placed
        .iter()
        .filter(|(_, key)| key.len() <= Latest::BYTES_MAX)
    {
        bytes += one.1.len();
        match chunks.last_mut() {
            Some(last) if last.len() < Latest::KEYS_MAX && bytes <= Latest::BYTES_MAX => {
                last.push(one.clone())
            }
            Some(_) | None => {
                bytes = one.1.len();
                chunks.push(vec![one.clone()]);
            }
        }
    }
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_respects_both_limits_of_a_request() {
        let sizes = |count, key_bytes| {
            let placed = vec![(0, Bytes::from(vec![0; key_bytes])); count];
            request_chunks(&placed)
                .iter()
                .map(Vec::len)
                .collect::<Vec<_>>()
        };
        assert_eq!(sizes(2001, 1), [1000, 1000, 1]);
        assert_eq!(sizes(5, 512 << 10), [2, 2, 1]);
        assert!(sizes(1, 2 << 20).is_empty());
    }
}
