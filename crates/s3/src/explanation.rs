//! Turns the library's errors into short messages that name the setting to check.
//!
//! Invariant: a message never contains a response body, because a store may repeat the signed request in it.

use std::error::Error;

use floe_env::BucketError;

use crate::connector::Unreachable;

const TEXT_CHARS_MAX: usize = 200;

pub(crate) fn explain(error: &object_store::Error) -> BucketError {
    let mut causes = std::iter::successors(Some(error as &dyn Error), |&error| error.source());
    if let Some(unreachable) = causes.find_map(|cause| cause.downcast_ref::<Unreachable>()) {
        return BucketError::Failed(unreachable.to_string());
    }
    explain_text(&error.to_string())
}

fn explain_text(text: &str) -> BucketError {
    let between = |open: &str, close: char| {
        let (inside, _) = text.split_once(open)?.1.split_once(close)?;
        Some(
            inside
                .chars()
                .filter(|it| !it.is_control())
                .take(TEXT_CHARS_MAX)
                .collect::<String>(),
        )
    };
    let code = between("<Code>", '<').or_else(|| between("(code: ", ')'));
    let advice = match code.as_deref() {
        Some("NoSuchKey") => return BucketError::NotFound,
        Some("NoSuchBucket") => "the bucket does not exist; create it, or correct remote.url",
        Some("InvalidAccessKeyId") => "the store does not know the access key id",
        Some("SignatureDoesNotMatch") => "the secret access key is wrong",
        Some("AccessDenied") => {
            "the credentials may not get, put, list or delete objects under remote.url"
        }
        Some("ExpiredToken" | "InvalidToken") => "the session token is invalid or has expired",
        Some("RequestTimeTooSkewed") => {
            "the clock of this node differs too much from that of the store"
        }
        Some("AuthorizationHeaderMalformed" | "PermanentRedirect") => {
            "the bucket is not in remote.region"
        }
        Some(_) => "the store has refused the request",
        None if text.contains("redirect") => "the store redirects the request; check remote.region",
        None => {
            let status = between("status code: ", ':');
            let cause = status.unwrap_or_else(|| {
                text.chars()
                    .take_while(|it| !"<\n".contains(*it))
                    .take(TEXT_CHARS_MAX)
                    .collect()
            });
            return BucketError::Failed(format!(
                "the response is not that of an S3 store ({cause}); check remote.endpoint"
            ));
        }
    };
    BucketError::Failed(code.map_or_else(|| advice.to_owned(), |code| format!("{advice} ({code})")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_key_means_that_an_object_is_missing() {
        let response = |body: &str| {
            explain_text(&format!(
                "Server returned non-2xx status code: 404 Not Found: {body}"
            ))
        };
        assert_eq!(
            response("<Error><Code>NoSuchKey</Code></Error>"),
            BucketError::NotFound
        );
        assert!(
            response("<Code>NoSuchBucket</Code>")
                .to_string()
                .contains("remote.url")
        );
        assert_eq!(
            response("<html>signed request</html>").to_string(),
            "the response is not that of an S3 store (404 Not Found); check remote.endpoint"
        );
    }
}
