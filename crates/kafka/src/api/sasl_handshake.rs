//! Rejects a `SaslHandshake` request from a client that is already authenticated, if re-authentication is not
//! allowed or comes too early. Valid requests are handled by
//! [`authentication`](crate::security::authentication) before dispatch.

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::context::RequestContext;

pub(crate) async fn handle(
    _cx: &RequestContext,
    _version: i16,
    _request: SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    SaslHandshakeResponse {
        error_code: KafkaError::ILLEGAL_SASL_STATE,
        ..SaslHandshakeResponse::default()
    }
}
