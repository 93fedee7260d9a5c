//! Heartbeat: keeps a member in its classic group and tells it when to join again.

use floe_broker::api::Claim;
use floe_kafka_codec::messages::{HeartbeatRequest, HeartbeatResponse};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::Generation;

use crate::context::RequestContext;
use crate::errors::group::{heartbeat_error, joined_group, member_id};

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    HeartbeatResponse {
        error_code: beat(cx, request).await.err().unwrap_or(KafkaError::NONE),
        ..HeartbeatResponse::default()
    }
}

async fn beat(cx: &RequestContext, request: HeartbeatRequest) -> Result<(), KafkaError> {
    let may = cx.may_use_group(ApiKey::Heartbeat, &request.group_id);
    may.await?;
    let group = joined_group(&request.group_id)?;
    let claim = Claim {
        member_id: member_id(&request.member_id)?,
        instance_id: request.group_instance_id,
        generation: Generation(request.generation_id),
    };
    let beaten = cx.broker().classic_heartbeat(group, claim).await;
    cx.counted(beaten)
        .map_err(|failure| heartbeat_error(&failure))
        .inspect_err(|&error| cx.note_member_error(&request.group_id, error))
}
