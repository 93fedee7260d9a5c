//! Signs requests to another service of AWS, such as Glue's Iceberg catalog, with the keys and region of a bucket.

use std::sync::Arc;

use bytes::Bytes;
use floe_env::BucketError;
use futures::future::BoxFuture;
use hyper::{HeaderMap, Method, Request};
use object_store::aws::AwsAuthorizer;
use object_store::client::HttpRequestBody;

use crate::S3Bucket;

/// Signs requests with Signature Version 4.
#[derive(Debug)]
pub struct AwsSigner {
    bucket: Arc<S3Bucket>,
    service: String,
}

impl AwsSigner {
    /// Signs for `service`, which is a name such as `glue`.
    #[must_use]
    pub fn new(bucket: Arc<S3Bucket>, service: String) -> Self {
        Self { bucket, service }
    }

    /// Returns the headers that authenticate a request.
    ///
    /// # Errors
    /// The URL is invalid, or no access keys are available.
    pub fn headers(
        &self,
        method: Method,
        url: &str,
        body: Bytes,
    ) -> BoxFuture<'_, Result<HeaderMap, BucketError>> {
        let request = Request::builder().method(method).uri(url);
        let request = request.body(HttpRequestBody::from(body));
        let credentials = Arc::clone(self.bucket.store.credentials());

        Box::pin(async move {
            let unsigned = |cause: String| BucketError::Refused(format!("cannot sign: {cause}"));
            let mut request = request.map_err(|error| unsigned(error.to_string()))?;

            let fetching = async move { credentials.get_credential().await };
            let keys = self.bucket.run(fetching).await?;

            AwsAuthorizer::new(&keys, &self.service, &self.bucket.region)
                .try_authorize(&mut request, None)
                .map_err(|error| unsigned(error.to_string()))?;
            Ok(request.into_parts().0.headers)
        })
    }
}
