//! Fetches records as a `read_committed` consumer does (ADR 95).
//!
//! Invariants:
//! - A fetch that the source's quota refuses is no failure of its partitions.
//! - If a topic has an id, no records of another topic with its name are returned.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use floe_kafka_codec::messages::{
    FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopic,
    MetadataRequest, MetadataRequestTopic,
};
use floe_model::{Offset, ProducerId};
use futures::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;

use crate::connection::RESPONSE_TIMEOUT;
use crate::layout::NO_ID;
use crate::partitions::{ByPartition, by_topic, in_order};
use crate::source::Route;
use crate::{Error, PartitionError, Purpose, Source, SourcePartition};

const READ_COMMITTED: i8 = 1;
/// From this version on, a fetch names topics by id.
const VERSION_WITH_IDS: i16 = 13;
/// Before version 3.8, Kafka interrupts a read from tiered storage after the fetch's wait (KAFKA-15776).
const READ_WAIT: Duration = Duration::from_secs(10);
/// The Java consumer's `request.timeout.ms`. A read from a busy disk ignores the wait.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const THROTTLE_MAX: Duration = Duration::from_secs(300);

/// What the source may wait for before it responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Only for a slow read. The fetch asks for no minimum size, so it returns at once at the end of a log.
    ForRead,
    /// For new records. Only partitions that are known to be at their ends may use it.
    ForRecords(Duration),
}

/// The options of one fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchOptions {
    /// Selects the connection.
    pub purpose: Purpose,
    /// What the source may wait for.
    pub wait: Wait,
    /// The size of the response, which only its first batch may exceed.
    pub bytes: usize,
    /// The same for one partition.
    pub partition_bytes: usize,
}

/// Waits until there is memory for a response of the given size.
pub type Reserve<'a> = &'a (dyn Fn(usize) -> BoxFuture<'a, OwnedSemaphorePermit> + Sync);

/// What a fetch has returned for one partition.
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
    /// Whether the source has responded without a throttle, and long before it could have given up on a slow read.
    pub is_prompt: bool,
    /// Set by a caller that has established that the log has no batch from the fetched offset to `stable`.
    pub is_gap: bool,
}

/// The response to a fetch.
#[derive(Debug)]
pub struct FetchedPartitions {
    /// The result for each partition, or `None` if the fetch has exceeded the quota, and must be repeated.
    pub partitions: Option<Vec<Result<Fetched, PartitionError>>>,
    /// How long the source's quota requires the client to pause.
    pub throttle: Duration,
    /// The memory of the response.
    pub memory: OwnedSemaphorePermit,
}

impl Source {
    /// Fetches decided records from the given offsets. The source fills its response in the order in which the topics
    /// first appear.
    ///
    /// # Errors
    /// The request has failed as a whole.
    pub async fn fetch(
        &self,
        addr: &str,
        wanted: &[(SourcePartition, Offset)],
        options: FetchOptions,
        reserve: Reserve<'_>,
    ) -> Result<FetchedPartitions, Error> {
        let has_ids = wanted
            .iter()
            .all(|(partition, _)| partition.topic_id.is_some());
        let route = Route {
            addr,
            purpose: options.purpose,
            versions: 11..=if has_ids { 15 } else { VERSION_WITH_IDS - 1 },
            timeout: match options.wait {
                Wait::ForRead => READ_TIMEOUT,
                Wait::ForRecords(wait) => wait + RESPONSE_TIMEOUT,
            },
        };
        let request = request(wanted, options);

        let began = self.env.clock.now();
        let answer = self.call_reserving(&route, &request, reserve).await?;
        let response = answer.response;
        Error::check(response.error_code, "a fetch", || {
            "Read on the topics".to_owned()
        })?;

        let throttle_ms = u64::try_from(response.throttle_time_ms).unwrap_or(0);
        let mut outcome = FetchedPartitions {
            partitions: None,
            throttle: THROTTLE_MAX.min(Duration::from_millis(throttle_ms)),
            memory: answer.memory,
        };
        if throttle_ms > 0 && response.responses.is_empty() {
            return Ok(outcome);
        }

        let is_prompt = throttle_ms == 0 && self.env.clock.now() < began + READ_WAIT / 4;
        let mut partitions = in_order(wanted, results(&request, response));
        for fetched in partitions.iter_mut().flatten() {
            fetched.connection = answer.connection;
            fetched.is_prompt = is_prompt;
        }

        if answer.version < VERSION_WITH_IDS {
            Box::pin(self.confirm_ids(addr, wanted, &mut partitions)).await?;
        }
        outcome.partitions = Some(partitions);
        Ok(outcome)
    }

