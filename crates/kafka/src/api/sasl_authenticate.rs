//! SaslAuthenticate where no login is under way: no SaslHandshake went before it, or the client has logged in.
//! The others are answered by [`login`](crate::security::authentication), before requests are dispatched.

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
        error_message: Some("no SaslHandshake went before this SaslAuthenticate".to_owned()),
        ..SaslAuthenticateResponse::default()
    }
}
