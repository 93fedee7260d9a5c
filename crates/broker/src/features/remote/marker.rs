//! Checks that this node uses the same bucket as the rest of its cluster.
//!
//! A node with another bucket, or with a folder that is not shared, would upload records that no other node can read.
//! The first node that uploads therefore stores an empty object with a random name, and commits that name to the metadata.
//!
//! Invariant: a node uploads only after it has found the object that the metadata names.

use std::time::Duration;

use floe_env::{Bucket, BucketError};
use floe_metadata::Command;
use floe_model::ClusterId;
use floe_remote::marker_name;

use super::uploads::UploadError;
use crate::core::Core;
use crate::core::remote::retry::{Size, with_retries};
use crate::error::Error;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Fails unless `bucket` has the cluster's marker. Creates the marker if the cluster has none yet.
pub(crate) async fn check(
    core: &Core,
    bucket: &dyn Bucket,
    cluster: ClusterId,
) -> Result<(), UploadError> {
    if core.metadata.state().bucket_marker().is_none() {
        let random = core.env.rng.next_u64();
        let name = marker_name(cluster, random);
        with_retries(&name, Size::Bytes(0), || bucket.put(&name, Vec::new())).await?;

        let command = Command::RecordBucket { marker: random };
        core.propose_once(&command, TIMEOUT)
            .await
            .map_err(Error::from)?;
    }

    // Another node may have recorded its marker first.
    let marker = core.metadata.state().bucket_marker();
    let name = marker_name(cluster, marker.ok_or(Error::Timeout)?);
    match with_retries(&name, Size::Bytes(0), || bucket.get(&name, None)).await {
        // A marker that a lifecycle rule has archived still identifies the bucket.
        Ok(_) | Err(BucketError::Unreadable(_)) => Ok(()),
        Err(BucketError::NotFound) => Err(UploadError::WithoutMarker(name)),
        Err(error) => Err(error.into()),
    }
}
