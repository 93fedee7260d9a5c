//! SASL authentication: SaslHandshake, SaslAuthenticate.

use crate::describe::messages;
use crate::{KafkaError, SecretBytes};

messages! {
    /// Selects the SASL mechanism.
    struct SaslHandshakeRequest {
        mechanism: String,
    }

    /// Whether the mechanism is supported, and the list of supported mechanisms.
    struct SaslHandshakeResponse {
        error_code: KafkaError,
        mechanisms: Vec<String>,
    }

    /// A step of the exchange.
    struct SaslAuthenticateRequest {
        auth_bytes: SecretBytes,
    }

    /// The server's next SASL message, or the error.
    struct SaslAuthenticateResponse {
        error_code: KafkaError,
        error_message: Option<String>,
        auth_bytes: SecretBytes,
        session_lifetime_ms: i64 [1..],
    }
}
