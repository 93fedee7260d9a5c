//! CreateTopics: creates topics, or only validates the request.
//!
//! Any node serves this request. A created topic is reported as a success even if one of its partitions has no
//! leader yet, because a client would otherwise try to create the topic again.

use std::collections::{BTreeMap, BTreeSet};

use floe_access::{Operation, Resource};
use floe_broker::api::{Intent, PlannedTopic, TopicPlan};
use floe_kafka_codec::messages::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfigs, CreatableTopicResult,
    CreateTopicsRequest, CreateTopicsResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::ordering::CollectMap as _;
use floe_model::{NodeId, TopicId};
use futures::stream::{self, StreamExt as _};

use crate::configs::entries::topic_entries;
use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text, intent, repeated, topic_name};
use crate::security::permissions::denied;

/// The number of topics created concurrently, so that they can share writes to the metadata log.
const CONCURRENT: usize = 32;
/// Stands for "the broker's default".
const DEFAULT: i32 = -1;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let intent = intent(request.validate_only, request.timeout_ms);
    let names = request.topics.iter().map(|topic| topic.name.as_str());
    let allowed = &cx.may_use_topics(ApiKey::CreateTopics, names).await;

    let repeated = repeated(request.topics.iter().map(|topic| topic.name.as_str()));
    let mut answered = BTreeSet::new();
    let once = request
        .topics
        .iter()
        .filter(|topic| answered.insert(topic.name.as_str()));

    let results = once.map(|topic| {
        let is_duplicate = repeated.contains(topic.name.as_str());
        async move {
            let outcome = match allowed.check(&topic.name) {
                Err(error) => Err(denied(error)),
                Ok(()) => create(cx, topic, is_duplicate, intent).await,
            };
            result(cx, &topic.name, intent, &outcome)
        }
    });
    let results: Vec<_> = results.collect();

    CreateTopicsResponse {
        topics: stream::iter(results).buffered(CONCURRENT).collect().await,
        ..CreateTopicsResponse::default()
    }
}

async fn create(
    cx: &RequestContext,
    topic: &CreatableTopic,
    is_duplicate: bool,
    intent: Intent,
) -> Result<PlannedTopic, AdminError> {
    let audit = || {
        cx.audit("create_topic", Resource::Topic(&topic.name))
            .unless(matches!(intent, Intent::Check))
    };

    let plan = if is_duplicate {
        Err(AdminError::duplicate("the topic"))
    } else {
        plan(topic)
    };
    let mut plan = plan.inspect_err(|error| audit().failed(&error.message))?;
    raise_two_replicas(cx, &mut plan);

    let has_assignment = plan.nodes.is_some();
    let made = cx.admin().make_topic(plan, intent).await;
    made.map_err(|failure| {
        let mut error = AdminError::from(failure);
        if has_assignment && error.code == KafkaError::INVALID_REPLICATION_FACTOR {
            error.code = KafkaError::INVALID_REPLICA_ASSIGNMENT;
        }
        error
    })
}

/// Applies `topics.raise_two_replicas`. The default factor is three, unless too few nodes accept new replicas.
fn raise_two_replicas(cx: &RequestContext, plan: &mut TopicPlan) {
    let broker = cx.broker();
    let is_raised = broker.config().raises_two_replicas && plan.replication == Some(2);

    if is_raised && broker.metadata_state().nodes().count() >= 3 {
        plan.replication = None;
    }
}

fn plan(topic: &CreatableTopic) -> Result<TopicPlan, AdminError> {
    let name = topic_name(&topic.name)?;
    let nodes = if topic.assignments.is_empty() {
        None
    } else {
        Some(assigned(topic)?)
    };

    let mut configs = BTreeMap::new();
    for config in &topic.configs {
        let Some(value) = &config.value else {
            let text = format!("topic setting '{}' has no value", config.name);
            return Err(AdminError::new(KafkaError::INVALID_CONFIG, text));
        };
        configs.insert(config.name.clone(), value.clone());
    }

    Ok(TopicPlan {
        name,
        partitions: count(
            topic.num_partitions,
            KafkaError::INVALID_PARTITIONS,
            "number of partitions",
        )?,
        replication: count(
            topic.replication_factor.into(),
            KafkaError::INVALID_REPLICATION_FACTOR,
            "replication factor",
        )?,
        nodes,
        configs,
    })
}

