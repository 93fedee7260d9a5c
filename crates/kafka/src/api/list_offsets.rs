//! ListOffsets: returns the start or end offset of a partition, or the offset for a timestamp.
//!
//! With the isolation level `read_committed`, the end offset is the last stable offset, and a timestamp lookup finds
//! only records below it.

use std::collections::BTreeSet;

use floe_broker::api::{Error, FoundOffset, Isolation, ListOffset, OffsetSought, PartitionKey};
use floe_kafka_codec::messages::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use futures::future::join_all;

use crate::api::fetch::isolation_of;
use crate::context::RequestContext;
use crate::errors::admin::repeated;
use crate::errors::{RequestFamily, kafka_error};
use crate::lookup::topic_lookup::{self, partition_key};
use crate::offsets_topic;
use crate::security::permissions::AllowedTopics;

/// The special timestamps that select a position in the log.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let names = request.topics.iter().map(|topic| topic.name.as_str());
    let allowed = cx.may_use_topics(ApiKey::ListOffsets, names).await;
    let twice = named_twice(&request.topics);
    let isolation = isolation_of(request.isolation_level);
    let topics = request.topics.iter();
    // Look up all partitions concurrently, so that they share the round trips that confirm
    // leadership.
    let topics = topics.map(|topic| in_topic(cx, version, isolation, topic, &twice, &allowed));
    ListOffsetsResponse {
        topics: join_all(topics).await,
        ..ListOffsetsResponse::default()
    }
}

/// Returns the partitions that the request names more than once. The request is ambiguous for these partitions.
fn named_twice(topics: &[ListOffsetsTopic]) -> BTreeSet<(&str, i32)> {
    repeated(topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| (topic.name.as_str(), partition.partition_index))
    }))
}

async fn in_topic(
    cx: &RequestContext,
    version: i16,
    isolation: Isolation,
    topic: &ListOffsetsTopic,
    twice: &BTreeSet<(&str, i32)>,
    allowed: &AllowedTopics,
) -> ListOffsetsTopicResponse {
    let denied = allowed.check(&topic.name).err();
    let found = match denied {
        Some(error) => Err(error),
        None if topic.name == offsets_topic::NAME => Ok(offsets_topic::ID),
        None => topic_lookup::by_name(cx, &topic.name).await,
    };

    let partitions = topic.partitions.iter().map(|partition| {
        let index = partition.partition_index;
        let key = if twice.contains(&(topic.name.as_str(), index)) {
            Err(denied.unwrap_or(KafkaError::INVALID_REQUEST))
        } else {
            found.and_then(|id| partition_key(id, index))
        };
        async move {
            match key {
                Ok(key) => find(cx, version, isolation, key, partition).await,
                Err(error) => failed(partition, error),
            }
        }
    });
    let partitions = join_all(partitions).await;

    ListOffsetsTopicResponse {
        name: topic.name.clone(),
        partitions,
    }
}

async fn find(
    cx: &RequestContext,
    version: i16,
    isolation: Isolation,
    key: PartitionKey,
    partition: &ListOffsetsPartition,
) -> ListOffsetsPartitionResponse {
    let sought = match partition.timestamp {
        LATEST => OffsetSought::End,
        EARLIEST => OffsetSought::Start,
        MAX_TIMESTAMP if version >= 7 => OffsetSought::LargestTimestamp,
        EARLIEST_LOCAL if version >= 8 => OffsetSought::LocalStart,
        LATEST_TIERED if version >= 9 => OffsetSought::LastUploaded,
        EARLIEST_PENDING_UPLOAD if version >= 11 => OffsetSought::FirstPending,
        at_ms if at_ms >= 0 => OffsetSought::Timestamp(at_ms),
        _ => return failed(partition, KafkaError::UNSUPPORTED_VERSION),
    };

    let request = ListOffset {
        key,
        current_epoch: topic_lookup::stated_epoch(partition.current_leader_epoch),
        sought,
        isolation,
    };
    let found = match key.topic_id {
        offsets_topic::ID => offsets_topic::list_offset(cx, key.partition, sought),
        _ => cx.broker().list_offset(request).await,
    };

    match cx.counted(found) {
        Ok(found) => offset_response(partition, found),
        Err(failure) => failed(partition, error_of(&failure, version)),
    }
}

fn error_of(error: &Error, version: i16) -> KafkaError {
    match kafka_error(error, RequestFamily::Read) {
        // Clients before version 5 do not know this code.
        KafkaError::OFFSET_NOT_AVAILABLE if version < 5 => KafkaError::LEADER_NOT_AVAILABLE,
        error => error,
    }
}

fn offset_response(
    partition: &ListOffsetsPartition,
    found: Option<FoundOffset>,
) -> ListOffsetsPartitionResponse {
    let found = found.map(|found| ListOffsetsPartitionResponse {
        timestamp: found.timestamp_ms.unwrap_or(-1),
        offset: found.offset.0,
        leader_epoch: found.leader_epoch.map_or(-1, |epoch| epoch.0),
        ..ListOffsetsPartitionResponse::default()
    });
    ListOffsetsPartitionResponse {
        partition_index: partition.partition_index,
        ..found.unwrap_or_default()
    }
}

fn failed(
    partition: &ListOffsetsPartition,
    error_code: KafkaError,
) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse {
        partition_index: partition.partition_index,
        error_code,
        ..ListOffsetsPartitionResponse::default()
    }
}
