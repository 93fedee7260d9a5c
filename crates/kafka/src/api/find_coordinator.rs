//! FindCoordinator: returns the node that coordinates a group or a transactional id. From version 4 on, one request
//! can name several keys of the same type.

use floe_broker::api::INVALID_TRANSACTIONAL_ID;
use floe_kafka_codec::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, FoundCoordinator, NodeEndpoint,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::NodeId;

use crate::context::RequestContext;
use crate::errors::group::group_name;
use crate::errors::{NO_TRANSACTIONS, NO_TRANSACTIONS_TEXT};

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if version >= 4 {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            coordinators.push(find(cx, key, request.key_type).await);
        }
        return FindCoordinatorResponse {
            coordinators,
            ..FindCoordinatorResponse::default()
        };
    }

    let found = find(cx, request.key, request.key_type).await;
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..FindCoordinatorResponse::default()
    }
}

async fn find(cx: &RequestContext, key: String, key_type: i8) -> FoundCoordinator {
    let found = match key_type {
        GROUP => group_coordinator(cx, &key).await,
        TRANSACTION => transaction_coordinator(cx, &key).await,
        _ => Err(KafkaError::INVALID_REQUEST),
    };

    match found.and_then(|node| endpoint_of(cx, node)) {
        Ok(endpoint) => FoundCoordinator {
            key,
            node_id: endpoint.node_id,
            host: endpoint.host,
            port: endpoint.port,
            ..FoundCoordinator::default()
        },
        Err(error) => {
            let (error_code, message) = refusal(cx, key_type, error);
            FoundCoordinator {
                key,
                node_id: -1,
                host: String::new(),
                port: -1,
                error_code,
                error_message: message.map(str::to_owned),
            }
        }
    }
}

/// The error code and message for a failed lookup.
fn refusal(
    cx: &RequestContext,
    key_type: i8,
    error: KafkaError,
) -> (KafkaError, Option<&'static str>) {
    if key_type == TRANSACTION && error == KafkaError::INVALID_REQUEST {
        // librdkafka retries the lookup until its timeout unless the error is an authorization failure.
        let fatal = KafkaError::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
        return (fatal, Some(INVALID_TRANSACTIONAL_ID));
    }
    let is_unsupported = error == NO_TRANSACTIONS && !cx.broker().supports_transactions();
    (error, is_unsupported.then_some(NO_TRANSACTIONS_TEXT))
}

async fn group_coordinator(cx: &RequestContext, key: &str) -> Result<NodeId, KafkaError> {
    cx.may_use_group(ApiKey::FindCoordinator, key).await?;
    let group = group_name(key)?;
    let node = cx.broker().coordinator_of(group).await;
    node.map_err(|_| KafkaError::COORDINATOR_NOT_AVAILABLE)
}

async fn transaction_coordinator(cx: &RequestContext, key: &str) -> Result<NodeId, KafkaError> {
    let id = cx.transactional_id(ApiKey::FindCoordinator, key).await?;
    let found = cx.broker().find_transaction_coordinator(&id).await;
    found
        .map(|address| address.node)
        .map_err(|_| KafkaError::COORDINATOR_NOT_AVAILABLE)
}

fn endpoint_of(cx: &RequestContext, node: NodeId) -> Result<NodeEndpoint, KafkaError> {
    let endpoints = cx.endpoints();
    let endpoint = endpoints.get(node).cloned();
    endpoint.ok_or(KafkaError::COORDINATOR_NOT_AVAILABLE)
}