/// Validates a requested partition count or replication factor. Returns `None` for the value -1, which selects
/// the broker's default.
fn count(given: i32, code: KafkaError, what: &str) -> Result<Option<u32>, AdminError> {
    match u32::try_from(given) {
        Ok(count) if count > 0 => Ok(Some(count)),
        Err(_) if given == DEFAULT => Ok(None),
        Ok(_) | Err(_) => {
            let text = format!("{what} is {given}, but must be at least 1, or -1 for the default");
            Err(AdminError::new(code, text))
        }
    }
}

/// The nodes of each partition, by index.
fn assigned(topic: &CreatableTopic) -> Result<Vec<Vec<NodeId>>, AdminError> {
    let counts = [topic.num_partitions, topic.replication_factor.into()];
    if counts.iter().any(|&count| count != DEFAULT) {
        return Err(AdminError::invalid(
            "with an explicit replica assignment, the number of partitions and the replication factor must be -1",
        ));
    }
    let by_index: BTreeMap<i32, &CreatableReplicaAssignment> = topic
        .assignments
        .iter()
        .map(|assignment| (assignment.partition_index, assignment))
        .collect_map();
    let dense = (0..).zip(by_index.keys()).all(|(at, &index)| at == index);
    if !dense || by_index.len() != topic.assignments.len() {
        return Err(AdminError::new(
            KafkaError::INVALID_REPLICA_ASSIGNMENT,
            "the replica assignment must list partitions 0, 1, 2 and so on, each exactly once",
        ));
    }
    by_index
        .values()
        .map(|assignment| node_ids(&assignment.broker_ids))
        .collect()
}

/// Broker ids as node ids.
pub(super) fn node_ids(broker_ids: &[i32]) -> Result<Vec<NodeId>, AdminError> {
    let ids = broker_ids.iter().map(|&id| {
        u32::try_from(id).map(NodeId).map_err(|_| {
            let text = format!("there is no node {id}");
            AdminError::new(KafkaError::INVALID_REPLICA_ASSIGNMENT, text)
        })
    });
    ids.collect()
}

fn result(
    cx: &RequestContext,
    name: &str,
    intent: Intent,
    outcome: &Result<PlannedTopic, AdminError>,
) -> CreatableTopicResult {
    let (error_code, error_message) = code_and_text(outcome);
    let base = CreatableTopicResult {
        name: name.to_owned(),
        error_code,
        error_message,
        ..CreatableTopicResult::default()
    };
    let Ok(topic) = outcome else { return base };

    let topic_id = match intent {
        Intent::CarryOut { .. } => topic.topic_id,
        Intent::Check => TopicId([0; 16]),
    };
    let made = Resource::Topic(name);
    let sees_configs = cx
        .broker()
        .sees(&cx.principal, Operation::DescribeConfigs, made);
    if !sees_configs {
        return CreatableTopicResult {
            topic_id,
            topic_config_error_code: KafkaError::TOPIC_AUTHORIZATION_FAILED,
            ..base
        };
    }

    let entries = topic_entries(cx, &topic.config);
    let configs = entries.into_iter().map(|entry| CreatableTopicConfigs {
        name: entry.name.to_owned(),
        value: entry.value,
        read_only: false,
        config_source: entry.source.code(),
        is_sensitive: false,
    });
    CreatableTopicResult {
        topic_id,
        num_partitions: i32::try_from(topic.partitions).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(topic.replication).unwrap_or(i16::MAX),
        configs: Some(configs.collect()),
        ..base
    }
}
