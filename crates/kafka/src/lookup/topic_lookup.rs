//! From the topics that requests name to identities.

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::api::{PartitionKey, TopicsRequest};
use floe_kafka_codec::KafkaError;
use floe_model::{LeaderEpoch, PartitionIndex, TopicId, TopicIdPartition, TopicName};
use futures::future::join_all;

use crate::context::RequestContext;
use crate::errors::{RequestFamily, kafka_error};

/// The topic with this name. That it does not exist is answered only when the controller confirms
/// it: this node may be behind.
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

/// The topics with these names, each looked up once however often it is named.
pub(crate) async fn by_names<'a>(
    cx: &RequestContext,
    names: impl IntoIterator<Item = &'a str>,
) -> BTreeMap<&'a str, Result<TopicId, KafkaError>> {
    let names: BTreeSet<&str> = names.into_iter().collect();
    let found = join_all(names.iter().map(|name| by_name(cx, name))).await;
    names.into_iter().zip(found).collect()
}

/// Names of topics by their ids, for answers with many partitions of few topics.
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
        let look = || Some(self.cx.broker().topic_with_id(&topic_id)?.name);
        self.known.entry(topic_id).or_insert_with(look).as_ref()
    }
}

/// A leader epoch that a client says, if it says one. Some say 0 of a new topic, Kafka's first
/// epoch; here the first is 1, so that 0 says nothing.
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
        let layout = cx.broker().topic_with_id(&topic_id);
        let layout = layout.ok_or(KafkaError::UNKNOWN_TOPIC_OR_PARTITION)?;
        Ok(Self {
            topic_id,
            partitions: layout.partitions.len(),
        })
    }

    /// The partition by the index that a request has for it, if there is one.
    pub(crate) fn partition(self, index: i32) -> Result<TopicIdPartition, KafkaError> {
        let key = partition_key(self.topic_id, index)?;
        match (key.partition.0 as usize) < self.partitions {
            true => Ok(key),
            false => Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
        }
    }
}

/// A partition by the index that a request has for it.
pub(crate) fn partition_key(topic_id: TopicId, index: i32) -> Result<PartitionKey, KafkaError> {
    match u32::try_from(index) {
        Ok(index) => Ok(PartitionKey {
            topic_id,
            partition: PartitionIndex(index),
        }),
        Err(_) => Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
    }
}
