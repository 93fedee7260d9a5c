//! The API's error response: an HTTP status, a stable code, a message and an optional suggested command.

use std::fmt::{self, Display};

use floe_client::{AccessFault, Error, ErrorCode, ErrorKind, PartitionIndex};
use floe_web::{Answer, Document, StatusCode};
use serde_json::json;

/// The reason why a request failed.
#[derive(Debug)]
pub(crate) struct ApiError {
    status: StatusCode,
    code: &'static str,
    error: String,
    next: Option<String>,
    unavailable_partitions: Vec<PartitionIndex>,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, code: &'static str, error: impl Display) -> Self {
        Self {
            status,
            code,
            error: error.to_string(),
            next: None,
            unavailable_partitions: Vec::new(),
        }
    }

    /// The query or the body is wrong.
    pub(crate) fn invalid(error: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid", error)
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    pub(crate) fn code(&self) -> &'static str {
        self.code
    }

    /// Replaces the message.
    pub(crate) fn saying(mut self, message: String) -> Self {
        self.error = message;
        self
    }

    /// Appends a remark to the message.
    pub(crate) fn noting(mut self, remark: &str) -> Self {
        self.error = format!("{}; {remark}", self.error);
        self
    }

    /// Names the partitions that could not be searched.
    pub(crate) fn unavailable_partitions(mut self, partitions: Vec<PartitionIndex>) -> Self {
        self.unavailable_partitions = partitions;
        self
    }

    /// Adds a command that fixes the problem or shows details.
    pub(crate) fn next(mut self, command: impl Into<String>) -> Self {
        self.next = Some(command.into());
        self
    }
}

impl Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error)
    }
}

impl From<ApiError> for Answer {
    fn from(refusal: ApiError) -> Self {
        let ApiError {
            status,
            code,
            error,
            next,
            unavailable_partitions,
        } = refusal;
        let mut body = json!({ "code": code, "error": error, "next": next });
        if !unavailable_partitions.is_empty() {
            body["unavailable_partitions"] = json!(unavailable_partitions);
        }
        Document::json(status, &body).into()
    }
}

/// Maps a client error to an HTTP status and code.
impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        let (status, code) = match error.kind() {
            // A status below 500 would tell the client that its change had no effect.
            _ if error.is_outcome_unknown() => (StatusCode::GATEWAY_TIMEOUT, "timed_out"),
            _ if error.access() == Some(AccessFault::Denied) => (StatusCode::FORBIDDEN, "denied"),
            _ if error.access().is_some() => (StatusCode::UNAUTHORIZED, "login_required"),
            _ if error.code() == Some(ErrorCode::InvalidRecord) => {
                (StatusCode::BAD_REQUEST, "invalid")
            }
            ErrorKind::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            ErrorKind::InvalidInput => (StatusCode::BAD_REQUEST, "invalid"),
            ErrorKind::OutOfRange => (StatusCode::BAD_REQUEST, "out_of_range"),
            ErrorKind::AlreadyExists => (StatusCode::CONFLICT, "exists"),
            ErrorKind::GroupNotEmpty => (StatusCode::CONFLICT, "group_not_empty"),
            ErrorKind::Fenced => (StatusCode::CONFLICT, "fenced"),
            ErrorKind::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
            // A node of an older build is replaced during a rolling upgrade.
            ErrorKind::Unavailable | ErrorKind::Incompatible => {
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
            }
            ErrorKind::TimedOut => (StatusCode::GATEWAY_TIMEOUT, "timed_out"),
            ErrorKind::Corrupt | ErrorKind::Closed | ErrorKind::Internal => {
                (StatusCode::INTERNAL_SERVER_ERROR, "internal")
            }
        };
        let refusal = Self::new(status, code, &error);
        match error.kind() {
            ErrorKind::NotFound if error.topic().is_some() => refusal.next("floe topic list"),
            ErrorKind::NotFound => refusal.next("floe group list"),
            ErrorKind::Unavailable | ErrorKind::TimedOut => refusal.next("floe cluster status"),
            _ => refusal,
        }
    }
}
