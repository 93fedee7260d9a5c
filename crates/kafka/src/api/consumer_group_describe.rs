//! ConsumerGroupDescribe: describes groups that use the consumer protocol (KIP-848). Other groups
//! are reported as not found, so that clients fall back to DescribeGroups.

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::api::{Description, MemberDescription};
use floe_kafka_codec::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedAssignment,
    DescribedConsumerGroup, DescribedConsumerGroupMember, DescribedTopicPartitions,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{MembershipKind, TopicIdPartition};

use super::consumer_group_heartbeat::UNIFORM;
use super::describe_groups::state_name;
use crate::context::RequestContext;
use crate::errors::group::joined_group;
use crate::errors::{RequestFamily, kafka_error};
use crate::security::authorized_operations;

/// The member type for the classic protocol.
const CLASSIC_MEMBER: i8 = 0;
/// The member type for the consumer protocol.
const CONSUMER_MEMBER: i8 = 1;

pub(super) type ErrorReply = (KafkaError, Option<String>);

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let with_operations = request.include_authorized_operations;
    let mut groups = Vec::with_capacity(request.group_ids.len());
    let mut seen = std::collections::BTreeSet::new();
    for group_id in request.group_ids {
        // Repeating the name of a large group must not multiply the response.
        if !seen.insert(group_id.clone()) {
            continue;
        }

        let api = ApiKey::ConsumerGroupDescribe;
        let described = match describe(cx, api, MembershipKind::Consumer, &group_id).await {
            Ok(group) => hide_members(cx, group_of(cx, group)).await,
            Err((error_code, error_message)) => DescribedConsumerGroup {
                error_code,
                error_message,
                ..DescribedConsumerGroup::default()
            },
        };
        groups.push(DescribedConsumerGroup {
            authorized_operations: authorized_operations::on_group(cx, &group_id, with_operations),
            group_id,
            ..described
        });
    }

    ConsumerGroupDescribeResponse {
        groups,
        ..ConsumerGroupDescribeResponse::default()
    }
}

/// Returns `group` unchanged if the client may describe every topic that the members subscribe to or are
/// assigned. Otherwise returns only an authorization error, which hides the members.
async fn hide_members(
    cx: &RequestContext,
    group: DescribedConsumerGroup,
) -> DescribedConsumerGroup {
    let named = group.members.iter().flat_map(|member| {
        let assigned = [&member.assignment, &member.target_assignment];
        let assigned = assigned.into_iter().flat_map(|one| &one.topic_partitions);
        let assigned = assigned.map(|topic| &topic.topic_name);
        assigned.chain(&member.subscribed_topic_names)
    });
    let api = ApiKey::ConsumerGroupDescribe;
    let allowed = cx.may_use_topics(api, named.map(String::as_str)).await;
    match allowed.are_all() {
        Ok(()) => group,
        Err(error_code) => DescribedConsumerGroup {
            error_code,
            error_message: Some(
                "the group has topics that the client is not authorized to describe".to_owned(),
            ),
            ..DescribedConsumerGroup::default()
        },
    }
}

/// Describes a group. On failure, returns an error message along with the code, because Kafka's tools display
/// it.
pub(super) async fn describe(
    cx: &RequestContext,
    api: ApiKey,
    kind: MembershipKind,
    group_id: &str,
) -> Result<Description, ErrorReply> {
    let may = cx.may_use_group(api, group_id).await;
    let group = may.and_then(|()| joined_group(group_id));
    let group = group.map_err(|error| (error, None))?;

    let not_found = |why| {
        (
            KafkaError::GROUP_ID_NOT_FOUND,
            Some(format!("Group {group_id} {why}.")),
        )
    };
    match cx.broker().group_description(group).await {
        Ok(description) if description.kind == kind => Ok(description),
        Ok(_) if kind == MembershipKind::Share => Err(not_found("is not a share group")),
        Ok(_) => Err(not_found("is not a consumer group")),
        Err(failure) => match kafka_error(&failure, RequestFamily::Group) {
            KafkaError::GROUP_ID_NOT_FOUND => Err(not_found("not found")),
            error => Err((error, None)),
        },
    }
}

fn group_of(cx: &RequestContext, group: Description) -> DescribedConsumerGroup {
    DescribedConsumerGroup {
        group_state: state_name(group.state).to_owned(),
        group_epoch: group.epoch,
        // The target assignment is recomputed whenever the group epoch changes, so the assignment epoch always
        // equals the group epoch.
        assignment_epoch: group.epoch,
        assignor_name: match group.protocol {
            // A group without members has no assignor, so report the default.
            none if none.is_empty() => UNIFORM.to_owned(),
            name => name,
        },
        members: group
            .members
            .into_iter()
            .map(|member| member_of(cx, member))
            .collect(),
        ..DescribedConsumerGroup::default()
    }
}

fn member_of(cx: &RequestContext, member: MemberDescription) -> DescribedConsumerGroupMember {
    DescribedConsumerGroupMember {
        member_id: member.member_id,
        instance_id: member.client.instance_id,
        rack_id: member.rack,
        member_epoch: member.epoch,
        client_id: member.client.client_id,
        client_host: member.client.client_host,
        subscribed_topic_names: member.topics.into_iter().map(String::from).collect(),
        subscribed_topic_regex: member.pattern,
        assignment: assignment(cx, &member.assigned),
        target_assignment: assignment(cx, &member.target),
        member_type: if member.is_classic {
            CLASSIC_MEMBER
        } else {
            CONSUMER_MEMBER
        },
    }
}

/// Converts a member's partitions to the form in the response. Omits the partitions of deleted topics, which
/// the group is about to revoke.
pub(super) fn assignment(
    cx: &RequestContext,
    partitions: &BTreeSet<TopicIdPartition>,
) -> DescribedAssignment {
    let mut topics: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for id in partitions {
        let index = i32::try_from(id.partition.0).unwrap_or(i32::MAX);
        topics.entry(id.topic_id).or_default().push(index);
    }
    let topics = topics.into_iter().filter_map(|(topic_id, partitions)| {
        Some(DescribedTopicPartitions {
            topic_id,
            topic_name: cx.broker().topic_name(&topic_id)?.into(),
            partitions,
        })
    });
    DescribedAssignment {
        topic_partitions: topics.collect(),
    }
}
