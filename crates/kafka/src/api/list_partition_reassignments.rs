//! ListPartitionReassignments: lists the partitions that are being reassigned.

use std::collections::BTreeMap;

use floe_broker::api::PartitionMove;
use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    ListPartitionReassignmentsTopic, OngoingPartitionReassignment, OngoingTopicReassignment,
};
use floe_model::NodeId;

use crate::context::RequestContext;
use crate::errors::admin::AdminError;
use crate::lookup::endpoints::kafka_id;
use crate::security::permissions::denied;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let may = cx.may_use(ApiKey::ListPartitionReassignments).await;
    let moves = match may {
        Ok(()) => cx.broker().moves().await.map_err(AdminError::from),
        Err(error) => Err(denied(error)),
    };
    let moves = match moves {
        Ok(moves) => moves,
        Err(AdminError { code, message }) => {
            return ListPartitionReassignmentsResponse {
                error_code: code,
                error_message: Some(message),
                ..ListPartitionReassignmentsResponse::default()
            };
        }
    };

    let mut topics: BTreeMap<String, Vec<OngoingPartitionReassignment>> = BTreeMap::new();
    for one in moves {
        let partition_index = i32::try_from(one.partition.0).unwrap_or(i32::MAX);
        let asked = request.topics.as_ref();
        if asked.is_none_or(|topics| names(topics, one.topic.as_str(), partition_index)) {
            let found = topics.entry(one.topic.to_string()).or_default();
            found.push(ongoing(&one, partition_index));
        }
    }

    let topics = topics.into_iter();
    ListPartitionReassignmentsResponse {
        topics: topics
            .map(|(name, partitions)| OngoingTopicReassignment { name, partitions })
            .collect(),
        ..ListPartitionReassignmentsResponse::default()
    }
}

fn names(topics: &[ListPartitionReassignmentsTopic], name: &str, partition: i32) -> bool {
    let mut named = topics.iter().filter(|topic| topic.name == name);
    named.any(|topic| topic.partition_indexes.contains(&partition))
}

fn ongoing(one: &PartitionMove, partition_index: i32) -> OngoingPartitionReassignment {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|&node| kafka_id(node)).collect();
    OngoingPartitionReassignment {
        partition_index,
        replicas: ids(&one.replicas),
        adding_replicas: ids(&one.adding),
        removing_replicas: ids(&one.removing),
    }
}
