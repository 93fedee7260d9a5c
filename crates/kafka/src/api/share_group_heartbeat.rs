//! ShareGroupHeartbeat: joins, stays in or leaves a share group (KIP-932).

use floe_broker::api::consumer::{JOIN_EPOCH, LEAVE_EPOCH};
use floe_broker::api::share::Heartbeat;
use floe_broker::api::{Client, Error, MemberRefusal};
use floe_kafka_codec::messages::{
    MemberAssignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::TopicName;

use super::consumer_group_heartbeat::by_topic;
use crate::context::RequestContext;
use crate::errors::group::{group_error, joined_group, member_id};

type ErrorReply = (KafkaError, Option<String>);

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    beat(cx, request)
        .await
        .unwrap_or_else(|(error_code, error_message)| ShareGroupHeartbeatResponse {
            error_code,
            error_message,
            ..ShareGroupHeartbeatResponse::default()
        })
}

fn validation_error(request: &ShareGroupHeartbeatRequest) -> Option<&'static str> {
    let has_topics = request
        .subscribed_topic_names
        .as_ref()
        .is_some_and(|it| !it.is_empty());
    match () {
        () if request.group_id.is_empty() => Some("The group id is empty."),
        () if request.member_id.is_empty() => Some("The member id is empty."),
        () if request.rack_id.as_deref() == Some("") => Some("The rack id is empty."),
        () if request.member_epoch < LEAVE_EPOCH => Some("The member epoch is invalid."),
        () if request.member_epoch == JOIN_EPOCH && !has_topics => {
            Some("A member must name its topics when it joins.")
        }
        () => None,
    }
}

async fn beat(
    cx: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, ErrorReply> {
    let (api, bare) = (ApiKey::ShareGroupHeartbeat, |error| (error, None));
    cx.may_use_group(api, &request.group_id)
        .await
        .map_err(bare)?;
    let named = request.subscribed_topic_names.iter().flatten();
    cx.may_use_topics(api, named.map(String::as_str))
        .await
        .are_all()
        .map_err(bare)?;
    if let Some(why) = validation_error(&request) {
        return Err((KafkaError::INVALID_REQUEST, Some(why.to_owned())));
    }
    let group = joined_group(&request.group_id).map_err(bare)?;
    // A topic with an invalid name can never be created.
    let valid = |names: Vec<String>| {
        names
            .into_iter()
            .filter_map(|it| TopicName::new(it).ok())
            .collect()
    };
    let beat = Heartbeat {
        member_id: member_id(&request.member_id).map_err(bare)?,
        member_epoch: request.member_epoch,
        client: Client {
            client_id: cx.client_id.as_deref().unwrap_or_default().to_owned(),
            client_host: format!("/{}", cx.peer_addr.ip()),
            ..Client::default()
        },
        rack: request.rack_id,
        topics: request.subscribed_topic_names.map(valid),
        is_assignable: true,
    };

    let served = cx.broker().share_heartbeat(group, beat).await;
    let (reply, interval_ms) = cx.counted(served).map_err(|failure| {
        let why = match failure {
            Error::Group(MemberRefusal::UnknownGroup) => {
                format!("Group {} is not a share group.", request.group_id)
            }
            _ => failure.to_string(),
        };
        (group_error(&failure), Some(why))
    })?;

    let topics = reply.assignment.as_ref().map(by_topic);
    Ok(ShareGroupHeartbeatResponse {
        member_id: Some(request.member_id),
        member_epoch: reply.member_epoch,
        heartbeat_interval_ms: interval_ms.cast_signed(),
        assignment: topics.map(|topic_partitions| MemberAssignment { topic_partitions }),
        ..ShareGroupHeartbeatResponse::default()
    })
}
