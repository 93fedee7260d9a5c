//! SaslHandshake behind a login, where logins do not end or the last is new. The first is answered by
//! [`login`](crate::security::authentication), before requests are dispatched.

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
