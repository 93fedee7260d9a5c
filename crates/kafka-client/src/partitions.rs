//! The requests that go to the leaders of partitions. Each returns one result for each partition, in their order.
//!
//! Invariant: every request names the leader epoch that the caller expects, so a later leader refuses it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_kafka_codec::messages::{
    FetchPartition, FetchPartitionResponse, FetchRequest, FetchTopic, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsTopic, OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use floe_model::{LeaderEpoch, Offset, ProducerId, TopicId, TopicName};
use futures::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;

use crate::source::NO_ID;
use crate::{Error, PartitionError, Source};

const CONSUMER: i32 = -1;
const READ_COMMITTED: i8 = 1;

/// The leader of a partition at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Its address.
    pub addr: Arc<str>,
    /// Its epoch, or -1 if the source has none.
    pub epoch: LeaderEpoch,
}

/// A partition at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePartition {
    /// Its topic.
    pub topic: TopicName,
    /// The id that the topic must have.
    pub topic_id: Option<TopicId>,
    /// Its index.
    pub index: i32,
    /// Its expected leader.
    pub leader: Leader,
}

/// One end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The log start offset.
    Start,
    /// The high watermark.
    End,
}

/// The limits of one fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// How long the source may wait for records.
    pub wait: Duration,
    /// The size of the response, which only its first batch may exceed.
    pub bytes: usize,
    /// The same for one partition.
    pub partition_bytes: usize,
}

