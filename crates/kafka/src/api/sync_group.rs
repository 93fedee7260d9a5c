//! SyncGroup: distributes the assignments of a classic group from its leader to the members.
//!
//! The response waits for the leader's request. Assignments are passed through unchanged.

use floe_broker::api::Claim;
use floe_broker::api::classic::{Sync, SyncReply};
use floe_kafka_codec::messages::{SyncGroupRequest, SyncGroupResponse};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{Generation, MemberId};

use crate::context::RequestContext;
use crate::errors::group::{joined_group, member_id, sync_error};

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    match sync(cx, request).await {
        Ok(synced) => SyncGroupResponse {
            protocol_type: Some(synced.protocol_type),
            protocol_name: Some(synced.protocol),
            assignment: synced.assignment.into(),
            ..SyncGroupResponse::default()
        },
        Err(error_code) => SyncGroupResponse {
            error_code,
            ..SyncGroupResponse::default()
        },
    }
}

async fn sync(cx: &RequestContext, request: SyncGroupRequest) -> Result<SyncReply, KafkaError> {
    let may = cx.may_use_group(ApiKey::SyncGroup, &request.group_id);
    may.await?;
    let group = joined_group(&request.group_id)?;
    let claim = Claim {
        member_id: member_id(&request.member_id)?,
        instance_id: request.group_instance_id,
        generation: Generation(request.generation_id),
    };
    let assignments = request.assignments.into_iter().filter_map(|one| {
        let member_id = MemberId::new(one.member_id).ok()?;
        Some((member_id, one.assignment.to_vec()))
    });
    let sync = Sync {
        claim,
        protocol_type: request.protocol_type,
        protocol: request.protocol_name,
        assignments: assignments.collect(),
    };
    let synced = cx.broker().sync_classic_group(group, sync).await;
    cx.counted(synced)
        .map_err(|failure| sync_error(&failure))
        .inspect(|_| cx.note_assignment(&request.group_id))
        .inspect_err(|&error| cx.note_member_error(&request.group_id, error))
}
