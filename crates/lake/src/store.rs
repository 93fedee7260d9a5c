//! The folder or bucket that receives files, with deadlines and retries.
//!
//! Invariant: only requests that may be repeated are repeated.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{Bucket, BucketError, Creation, Listing};
use futures::future::BoxFuture;

use crate::LakeError;

/// Enough for the largest file on a slow link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// The objects that S3 deletes in one request.
const DELETIONS_MAX: usize = 1000;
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

    /// The name of the object or folder at a location, if that lies in this store.
    pub(crate) fn name_of<'a>(&self, location: &'a str) -> Option<&'a str> {
        let name = without_scheme(location).strip_prefix(without_scheme(&self.root))?;
        let name = name.strip_prefix('/')?.trim_end_matches('/');

        let is_inside = name.split('/').all(|part| !matches!(part, "" | "." | ".."));
        is_inside.then_some(name)
    }

    pub(crate) async fn put(&self, name: &str, body: Bytes) -> Result<(), LakeError> {
        let send = || -> BoxFuture<'_, _> {
            let storing = self.bucket.put(name, vec![body.clone()]);
            Box::pin(async move {
                // In a folder, the second of two writers of one name finds that the first has moved their file.
                storing.await.map_err(|error| match error {
                    BucketError::NotFound => BucketError::Failed(error.to_string()),
                    other => other,
                })
            })
        };

        let stored = with_retries(send).await;
        stored.map_err(|error| self.failure("write", name, error))
    }

    /// Stores an object unless its name is taken. After an error, it may or may not be stored.
    pub(crate) async fn create(&self, name: &str, body: Bytes) -> Result<Creation, LakeError> {
        let created = once(self.bucket.create(name, body)).await;
        created.map_err(|error| self.failure("create", name, error))
    }

    /// Returns `None` if the object does not exist.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>, LakeError> {
        match with_retries(|| self.bucket.get(name, None)).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(BucketError::NotFound) => Ok(None),
            Err(error) => Err(self.failure("read", name, error)),
        }
    }

    /// Reads a file to which a table refers.
    pub(crate) async fn get_located(&self, location: &str) -> Result<Bytes, LakeError> {
        let name = self.name_of(location);
        let name =
            name.ok_or_else(|| LakeError::damaged(location, "it lies outside the destination"))?;

        let bytes = self.get(name).await?;
        bytes.ok_or_else(|| self.failure("read", name, BucketError::NotFound))
    }

    pub(crate) async fn list(&self, folder: &str) -> Result<Listing, LakeError> {
        let page_at = |token: Option<String>| {
            with_retries(move || self.bucket.list_page(folder, token.clone()))
        };

        let listing = Listing::from_pages(page_at).await;
        listing.map_err(|error| self.failure("list", folder, error))
    }

    pub(crate) async fn delete(&self, names: Vec<String>) -> Result<(), LakeError> {
        for batch in names.chunks(DELETIONS_MAX) {
            let deleted = with_retries(|| self.bucket.delete(batch.to_vec())).await;
            deleted.map_err(|error| self.failure("delete from", "", error))?;
        }
        Ok(())
    }

    pub(crate) fn damaged(&self, name: &str, why: impl Display) -> LakeError {
        LakeError::damaged(&self.location(name), why)
    }

    fn failure(&self, action: &'static str, name: &str, source: BucketError) -> LakeError {
        LakeError::Bucket {
            action,
            location: self.location(name),
            source,
        }
    }
}

/// Engines spell one location in several ways.
fn without_scheme(location: &str) -> &str {
    let schemes = ["s3://", "s3a://", "file://", "file:"];
    let stripped = schemes.iter().find_map(|it| location.strip_prefix(it));
    stripped.unwrap_or(location)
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
