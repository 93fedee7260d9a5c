//! Logging in: SaslHandshake, SaslAuthenticate.

use crate::describe::messages;
use crate::{KafkaError, SecretBytes};

messages! {
    /// Names the way in which the client wants to log in.
    struct SaslHandshakeRequest {
        mechanism: String,
    }

    /// Whether it is served, and which are.
    struct SaslHandshakeResponse {
        error_code: KafkaError,
        mechanisms: Vec<String>,
    }

    /// A step of the exchange.
    struct SaslAuthenticateRequest {
        auth_bytes: SecretBytes,
    }

    /// The next step, or how it ended.
    struct SaslAuthenticateResponse {
        error_code: KafkaError,
        error_message: Option<String>,
        auth_bytes: SecretBytes,
        session_lifetime_ms: i64 [1..],
    }
}
