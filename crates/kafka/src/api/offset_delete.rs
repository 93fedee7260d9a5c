//! OffsetDelete: deletes a group's committed offsets for topics that no member subscribes to.

use floe_access::Resource;
use floe_broker::api::{OffsetDeletion, OffsetRefusal};
use floe_kafka_codec::messages::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;
use crate::errors::group::joined_group;
use crate::errors::{RequestFamily, kafka_error};
use crate::share::refuse_share_group;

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
    let group = joined_group(&request.group_id).inspect_err(|_| {
        cx.audit("delete_offsets", Resource::Group(&request.group_id))
            .failed("the group id is invalid");
    })?;
    refuse_share_group(cx, &group).inspect_err(|_| {
        cx.audit("delete_offsets", Resource::Group(&request.group_id))
            .failed("the group is a share group");
    })?;

    let topics: Vec<_> = request
        .topics
        .into_iter()
        .map(|topic| OffsetDeletion {
            authorized: allowed.check(&topic.name),
            partitions: topic
                .partitions
                .iter()
                .map(|one| one.partition_index)
                .collect(),
            topic: topic.name,
        })
        .collect();
    let results = cx.admin().delete_offsets(group, &topics, code).await;
    let results = cx
        .counted(results)
        .map_err(|error| kafka_error(&error, RequestFamily::Group))?;
    let topics = topics.into_iter().zip(results).map(|(one, results)| {
        let results = one.partitions.into_iter().zip(results);
        let partitions = results.map(|(partition_index, result)| OffsetDeleteResponsePartition {
            partition_index,
            error_code: result.err().unwrap_or(KafkaError::NONE),
        });
        OffsetDeleteResponseTopic {
            name: one.topic,
            partitions: partitions.collect(),
        }
    });
    Ok(topics.collect())
}

fn code(refusal: OffsetRefusal) -> KafkaError {
    match refusal {
        OffsetRefusal::Subscribed => KafkaError::GROUP_SUBSCRIBED_TO_TOPIC,
        OffsetRefusal::InvalidTopicName => KafkaError::INVALID_TOPIC_EXCEPTION,
        OffsetRefusal::UnknownPartition => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
        OffsetRefusal::LookupFailed(error) => kafka_error(&error, RequestFamily::Read),
    }
}
