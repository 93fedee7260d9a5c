//! AlterPartitionReassignments: starts or cancels the reassignment of partitions. It responds once
//! the reassignment is recorded; ListPartitionReassignments reports the progress.

use std::time::Duration;

use floe_access::Resource;
use floe_kafka_codec::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{PartitionIndex, TopicName};
use futures::stream::{self, StreamExt as _};

use super::create_topics::node_ids;
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text, partition_index, topic_name};
use crate::security::permissions::denied;

/// The number of partitions processed concurrently. Each waits for the controller, so they overlap their waits, but one
/// request cannot flood it.
const CONCURRENT: usize = 64;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    if let Err(error) = cx.may_use(ApiKey::AlterPartitionReassignments).await {
        let AdminError { code, message } = denied(error);
        return AlterPartitionReassignmentsResponse {
            error_code: code,
            error_message: Some(message),
            ..AlterPartitionReassignmentsResponse::default()
        };
    }

    let limit = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let may_change_count = request.allow_replication_factor_change;

    let mut responses = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let name = topic.name.as_str();
        let moves = topic.partitions.into_iter().map(|partition| async move {
            let partition_index = partition.partition_index;
            let outcome = reassign(cx, name, partition, may_change_count, limit).await;
            let (error_code, error_message) = code_and_text(&outcome);
            ReassignablePartitionResponse {
                partition_index,
                error_code,
                error_message,
            }
        });
        let moves: Vec<_> = moves.collect();
        responses.push(ReassignableTopicResponse {
            partitions: stream::iter(moves).buffered(CONCURRENT).collect().await,
            name: topic.name,
        });
    }

    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_change_count,
        responses,
        ..AlterPartitionReassignmentsResponse::default()
    }
}

async fn reassign(
    cx: &RequestContext,
    topic: &str,
    wanted: ReassignablePartition,
    may_change_count: bool,
    limit: Duration,
) -> Result<(), AdminError> {
    let invalid =
        |error: &AdminError| cx.audit_refusal("reassign_replicas", Resource::Topic(topic), error);

    let topic = topic_name(topic).inspect_err(invalid)?;
    let index = partition_index(wanted.partition_index).inspect_err(invalid)?;
    let nodes = wanted.replicas.map(|ids| node_ids(&ids)).transpose();
    let nodes = nodes.inspect_err(invalid)?;

    if let Some(nodes) = nodes.as_ref().filter(|_| !may_change_count) {
        check_count(cx, &topic, index, nodes.len()).inspect_err(invalid)?;
    }

    match cx.admin().move_replicas(&topic, index, nodes, limit).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(AdminError::new(
            KafkaError::NO_REASSIGNMENT_IN_PROGRESS,
            "the partition has no reassignment in progress",
        )),
        Err(failure) => Err(refused(AdminError::from(failure))),
    }
}

/// Rejects a reassignment to `count` replicas if that would change the partition's replication factor. If the
/// partition is already being reassigned, its replication factor is the number of its target replicas.
fn check_count(
    cx: &RequestContext,
    topic: &TopicName,
    index: PartitionIndex,
    count: usize,
) -> Result<(), AdminError> {
    let found = cx.broker().partition_of(topic, index);
    match found.map(|partition| partition.replicas.len()) {
        Some(now) if now != count => {
            let text = format!(
                "the reassignment would change the replication factor from {now} to {count}"
            );
            Err(AdminError::new(
                KafkaError::INVALID_REPLICATION_FACTOR,
                text,
            ))
        }
        // Accept a partition that this node does not know. The controller has newer metadata, and decides
        // whether the partition exists.
        Some(_) | None => Ok(()),
    }
}

/// Maps errors about the requested replicas to `INVALID_REPLICA_ASSIGNMENT`, which is this API's only code for
/// such errors.
fn refused(error: AdminError) -> AdminError {
    let code = match error.code {
        KafkaError::INVALID_REPLICATION_FACTOR | KafkaError::INVALID_CONFIG => {
            KafkaError::INVALID_REPLICA_ASSIGNMENT
        }
        code => code,
    };
    AdminError { code, ..error }
}
