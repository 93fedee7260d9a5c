//! OffsetDelete: deletes a group's committed offsets for topics that no member subscribes to.
//!
//! Subscriptions can change while the request is in progress, so they are checked when the deletion
//! is applied to the offsets log.

use std::collections::{BTreeMap, BTreeSet};

use floe_access::Resource;
use floe_kafka_codec::messages::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteResponse,
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;
use crate::errors::group::joined_group;
use crate::errors::{RequestFamily, kafka_error};
use crate::lookup::topic_lookup::{self, TopicExtent};

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    match delete(cx, request).await {
        Ok(topics) => OffsetDeleteResponse {
            topics,
            ..OffsetDeleteResponse::default()
        },
        Err(error_code) => OffsetDeleteResponse {
            error_code,
            ..OffsetDeleteResponse::default()
        },
    }
}

async fn delete(
    cx: &RequestContext,
    request: OffsetDeleteRequest,
) -> Result<Vec<OffsetDeleteResponseTopic>, KafkaError> {
    let api = ApiKey::OffsetDelete;
    cx.may_use_group(api, &request.group_id).await?;
    let topics = request.topics.iter().map(|topic| topic.name.as_str());
    let allowed = cx.may_use_topics(api, topics).await;
    let audit = || cx.audit("delete_offsets", Resource::Group(&request.group_id));
    let group = joined_group(&request.group_id);
    let group = group.inspect_err(|_| audit().failed("the group id is invalid"))?;
    let code = |error| kafka_error(&error, RequestFamily::Group);
    let names: Vec<String> = request.topics.iter().map(|one| one.name.clone()).collect();
    let readership = cx.broker().readership(group.clone(), names).await;
    let readership = readership.inspect_err(|error| audit().failed(error));
    let readership = readership.map_err(code)?;
    let mut deleted = BTreeSet::new();
    let mut refusals = BTreeMap::new();
    let topics = request.topics.iter().zip(&readership.is_read);
    for (topic_position, (topic, is_read)) in topics.enumerate() {
        let topic_id = match (allowed.check(&topic.name), is_read) {
            (Err(denied), _) => Err(denied),
            (Ok(()), true) => Err(KafkaError::GROUP_SUBSCRIBED_TO_TOPIC),
            (Ok(()), false) => topic_lookup::by_name(cx, &topic.name).await,
        };
        let found = topic_id.and_then(|topic_id| TopicExtent::of(cx, topic_id));
        for (position, partition) in topic.partitions.iter().enumerate() {
            match found.and_then(|topic| topic.partition(partition.partition_index)) {
                Ok(partition) => {
                    deleted.insert(partition);
                }
                Err(error) => {
                    refusals.insert((topic_position, position), error);
                }
            }
        }
    }
    if let Some(error) = refusals.values().next() {
        audit()
            .with("partition_count", refusals.len())
            .failed(error);
    }
    if !deleted.is_empty() {
        let topics: Vec<_> = request.topics.iter().map(|one| one.name.as_str()).collect();
        cx.admin()
            .delete_offsets(group, &topics, &readership, deleted)
            .await
            .map_err(code)?;
    }
    let partition = |topic_position, (position, one): (usize, OffsetDeleteRequestPartition)| {
        let refused = refusals.get(&(topic_position, position));
        OffsetDeleteResponsePartition {
            partition_index: one.partition_index,
            error_code: refused.copied().unwrap_or(KafkaError::NONE),
        }
    };
    let topics = request.topics.into_iter().enumerate();
    let topics = topics.map(|(topic_position, topic)| OffsetDeleteResponseTopic {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .enumerate()
            .map(|one| partition(topic_position, one))
            .collect(),
    });
    Ok(topics.collect())
}
