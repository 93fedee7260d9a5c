//! Rejects a SaslAuthenticate request that is not part of a SASL exchange. Valid requests are
//! handled by [`authentication`](crate::security::authentication) before dispatch.

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use crate::context::RequestContext;

pub(crate) async fn handle(
    _cx: &RequestContext,
    _version: i16,
    _request: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: KafkaError::ILLEGAL_SASL_STATE,
        error_message: Some("SaslAuthenticate must be preceded by SaslHandshake".to_owned()),
        ..SaslAuthenticateResponse::default()
    }
}
