//! DescribeShareGroupOffsets: returns the start offset and the lag of share groups. Any node can answer.
//!
//! As in Kafka, a group that does not exist has no offsets, which is no error.

use std::collections::BTreeSet;

use floe_broker::api::{Error, QueueProgress};
use floe_kafka_codec::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ShareOffsetsGroup,
    ShareOffsetsGroupQuery, ShareOffsetsPartition, ShareOffsetsTopic, ShareOffsetsTopicQuery,
};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;
use crate::errors::group::{group_error, joined_group};

const API: ApiKey = ApiKey::DescribeShareGroupOffsets;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let (mut groups, mut seen) = (Vec::new(), BTreeSet::new());
    for ShareOffsetsGroupQuery { group_id, topics } in request.groups {
        // Repeating the name of a large group must not multiply the response.
        if seen.insert(group_id.clone()) {
            let described = describe(cx, &group_id, topics).await;
            let error_code = described.as_ref().err().copied().unwrap_or_default();
            groups.push(ShareOffsetsGroup {
                group_id,
                topics: described.unwrap_or_default(),
                error_code,
                error_message: None,
            });
        }
    }
    DescribeShareGroupOffsetsResponse {
        groups,
        ..DescribeShareGroupOffsetsResponse::default()
    }
}

async fn describe(
    cx: &RequestContext,
    group_id: &str,
    queries: Option<Vec<ShareOffsetsTopicQuery>>,
) -> Result<Vec<ShareOffsetsTopic>, KafkaError> {
    cx.may_use_group(API, group_id).await?;
    let known = match cx.broker().describe_queue(joined_group(group_id)?).await {
        Ok(queue) => queue.topics,
        Err(Error::UnknownGroup) => Vec::new(),
        Err(failure) => return Err(group_error(&failure)),
    };

    let lists_all = queries.is_none();
    let queries = queries.unwrap_or_else(|| {
        let all = known.iter().map(|it| ShareOffsetsTopicQuery {
            topic_name: it.name.to_string(),
            partitions: (0..).take(it.partitions.len()).collect(),
        });
        all.collect()
    });

    let names: Vec<_> = queries.iter().map(|it| it.topic_name.as_str()).collect();
    let allowed = cx.may_use_topics(API, names).await;

    let mut topics = Vec::new();
    for ShareOffsetsTopicQuery {
        topic_name,
        partitions,
    } in queries
    {
        let checked = allowed.check(&topic_name);
        if lists_all && checked == Err(KafkaError::TOPIC_AUTHORIZATION_FAILED) {
            continue;
        }

        let topic = known
            .iter()
            .find(|it| checked.is_ok() && it.name.as_str() == topic_name);
        let partition = |index: i32| match topic
            .and_then(|it| it.partitions.get(usize::try_from(index).ok()?))
        {
            Some(None) => partition_of(index, None, KafkaError::LEADER_NOT_AVAILABLE),
            found => partition_of(
                index,
                found.copied().flatten(),
                checked.err().unwrap_or_default(),
            ),
        };
        let topic_id = topic.map(|it| it.topic_id).unwrap_or_default();
        let partitions = partitions.into_iter().map(partition).collect();
        topics.push(ShareOffsetsTopic {
            topic_name,
            topic_id,
            partitions,
        });
    }

    Ok(topics)
}

fn partition_of(
    partition_index: i32,
    progress: Option<QueueProgress>,
    error_code: KafkaError,
) -> ShareOffsetsPartition {
    ShareOffsetsPartition {
        partition_index,
        start_offset: progress.map_or(-1, |it| it.start_offset.0),
        leader_epoch: progress.map_or(0, |it| it.leader_epoch.0),
        lag: progress.map_or(-1, |it| it.lag.cast_signed()),
        error_code,
        error_message: None,
    }
}
