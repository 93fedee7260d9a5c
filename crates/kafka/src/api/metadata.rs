//! Metadata: describes the nodes, and topics with their partitions and leaders. It creates missing
//! topics if both the client and the node's configuration allow that.
//!
//! The response briefly waits for new partitions to elect a leader. A partition whose leader is
//! unknown or unreachable gets LEADER_NOT_AVAILABLE, leader -1 and the last known epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_broker::api::{Error, PartitionInfo, TopicInfo, TopicsRequest};
use floe_kafka_codec::messages::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{NodeId, TopicId, TopicName};

use crate::context::RequestContext;
use crate::errors::{RequestFamily, kafka_error};
use crate::lookup::endpoints::{Endpoints, kafka_id};
use crate::offsets_topic;
use crate::security::authorized_operations;
use crate::security::permissions::AllowedTopics;

/// How long a response waits for new partitions to elect their first leader. That normally takes one election. The
/// limit is short, because later responses on the connection wait too.
const LEADERS_LIMIT: Duration = Duration::from_secs(1);
/// The id that stands for none.
const NO_TOPIC: TopicId = TopicId([0; 16]);

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: MetadataRequest,
) -> MetadataResponse {
    let endpoints = cx.endpoints();
    let with_operations = request.include_topic_authorized_operations;
    let wants_all = match &request.topics {
        None => true,
        Some(topics) => version == 0 && topics.is_empty(),
    };

    let mut topics = if wants_all {
        cx.broker().first_leaders(None, LEADERS_LIMIT).await;
        let infos = cx.broker().led_topics().await;
        let seen = infos
            .iter()
            .filter(|info| cx.sees_topic(info.name.as_str()));
        seen.map(|info| found(info, &endpoints)).collect()
    } else {
        named(cx, version, &request, &endpoints).await
    };

    for topic in &mut topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let operations = authorized_operations::on_topic(cx, name, with_operations);
        topic.topic_authorized_operations = operations;
    }

    let cluster_operations = request.include_cluster_authorized_operations;
    let with_failed = !(wants_all || topics.is_empty() || cx.is_java());
    MetadataResponse {
        brokers: brokers(&endpoints, with_failed),
        cluster_id: cx.broker().cluster_id().map(|id| id.to_string()),
        controller_id: controller(cx, &endpoints),
        topics,
        cluster_authorized_operations: authorized_operations::on_cluster(cx, cluster_operations),
        ..MetadataResponse::default()
    }
}

/// Lists the live nodes, and for producers and consumers also the recently failed ones. If a group's coordinator
/// disappears from this list before librdkafka has found the next one, its `send_offsets_to_transaction` blocks
/// indefinitely. Admin clients name no topic when they ask for the nodes, and they send requests to every listed node.
/// Java's share consumer ignores a partition's new leader for as long as the unreachable old one is listed.
fn brokers(endpoints: &Endpoints, with_failed: bool) -> Vec<MetadataResponseBroker> {
    let failed = endpoints.recently_failed().iter().filter(|_| with_failed);
    let brokers = endpoints.all().iter().chain(failed);
    let broker = |node: &floe_kafka_codec::messages::NodeEndpoint| MetadataResponseBroker {
        node_id: node.node_id,
        host: node.host.clone(),
        port: node.port,
        rack: node.rack.clone(),
    };
    brokers.map(broker).collect()
}

/// Returns the node to report as the controller. Any node accepts admin requests, so if clients
/// cannot reach the real controller, another node is reported.
pub(super) fn controller(cx: &RequestContext, endpoints: &Endpoints) -> i32 {
    let controller = cx.broker().controller();
    let reachable = controller.and_then(|node| endpoints.get(node));
    reachable
        .or_else(|| endpoints.all().first())
        .map_or(-1, |endpoint| endpoint.node_id)
}

