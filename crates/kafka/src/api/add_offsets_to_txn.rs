//! AddOffsetsToTxn: adds a group's offsets partition to a producer's transaction, so that the producer can commit
//! the group's offsets with TxnOffsetCommit. Clients of transaction version 2 (KIP-890) do not send this request.

use floe_kafka_codec::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;
use crate::errors::group::group_name;
use crate::errors::transaction::{coordinator_error, for_version};
use crate::lookup::transactional_producer::identity;

const API: ApiKey = ApiKey::AddOffsetsToTxn;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let error = add(cx, &request).await.err().unwrap_or(KafkaError::NONE);
    AddOffsetsToTxnResponse {
        throttle_time_ms: 0,
        error_code: for_version(error, API, version),
    }
}

async fn add(cx: &RequestContext, request: &AddOffsetsToTxnRequest) -> Result<(), KafkaError> {
    let identity = identity(request.producer_id, request.producer_epoch);
    let producer = cx
        .transactional_producer(API, &request.transactional_id, identity)
        .await?;
    cx.may_use_group(API, &request.group_id).await?;
    let group = group_name(&request.group_id)?;
    let added = cx.broker().add_group_to_transaction(producer, &group).await;
    cx.counted(added)
        .map_err(|failure| coordinator_error(&failure))
}
