//! `UnregisterBroker`: removes an unreachable node that has no replicas. For any other node, the error message
//! names the command that first moves all replicas off the node.

use floe_kafka_codec::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::NodeId;

use crate::context::RequestContext;
use crate::errors::admin::{AdminError, code_and_text};
use crate::security::permissions::denied;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let (error_code, error_message) = code_and_text(&unregister(cx, request.broker_id).await);
    UnregisterBrokerResponse {
        error_code,
        error_message,
        ..UnregisterBrokerResponse::default()
    }
}

async fn unregister(cx: &RequestContext, broker_id: i32) -> Result<(), AdminError> {
    let may = cx.may_use(ApiKey::UnregisterBroker).await;
    may.map_err(denied)?;
    let nodes = cx.broker().node_ids();
    let node_id = u32::try_from(broker_id).map(NodeId);
    let known = node_id.ok().filter(|id| nodes.contains(id));
    let node_id = known.ok_or_else(|| {
        let text = format!("there is no node {broker_id}");
        AdminError::new(KafkaError::BROKER_ID_NOT_REGISTERED, text)
    });
    let refused =
        |error: &AdminError| cx.audit_refusal("remove_node", format!("node {broker_id}"), error);
    let node_id = node_id.inspect_err(refused)?;
    Ok(cx.admin().unregister_node(node_id).await?)
}
