//! ElectLeaders: transfers leadership to the preferred leaders. Floe does not support unclean
//! elections, which could lose acknowledged records.

use std::time::Duration;

use floe_access::Resource;
use floe_kafka_codec::messages::{
    ElectLeadersPartitionResult, ElectLeadersRequest, ElectLeadersResponse, ElectLeadersTopic,
    ElectLeadersTopicResult,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{NodeId, PartitionIndex, TopicName};
use futures::stream::{self, StreamExt as _};

use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text, partition_index, topic_name};
use crate::security::permissions::denied;

/// The number of concurrent elections. Each briefly interrupts writes, so a request does not start all of them at once.
const CONCURRENT: usize = 64;
/// Kafka's codes for the election types. Version 0 of the request always asks for a preferred leader election.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// The bounds on the timeout of a whole request. A client may send 0, which must still leave time for a transfer.
const LIMIT_MIN: Duration = Duration::from_secs(1);
/// A request must not hold its connection for as long as a client likes.
const LIMIT_MAX: Duration = Duration::from_secs(120);

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    if let Err(error_code) = cx.may_use(ApiKey::ElectLeaders).await {
        return refused(request, error_code);
    }
    let kind = request.election_type;
    if !matches!(kind, PREFERRED | UNCLEAN) {
        return ElectLeadersResponse {
            error_code: KafkaError::INVALID_REQUEST,
            ..ElectLeadersResponse::default()
        };
    }

    let names_all = request.topic_partitions.is_none();
    let topics = request.topic_partitions.unwrap_or_else(|| all(cx));
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let limit = Duration::from_millis(timeout_ms).clamp(LIMIT_MIN, LIMIT_MAX);
    let end = cx.env().clock.now() + limit;

    let mut results = Vec::with_capacity(topics.len());
    for topic in topics {
        let name = topic.topic.as_str();
        let elections = topic.partitions.iter().map(|&index| async move {
            let left = end.saturating_sub(cx.env().clock.now());
            let elected = tokio::time::timeout(left, elect(cx, name, index, kind)).await;
            let timed_out = |_| {
                let text = "the request timed out; the election may still complete";
                Err(AdminError::new(KafkaError::REQUEST_TIMED_OUT, text))
            };
            (index, elected.unwrap_or_else(timed_out))
        });
        let elections: Vec<_> = elections.collect();
        let outcomes = stream::iter(elections).buffered(CONCURRENT);

        // If the request is for all partitions, the response lists only the partitions that needed an election.
        let reported = outcomes.filter(|(_, outcome)| {
            let needless =
                matches!(outcome, Err(error) if error.code == KafkaError::ELECTION_NOT_NEEDED);
            std::future::ready(!(names_all && needless))
        });
        let partition_result: Vec<_> = reported.map(result).collect().await;
        if !partition_result.is_empty() {
            results.push(ElectLeadersTopicResult {
                topic: topic.topic,
                partition_result,
            });
        }
    }

    ElectLeadersResponse {
        replica_election_results: results,
        ..ElectLeadersResponse::default()
    }
}

/// Rejects the whole request. Version 0 of the response has no top-level error field, so the error code is also
/// set on each partition.
fn refused(request: ElectLeadersRequest, error_code: KafkaError) -> ElectLeadersResponse {
    let topics = request.topic_partitions.into_iter().flatten();
    let results = topics.map(|topic| ElectLeadersTopicResult {
        topic: topic.topic,
        partition_result: topic
            .partitions
            .into_iter()
            .map(|index| result((index, Err(denied(error_code)))))
            .collect(),
    });
    ElectLeadersResponse {
        error_code,
        replica_election_results: results.collect(),
        ..ElectLeadersResponse::default()
    }
}

fn all(cx: &RequestContext) -> Vec<ElectLeadersTopic> {
    let topics = cx.broker().all_topics();
    let topics = topics.iter().map(|topic| ElectLeadersTopic {
        topic: topic.name.to_string(),
        partitions: (0..).zip(&topic.partitions).map(|(at, _)| at).collect(),
    });
    topics.collect()
}

/// Validates an election. Returns the topic, the partition and its preferred leader.
async fn check(
    cx: &RequestContext,
    topic: &str,
    index: i32,
    kind: i8,
) -> Result<(TopicName, PartitionIndex, NodeId), AdminError> {
    let topic = topic_name(topic)?;
    let partition = partition_index(index)?;
    cx.broker().known_topic(&topic).await?;

    let Some((preferred, is_alive)) = cx.broker().preferred_leader(&topic, partition) else {
        let text = format!("there is no partition {index}");
        return Err(AdminError::new(
            KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
            text,
        ));
    };

    if kind == UNCLEAN {
        return Err(refuse_unclean(cx, &topic, partition));
    }
    if !is_alive {
        let text = format!("the preferred leader, node {preferred}, is unreachable");
        return Err(AdminError::new(
            KafkaError::PREFERRED_LEADER_NOT_AVAILABLE,
            text,
        ));
    }

    Ok((topic, partition, preferred))
}

async fn elect(cx: &RequestContext, topic: &str, index: i32, kind: i8) -> Result<(), AdminError> {
    let refused = |error: &AdminError| {
        cx.audit("elect_leaders", Resource::Topic(topic))
            .with("partition", index)
            .unless(error.code == KafkaError::ELECTION_NOT_NEEDED)
            .failed(&error.message);
    };
    let (topic, partition, preferred) = check(cx, topic, index, kind).await.inspect_err(refused)?;
    match cx.admin().prefer_leader(&topic, partition).await? {
        None => Err(AdminError::new(
            KafkaError::ELECTION_NOT_NEEDED,
            format!("node {preferred} is already the leader"),
        )),
        Some(leader) if leader == preferred => Ok(()),
        Some(leader) => Err(AdminError::new(
            KafkaError::PREFERRED_LEADER_NOT_AVAILABLE,
            format!("node {leader} is still the leader; node {preferred} could not take over"),
        )),
    }
}

fn refuse_unclean(cx: &RequestContext, topic: &TopicName, partition: PartitionIndex) -> AdminError {
    let leader = cx.broker().partition_of(topic, partition).and_then(|one| {
        one.leader
            .filter(|leader| one.alive_replicas.contains(leader))
    });
    match leader {
        Some(leader) => AdminError::new(
            KafkaError::ELECTION_NOT_NEEDED,
            format!("node {leader} is the leader"),
        ),
        None => AdminError::new(
            KafkaError::ELIGIBLE_LEADERS_NOT_AVAILABLE,
            "a majority of the replicas is needed; a replica that may lack acknowledged records \
             is never elected; if the other disks are lost, run floe cluster recover",
        ),
    }
}

fn result((partition_id, outcome): (i32, Result<(), AdminError>)) -> ElectLeadersPartitionResult {
    let (error_code, error_message) = code_and_text(&outcome);
    ElectLeadersPartitionResult {
        partition_id,
        error_code,
        error_message,
    }
}
