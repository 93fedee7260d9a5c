//! DescribeQuorum: describes the metadata Raft group, which Kafka's tools address as a topic with
//! one partition.

use floe_broker::api::{MetadataGroup, MetadataReplica};
use floe_kafka_codec::messages::{
    DescribeQuorumPartitionResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    DescribeQuorumTopicResponse, QuorumReplicaState,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::LogIndex;

use crate::context::RequestContext;
use crate::errors::admin::AdminError;
use crate::lookup::endpoints::kafka_id;
use crate::security::permissions::denied;

const METADATA_TOPIC: &str = "__cluster_metadata";

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    if let Err(error) = cx.may_use(ApiKey::DescribeQuorum).await {
        return refused(denied(error));
    }

    let group = match &request.topics[..] {
        [topic] if topic.topic_name == METADATA_TOPIC => cx.broker().metadata_group().await,
        _ => {
            let text = format!("only {METADATA_TOPIC} has a quorum to describe");
            return refused(AdminError::new(
                KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
                text,
            ));
        }
    };

    match group {
        Ok(group) => DescribeQuorumResponse {
            topics: vec![DescribeQuorumTopicResponse {
                topic_name: METADATA_TOPIC.to_owned(),
                partitions: vec![described(&group)],
            }],
            ..DescribeQuorumResponse::default()
        },
        Err(failure) => refused(failure.into()),
    }
}

fn refused(error: AdminError) -> DescribeQuorumResponse {
    DescribeQuorumResponse {
        error_code: error.code,
        error_message: Some(error.message),
        ..DescribeQuorumResponse::default()
    }
}

/// Describes the quorum. Raft log indexes are reported as offsets.
fn described(group: &MetadataGroup) -> DescribeQuorumPartitionResponse {
    let states = |votes| {
        let replicas = group.replicas.iter();
        let replicas = replicas.filter(|replica| replica.votes == votes);
        replicas.map(state).collect()
    };
    DescribeQuorumPartitionResponse {
        leader_id: kafka_id(group.leader),
        leader_epoch: group.epoch.0,
        high_watermark: offset(group.committed_end),
        current_voters: states(true),
        observers: states(false),
        ..DescribeQuorumPartitionResponse::default()
    }
}

/// Describes one replica of the metadata quorum. Floe does not track when a replica last fetched or last caught
/// up, so both times are reported as unknown.
fn state(replica: &MetadataReplica) -> QuorumReplicaState {
    QuorumReplicaState {
        replica_id: kafka_id(replica.node_id),
        replica_directory_id: replica.node_uuid,
        log_end_offset: replica.log_end.map_or(-1, offset),
        ..QuorumReplicaState::default()
    }
}

fn offset(index: LogIndex) -> i64 {
    i64::try_from(index.0).unwrap_or(i64::MAX)
}
