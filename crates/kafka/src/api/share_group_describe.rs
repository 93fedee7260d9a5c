//! ShareGroupDescribe: describes share groups and their members. Other groups are reported as not found.

use std::collections::BTreeSet;

use floe_broker::api::MemberDescription;
use floe_kafka_codec::ApiKey;
use floe_kafka_codec::messages::{
    DescribedShareGroup, DescribedShareGroupMember, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
};
use floe_model::MembershipKind;

use super::consumer_group_describe::{ErrorReply, assignment, describe};
use super::describe_groups::state_name;
use crate::context::RequestContext;
use crate::security::authorized_operations;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let mut groups = Vec::new();
    let mut seen = BTreeSet::new();
    // Repeating the name of a large group must not multiply the response.
    for group_id in request.group_ids.iter().filter(|it| seen.insert(*it)) {
        let described =
            group_of(cx, group_id)
                .await
                .unwrap_or_else(|(error_code, error_message)| DescribedShareGroup {
                    error_code,
                    error_message,
                    ..DescribedShareGroup::default()
                });
        groups.push(DescribedShareGroup {
            authorized_operations: authorized_operations::on_group(
                cx,
                group_id,
                request.include_authorized_operations,
            ),
            group_id: group_id.clone(),
            ..described
        });
    }

    ShareGroupDescribeResponse {
        groups,
        ..ShareGroupDescribeResponse::default()
    }
}

async fn group_of(cx: &RequestContext, group_id: &str) -> Result<DescribedShareGroup, ErrorReply> {
    let api = ApiKey::ShareGroupDescribe;
    let group = describe(cx, api, MembershipKind::Share, group_id).await?;

    let named: Vec<_> = group
        .members
        .iter()
        .flat_map(|it| &it.topics)
        .map(|it| it.as_str())
        .collect();
    let hidden = |code| {
        (
            code,
            Some("the group has topics that the client is not authorized to describe".to_owned()),
        )
    };
    cx.may_use_topics(api, named)
        .await
        .are_all()
        .map_err(hidden)?;

    let member = |it: MemberDescription| DescribedShareGroupMember {
        assignment: assignment(cx, &it.assigned),
        member_id: it.member_id,
        rack_id: it.rack,
        member_epoch: it.epoch,
        client_id: it.client.client_id,
        client_host: it.client.client_host,
        subscribed_topic_names: it.topics.into_iter().map(String::from).collect(),
    };
    Ok(DescribedShareGroup {
        group_state: state_name(group.state).to_owned(),
        group_epoch: group.epoch,
        assignment_epoch: group.epoch,
        assignor_name: group.protocol,
        members: group.members.into_iter().map(member).collect(),
        ..DescribedShareGroup::default()
    })
}
