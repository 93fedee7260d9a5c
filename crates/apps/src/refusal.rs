//! The errors that clients see, as responses and as `end` events.
//!
//! Invariant: the text of a cluster's error is never passed on, because it can name nodes, addresses and users.

use std::time::Duration;

use floe_access::TokenError;
use floe_client::{Error, ErrorKind};
use floe_web::header::{HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use floe_web::{Document, Event, StatusCode};
use serde_json::json;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct Refusal {
    pub(crate) status: StatusCode,
    pub(crate) code: &'static str,
    pub(crate) reason: String,
    retry_after_s: u64,
}

impl Refusal {
    pub(crate) fn new(status: StatusCode, code: &'static str, reason: impl Into<String>) -> Self {
        Self {
            status,
            code,
            reason: reason.into(),
            retry_after_s: 1,
        }
    }

    pub(crate) fn bad_request(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", reason)
    }

    pub(crate) fn invalid_token(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "token_invalid", reason)
    }

    pub(crate) fn too_large(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", reason)
    }

    pub(crate) fn by_topic(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "topic_refuses", reason)
    }

    pub(crate) fn unknown_topic(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "unknown_topic", reason)
    }

    pub(crate) fn busy(limit: &str) -> Self {
        let reason = format!("the server has reached its limit of {limit}; try again");
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", reason)
    }

    pub(crate) fn unavailable(what: &str) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "unavailable",
            format!("{what} is unavailable; try again"),
        )
    }

    pub(crate) fn of_read(error: &Error) -> Self {
        Self::of_cluster(
            error,
            "the topic cannot be read by key; it needs key.index.enable=true",
        )
    }

    pub(crate) fn of_write(error: &Error) -> Self {
        Self::of_cluster(
            error,
            "the topic refuses the write; it may follow a mirror, or require another schema",
        )
    }

    fn of_cluster(error: &Error, invalid_reason: &str) -> Self {
        tracing::debug!(%error, "a request to the cluster failed");
        if error.access().is_some() {
            let reason = "the cluster denies this to the app server's own user";
            return Self::new(StatusCode::FORBIDDEN, "server_denied", reason);
        }

        match error.kind() {
            ErrorKind::NotFound => Self::unknown_topic("the topic does not exist"),
            ErrorKind::TooLarge => Self::too_large("the record is too large for the topic"),
            ErrorKind::InvalidInput | ErrorKind::Corrupt => Self::by_topic(invalid_reason),
            _ => Self::unavailable("the topic"),
        }
    }

    pub(crate) fn retry_after(mut self, wait: Duration) -> Self {
        self.retry_after_s = wait.as_secs() + 1;
        self
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_retriable(&self) -> bool {
        self.status == StatusCode::TOO_MANY_REQUESTS || self.status.is_server_error()
    }

    pub(crate) fn document(&self) -> Document {
        let document = Document::error(self.status, self.code, &self.reason);

        if self.is_retriable() {
            document.with(RETRY_AFTER, self.retry_after_s.into())
        } else if self.status == StatusCode::UNAUTHORIZED {
            document.with(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))
        } else {
            document
        }
    }

    pub(crate) fn end_event(&self) -> Event {
        let data =
            json!({ "code": self.code, "reason": self.reason, "retriable": self.is_retriable() });
        Event::json("end", &data)
    }
}

impl From<TokenError> for Refusal {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Expired { .. } => {
                Self::new(StatusCode::UNAUTHORIZED, "token_expired", error.to_string())
            }
            TokenError::UnknownKey { .. } => {
                Self::invalid_token("the token's signing key is not in the server's key set")
            }
            TokenError::KeysUnavailable => Self::unavailable("the set of signing keys"),
            TokenError::Claim { claim, .. } if claim == "aud" => {
                Self::invalid_token("the token's claim 'aud' is missing or invalid")
            }
            other => Self::invalid_token(other.to_string()),
        }
    }
}
