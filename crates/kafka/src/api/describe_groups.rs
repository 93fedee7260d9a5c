//! `DescribeGroups`: describes classic groups. Groups that use Floe's own (native) protocol are presented as
//! Kafka consumer groups, so that Kafka's tools can show their members and lag.

use std::collections::BTreeMap;

use bytes::Bytes;
use floe_broker::api::{Description, GroupState, MemberDescription};
use floe_kafka_codec::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};
use floe_kafka_codec::{
    ApiKey, ConsumerProtocol, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    ConsumerProtocolTopic, KafkaError,
};
use floe_model::{MembershipKind, TopicName};

use crate::context::RequestContext;
use crate::errors::group::group_name;
use crate::errors::{RequestFamily, kafka_error};
use crate::lookup::topic_lookup::TopicNames;
use crate::security::authorized_operations;

/// From this request version on, a missing group is an error. Earlier versions report a missing group as a
/// group in the state `Dead`.
const NOT_FOUND_FROM: i16 = 6;
/// The state of a group that does not exist.
const DEAD: &str = "Dead";

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let with_operations = request.include_authorized_operations;
    let mut groups = Vec::with_capacity(request.groups.len());
    let mut seen = std::collections::BTreeSet::new();
    for group_id in request.groups {
        // Repeating the name of a large group must not multiply the response.
        if !seen.insert(group_id.clone()) {
            continue;
        }

        let described = match describe(cx, &group_id).await {
            Ok(group) => group,
            Err(error) => undescribed(version, error),
        };
        groups.push(DescribedGroup {
            authorized_operations: authorized_operations::on_group(cx, &group_id, with_operations),
            group_id,
            ..described
        });
    }

    DescribeGroupsResponse {
        groups,
        ..DescribeGroupsResponse::default()
    }
}

fn undescribed(version: i16, error: KafkaError) -> DescribedGroup {
    let is_missing = error == KafkaError::GROUP_ID_NOT_FOUND;
    DescribedGroup {
        error_code: match is_missing && version < NOT_FOUND_FROM {
            true => KafkaError::NONE,
            false => error,
        },
        error_message: is_missing.then(|| "no such group".to_owned()),
        group_state: match is_missing {
            true => DEAD.to_owned(),
            false => String::new(),
        },
        ..DescribedGroup::default()
    }
}

async fn describe(cx: &RequestContext, group_id: &str) -> Result<DescribedGroup, KafkaError> {
    cx.may_use_group(ApiKey::DescribeGroups, group_id).await?;
    let description = cx.broker().group_description(group_name(group_id)?).await;
    let description = description.map_err(|failure| kafka_error(&failure, RequestFamily::Group))?;
    if matches!(
        description.kind,
        MembershipKind::Consumer | MembershipKind::Share
    ) {
        // Kafka also returns this error for a KIP-848 group, which clients must describe with
        // ConsumerGroupDescribe.
        return Err(KafkaError::GROUP_ID_NOT_FOUND);
    }
    Ok(group_of(cx, description))
}

fn group_of(cx: &RequestContext, group: Description) -> DescribedGroup {
    let mut names = TopicNames::new(cx);
    let is_native = group.kind == MembershipKind::Native;

    let member_of = |member: MemberDescription| {
        let (member_metadata, member_assignment, client_id) = if is_native {
            let assignment = assignment(&mut names, &member);
            (subscription(&member), assignment, member.member_id.clone())
        } else {
            let metadata = member.metadata.into();
            (metadata, member.assignment.into(), member.client.client_id)
        };
        DescribedGroupMember {
            member_id: member.member_id,
            group_instance_id: member.client.instance_id,
            client_id,
            client_host: member.client.client_host,
            member_metadata,
            member_assignment,
        }
    };

    DescribedGroup {
        group_state: state_name(group.state).to_owned(),
        protocol_type: group.protocol_type,
        protocol_data: group.protocol,
        members: group.members.into_iter().map(member_of).collect(),
        ..DescribedGroup::default()
    }
}

fn subscription(member: &MemberDescription) -> Bytes {
    let topics = member.topics.iter().map(ToString::to_string);
    let subscription = ConsumerProtocolSubscription {
        topics: topics.collect(),
        ..ConsumerProtocolSubscription::default()
    };
    // Encoding cannot fail for valid topic names. If encoding fails anyway, show the member without topics.
    subscription.encode().unwrap_or_default()
}

fn assignment(names: &mut TopicNames<'_>, member: &MemberDescription) -> Bytes {
    let mut topics: BTreeMap<TopicName, Vec<i32>> = BTreeMap::new();
    for id in &member.assigned {
        if let Some(name) = names.of(id.topic_id) {
            let index = i32::try_from(id.partition.0).unwrap_or(i32::MAX);
            topics.entry(name.clone()).or_default().push(index);
        }
    }
    let topic = |(name, partitions): (TopicName, _)| ConsumerProtocolTopic {
        topic: name.into(),
        partitions,
    };
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: topics.into_iter().map(topic).collect(),
        ..ConsumerProtocolAssignment::default()
    };
    assignment.encode().unwrap_or_default()
}

/// Kafka's name of a state.
pub(super) fn state_name(state: GroupState) -> &'static str {
    match state {
        GroupState::Empty => "Empty",
        GroupState::PreparingRebalance => "PreparingRebalance",
        GroupState::CompletingRebalance => "CompletingRebalance",
        GroupState::Reconciling => "Reconciling",
        GroupState::Stable => "Stable",
    }
}
