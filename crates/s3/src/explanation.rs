//! Classifies the library's errors, and turns them into short messages that name the setting to check.
//!
//! Invariants:
//! - A message never contains a response body, because a store may repeat the signed request in it.
//! - A failure counts as transient unless the store has definitely refused the request.

use std::error::Error;

use floe_env::BucketError;

use crate::connector::Unreachable;

const TEXT_CHARS_MAX: usize = 200;
/// The library reports a redirect without a `Location` header with these words, and without its status.
const BARE_REDIRECT: &str = "redirect without LOCATION";
/// These codes ask for another attempt, whatever their HTTP status. A bulk deletion reports them without one.
const TRANSIENT_CODES: [&str; 9] = [
    "BadDigest",
    "IncompleteBody",
    "InternalError",
    "KMS.ThrottlingException",
    "OperationAborted",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "ThrottlingException",
];

/// Explains an error of the store.
pub(crate) fn explain(error: &object_store::Error) -> BucketError {
    match unreachable(error) {
        Some(cause) => BucketError::Failed(cause),
        None => Response::parse(&error.to_string()).explain(),
    }
}

/// Explains an error of the service that issues the access keys.
pub(crate) fn explain_credentials(error: &object_store::Error) -> BucketError {
    let cause = unreachable(error).unwrap_or_else(|| Response::parse(&error.to_string()).summary);

    BucketError::Failed(format!(
        "cannot get access keys ({cause}); check remote.credentials and the IAM role"
    ))
}

/// Whether the store knows the credentials, and denies them the request.
pub(crate) fn is_denied(error: &object_store::Error) -> bool {
    Response::parse(&error.to_string()).code.as_deref() == Some("AccessDenied")
}

fn unreachable(error: &object_store::Error) -> Option<String> {
    std::iter::successors(Some(error as &dyn Error), |&error| error.source())
        .find_map(|cause| cause.downcast_ref::<Unreachable>())
        .map(ToString::to_string)
}

/// What the text of an error says about the response. The library does not export the types that contain it.
struct Response {
    status: Option<u16>,
    /// The error code of S3.
    code: Option<String>,
    /// The code, or else the status line, or else the start of the text.
    summary: String,
    is_redirect: bool,
}

impl Response {
    fn parse(text: &str) -> Self {
        let between = |open: &str, close: char| {
            let (inside, _) = text.split_once(open)?.1.split_once(close)?;
            Some(shortened(inside))
        };

        let code = between("<Code>", '<').or_else(|| between("(code: ", ')'));
        let status_line = between("status code: ", ':');
        let start = || shortened(text.split(['<', '\n']).next().unwrap_or_default());

        let status: Option<u16> = status_line
            .as_ref()
            .and_then(|it| it.get(..3)?.parse().ok());
        let is_redirect = match status {
            Some(status) => (300..400).contains(&status),
            None => text.contains(BARE_REDIRECT),
        };

        Self {
            status,
            summary: code.clone().or(status_line).unwrap_or_else(start),
            is_redirect,
            code,
        }
    }

    fn is_transient(&self) -> bool {
        let code = self.code.as_deref().unwrap_or_default();
        matches!(self.status, Some(408 | 429 | 500 | 502..)) || TRANSIENT_CODES.contains(&code)
    }

    fn explain(&self) -> BucketError {
        let summary = &self.summary;
        let described = |what: &str| format!("{what} ({summary})");
        let not_s3 = || {
            format!("the response is not that of an S3 store ({summary}); check remote.endpoint")
        };

        if self.is_transient() {
            return BucketError::Failed(described(
                "the store is overloaded or temporarily unavailable",
            ));
        }

        match self.code.as_deref() {
            Some("NoSuchKey") => BucketError::NotFound,
            Some("InvalidObjectState") => BucketError::Unreadable(described(
                "the object is archived; move it back to a storage class with instant access",
            )),
            Some("InvalidRange") => BucketError::Unreadable(described("the object is truncated")),
            Some(code) => BucketError::Refused(described(cause_of_refusal(code))),
            None if self.status == Some(416) => {
                BucketError::Unreadable(described("the object is truncated"))
            }
            None if self.is_redirect => BucketError::Refused(
                "the store redirects the request; check remote.region and remote.endpoint"
                    .to_owned(),
            ),
            None if self.status.is_some() => BucketError::Refused(not_s3()),
            // A successful response that cannot be parsed may have been cut short.
            None => BucketError::Failed(not_s3()),
        }
    }
}

fn shortened(text: &str) -> String {
    let printable = text.chars().filter(|it| !it.is_control());
    printable.take(TEXT_CHARS_MAX).collect()
}

fn cause_of_refusal(code: &str) -> &'static str {
    match code {
        "NoSuchBucket" => "the bucket does not exist; create it, or correct remote.url",
        "InvalidAccessKeyId" => "the store does not know the access key id",
        "SignatureDoesNotMatch" => "the secret access key is wrong",
        "AccessDenied" => {
            "the credentials may not get, put, list or delete objects under remote.url, or may not use their KMS key"
        }
        "ExpiredToken" | "InvalidToken" => "the session token is invalid or has expired",
        "RequestTimeTooSkewed" => "the clock of this node differs too much from that of the store",
        "AuthorizationHeaderMalformed"
        | "IllegalLocationConstraintException"
        | "PermanentRedirect" => "the bucket is not in remote.region",
        _ if code.starts_with("KMS.") => "the store cannot use the KMS key; check remote.kms_key",
        _ => "the store has refused the request",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: &str, body: &str) -> BucketError {
        Response::parse(&format!(
            "Server returned non-2xx status code: {status}: {body}"
        ))
        .explain()
    }

    #[test]
    fn only_a_missing_key_means_that_an_object_is_missing() {
        let not_found = |body| response("404 Not Found", body);

        assert_eq!(
            not_found("<Error><Code>NoSuchKey</Code></Error>"),
            BucketError::NotFound
        );
        assert!(
            not_found("<Code>NoSuchBucket</Code>")
                .to_string()
                .contains("remote.url")
        );
        assert_eq!(
            not_found("<html>signed request</html>").to_string(),
            "the response is not that of an S3 store (404 Not Found); check remote.endpoint"
        );
    }
}
