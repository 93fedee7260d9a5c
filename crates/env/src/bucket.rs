//! The interface to an object store.
//!
//! Invariants:
//! - A call makes one attempt. Deadlines and retries belong to the caller, where the simulator sees them.
//! - An object is visible completely or not at all, and is durable once `put` has succeeded.

mod folder;

use std::fmt;
use std::ops::Range;

use bytes::Bytes;

pub use self::folder::FolderBucket;
use crate::net::BoxFuture;

/// An interrupted `put` may leave an object whose name has this suffix.
pub const UNFINISHED_SUFFIX: &str = ".partial";

/// Why a request to a bucket has failed. A failed `put` or `delete` may still take effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// The bucket exists, but the object does not.
    #[error("the object does not exist")]
    NotFound,
    /// The store has refused the request or cannot be reached. The text names the cause.
    #[error("{0}")]
    Failed(String),
    /// The caller's deadline has passed.
    #[error("the request timed out")]
    TimedOut,
}

/// The names directly inside a folder of a bucket, without the folder's own name. Both lists are sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The objects.
    pub objects: Vec<String>,
    /// The folders. They may be empty.
    pub folders: Vec<String>,
}

/// An object store. Names are relative paths with `/` as the separator. `Display` writes its URL.
pub trait Bucket: fmt::Debug + fmt::Display + Send + Sync {
    /// Stores the concatenation of `parts`.
    fn put(&self, name: &str, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>>;

    /// Reads a range of an object, or all of it. The result is shorter if the object ends within the range.
    fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'_, Result<Bytes, BucketError>>;

    /// Lists a folder. The empty name means the whole bucket, and a folder that does not exist is empty.
    fn list(&self, folder: &str) -> BoxFuture<'_, Result<Listing, BucketError>>;

    /// Deletes objects. An object that does not exist is no error.
    fn delete(&self, names: Vec<String>) -> BoxFuture<'_, Result<(), BucketError>>;
}
