//! ConsumerGroupHeartbeat: joins, stays in or leaves a group that uses the consumer protocol
//! (KIP-848).
//!
//! A null field in the request means "unchanged", and so does a missing assignment in the response.

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::api::consumer::{
    Heartbeat, HeartbeatReply, JOIN_EPOCH, STATIC_LEAVE_EPOCH, TopicPattern,
};
use floe_broker::api::{Assignor, Error, MemberRefusal};
use floe_kafka_codec::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, MemberAssignment,
    TopicIdPartitions,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{Level, PartitionIndex, TopicIdPartition, TopicName};

use crate::context::RequestContext;
use crate::errors::group::{group_error, joined_group, member_id};

/// From this version on, members generate their own ids.
const OWN_IDS_FROM: i16 = 1;
/// Kafka's names for the assignors.
const ASSIGNORS: [(&str, Assignor); 2] = [
    (UNIFORM, Assignor::StickyCooperative),
    (RANGE, Assignor::Range),
];
/// The assignor that balances all topics evenly and moves as few partitions as possible.
pub(super) const UNIFORM: &str = "uniform";
/// The assignor that gives each member a contiguous range of each topic's partitions.
const RANGE: &str = "range";

/// An error code and its optional message.
type ErrorReply = (KafkaError, Option<&'static str>);

/// The result of a heartbeat that the group has accepted.
struct Accepted {
    reply: HeartbeatReply,
    interval_ms: u32,
}

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    mut request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    if version < OWN_IDS_FROM && request.member_epoch == JOIN_EPOCH && request.member_id.is_empty()
    {
        let high = cx.env().rng.next_u64();
        let low = cx.env().rng.next_u64();
        request.member_id = format!("{high:016x}{low:016x}");
    }

    let member_id = request.member_id.clone();
    let pattern = request.subscribed_topic_regex.clone();
    match beat(cx, request).await {
        Ok(Accepted { reply, interval_ms }) => ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id),
            member_epoch: reply.member_epoch,
            heartbeat_interval_ms: i32::try_from(interval_ms).unwrap_or(i32::MAX),
            assignment: reply.assignment.map(|partitions| MemberAssignment {
                topic_partitions: by_topic(&partitions),
            }),
            ..ConsumerGroupHeartbeatResponse::default()
        },
        Err((error_code @ KafkaError::INVALID_REGULAR_EXPRESSION, _)) => {
            ConsumerGroupHeartbeatResponse {
                error_code,
                error_message: Some(explain_pattern(&pattern.unwrap_or_default())),
                ..ConsumerGroupHeartbeatResponse::default()
            }
        }
        Err((error_code, why)) => ConsumerGroupHeartbeatResponse {
            error_code,
            error_message: why.map(str::to_owned),
            ..ConsumerGroupHeartbeatResponse::default()
        },
    }
}

fn explain_pattern(text: &str) -> String {
    match TopicPattern::new(text) {
        Err(reason) => format!("SubscribedTopicRegex is not a valid regular expression: {reason}."),
        Ok(_) => "This form of SubscribedTopicRegex requires feature level 19.".to_owned(),
    }
}

const OVER_BUDGET: &str = "The coordinator's budget for consumer groups is full. Delete unused groups, or raise limits.groups_memory.";

async fn beat(
    cx: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<Accepted, ErrorReply> {
    let api = ApiKey::ConsumerGroupHeartbeat;
    let denied = |error| (error, None);
    let may = cx.may_use_group(api, &request.group_id).await;
    may.map_err(denied)?;
    let named = request.subscribed_topic_names.iter().flatten();
    let allowed = cx.may_use_topics(api, named.map(String::as_str)).await;
    allowed.are_all().map_err(denied)?;
    if let Some(why) = validation_error(&request) {
        return Err((KafkaError::INVALID_REQUEST, Some(why)));
    }
    let group = joined_group(&request.group_id).map_err(|error| (error, None))?;
    let mut beat = heartbeat(cx, request)?;
    if let Some(pattern) = &beat.pattern
        && cx.broker().feature_level() < Level::RE2_PATTERNS
        && !TopicPattern::suits_older_releases(pattern)
    {
        return Err((KafkaError::INVALID_REGULAR_EXPRESSION, None));
    }
    cx.name_topics(&group, &mut beat);

    let timeouts = cx.broker().consumer_timeouts(&group);
    beat.session_timeout_ms = Some(timeouts.session_timeout_ms);

    let reply = cx.broker().consumer_heartbeat(group, beat).await;
    let accepted = reply.map(|reply| Accepted {
        reply,
        interval_ms: timeouts.heartbeat_interval_ms,
    });
    cx.counted(accepted).map_err(|failure| {
        let why = match failure {
            Error::Group(refusal) => message_for(refusal),
            Error::OverBudget(_) => Some(OVER_BUDGET),
            _ => None,
        };
        (group_error(&failure), why)
    })
}

/// Validates a request by Kafka's rules, independently of the group. Returns the error message, if
/// any.
fn validation_error(request: &ConsumerGroupHeartbeatRequest) -> Option<&'static str> {
    let is_empty = |text: &Option<String>| text.as_deref() == Some("");
    let epoch = request.member_epoch;
    let subscribes =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let owned = request.topic_partitions.as_deref();

    match () {
        () if request.group_id.is_empty() => Some("GroupId can't be empty."),
        () if request.member_id.is_empty() => Some("MemberId can't be empty."),
        () if is_empty(&request.instance_id) => Some("InstanceId can't be empty."),
        () if is_empty(&request.rack_id) => Some("RackId can't be empty."),
        () if epoch < STATIC_LEAVE_EPOCH => Some("MemberEpoch is invalid."),
        () if epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none() => {
            Some("InstanceId can't be null.")
        }
        () if epoch != JOIN_EPOCH => None,
        () if request.rebalance_timeout_ms < 0 => {
            Some("RebalanceTimeoutMs must be provided in first request.")
        }
        () if owned != Some(&[]) => Some("TopicPartitions must be empty when (re-)joining."),
        () if !subscribes => Some(
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
        ),
        () => None,
    }
}

