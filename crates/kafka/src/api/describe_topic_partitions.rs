//! DescribeTopicPartitions: describes topics and their partitions in pages, sorted by name.

use std::collections::BTreeSet;

use floe_broker::api::TopicInfo;
use floe_kafka_codec::messages::{
    DescribeTopicPartitionsCursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
    MetadataResponsePartition,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::TopicName;

use crate::context::RequestContext;
use crate::lookup::endpoints::Endpoints;
use crate::offsets_topic;
use crate::security::authorized_operations;

/// The maximum number of partitions per page, regardless of the limit in the request. This is the default of Kafka's
/// `max.request.partition.size.limit`.
const PAGE_MAX: usize = 2000;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    if has_invalid_cursor(&request) {
        return refuse(request);
    }

    let endpoints = cx.endpoints();
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let mut page = PagedResponse {
        remaining: limit.clamp(1, PAGE_MAX),
        topics: Vec::new(),
        next: None,
    };

    let (from_topic, from_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index),
        None => ("", 0),
    };
    let names: BTreeSet<String> = if request.topics.is_empty() {
        let all = cx.broker().topic_names();
        let seen = all.iter().filter(|name| cx.sees_topic(name.as_str()));
        seen.map(TopicName::to_string).collect()
    } else {
        request.topics.into_iter().map(|topic| topic.name).collect()
    };
    let named = names.iter().map(String::as_str);
    let allowed = cx
        .may_use_topics(ApiKey::DescribeTopicPartitions, named)
        .await;

    for name in names.range(from_topic.to_owned()..) {
        let skip = if name == from_topic {
            from_partition
        } else {
            0
        };
        let skip = usize::try_from(skip).unwrap_or(0);
        let found = match allowed.check(name) {
            Ok(()) => describe(cx, name).await,
            Err(error) => Err(error),
        };
        let operations = authorized_operations::on_topic(cx, name, true);
        if !page.add(name, found, operations, skip, &endpoints) {
            break;
        }
    }

    DescribeTopicPartitionsResponse {
        topics: page.topics,
        next_cursor: page.next,
        ..DescribeTopicPartitionsResponse::default()
    }
}

/// Whether no earlier page can have returned the cursor. An empty page would look like the end of the listing.
fn has_invalid_cursor(request: &DescribeTopicPartitionsRequest) -> bool {
    request.cursor.as_ref().is_some_and(|cursor| {
        let topics = &request.topics;
        let is_listed = topics.is_empty() || topics.iter().any(|one| one.name == cursor.topic_name);
        !is_listed || cursor.partition_index < 0
    })
}

fn refuse(request: DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let names: BTreeSet<String> = request.topics.into_iter().map(|topic| topic.name).collect();
    let refused = |name| DescribeTopicPartitionsResponseTopic {
        error_code: KafkaError::INVALID_REQUEST,
        name: Some(name),
        ..DescribeTopicPartitionsResponseTopic::default()
    };
    DescribeTopicPartitionsResponse {
        topics: names.into_iter().map(refused).collect(),
        ..DescribeTopicPartitionsResponse::default()
    }
}

async fn describe(cx: &RequestContext, name: &str) -> Result<TopicInfo, KafkaError> {
    if name == offsets_topic::NAME {
        return offsets_topic::info(cx).ok_or(KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
    }
    let name = TopicName::new(name).map_err(|_| KafkaError::INVALID_TOPIC_EXCEPTION)?;
    // A topic that this node does not know may have just been created, so ask the controller.
    if cx.broker().topic_id_named(&name).is_none() {
        let found = cx.broker().known_topic(&name).await;
        found.map_err(|failure| {
            crate::errors::kafka_error(&failure, crate::errors::RequestFamily::Admin)
        })?;
    }
    let found = cx.broker().topic_named(&name);
    found.ok_or(KafkaError::UNKNOWN_TOPIC_OR_PARTITION)
}

/// The response that is being filled, up to the request's limit on partitions.
struct PagedResponse {
    /// Partitions that still fit.
    remaining: usize,
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    /// The topic and partition at which the next page begins. Set once the current page is full.
    next: Option<DescribeTopicPartitionsCursor>,
}

impl PagedResponse {
    /// Adds as many partitions of a topic as fit on the page, skipping the topic's first `skip` partitions.
    /// Returns whether all the remaining partitions fit.
    fn add(
        &mut self,
        name: &str,
        found: Result<TopicInfo, KafkaError>,
        operations: i32,
        skip: usize,
        endpoints: &Endpoints,
    ) -> bool {
        let info = match found {
            Ok(info) => info,
            Err(error_code) => {
                self.topics.push(DescribeTopicPartitionsResponseTopic {
                    error_code,
                    name: Some(name.to_owned()),
                    ..DescribeTopicPartitionsResponseTopic::default()
                });
                return true;
            }
        };

        let left = info.partitions.get(skip..).unwrap_or_default();
        if self.remaining == 0 && !left.is_empty() {
            self.end_before(name, skip);
            return false;
        }

        let here = &left[..left.len().min(self.remaining)];
        let partitions = here
            .iter()
            .map(|one| partition(super::metadata::partition(one, endpoints)));
        self.topics.push(DescribeTopicPartitionsResponseTopic {
            error_code: KafkaError::NONE,
            name: Some(name.to_owned()),
            topic_id: info.topic_id,
            is_internal: info.topic_id == offsets_topic::ID,
            partitions: partitions.collect(),
            topic_authorized_operations: operations,
        });

        self.remaining -= here.len();
        let is_whole = here.len() == left.len();
        if !is_whole {
            self.end_before(name, skip + here.len());
        }
        is_whole
    }

    fn end_before(&mut self, name: &str, partition: usize) {
        self.next = Some(DescribeTopicPartitionsCursor {
            topic_name: name.to_owned(),
            partition_index: i32::try_from(partition).unwrap_or(i32::MAX),
        });
    }
}

fn partition(known: MetadataResponsePartition) -> DescribeTopicPartitionsResponsePartition {
    DescribeTopicPartitionsResponsePartition {
        error_code: known.error_code,
        partition_index: known.partition_index,
        leader_id: known.leader_id,
        leader_epoch: known.leader_epoch,
        replica_nodes: known.replica_nodes,
        isr_nodes: known.isr_nodes,
        // Floe does not track Kafka's eligible leader replicas (ELR), because in Raft any replica with all
        // committed records can be elected. Send empty lists rather than null: the schema allows null, but the
        // Java client does not expect it.
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
        offline_replicas: known.offline_replicas,
    }
}
