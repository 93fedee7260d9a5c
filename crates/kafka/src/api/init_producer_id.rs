//! InitProducerId: allocates an id for an idempotent producer.
//!
//! Every request without a transactional id gets a new producer id, even if the request contains a previous
//! producer id. Producers without a transactional id increment their producer epoch themselves.

use floe_kafka_codec::messages::{InitProducerIdRequest, InitProducerIdResponse};
use floe_kafka_codec::{ApiKey, KafkaError};

use crate::context::RequestContext;
use crate::errors::{NO_TRANSACTIONS, RequestFamily, kafka_error};

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let failed = |error_code| InitProducerIdResponse {
        error_code,
        producer_epoch: -1,
        ..InitProducerIdResponse::default()
    };
    if let Some(id) = &request.transactional_id {
        return failed(if id.is_empty() {
            KafkaError::INVALID_REQUEST
        } else {
            NO_TRANSACTIONS
        });
    }
    if let Err(error) = cx.may_use(ApiKey::InitProducerId).await {
        return failed(error);
    }
    // The producer id and epoch must be both present or both absent.
    if (request.producer_id == -1) != (request.producer_epoch == -1) {
        return failed(KafkaError::INVALID_REQUEST);
    }
    match cx.broker().init_producer().await {
        Ok(identity) => InitProducerIdResponse {
            producer_id: identity.producer_id.0,
            producer_epoch: identity.producer_epoch.0,
            ..InitProducerIdResponse::default()
        },
        Err(failure) if failure.is_retriable() => {
            // Producers retry after this error code, regardless of which node returned it.
            failed(KafkaError::COORDINATOR_LOAD_IN_PROGRESS)
        }
        Err(failure) => failed(kafka_error(&failure, RequestFamily::Produce)),
    }
}
