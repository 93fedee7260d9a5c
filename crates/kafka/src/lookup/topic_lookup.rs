//! Resolves the topic names and partition indexes in requests to ids.

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::api::{PartitionKey, TopicsRequest};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{LeaderEpoch, PartitionIndex, TopicId, TopicIdPartition, TopicName};
use futures::future::join_all;

use crate::context::RequestContext;
use crate::errors::{RequestFamily, kafka_error};

/// These share the round trips to the controller. Each has a future that is much larger than its name.
const CONCURRENT_LOOKUPS: usize = 1024;

/// Looks up a topic by name. A topic is reported as missing only after the controller confirms it,
/// because this node's metadata may be stale.
pub(crate) async fn by_name(cx: &RequestContext, name: &str) -> Result<TopicId, KafkaError> {
    let name = TopicName::new(name).map_err(|_| KafkaError::INVALID_TOPIC_EXCEPTION)?;
    if let Some(topic_id) = cx.broker().topic_id_named(&name) {
        return Ok(topic_id);
    }
    let request = TopicsRequest {
        names: Some(vec![name]),
        auto_create: false,
    };
    match cx.broker().topics(request).await {
        Ok(found) => match found.topics.first() {
            Some(topic) => Ok(topic.topic_id),
            None => Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
        },
        Err(failure) => Err(kafka_error(&failure, RequestFamily::Read)),
    }
}

/// Looks up several topics by name, each only once.
pub(crate) async fn by_names<'a>(
    cx: &RequestContext,
    names: impl IntoIterator<Item = &'a str>,
) -> BTreeMap<&'a str, Result<TopicId, KafkaError>> {
    let names: BTreeSet<&str> = names.into_iter().collect();
    let names = Vec::from_iter(names);

    let mut found = Vec::with_capacity(names.len());
    for chunk in names.chunks(CONCURRENT_LOOKUPS) {
        found.extend(join_all(chunk.iter().map(|name| by_name(cx, name))).await);
    }
    names.into_iter().zip(found).collect()
}

/// Looks up the topics that the client may use in this API. Every other topic gets its authorization error, whether
/// or not it exists.
pub(crate) async fn allowed_extents<'a>(
    cx: &RequestContext,
    api: ApiKey,
    names: Vec<&'a str>,
) -> BTreeMap<&'a str, Result<TopicExtent, KafkaError>> {
    let allowed = cx.may_use_topics(api, names.clone()).await;
    let (known, denied): (Vec<&str>, Vec<&str>) = names
        .into_iter()
        .partition(|name| allowed.check(name).is_ok());
    let found = by_names(cx, known).await;
    let topic = |found: Result<TopicId, KafkaError>| {
        let topic_id = found.map_err(|error| match error {
            KafkaError::INVALID_TOPIC_EXCEPTION => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
            error => error,
        })?;
        TopicExtent::of(cx, topic_id)
    };
    let found = found.into_iter().map(|(name, found)| (name, topic(found)));
    let denied = denied.into_iter().filter_map(|name| {
        let error = allowed.check(name).err()?;
        Some((name, Err(error)))
    });
    found.chain(denied).collect()
}

/// A cache of topic names by id, for responses with many partitions of the same topics.
pub(crate) struct TopicNames<'a> {
    cx: &'a RequestContext,
    known: BTreeMap<TopicId, Option<TopicName>>,
}

impl<'a> TopicNames<'a> {
    pub(crate) fn new(cx: &'a RequestContext) -> Self {
        Self {
            cx,
            known: BTreeMap::new(),
        }
    }

    /// `None` for a topic that is deleted.
    pub(crate) fn of(&mut self, topic_id: TopicId) -> Option<&TopicName> {
        let look_up = || self.cx.broker().topic_name(&topic_id);
        self.known.entry(topic_id).or_insert_with(look_up).as_ref()
    }
}

/// Converts the leader epoch field of a request, and returns `None` if the client stated no epoch. The value 0
/// also counts as no epoch: some clients send 0 for a new topic because Kafka's epochs start at 0, but Floe's
/// epochs start at 1.
pub(crate) fn stated_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch > 0).then_some(LeaderEpoch(epoch))
}

/// A topic, and how many partitions it has.
#[derive(Clone, Copy)]
pub(crate) struct TopicExtent {
    topic_id: TopicId,
    partitions: usize,
}

impl TopicExtent {
    pub(crate) fn of(cx: &RequestContext, topic_id: TopicId) -> Result<Self, KafkaError> {
        let count = cx.broker().partition_count(&topic_id);
        Ok(Self {
            topic_id,
            partitions: count.ok_or(KafkaError::UNKNOWN_TOPIC_OR_PARTITION)?,
        })
    }

    /// Returns the partition with this index, if the topic has it.
    pub(crate) fn partition(self, index: i32) -> Result<TopicIdPartition, KafkaError> {
        let key = partition_key(self.topic_id, index)?;
        match (key.partition.0 as usize) < self.partitions {
            true => Ok(key),
            false => Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
        }
    }
}

/// Converts a partition index from a request. A negative index is an unknown partition.
pub(crate) fn partition_key(topic_id: TopicId, index: i32) -> Result<PartitionKey, KafkaError> {
    match u32::try_from(index) {
        Ok(index) => Ok(PartitionKey {
            topic_id,
            partition: PartitionIndex(index),
        }),
        Err(_) => Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
    }
}