fn heartbeat(
    cx: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<Heartbeat, ErrorReply> {
    let assignor = match request.server_assignor.as_deref() {
        None => None,
        Some(name) => {
            let known = ASSIGNORS.iter().find(|(known, _)| *known == name);
            let unsupported = Some("The server assignors are uniform and range.");
            let (_, assignor) = known.ok_or((KafkaError::UNSUPPORTED_ASSIGNOR, unsupported))?;
            Some(*assignor)
        }
    };
    let owned = request.topic_partitions.map(owned_partitions).transpose()?;

    // Drop invalid topic names from the subscription, because a topic with such a name can never be created.
    let names = |names: Vec<String>| {
        names
            .into_iter()
            .filter_map(|name| TopicName::new(name).ok())
    };

    Ok(Heartbeat {
        member_id: member_id(&request.member_id).map_err(|error| (error, None))?,
        member_epoch: request.member_epoch,
        instance_id: request.instance_id,
        rack: request.rack_id,
        client_id: cx.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: format!("/{}", cx.peer_addr.ip()),
        rebalance_timeout_ms: u32::try_from(request.rebalance_timeout_ms).ok(),
        session_timeout_ms: None,
        topics: request
            .subscribed_topic_names
            .map(|one| names(one).collect()),
        pattern: request.subscribed_topic_regex,
        assignor,
        owned,
    })
}

/// Converts the partitions that a member reports as its own. Fails if an index is negative.
fn owned_partitions(
    topics: Vec<TopicIdPartitions>,
) -> Result<BTreeSet<TopicIdPartition>, ErrorReply> {
    let mut owned = BTreeSet::new();
    for topic in topics {
        for index in topic.partitions {
            let index = u32::try_from(index).map_err(|_| (KafkaError::INVALID_REQUEST, None))?;
            owned.insert(TopicIdPartition {
                topic_id: topic.topic_id,
                partition: PartitionIndex(index),
            });
        }
    }
    Ok(owned)
}

pub(super) fn by_topic(partitions: &BTreeSet<TopicIdPartition>) -> Vec<TopicIdPartitions> {
    let mut topics: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for id in partitions {
        let index = i32::try_from(id.partition.0).unwrap_or(i32::MAX);
        topics.entry(id.topic_id).or_default().push(index);
    }
    let topic = |(topic_id, partitions)| TopicIdPartitions {
        topic_id,
        partitions,
    };
    topics.into_iter().map(topic).collect()
}

/// Returns the error message for a refusal, which clients write to their log.
fn message_for(refusal: MemberRefusal) -> Option<&'static str> {
    match refusal {
        MemberRefusal::UnknownGroup => Some("The group is not a consumer group."),
        MemberRefusal::CannotUpgrade(obstacle) => Some(obstacle.reason()),
        MemberRefusal::UnknownMember => Some("The group has no such member."),
        MemberRefusal::FencedMemberEpoch => {
            Some("The member epoch is not the current one; the member must rejoin.")
        }
        MemberRefusal::UnreleasedInstance => Some("Another member has this instance id."),
        MemberRefusal::FencedInstance => Some("Another member took this instance id over."),
        MemberRefusal::GroupFull => Some(
            "The group has reached its maximum size: 10,000 members, 4 MiB of subscriptions (512 KiB below feature \
             level 18), or 8 MiB together with its partitions.",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use floe_broker::api::consumer::LEAVE_EPOCH;

    use super::*;

    fn join() -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: "m".to_owned(),
            rebalance_timeout_ms: 1_000,
            subscribed_topic_names: Some(Vec::new()),
            topic_partitions: Some(Vec::new()),
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }

    #[test]
    fn a_join_says_everything_and_holds_nothing() {
        assert_eq!(validation_error(&join()), None);
        let holder = TopicIdPartitions {
            partitions: vec![1],
            ..TopicIdPartitions::default()
        };
        let wrong: [fn(&mut ConsumerGroupHeartbeatRequest); 7] = [
            |one| one.group_id.clear(),
            |one| one.member_id.clear(),
            |one| one.instance_id = Some(String::new()),
            |one| one.rack_id = Some(String::new()),
            |one| one.rebalance_timeout_ms = -1,
            |one| one.subscribed_topic_names = None,
            |one| one.topic_partitions = None,
        ];
        for (place, wrong) in wrong.into_iter().enumerate() {
            let mut request = join();
            wrong(&mut request);
            assert!(validation_error(&request).is_some(), "{place}");
        }
        let mut request = join();
        request.topic_partitions = Some(vec![holder]);
        assert!(validation_error(&request).is_some());
    }

    #[test]
    fn only_static_members_leave_to_come_back_and_no_epoch_is_lower() {
        let with = |member_epoch, instance_id: Option<&str>| ConsumerGroupHeartbeatRequest {
            member_epoch,
            instance_id: instance_id.map(str::to_owned),
            ..join()
        };
        assert_eq!(validation_error(&with(LEAVE_EPOCH, None)), None);
        assert_eq!(validation_error(&with(STATIC_LEAVE_EPOCH, Some("i"))), None);
        assert!(validation_error(&with(STATIC_LEAVE_EPOCH, None)).is_some());
        assert!(validation_error(&with(-3, Some("i"))).is_some());
    }
}
