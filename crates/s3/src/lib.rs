//! A [`Bucket`] in an S3-compatible object store.
//!
//! Invariants:
//! - Requests are signed and encrypted on a thread of their own, so they never delay a produce request.
//! - Credentials are configured, never discovered. With a key file, only the endpoint is contacted.
//! - Only this crate uses the `object_store` library, and its connections go through [`floe_env::Net`].

mod connector;
mod credentials;
mod explanation;
mod settings;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{Bucket, BucketError, Env, Listing, RuntimeThread};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore as _, PutOptions, RetryConfig};

use self::connector::Connector;
pub use self::credentials::Credentials;
use self::explanation::explain;
pub use self::settings::{S3Settings, SettingsError};

/// A prefix of an S3 bucket.
#[derive(Debug)]
pub struct S3Bucket {
    url: String,
    prefix: Path,
    store: Arc<AmazonS3>,
    thread: RuntimeThread,
}

impl S3Bucket {
    /// Validates the settings and reads their files, without contacting the store. This blocks.
    ///
    /// # Errors
    /// A setting is invalid, or a file cannot be used.
    pub fn new(settings: &S3Settings, env: &Env) -> Result<Self, SettingsError> {
        let (bucket, prefix) = settings.bucket_and_prefix()?;
        let endpoint = settings.endpoint()?;
        let builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(&settings.region)
            .with_endpoint(endpoint.to_string())
            .with_allow_http(true)
            .with_retry(RetryConfig {
                max_retries: 0,
                ..RetryConfig::default()
            })
            .with_http_connector(Connector::new(settings, &endpoint, env)?);
        let store = settings.credentials.configure(builder, env)?.build();
        Ok(Self {
            url: settings.url.clone(),
            prefix,
            store: Arc::new(store.map_err(|error| SettingsError::Other(error.to_string()))?),
            thread: RuntimeThread::start("floe-s3")
                .map_err(|error| SettingsError::Other(error.to_string()))?,
        })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix
            .parts()
            .chain(Path::from(name).parts())
            .collect()
    }

    fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, BucketError>> {
        Box::pin(async move {
            match self.thread.run(request).await {
                Ok(outcome) => outcome.map_err(|error| explain(&error)),
                Err(error) => Err(BucketError::Failed(error.to_string())),
            }
        })
    }
}

impl Bucket for S3Bucket {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        self.run(async move {
            let payload = parts.into_iter().collect();
            store
                .put_opts(&path, payload, PutOptions::default())
                .await
                .map(drop)
        })
    }

    fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        let options = GetOptions::new().with_range(range);
        self.run(async move { store.get_opts(&path, options).await?.bytes().await })
    }

    fn list(&self, folder: &str) -> BoxFuture<'_, Result<Listing, BucketError>> {
        let (store, path) = (Arc::clone(&self.store), self.path(folder));
        self.run(async move {
            let listed = store.list_with_delimiter(Some(&path)).await?;
            Ok(Listing {
                objects: sorted_names(listed.objects.iter().map(|object| &object.location)),
                folders: sorted_names(listed.common_prefixes.iter()),
            })
        })
    }

    fn delete(&self, names: Vec<String>) -> BoxFuture<'_, Result<(), BucketError>> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        let store = Arc::clone(&self.store);
        self.run(async move {
            let mut outcomes = store.delete_stream(stream::iter(paths).boxed());
            while let Some(outcome) = outcomes.next().await {
                match outcome {
                    Err(error) if explain(&error) != BucketError::NotFound => return Err(error),
                    Ok(_) | Err(_) => {}
                }
            }
            Ok(())
        })
    }
}

fn sorted_names<'a>(paths: impl Iterator<Item = &'a Path>) -> Vec<String> {
    let mut names: Vec<_> = paths
        .filter_map(Path::filename)
        .map(str::to_owned)
        .collect();
    names.sort();
    names
}

impl fmt::Display for S3Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}