    /// Withdraws the results of topics that were created again. Kafka 2.8 and 3.0 have topic ids, but fetch by name.
    async fn confirm_ids(
        &self,
        addr: &str,
        wanted: &[(SourcePartition, Offset)],
        results: &mut [Result<Fetched, PartitionError>],
    ) -> Result<(), Error> {
        let mut unconfirmed = BTreeMap::new();
        for ((partition, _), result) in wanted.iter().zip(&*results) {
            let is_idle = result
                .as_ref()
                .is_ok_and(|fetched| fetched.records.is_empty());
            if !is_idle && let Some(id) = partition.topic_id {
                unconfirmed.insert(partition.topic.to_string(), id);
            }
        }
        if unconfirmed.is_empty() {
            return Ok(());
        }

        let mut topics = Vec::new();
        for name in unconfirmed.keys() {
            let name = Some(name.clone());
            topics.push(MetadataRequestTopic {
                topic_id: NO_ID,
                name,
            });
        }
        let request = MetadataRequest {
            topics: Some(topics),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        for topic in self.call(addr, 10..=12, &request).await?.topics {
            let name = topic.name.unwrap_or_default();
            if unconfirmed.get(&name) == Some(&topic.topic_id) {
                unconfirmed.remove(&name);
            }
        }

        for ((partition, _), result) in wanted.iter().zip(results) {
            if unconfirmed.contains_key(partition.topic.as_str()) {
                *result = Err(PartitionError::NoLeader);
            }
        }
        Ok(())
    }
}

fn request(wanted: &[(SourcePartition, Offset)], options: FetchOptions) -> FetchRequest {
    let partition = |source: &SourcePartition, offset: &Offset| FetchPartition {
        partition: source.index,
        current_leader_epoch: source.leader.epoch.0,
        fetch_offset: offset.0,
        partition_max_bytes: clamped(options.partition_bytes),
        ..FetchPartition::default()
    };
    let topics = by_topic(wanted, partition, |source, partitions| FetchTopic {
        topic: source.topic.to_string(),
        topic_id: source.topic_id.unwrap_or(NO_ID),
        partitions,
    });

    let wait = match options.wait {
        Wait::ForRead => READ_WAIT,
        Wait::ForRecords(wait) => wait,
    };
    FetchRequest {
        max_wait_ms: clamped(wait.as_millis()),
        min_bytes: i32::from(options.wait != Wait::ForRead),
        max_bytes: clamped(options.bytes),
        isolation_level: READ_COMMITTED,
        topics,
        ..FetchRequest::default()
    }
}

fn clamped(value: impl TryInto<i32>) -> i32 {
    value.try_into().unwrap_or(i32::MAX)
}

fn results(request: &FetchRequest, response: FetchResponse) -> ByPartition<Fetched> {
    let names: BTreeMap<_, _> = request
        .topics
        .iter()
        .map(|topic| (topic.topic_id, &topic.topic))
        .collect();

    let mut found = BTreeMap::new();
    for topic in response.responses {
        let name = match names.get(&topic.topic_id) {
            Some(name) if topic.topic.is_empty() => *name,
            Some(_) | None => &topic.topic,
        };
        for partition in topic.partitions {
            found.insert(
                (name.clone(), partition.partition_index),
                fetched(name, partition),
            );
        }
    }
    found
}

fn fetched(topic: &str, response: FetchPartitionResponse) -> Result<Fetched, PartitionError> {
    PartitionError::check(response.error_code, topic)?;
    // An unknown end must not look like one that the mirror has reached.
    if response.high_watermark < 0 {
        return Err(PartitionError::NoLeader);
    }

    let stable = match response.last_stable_offset {
        ..0 => response.high_watermark,
        stable => stable,
    };
    let aborted = response.aborted_transactions.into_iter().flatten();
    // A decoded response has its records in one slice.
    let records = response
        .records
        .and_then(|records| records.slices().first().cloned());

    Ok(Fetched {
        start: Offset(response.log_start_offset.max(0)),
        stable: Offset(stable),
        end: Offset(response.high_watermark),
        aborted: aborted
            .map(|aborted| {
                (
                    Offset(aborted.first_offset),
                    ProducerId(aborted.producer_id),
                )
            })
            .collect(),
        records: records.unwrap_or_default(),
        ..Fetched::default()
    })
}
