//! Reads the body of an API request, within limits of size and time.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::StatusCode;
use hyper::body::Incoming;

use crate::Document;

/// The maximum size of a request body.
const BODY_BYTES_MAX: usize = 4 << 20;
/// How long the rest of a larger body is read and discarded.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn read(mut body: Incoming, timeout: Duration) -> Result<Bytes, Document> {
    let limited = Limited::new(&mut body, BODY_BYTES_MAX).collect();
    match tokio::time::timeout(timeout, limited).await {
        Ok(Ok(whole)) => Ok(whole.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            // Most clients read the response only after they have sent the body, and would report a closed connection.
            let rest = async { while let Some(Ok(_)) = body.frame().await {} };
            drop(tokio::time::timeout(DISCARD_TIMEOUT, rest).await);
            let error = format!(
                "the request body exceeds the limit of {BODY_BYTES_MAX} bytes; send a smaller one"
            );
            Err(Document::error(
                StatusCode::PAYLOAD_TOO_LARGE,
                "too_large",
                error,
            ))
        }
        Ok(Err(error)) => Err(Document::error(
            StatusCode::BAD_REQUEST,
            "bad_request",
            error,
        )),
        Err(_) => {
            let error = "the request did not arrive in time";
            Err(Document::error(
                StatusCode::REQUEST_TIMEOUT,
                "timed_out",
                error,
            ))
        }
    }
}
