//! EndTxn: commits or aborts a producer's transaction.
//!
//! The response is sent when the coordinator has replicated the outcome. The markers are written afterwards, so
//! consumers may see the records slightly later. Version 5 also gives the producer a new epoch (KIP-890).

pub(crate) mod early_commits;

use floe_broker::api::ProducerIdentity;
use floe_kafka_codec::messages::{EndTxnRequest, EndTxnResponse};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::TransactionOutcome;

use crate::context::RequestContext;
use crate::errors::transaction::{coordinator_error, for_version};
use crate::lookup::transactional_producer::identity;

const API: ApiKey = ApiKey::EndTxn;
/// From this version on, ending a transaction increments the producer's epoch.
const BUMPS_EPOCH_FROM: i16 = 5;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: EndTxnRequest,
) -> EndTxnResponse {
    match end(cx, version, &request).await {
        Ok(Some(next)) => EndTxnResponse {
            producer_id: next.producer_id.0,
            producer_epoch: next.producer_epoch.0,
            ..EndTxnResponse::default()
        },
        // The transaction ended as requested, but a newer instance has the transactional id now. After a producer id
        // of -1, clients keep their epoch and are fenced at their next request.
        Ok(None) => EndTxnResponse::default(),
        Err(error) => EndTxnResponse {
            error_code: for_version(error, API, version),
            ..EndTxnResponse::default()
        },
    }
}

async fn end(
    cx: &RequestContext,
    version: i16,
    request: &EndTxnRequest,
) -> Result<Option<ProducerIdentity>, KafkaError> {
    let identity = identity(request.producer_id, request.producer_epoch);
    let producer = cx
        .transactional_producer(API, &request.transactional_id, identity)
        .await?;

    let outcome = if request.committed {
        TransactionOutcome::Commit
    } else {
        TransactionOutcome::Abort
    };
    let bumps_epoch = version >= BUMPS_EPOCH_FROM;
    let ended = cx.broker().end_transaction(producer, outcome, bumps_epoch);

    let may_be_early = bumps_epoch && request.committed;
    match cx
        .counted(ended.await)
        .map_err(|failure| coordinator_error(&failure))
    {
        Err(KafkaError::INVALID_TXN_STATE)
            if may_be_early && cx.is_java() && cx.connection.early_commits.take_retry(identity) =>
        {
            Err(KafkaError::CONCURRENT_TRANSACTIONS)
        }
        result => result,
    }
}
