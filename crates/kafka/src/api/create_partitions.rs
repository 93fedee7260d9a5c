//! CreatePartitions: adds partitions to topics. Partitions cannot be removed.

use std::collections::BTreeMap;

use floe_access::Resource;
use floe_broker::api::Intent;
use floe_kafka_codec::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use super::create_topics::node_ids;
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text, intent, topic_name};
use crate::security::permissions::denied;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let intent = intent(request.validate_only, request.timeout_ms);
    let names = request.topics.iter().map(|topic| topic.name.as_str());
    let allowed = cx.may_use_topics(ApiKey::CreatePartitions, names).await;

    let mut named = BTreeMap::new();
    for topic in &request.topics {
        *named.entry(topic.name.as_str()).or_insert(0) += 1;
    }

    let mut results = Vec::with_capacity(named.len());
    for topic in &request.topics {
        let may = allowed.check(&topic.name).map_err(denied);
        let outcome = match named.remove(topic.name.as_str()) {
            Some(_) if may.is_err() => may,
            Some(mentions) => add(cx, topic, mentions > 1, intent).await,
            // The request repeats this topic name, and the result was already added for its first occurrence.
            None => continue,
        };
        let (error_code, error_message) = code_and_text(&outcome);
        results.push(CreatePartitionsTopicResult {
            name: topic.name.clone(),
            error_code,
            error_message,
        });
    }

    CreatePartitionsResponse {
        results,
        ..CreatePartitionsResponse::default()
    }
}

async fn add(
    cx: &RequestContext,
    topic: &CreatePartitionsTopic,
    is_duplicate: bool,
    intent: Intent,
) -> Result<(), AdminError> {
    let refused = |error: &AdminError| {
        cx.audit("alter_topic", Resource::Topic(&topic.name))
            .with("partitions", topic.count)
            .unless(matches!(intent, Intent::Check))
            .failed(&error.message);
    };

    if is_duplicate {
        return Err(AdminError::duplicate("the topic")).inspect_err(refused);
    }

    let name = topic_name(&topic.name).inspect_err(refused)?;
    let count = u32::try_from(topic.count).map_err(|_| {
        let text = format!(
            "the partition count is {}, but must be at least 1",
            topic.count
        );
        AdminError::new(KafkaError::INVALID_PARTITIONS, text)
    });
    let count = count.inspect_err(refused)?;
    let nodes = match &topic.assignments {
        None => None,
        Some(assignments) => {
            let nodes = assignments.iter().map(|one| node_ids(&one.broker_ids));
            Some(nodes.collect::<Result<Vec<_>, _>>().inspect_err(refused)?)
        }
    };

    let has_assignment = nodes.is_some();
    let added = cx.admin().add_partitions(&name, count, nodes, intent).await;
    added.map_err(|failure| {
        let mut error = AdminError::from(failure);
        if has_assignment && error.code == KafkaError::INVALID_REPLICATION_FACTOR {
            error.code = KafkaError::INVALID_REPLICA_ASSIGNMENT;
        }
        error
    })
}
