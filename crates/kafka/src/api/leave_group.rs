//! LeaveGroup: removes members from a classic group. From version 3 on, a request can name several
//! members, including static members by instance id, and each gets its own result.

use floe_broker::api::{Departure, Error, MemberRefusal};
use floe_kafka_codec::messages::{
    LeaveGroupMember, LeaveGroupMemberResponse, LeaveGroupRequest, LeaveGroupResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::MemberId;

use crate::context::RequestContext;
use crate::errors::group::{group_error, joined_group, refusal_error};

/// The default reason of Java's `Admin.removeMembersFromConsumerGroup`.
const ADMIN_REASON: &str = "member was removed by an admin";

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    let members = match version {
        ..=2 => vec![LeaveGroupMember {
            member_id: request.member_id,
            ..LeaveGroupMember::default()
        }],
        _ => request.members,
    };

    let outcomes = match leave(cx, &request.group_id, &members).await {
        Ok(outcomes) => outcomes,
        Err(error_code) => {
            return LeaveGroupResponse {
                error_code,
                ..LeaveGroupResponse::default()
            };
        }
    };

    if version <= 2 {
        return LeaveGroupResponse {
            error_code: outcomes.first().copied().unwrap_or(KafkaError::NONE),
            ..LeaveGroupResponse::default()
        };
    }

    let answer = |(member, error_code): (LeaveGroupMember, KafkaError)| LeaveGroupMemberResponse {
        member_id: member.member_id,
        group_instance_id: member.group_instance_id,
        error_code,
    };
    LeaveGroupResponse {
        members: members.into_iter().zip(outcomes).map(answer).collect(),
        ..LeaveGroupResponse::default()
    }
}

/// One outcome for each of `members`.
async fn leave(
    cx: &RequestContext,
    group_id: &str,
    members: &[LeaveGroupMember],
) -> Result<Vec<KafkaError>, KafkaError> {
    cx.may_use_group(ApiKey::LeaveGroup, group_id).await?;
    let group = joined_group(group_id)?;

    let departure = |member: &LeaveGroupMember| Departure {
        member_id: MemberId::new(member.member_id.clone()).ok(),
        instance_id: member.group_instance_id.clone(),
    };
    let departures = members.iter().map(departure).collect();

    // Find the members that an administrator is removing. A member that leaves by itself sends its own member
    // id, whereas an admin client sends only the instance id or gives `ADMIN_REASON` as the reason.
    let removed = members.iter().filter(|member| {
        member.member_id.is_empty() || member.reason.as_deref() == Some(ADMIN_REASON)
    });
    let removed = removed.map(|member| {
        member
            .group_instance_id
            .as_ref()
            .unwrap_or(&member.member_id)
    });
    let removed: Vec<_> = removed.collect();

    match cx.admin().remove_members(group, departures, &removed).await {
        Ok(outcomes) => Ok(outcomes
            .into_iter()
            .map(|outcome| outcome.err().map_or(KafkaError::NONE, refusal_error))
            .collect()),
        // The group does not exist, so all the members are unknown.
        Err(Error::Group(MemberRefusal::UnknownMember)) => {
            Ok(vec![KafkaError::UNKNOWN_MEMBER_ID; members.len()])
        }
        Err(failure) => Err(group_error(&failure)),
    }
}
