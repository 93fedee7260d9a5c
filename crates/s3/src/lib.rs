//! A [`Bucket`] in an S3-compatible object store.
//!
//! Invariants:
//! - Requests are signed and encrypted on a thread of their own, so they never delay a produce request.
//! - Credentials are configured, never discovered. With a key file, only the endpoint is contacted.
//! - Only this crate uses the `object_store` library, and its connections go through [`floe_env::Net`].

mod amazon;
mod connector;
mod credentials;
mod explanation;
mod settings;
mod signer;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{Bucket, BucketError, Creation, Env, Listing, ListingPage, RuntimeThread};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore as _, PutMode, PutOptions, RetryConfig};

use self::connector::Connector;
pub use self::credentials::Credentials;
use self::explanation::{explain, explain_credentials, is_denied};
pub use self::settings::{S3Settings, SettingsError};
pub use self::signer::AwsSigner;

/// A prefix of an S3 bucket.
#[derive(Debug)]
pub struct S3Bucket {
    url: String,
    region: String,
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

        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(&settings.region)
            .with_endpoint(endpoint.origin.to_string())
            .with_virtual_hosted_style_request(endpoint.is_virtual_hosted)
            // Object Lock requires a checksum. This one costs nothing, because the signature needs it too.
            .with_checksum_algorithm(Checksum::SHA256)
            .with_allow_http(true)
            .with_retry(RetryConfig {
                max_retries: 0,
                ..RetryConfig::default()
            })
            .with_http_connector(Connector::new(settings, &endpoint.origin, env)?);
        if let Some(key) = settings.kms_key()? {
            builder = builder.with_sse_kms_encryption(key);
        }

        builder = settings
            .credentials
            .configure(builder, &settings.region, env)?;

        let store = builder.build();
        Ok(Self {
            url: settings.url.clone(),
            region: settings.region.clone(),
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
        let credentials = Arc::clone(self.store.credentials());
        let explained = async move {
            // The request finds these keys in a cache. Its own error would not say which service has failed.
            let keys = credentials.get_credential().await;
            keys.map_err(|error| explain_credentials(&error))?;

            request.await.map_err(|error| explain(&error))
        };

        Box::pin(async move {
            let outcome = self.thread.run(explained).await;
            outcome.map_err(|error| BucketError::Failed(error.to_string()))?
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

    fn create(&self, name: &str, body: Bytes) -> BoxFuture<'_, Result<Creation, BucketError>> {
        let store = Arc::clone(&self.store);
        let path = self.path(name);

        self.run(async move {
            let options = PutOptions::from(PutMode::Create);
            match store.put_opts(&path, body.into(), options).await {
                Ok(_) => Ok(Creation::Created),
                Err(object_store::Error::AlreadyExists { .. }) => Ok(Creation::Exists),
                Err(error) => Err(error),
            }
        })
    }

    fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        let options = GetOptions::new().with_range(range);

        let read = self.run(async move {
            match store.get_opts(&path, options).await {
                Ok(found) => found.bytes().await.map(Some),
                // Under a policy for one prefix, some stores deny the read of a key that does not exist.
                Err(error) if is_denied(&error) && !is_listed(&store, &path).await? => Ok(None),
                Err(error) => Err(error),
            }
        });
        Box::pin(async move { read.await?.ok_or(BucketError::NotFound) })
    }

    fn list(&self, folder: &str) -> BoxFuture<'_, Result<Listing, BucketError>> {
        let folder = folder.to_owned();
        Box::pin(Listing::from_pages(move |token| {
            self.list_page(&folder, token)
        }))
    }

    fn list_page(
        &self,
        folder: &str,
        token: Option<String>,
    ) -> BoxFuture<'_, Result<ListingPage, BucketError>> {
        let store = Arc::clone(&self.store);
        let path = self.path(folder);
        let prefix = (path != Path::default()).then(|| format!("{path}/"));
        let options = PaginatedListOptions {
            delimiter: Some("/".into()),
            page_token: token,
            ..PaginatedListOptions::default()
        };

        self.run(async move {
            let page = store.list_paginated(prefix.as_deref(), options).await?;
            let listed = page.result;

            Ok(ListingPage {
                names: Listing {
                    objects: sorted_names(listed.objects.iter().map(|object| &object.location)),
                    folders: sorted_names(listed.common_prefixes.iter()),
                },
                // Some stores end a listing with an empty token.
                next_token: page.page_token.filter(|token| !token.is_empty()),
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

async fn is_listed(store: &AmazonS3, path: &Path) -> object_store::Result<bool> {
    let options = PaginatedListOptions::default();
    let page = store.list_paginated(Some(path.as_ref()), options).await?;

    Ok(page.result.objects.iter().any(|it| it.location == *path))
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