async fn named(
    cx: &RequestContext,
    version: i16,
    request: &MetadataRequest,
    endpoints: &Endpoints,
) -> Vec<MetadataResponseTopic> {
    // Before version 4, a client cannot opt out of automatic topic creation.
    let auto_create = version < 4 || request.allow_auto_topic_creation;
    let allowed = allowed_topics(cx, request).await;
    let is_allowed = |one: &&MetadataRequestTopic| allowed.refusal(one).is_none();
    let wanted = || request.topics.iter().flatten();
    let known = wanted()
        .filter(is_allowed)
        .filter_map(|one| match &one.name {
            Some(name) if one.topic_id == NO_TOPIC => {
                cx.broker().topic_id_named(&TopicName::new(name).ok()?)
            }
            Some(_) | None => Some(one.topic_id),
        });
    let known: Vec<TopicId> = known.collect();
    cx.broker().first_leaders(Some(&known), LEADERS_LIMIT).await;
    let confirmed = confirm_missing(cx, wanted().filter(is_allowed).collect()).await;
    let mut topics = Vec::new();
    let mut seen = BTreeSet::new();
    for wanted in wanted() {
        // An id takes precedence, so other names do not make it another topic.
        let name = wanted.name.as_ref().filter(|_| wanted.topic_id == NO_TOPIC);
        if !seen.insert((name, wanted.topic_id)) {
            continue;
        }

        if let Some(error_code) = allowed.refusal(wanted) {
            topics.push(MetadataResponseTopic {
                error_code,
                // A denied client that asked by id must not learn the topic's name.
                name: wanted.name.clone().filter(|_| wanted.topic_id == NO_TOPIC),
                topic_id: wanted.topic_id,
                ..MetadataResponseTopic::default()
            });
            continue;
        }
        topics.push(match &wanted.name {
            // The Java client sends an empty name along with an id.
            Some(name) if wanted.topic_id == NO_TOPIC => {
                by_name(cx, name, auto_create, confirmed, endpoints).await
            }
            Some(_) | None => by_id(cx, wanted, endpoints),
        });
    }

    // This comes last, because each creation above takes time in which other names can change.
    for topic in topics.iter_mut().filter(|topic| is_returning(cx, topic)) {
        topic.error_code = KafkaError::LEADER_NOT_AVAILABLE;
    }
    topics
}

/// Whether a topic that would be reported as missing is being restored, or has just been created again.
///
/// The latter matters only for librdkafka, whose other connections may already have seen the new topic. It would take
/// this response for the deletion of that one, and refuse all records until its periodic refresh (ADR 68).
fn is_returning(cx: &RequestContext, topic: &MetadataResponseTopic) -> bool {
    // A creation fails with the second error if a restore has reserved the name just before it.
    let is_missing = matches!(
        topic.error_code,
        KafkaError::UNKNOWN_TOPIC_OR_PARTITION | KafkaError::TOPIC_ALREADY_EXISTS
    );
    let name = topic.name.as_deref().filter(|_| is_missing);
    let Some(name) = name.and_then(|name| TopicName::new(name).ok()) else {
        return false;
    };

    let state = cx.broker().metadata_state();
    match state.topic_named(&name) {
        Some(created) => cx.is_librdkafka() && state.base_term(&created.topic_id).0 > 0,
        None => state.restores().running_named(&name).is_some(),
    }
}

/// Brings the local metadata up to date if it lacks a named topic. One request to the controller serves all names.
async fn confirm_missing(
    cx: &RequestContext,
    wanted: Vec<&MetadataRequestTopic>,
) -> Result<(), KafkaError> {
    let missing: Vec<_> = wanted
        .into_iter()
        .filter(|one| one.topic_id == NO_TOPIC)
        .filter_map(|one| TopicName::new(one.name.as_deref()?).ok())
        .filter(|name| match name.as_str() {
            offsets_topic::NAME => offsets_topic::info(cx).is_none(),
            _ => cx.broker().topic_id_named(name).is_none(),
        })
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let request = TopicsRequest {
        names: Some(missing),
        auto_create: false,
    };
    let answer = cx.broker().topics(request).await;
    answer.map(drop).map_err(|failure| topic_error(&failure))
}

/// The error for a topic that could not be looked up or created. Clients retry after `LEADER_NOT_AVAILABLE`.
fn topic_error(failure: &Error) -> KafkaError {
    match failure.is_retriable() {
        true => KafkaError::LEADER_NOT_AVAILABLE,
        false => kafka_error(failure, RequestFamily::Admin),
    }
}

/// The authorization result for the requested topics.
struct KnownTopics {
    allowed: AllowedTopics,
    names: BTreeMap<TopicId, String>,
}

impl KnownTopics {
    fn refusal(&self, wanted: &MetadataRequestTopic) -> Option<KafkaError> {
        let by_id = self.names.get(&wanted.topic_id).map(String::as_str);
        let name = match wanted.topic_id == NO_TOPIC {
            true => wanted.name.as_deref(),
            false => by_id,
        };
        self.allowed.check(name?).err()
    }
}

async fn allowed_topics(cx: &RequestContext, request: &MetadataRequest) -> KnownTopics {
    let wanted = request.topics.iter().flatten();
    let (mut names, mut ids) = (Vec::new(), BTreeMap::new());
    if !cx.is_open() {
        let state = cx.broker().metadata_state();
        for one in wanted {
            match (&one.name, state.topic(&one.topic_id)) {
                _ if one.topic_id == offsets_topic::ID => {
                    ids.insert(one.topic_id, offsets_topic::NAME.to_owned());
                }
                (_, Some(topic)) => drop(ids.insert(one.topic_id, topic.name.to_string())),
                (Some(name), None) if one.topic_id == NO_TOPIC => names.push(name.as_str()),
                (Some(_) | None, None) => {}
            }
        }
    }
    let all = names.into_iter().chain(ids.values().map(String::as_str));
    let allowed = cx.may_use_topics(ApiKey::Metadata, all).await;
    KnownTopics {
        allowed,
        names: ids,
    }
}

