//! The folder or bucket that receives files, with deadlines and retries.
//!
//! Invariant: only requests that may be repeated are repeated.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{Bucket, BucketError};
use futures::future::BoxFuture;

use crate::LakeError;

/// Enough for the largest file on a slow link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const ATTEMPTS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A destination of files. Clones share the bucket.
#[derive(Clone, Debug)]
pub struct Store {
    bucket: Arc<dyn Bucket>,
    /// The URL or absolute path of the bucket, without a final slash.
    root: String,
}

impl Store {
    /// Stores files in `bucket`.
    #[must_use]
    pub fn new(bucket: Arc<dyn Bucket>) -> Self {
        let root = bucket.to_string().trim_end_matches('/').to_owned();
        Self { bucket, root }
    }

    /// The URL or path by which other programs find an object.
    #[must_use]
    pub fn location(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }

    pub(crate) async fn put(&self, name: &str, body: Bytes) -> Result<(), LakeError> {
        let stored = with_retries(|| self.bucket.put(name, vec![body.clone()])).await;
        stored.map_err(|error| self.failure("write", name, error))
    }

    fn failure(&self, action: &'static str, name: &str, source: BucketError) -> LakeError {
        LakeError::Bucket {
            action,
            location: self.location(name),
            source,
        }
    }
}

async fn once<T>(request: BoxFuture<'_, Result<T, BucketError>>) -> Result<T, BucketError> {
    let outcome = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
    outcome.unwrap_or(Err(BucketError::TimedOut))
}

async fn with_retries<'a, T>(
    send: impl Fn() -> BoxFuture<'a, Result<T, BucketError>>,
) -> Result<T, BucketError> {
    for attempt in 1..ATTEMPTS {
        match once(send()).await {
            Err(error) if error.is_transient() => tokio::time::sleep(RETRY_PAUSE * attempt).await,
            outcome => return outcome,
        }
    }
    once(send()).await
}
