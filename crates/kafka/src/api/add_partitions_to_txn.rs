//! AddPartitionsToTxn: adds partitions to a producer's transaction, and begins the transaction if none is open.
//!
//! Either all partitions are added or none. If a partition is unknown or denied, the other partitions get
//! `OPERATION_NOT_ATTEMPTED`. Clients of transaction version 2 (KIP-890) do not send this request.
//!
//! Versions 4 and 5 are meant for Kafka's brokers, but a client may choose them because they are advertised. They
//! therefore have the same effect and need the same permissions. Only their `verify_only` mode is refused.

use floe_kafka_codec::messages::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::TopicIdPartition;

use crate::context::RequestContext;
use crate::errors::transaction::{coordinator_error, for_version};
use crate::lookup::topic_lookup;
use crate::lookup::transactional_producer::identity;

const API: ApiKey = ApiKey::AddPartitionsToTxn;
/// From this version on, a request has a list of transactions.
const BATCHED_FROM: i16 = 4;

/// Why no partition was added.
enum Refusal {
    /// The same error applies to every partition.
    All(KafkaError),
    /// The error of each partition, in the order of the request.
    Each(Vec<KafkaError>),
}

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if version < BATCHED_FROM {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        };
        response.results_by_topic_v3_and_below =
            answer(cx, version, transaction).await.topic_results;
    }
    for transaction in request.transactions {
        let result = answer(cx, version, transaction).await;
        response.results_by_transaction.push(result);
    }
    response
}

async fn answer(
    cx: &RequestContext,
    version: i16,
    request: AddPartitionsToTxnTransaction,
) -> AddPartitionsToTxnResult {
    let (errors, otherwise) = match add(cx, &request).await {
        Ok(()) => (Vec::new(), KafkaError::NONE),
        Err(Refusal::All(error)) => (Vec::new(), error),
        Err(Refusal::Each(errors)) => (errors, KafkaError::OPERATION_NOT_ATTEMPTED),
    };

    let mut errors = errors.into_iter();
    let mut result = |partition_index| AddPartitionsToTxnPartitionResult {
        partition_index,
        partition_error_code: for_version(errors.next().unwrap_or(otherwise), API, version),
    };
    let topics = request.topics.into_iter();
    let topics = topics.map(|topic| AddPartitionsToTxnTopicResult {
        name: topic.name,
        results_by_partition: topic.partitions.into_iter().map(&mut result).collect(),
    });

    AddPartitionsToTxnResult {
        transactional_id: request.transactional_id,
        topic_results: topics.collect(),
    }
}

async fn add(cx: &RequestContext, request: &AddPartitionsToTxnTransaction) -> Result<(), Refusal> {
    if request.verify_only {
        return Err(Refusal::All(KafkaError::INVALID_REQUEST));
    }
    let identity = identity(request.producer_id, request.producer_epoch);
    let producer = cx.transactional_producer(API, &request.transactional_id, identity);
    let producer = producer.await.map_err(Refusal::All)?;
    let found = find_partitions(cx, &request.topics).await;
    if found.iter().any(Result::is_err) {
        let errors = found
            .iter()
            .map(|one| one.err().unwrap_or(KafkaError::OPERATION_NOT_ATTEMPTED));
        return Err(Refusal::Each(errors.collect()));
    }
    if found.is_empty() {
        return Ok(());
    }
    let partitions = found.into_iter().flatten().collect();
    let added = cx
        .broker()
        .add_partitions_to_transaction(producer, partitions)
        .await;
    cx.counted(added)
        .map_err(|failure| Refusal::All(coordinator_error(&failure)))
}

/// Looks up each partition of the request, in order.
async fn find_partitions(
    cx: &RequestContext,
    topics: &[AddPartitionsToTxnTopic],
) -> Vec<Result<TopicIdPartition, KafkaError>> {
    let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let extents = topic_lookup::allowed_extents(cx, API, names).await;
    let mut found = Vec::new();
    for topic in topics {
        let extent = extents.get(topic.name.as_str()).copied();
        let extent = extent.unwrap_or(Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION));
        let partitions = topic.partitions.iter();
        found.extend(partitions.map(|&index| extent.and_then(|extent| extent.partition(index))));
    }
    found
}
