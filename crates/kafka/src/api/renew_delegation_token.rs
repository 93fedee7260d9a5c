//! RenewDelegationToken: always refused, as by a Kafka broker that has delegation tokens disabled.

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use crate::context::RequestContext;

pub(crate) async fn handle(
    _cx: &RequestContext,
    _version: i16,
    _request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    RenewDelegationTokenResponse {
        error_code: KafkaError::DELEGATION_TOKEN_AUTH_DISABLED,
        ..RenewDelegationTokenResponse::default()
    }
}
