//! DeleteRecords: moves the log start of partitions forward. Only a partition's leader serves it.

use std::time::Duration;

use floe_access::Resource;
use floe_broker::api::PartitionKey;
use floe_kafka_codec::messages::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopic, DeleteRecordsTopicResult,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{Offset, TopicId};
use futures::stream::{self, StreamExt as _};

use crate::context::RequestContext;
use crate::errors::admin::{AdminError, partition_error, partition_index, topic_name};
use crate::security::permissions::denied;

/// The number of partitions that are trimmed concurrently, so that their commits overlap.
const CONCURRENT: usize = 32;
/// The bounds on the timeout of a whole request. A client may send 0, which must still leave time for a commit.
const LIMIT_MIN: Duration = Duration::from_secs(1);
/// A request must not hold its connection for as long as a client likes.
const LIMIT_MAX: Duration = Duration::from_secs(120);
/// Stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;
/// The value in a response for a log start offset that is not known.
const NO_OFFSET: i64 = -1;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let limit = Duration::from_millis(timeout_ms).clamp(LIMIT_MIN, LIMIT_MAX);
    let end = cx.env().clock.now() + limit;
    let names = request.topics.iter().map(|topic| topic.name.as_str());
    let allowed = cx.may_use_topics(ApiKey::DeleteRecords, names).await;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let may = allowed.check(&topic.name).map_err(denied);
        topics.push(delete_in(cx, topic, may, end).await);
    }
    DeleteRecordsResponse {
        topics,
        ..DeleteRecordsResponse::default()
    }
}

async fn delete_in(
    cx: &RequestContext,
    topic: DeleteRecordsTopic,
    may: Result<(), AdminError>,
    end: Duration,
) -> DeleteRecordsTopicResult {
    let topic_id = match may {
        Ok(()) => prepare(cx, &topic.name).await.inspect_err(|error| {
            cx.audit_refusal("delete_records", Resource::Topic(&topic.name), error);
        }),
        Err(denied) => Err(denied),
    };

    let topic_id = &topic_id;
    let name = topic.name.as_str();
    let deleting = topic.partitions.iter().map(|partition| async move {
        let outcome = match topic_id {
            Ok(topic_id) => {
                let left = end.saturating_sub(cx.env().clock.now());
                tokio::time::timeout(left, delete(cx, name, *topic_id, partition))
                    .await
                    .unwrap_or_else(|_| Err(timed_out()))
            }
            Err(error) => Err(error.clone()),
        };

        let (low_watermark, error_code) = match outcome {
            Ok(log_start) => (log_start.0, KafkaError::NONE),
            Err(error) => {
                let partition = partition.partition_index;
                // A valid name has at most 249 bytes, so this shortens only invalid ones.
                let topic = format!("{name:.255}");
                tracing::info!(topic, partition, error = %error.message, "failed to delete records");
                (NO_OFFSET, error.code)
            }
        };
        DeleteRecordsPartitionResult {
            partition_index: partition.partition_index,
            low_watermark,
            error_code,
        }
    });
    let deleting: Vec<_> = deleting.collect();

    DeleteRecordsTopicResult {
        name: name.to_owned(),
        partitions: stream::iter(deleting).buffered(CONCURRENT).collect().await,
    }
}

fn timed_out() -> AdminError {
    let text = "the request timed out; the records may still be deleted";
    AdminError::new(KafkaError::REQUEST_TIMED_OUT, text)
}

/// Looks up the topic, and checks that its cleanup policy allows deleting records.
async fn prepare(cx: &RequestContext, name: &str) -> Result<TopicId, AdminError> {
    let name = topic_name(name)?;
    Ok(cx.broker().trimmable_topic(&name).await?)
}

async fn delete(
    cx: &RequestContext,
    name: &str,
    topic_id: TopicId,
    wanted: &DeleteRecordsPartition,
) -> Result<Offset, AdminError> {
    let refused =
        |error: &AdminError| cx.audit_refusal("delete_records", Resource::Topic(name), error);
    let key = PartitionKey {
        topic_id,
        partition: partition_index(wanted.partition_index).inspect_err(refused)?,
    };
    let before = (wanted.offset != HIGH_WATERMARK).then_some(Offset(wanted.offset));
    let deleted = cx.admin().delete_records(key, before).await;
    deleted.map_err(|failure| partition_error(&failure))
}