/// Waits until there is memory for a response of the given size.
pub type Reserve<'a> = &'a (dyn Fn(usize) -> BoxFuture<'a, OwnedSemaphorePermit> + Sync);

/// What a `read_committed` fetch has returned for one partition.
#[derive(Clone, Debug, Default)]
pub struct Fetched {
    /// The log start offset.
    pub start: Offset,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The aborted transactions, with their first offsets.
    pub aborted: Vec<(Offset, ProducerId)>,
    /// Whole batches, possibly followed by a part of one.
    pub records: Bytes,
    /// The number of the connection. The broker may have restarted before one with a higher number was opened.
    pub connection: u64,
}

/// The response to a fetch.
#[derive(Debug)]
pub struct FetchedPartitions {
    /// The result for each partition.
    pub partitions: Vec<Result<Fetched, PartitionError>>,
    /// How long the source's quota requires the client to pause.
    pub throttle: Duration,
    /// The memory of the response.
    pub memory: OwnedSemaphorePermit,
}

/// Groups the items by topic, in the order in which the topics first appear.
fn by_topic<'a, A, P, T>(
    wanted: &'a [(SourcePartition, A)],
    partition: impl Fn(&SourcePartition, &A) -> P,
    topic: impl Fn(&SourcePartition, Vec<P>) -> T,
) -> Vec<T> {
    let (mut places, mut topics) = (BTreeMap::new(), Vec::<(&'a SourcePartition, Vec<P>)>::new());
    for (one, argument) in wanted {
        let place = *places.entry(&one.topic).or_insert(topics.len());
        if place == topics.len() {
            topics.push((one, Vec::new()));
        }
        topics[place].1.push(partition(one, argument));
    }
    topics
        .into_iter()
        .map(|(first, all)| topic(first, all))
        .collect()
}

fn in_order<A, T>(
    wanted: &[(SourcePartition, A)],
    mut found: BTreeMap<(String, i32), Result<T, PartitionError>>,
) -> Vec<Result<T, PartitionError>> {
    let results = wanted
        .iter()
        .map(|(it, _)| found.remove(&(it.topic.to_string(), it.index)));
    results
        .map(|it| it.unwrap_or(Err(PartitionError::NoLeader)))
        .collect()
}

fn clamped(value: impl TryInto<i32>) -> i32 {
    value.try_into().unwrap_or(i32::MAX)
}

impl Source {
    /// Fetches decided records from the given offsets.
    ///
    /// # Errors
    /// The request has failed as a whole.
    pub async fn fetch(
        &self,
        addr: &str,
        wanted: &[(SourcePartition, Offset)],
        limits: FetchLimits,
        reserve: Reserve<'_>,
    ) -> Result<FetchedPartitions, Error> {
        let partition = |it: &SourcePartition, offset: &Offset| FetchPartition {
            partition: it.index,
            current_leader_epoch: it.leader.epoch.0,
            fetch_offset: offset.0,
            partition_max_bytes: clamped(limits.partition_bytes),
            ..FetchPartition::default()
        };
        let request = FetchRequest {
            max_wait_ms: clamped(limits.wait.as_millis()),
            min_bytes: 1,
            max_bytes: clamped(limits.bytes),
            isolation_level: READ_COMMITTED,
            topics: by_topic(wanted, partition, |it, partitions| FetchTopic {
                topic: it.topic.to_string(),
                topic_id: it.topic_id.unwrap_or(NO_ID),
                partitions,
            }),
            ..FetchRequest::default()
        };
        // From version 13 on, a fetch names topics by id, so it cannot read one that was created again.
        let versions = 11..=if wanted.iter().all(|it| it.0.topic_id.is_some()) {
            15
        } else {
            12
        };
        let (response, memory, connection) = self
            .call_reserving(addr, versions, &request, reserve)
            .await?;
        Error::check(response.error_code, "a fetch", || {
            "Read on the topics".to_owned()
        })?;
        let names: BTreeMap<_, _> = request
            .topics
            .iter()
            .map(|it| (it.topic_id, &it.topic))
            .collect();
        let mut found = BTreeMap::new();
        for topic in response.responses {
            let name = names
                .get(&topic.topic_id)
                .copied()
                .filter(|_| topic.topic.is_empty())
                .unwrap_or(&topic.topic);
            found.extend(topic.partitions.into_iter().map(|it| {
                (
                    (name.clone(), it.partition_index),
                    fetched(name, it, connection),
                )
            }));
        }
        let throttle = Duration::from_millis(
            response
                .throttle_time_ms
                .clamp(0, 30_000)
                .unsigned_abs()
                .into(),
        );
        Ok(FetchedPartitions {
            partitions: in_order(wanted, found),
            throttle,
            memory,
        })
    }

    /// Returns one end of each log.
    ///
    /// # Errors
    /// The request has failed as a whole.
    pub async fn bounds(
        &self,
        addr: &str,
        wanted: &[(SourcePartition, Bound)],
    ) -> Result<Vec<Result<Offset, PartitionError>>, Error> {
        let partition = |it: &SourcePartition, bound: &Bound| ListOffsetsPartition {
            partition_index: it.index,
            current_leader_epoch: it.leader.epoch.0,
            timestamp: if *bound == Bound::Start { -2 } else { -1 },
        };
        let topics = by_topic(wanted, partition, |it, partitions| ListOffsetsTopic {
            name: it.topic.to_string(),
            partitions,
        });
        let request = ListOffsetsRequest {
            replica_id: CONSUMER,
            topics,
            ..ListOffsetsRequest::default()
        };
        let mut found = BTreeMap::new();
        for topic in self.call(addr, 4..=7, &request).await?.topics {
            for it in topic.partitions {
                let offset = Some(Offset(it.offset))
                    .filter(|it| it.0 >= 0)
                    .ok_or(PartitionError::NoLeader);
                found.insert(
                    (topic.name.clone(), it.partition_index),
                    PartitionError::check(it.error_code, &topic.name).and(offset),
                );
            }
        }
        Ok(in_order(wanted, found))
    }

    /// Returns for each epoch the newest one that the log has and that is not later, and the offset at which that has
    /// ended. Both are -1 if the source does not know.
    ///
    /// # Errors
    /// The request has failed as a whole.
    pub async fn epoch_ends(
        &self,
        addr: &str,
        wanted: &[(SourcePartition, LeaderEpoch)],
    ) -> Result<Vec<Result<(LeaderEpoch, Offset), PartitionError>>, Error> {
        let partition = |it: &SourcePartition, epoch: &LeaderEpoch| OffsetForLeaderPartition {
            partition: it.index,
            current_leader_epoch: it.leader.epoch.0,
            leader_epoch: epoch.0,
        };
        let topics = by_topic(wanted, partition, |it, partitions| OffsetForLeaderTopic {
            topic: it.topic.to_string(),
            partitions,
        });
        let (request, mut found) = (
            OffsetForLeaderEpochRequest {
                replica_id: CONSUMER,
                topics,
            },
            BTreeMap::new(),
        );
        for topic in self.call(addr, 3..=4, &request).await?.topics {
            for it in topic.partitions {
                let end = PartitionError::check(it.error_code, &topic.topic)
                    .map(|()| (LeaderEpoch(it.leader_epoch), Offset(it.end_offset)));
                found.insert((topic.topic.clone(), it.partition), end);
            }
        }
        Ok(in_order(wanted, found))
    }
}

fn fetched(
    topic: &str,
    response: FetchPartitionResponse,
    connection: u64,
) -> Result<Fetched, PartitionError> {
    PartitionError::check(response.error_code, topic)?;
    let aborted = response.aborted_transactions.into_iter().flatten();
    Ok(Fetched {
        connection,
        start: Offset(response.log_start_offset.max(0)),
        stable: Offset(if response.last_stable_offset < 0 {
            response.high_watermark
        } else {
            response.last_stable_offset
        }),
        end: Offset(response.high_watermark),
        aborted: aborted
            .map(|it| (Offset(it.first_offset), ProducerId(it.producer_id)))
            .collect(),
        // A decoded response has its records in one slice.
        records: response
            .records
            .and_then(|it| it.slices().first().cloned())
            .unwrap_or_default(),
    })
}
