//! Delegation tokens: CreateDelegationToken, RenewDelegationToken, ExpireDelegationToken, DescribeDelegationToken.

use bytes::Bytes;

use crate::KafkaError;
use crate::describe::messages;

messages! {
    /// Asks for a new token.
    struct CreateDelegationTokenRequest {
        owner_principal_type: Option<String> [3..],
        owner_principal_name: Option<String> [3..],
        renewers: Vec<DelegationTokenPrincipal>,
        max_lifetime_ms: i64,
    }

    struct DelegationTokenPrincipal {
        principal_type: String,
        principal_name: String,
    }

    /// The new token.
    struct CreateDelegationTokenResponse {
        error_code: KafkaError,
        principal_type: String,
        principal_name: String,
        token_requester_principal_type: String [3..],
        token_requester_principal_name: String [3..],
        issue_timestamp_ms: i64,
        expiry_timestamp_ms: i64,
        max_timestamp_ms: i64,
        token_id: String,
        hmac: Bytes,
        throttle_time_ms: i32,
    }

    /// Extends the lifetime of a token.
    struct RenewDelegationTokenRequest {
        hmac: Bytes,
        renew_period_ms: i64,
    }

    /// The token's new expiry time.
    struct RenewDelegationTokenResponse {
        error_code: KafkaError,
        expiry_timestamp_ms: i64,
        throttle_time_ms: i32,
    }

    /// Shortens the lifetime of a token.
    struct ExpireDelegationTokenRequest {
        hmac: Bytes,
        expiry_time_period_ms: i64,
    }

    /// The token's new expiry time.
    struct ExpireDelegationTokenResponse {
        error_code: KafkaError,
        expiry_timestamp_ms: i64,
        throttle_time_ms: i32,
    }

    /// Lists the tokens of some owners, or all tokens.
    struct DescribeDelegationTokenRequest {
        owners: Option<Vec<DelegationTokenPrincipal>>,
    }

    /// The tokens.
    struct DescribeDelegationTokenResponse {
        error_code: KafkaError,
        tokens: Vec<DescribedDelegationToken>,
        throttle_time_ms: i32,
    }

    struct DescribedDelegationToken {
        principal_type: String,
        principal_name: String,
        token_requester_principal_type: String [3..],
        token_requester_principal_name: String [3..],
        issue_timestamp: i64,
        expiry_timestamp: i64,
        max_timestamp: i64,
        token_id: String,
        hmac: Bytes,
        renewers: Vec<DelegationTokenPrincipal>,
    }
}
