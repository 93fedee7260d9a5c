//! InitProducerId: returns the producer id and epoch of an idempotent or transactional producer.
//!
//! Every request without a transactional id gets a new producer id, even if the request contains a previous
//! producer id. Producers without a transactional id increment their producer epoch themselves.
//!
//! A request with a transactional id goes to the id's coordinator, which aborts the open transaction and increments
//! the epoch. If the request contains no producer id, it fences all earlier instances of the producer.

use floe_broker::api::ProducerIdentity;
use floe_kafka_codec::messages::{InitProducerIdRequest, InitProducerIdResponse};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;
use crate::errors::transaction::{coordinator_error, for_version};
use crate::errors::{RequestFamily, kafka_error};
use crate::lookup::transactional_producer::identity;

const API: ApiKey = ApiKey::InitProducerId;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let assigned = match &request.transactional_id {
        Some(id) => transactional(cx, id, &request).await,
        None => idempotent(cx, &request).await,
    };
    match assigned {
        Ok(identity) => InitProducerIdResponse {
            producer_id: identity.producer_id.0,
            producer_epoch: identity.producer_epoch.0,
            ..InitProducerIdResponse::default()
        },
        Err(error) => InitProducerIdResponse {
            error_code: for_version(error, API, version),
            producer_epoch: -1,
            ..InitProducerIdResponse::default()
        },
    }
}

async fn idempotent(
    cx: &RequestContext,
    request: &InitProducerIdRequest,
) -> Result<ProducerIdentity, KafkaError> {
    cx.may_use(API).await?;
    current_identity(request)?;
    match cx.broker().init_producer().await {
        Ok(identity) => Ok(identity),
        // Producers retry after this error code, regardless of which node returned it.
        Err(failure) if failure.is_retriable() => Err(KafkaError::COORDINATOR_LOAD_IN_PROGRESS),
        Err(failure) => Err(kafka_error(&failure, RequestFamily::Produce)),
    }
}

async fn transactional(
    cx: &RequestContext,
    id: &str,
    request: &InitProducerIdRequest,
) -> Result<ProducerIdentity, KafkaError> {
    let id = cx.transactional_id(API, id).await?;
    let current = current_identity(request)?;
    let timeout_ms = i64::from(request.transaction_timeout_ms);
    let assigned = cx.broker().init_transactions(id, timeout_ms, current).await;
    cx.counted(assigned)
        .map_err(|failure| coordinator_error(&failure))
}

/// Returns the producer id and epoch in the request, which must be both present or both absent.
fn current_identity(
    request: &InitProducerIdRequest,
) -> Result<Option<ProducerIdentity>, KafkaError> {
    match (request.producer_id, request.producer_epoch) {
        (-1, -1) => Ok(None),
        (-1, _) | (_, -1) => Err(KafkaError::INVALID_REQUEST),
        (producer_id, producer_epoch) => Ok(Some(identity(producer_id, producer_epoch))),
    }
}
