//! AlterShareGroupOffsets: makes a share group without members start again at the given offsets, and creates the group if
//! it does not exist. An offset outside a partition's log stands for the nearest end.

use floe_broker::api::{PartitionKey, ShareEdit};
use floe_kafka_codec::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterShareOffsetsPartition,
    AlterShareOffsetsPartitionResponse, AlterShareOffsetsTopicResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{Offset, TopicId};

use crate::context::RequestContext;
use crate::lookup::topic_lookup::partition_key;
use crate::share::offsets::{ErrorReply, edit, resolve};

const API: ApiKey = ApiKey::AlterShareGroupOffsets;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    match alter(cx, request).await {
        Ok(responses) => AlterShareGroupOffsetsResponse {
            responses,
            ..AlterShareGroupOffsetsResponse::default()
        },
        Err((error_code, error_message)) => AlterShareGroupOffsetsResponse {
            error_code,
            error_message,
            ..AlterShareGroupOffsetsResponse::default()
        },
    }
}

fn target(
    cx: &RequestContext,
    topic: Result<TopicId, KafkaError>,
    one: &AlterShareOffsetsPartition,
) -> Result<(PartitionKey, Offset), KafkaError> {
    let key = partition_key(topic?, one.partition_index)?;
    match cx.broker().metadata_state().partition(&key) {
        None => Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
        Some(_) if one.start_offset < 0 => Err(KafkaError::INVALID_REQUEST),
        Some(_) => Ok((key, Offset(one.start_offset))),
    }
}

async fn alter(
    cx: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlterShareOffsetsTopicResponse>, ErrorReply> {
    let names = request.topics.iter().map(|it| it.topic_name.as_str());
    let (group, ids) = resolve(cx, API, &request.group_id, names.collect()).await?;

    let mut responses = Vec::new();
    let mut offsets = Vec::new();
    for (topic, found) in request.topics.into_iter().zip(ids) {
        let partitions = topic
            .partitions
            .iter()
            .map(|one| AlterShareOffsetsPartitionResponse {
                partition_index: one.partition_index,
                error_code: target(cx, found, one)
                    .map(|it| offsets.push(it))
                    .err()
                    .unwrap_or_default(),
                error_message: None,
            });
        let partitions = partitions.collect();
        responses.push(AlterShareOffsetsTopicResponse {
            topic_name: topic.topic_name,
            topic_id: found.unwrap_or_default(),
            partitions,
        });
    }

    if !offsets.is_empty() {
        // Sorting keeps the partitions of a topic together, which makes the command cheap to apply.
        offsets.sort_by_key(|it| it.0);
        let edits = vec![ShareEdit::Create, ShareEdit::Reset(offsets)];
        edit(cx, group, edits).await?;
    }

    Ok(responses)
}
