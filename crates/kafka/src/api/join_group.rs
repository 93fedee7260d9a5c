//! JoinGroup: joins the next generation of a classic group.
//!
//! The response waits until the generation is complete. The members' protocol metadata is passed
//! through unchanged.

use floe_broker::api::classic::{Join, Protocol, claims_partitions};
use floe_broker::api::{Client, Error, JoinOutcome};
use floe_kafka_codec::messages::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, JoinGroupResponseMember,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::MemberId;

use crate::context::RequestContext;
use crate::errors::group::{group_error, joined_group, member_id};

/// From this request version on, a new member first receives its member id, and must join again with that id.
const ID_FIRST_FROM: i16 = 4;
/// From this request version on, a static member that is the group leader can be told to skip computing the
/// assignment.
const SKIPS_FROM: i16 = 9;
/// The maximum length of the client id or instance id that prefixes a new member id. Clients choose those ids, and the
/// member id must stay within its own limit.
const PREFIX_BYTES_MAX: usize = 128;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let asked_as = request.member_id.clone();
    let may = cx.may_use_group(ApiKey::JoinGroup, &request.group_id).await;
    let outcome = match may.and_then(|()| joined_group(&request.group_id)) {
        Ok(group) => match join(cx, version, request) {
            Ok(join) => {
                let joined = cx.broker().join_classic_group(group.clone(), join).await;
                cx.counted(joined)
                    .map_err(|failure: Error| group_error(&failure))
                    .inspect_err(|&error| cx.note_member_error(group.as_str(), error))
            }
            Err(error) => Err(error),
        },
        Err(error) => Err(error),
    };

    match outcome {
        Ok(JoinOutcome::Joined(joined)) => JoinGroupResponse {
            generation_id: joined.generation.0,
            protocol_type: Some(joined.protocol_type),
            protocol_name: Some(joined.protocol),
            leader: joined.leader.map(String::from).unwrap_or_default(),
            skip_assignment: joined.skips_assignment,
            member_id: joined.member_id.into(),
            members: joined
                .members
                .into_iter()
                .map(|member| JoinGroupResponseMember {
                    member_id: member.member_id.into(),
                    group_instance_id: member.instance_id,
                    metadata: member.metadata.into(),
                })
                .collect(),
            ..JoinGroupResponse::default()
        },
        Ok(JoinOutcome::MemberIdRequired(member_id)) => {
            refused(KafkaError::MEMBER_ID_REQUIRED, member_id.into())
        }
        Err(error) => refused(error, asked_as),
    }
}

fn refused(error_code: KafkaError, member_id: String) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code,
        member_id,
        ..JoinGroupResponse::default()
    }
}

fn join(cx: &RequestContext, version: i16, request: JoinGroupRequest) -> Result<Join, KafkaError> {
    if keeps_lost_partitions(cx, &request) {
        return Err(KafkaError::ILLEGAL_GENERATION);
    }

    let known = match request.member_id.as_str() {
        "" => None,
        id => Some(member_id(id)?),
    };
    let protocol = |one: JoinGroupRequestProtocol| Protocol {
        name: one.name,
        metadata: one.metadata.to_vec(),
    };

    let session_timeout_ms = u32::try_from(request.session_timeout_ms).unwrap_or_default();
    // Version 0 of the request has no rebalance timeout. A timeout of 0 is also treated as absent, because no
    // member could rejoin within 0 ms.
    let rebalance_timeout_ms = u32::try_from(request.rebalance_timeout_ms).unwrap_or_default();

    let client_id = cx.client_id.as_deref().unwrap_or_default();
    let prefix = request.group_instance_id.as_deref().unwrap_or(client_id);
    Ok(Join {
        member_id: known,
        new_member_id: new_member_id(cx, prefix)?,
        client: Client {
            client_id: client_id.to_owned(),
            client_host: format!("/{}", cx.peer_addr.ip()),
            session_timeout_ms,
            rebalance_timeout_ms: match rebalance_timeout_ms {
                0 => session_timeout_ms,
                given_ms => given_ms,
            },
            instance_id: request.group_instance_id,
        },
        protocol_type: request.protocol_type,
        protocols: request.protocols.into_iter().map(protocol).collect(),
        is_id_required: version >= ID_FIRST_FROM,
        may_skip_assignment: version >= SKIPS_FROM,
    })
}

/// Before version 1.22.6, franz-go joins as a new member without giving up its partitions, and would continue at its old
/// positions instead of the group's offsets. It gives them up after this error, which other clients treat as fatal.
fn keeps_lost_partitions(cx: &RequestContext, request: &JoinGroupRequest) -> bool {
    let is_new_consumer = request.member_id.is_empty() && request.protocol_type == "consumer";
    let mut protocols = request.protocols.iter();

    cx.is_franz_go() && is_new_consumer && protocols.any(|it| claims_partitions(&it.metadata))
}

/// Generates a unique member id, prefixed with the client's name for readability.
fn new_member_id(cx: &RequestContext, prefix: &str) -> Result<MemberId, KafkaError> {
    let printable = prefix.chars().filter(|one| !one.is_control());
    let mut id = String::new();
    for one in printable {
        if id.len() + one.len_utf8() > PREFIX_BYTES_MAX {
            break;
        }
        id.push(one);
    }
    let (high, low) = (cx.env().rng.next_u64(), cx.env().rng.next_u64());
    member_id(&format!("{id}-{high:016x}{low:016x}"))
}