async fn by_name(
    cx: &RequestContext,
    name: &str,
    auto_create: bool,
    confirmed: Result<(), KafkaError>,
    endpoints: &Endpoints,
) -> MetadataResponseTopic {
    let failed = |error_code| MetadataResponseTopic {
        error_code,
        name: Some(name.to_owned()),
        ..MetadataResponseTopic::default()
    };
    let Ok(topic) = TopicName::new(name) else {
        return failed(KafkaError::INVALID_TOPIC_EXCEPTION);
    };

    let known = match name {
        offsets_topic::NAME => offsets_topic::info(cx),
        _ => cx.broker().topic_named(&topic),
    };
    if let Some(info) = known {
        return found(&info, endpoints);
    }

    if let Err(error) = confirmed {
        return failed(error);
    }
    cx.shared.missing_topics.note(cx, &topic);
    if auto_create && cx.broker().config().creates_topics_for_kafka() {
        if let Err(error) = cx.may_create_topic(name).await {
            return failed(error);
        }
        // As in Kafka, the response that triggers the creation still reports the topic as missing, and the
        // client retries. Tools that delete a topic rely on this behaviour when they check whether the topic is
        // gone.
        if let Err(failure) = cx.admin().create_for_kafka(&topic).await {
            return failed(topic_error(&failure));
        }
    }

    failed(KafkaError::UNKNOWN_TOPIC_OR_PARTITION)
}

fn by_id(
    cx: &RequestContext,
    wanted: &MetadataRequestTopic,
    endpoints: &Endpoints,
) -> MetadataResponseTopic {
    let failed = |error_code| MetadataResponseTopic {
        error_code,
        name: None,
        topic_id: wanted.topic_id,
        ..MetadataResponseTopic::default()
    };
    if wanted.topic_id == NO_TOPIC {
        return failed(KafkaError::INVALID_REQUEST);
    }
    let known = match wanted.topic_id {
        offsets_topic::ID => offsets_topic::info(cx),
        id => cx.broker().topic_with_id(&id),
    };
    match known {
        Some(info) => found(&info, endpoints),
        None => failed(KafkaError::UNKNOWN_TOPIC_ID),
    }
}

fn found(info: &TopicInfo, endpoints: &Endpoints) -> MetadataResponseTopic {
    let partitions = info.partitions.iter();
    MetadataResponseTopic {
        error_code: KafkaError::NONE,
        name: Some(info.name.as_str().to_owned()),
        topic_id: info.topic_id,
        is_internal: info.topic_id == offsets_topic::ID,
        partitions: partitions.map(|one| partition(one, endpoints)).collect(),
        ..MetadataResponseTopic::default()
    }
}

pub(super) fn partition(info: &PartitionInfo, endpoints: &Endpoints) -> MetadataResponsePartition {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|&node| kafka_id(node)).collect();
    // A replica that is being copied to a live node is not in sync, but it is not offline either.
    let offline = info
        .replicas
        .iter()
        .filter(|&&node| !endpoints.is_alive(node));

    let leader = info.leader.filter(|&leader| endpoints.is_alive(leader));
    let (error_code, leader_id) = match leader {
        None => (KafkaError::LEADER_NOT_AVAILABLE, -1),
        Some(leader) => match endpoints.get(leader) {
            Some(endpoint) => (KafkaError::NONE, endpoint.node_id),
            None => (KafkaError::LISTENER_NOT_FOUND, -1),
        },
    };

    MetadataResponsePartition {
        error_code,
        partition_index: i32::try_from(info.partition.0).unwrap_or(i32::MAX),
        leader_id,
        leader_epoch: info.leader_epoch.0,
        replica_nodes: ids(&info.replicas),
        isr_nodes: ids(&info.alive_replicas),
        offline_replicas: offline.map(|&node| kafka_id(node)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use floe_broker::api::KnownNode;
    use floe_model::{LeaderEpoch, PartitionIndex};

    use super::*;

    #[test]
    fn a_replica_on_its_way_to_a_live_node_is_not_in_sync_and_not_offline() {
        let node = |id, is_alive| KnownNode {
            node_id: NodeId(id),
            advertised: Some(format!("n{id}:9092")),
            rack: None,
            is_alive,
            unreachable_for: Duration::ZERO,
        };
        let info = PartitionInfo {
            partition: PartitionIndex(0),
            leader: Some(NodeId(1)),
            leader_epoch: LeaderEpoch(1),
            replicas: vec![NodeId(1), NodeId(2), NodeId(3)],
            alive_replicas: vec![NodeId(1)],
            log_start_offset: None,
            high_watermark: None,
        };
        let endpoints = Endpoints::of(&[node(1, true), node(2, true), node(3, false)]);
        let found = partition(&info, &endpoints);
        assert_eq!(
            (found.isr_nodes, found.offline_replicas),
            (vec![1], vec![3])
        );
    }
}
