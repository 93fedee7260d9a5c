//! ListGroups: lists all groups that this node coordinates. Clients send it to every node.

use floe_access::{Operation, Resource};
use floe_kafka_codec::messages::{ListGroupsRequest, ListGroupsResponse, ListedGroup};
use floe_model::MembershipKind;

use super::describe_groups::state_name;
use crate::context::RequestContext;
use crate::errors::{RequestFamily, kafka_error};

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    let groups = match cx.broker().listed_groups().await {
        Ok(groups) => groups,
        Err(failure) => {
            return ListGroupsResponse {
                error_code: kafka_error(&failure, RequestFamily::Group),
                ..ListGroupsResponse::default()
            };
        }
    };

    let sees = |resource: Resource<'_>| {
        cx.broker()
            .sees(&cx.principal, Operation::Describe, resource)
    };
    let sees_all = sees(Resource::Cluster);
    let groups = groups.into_iter().map(listed).filter(|group| {
        (sees_all || sees(Resource::Group(&group.group_id)))
            && is_wanted(&request.states_filter, &group.group_state)
            && is_wanted(&request.types_filter, &group.group_type)
    });

    ListGroupsResponse {
        groups: groups.collect(),
        ..ListGroupsResponse::default()
    }
}

fn listed(group: floe_broker::api::ListedGroup) -> ListedGroup {
    let group_type = match group.kind {
        MembershipKind::Classic | MembershipKind::Native => "classic",
        MembershipKind::Consumer => "consumer",
        MembershipKind::Share => "share",
    };
    ListedGroup {
        group_id: group.group.into(),
        protocol_type: group.protocol_type,
        group_state: state_name(group.state).to_owned(),
        group_type: group_type.to_owned(),
    }
}

/// Matches a name case-insensitively. An empty filter matches everything.
fn is_wanted(filter: &[String], name: &str) -> bool {
    filter.is_empty() || filter.iter().any(|one| one.eq_ignore_ascii_case(name))
}
