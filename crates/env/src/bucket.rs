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
    /// The object exists, but is archived or truncated. The text says which.
    #[error("{0}")]
    Unreadable(String),
    /// The store has refused the request, and would refuse it again. The text names the cause.
    #[error("{0}")]
    Refused(String),
    /// The store is overloaded, has failed or cannot be reached. The text names the cause.
    #[error("{0}")]
    Failed(String),
    /// The caller's deadline has passed.
    #[error("the request timed out")]
    TimedOut,
}

impl BucketError {
    /// Whether the same request may succeed a moment later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::TimedOut)
    }

    /// Whether the bucket works, and only this object cannot be read.
    #[must_use]
    pub fn is_of_object(&self) -> bool {
        matches!(self, Self::NotFound | Self::Unreadable(_))
    }
}

/// The outcome of [`Bucket::create`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Creation {
    /// This call has stored the object.
    Created,
    /// The name is taken, or another call is taking it. Nothing has changed.
    Exists,
}

/// The names directly inside a folder of a bucket, without the folder's own name. Both lists are sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The objects.
    pub objects: Vec<String>,
    /// The folders. They may be empty.
    pub folders: Vec<String>,
}

impl Listing {
    /// Joins the pages that `page_at` returns. It is first called without a token.
    ///
    /// # Errors
    /// The first error of `page_at`.
    pub async fn from_pages<E, F: Future<Output = Result<ListingPage, E>>>(
        page_at: impl Fn(Option<String>) -> F,
    ) -> Result<Self, E> {
        let mut listing = Self::default();
        let mut token = None;

        loop {
            let page = page_at(token).await?;
            listing.objects.extend(page.names.objects);
            listing.folders.extend(page.names.folders);

            token = page.next_token;
            if token.is_none() {
                break;
            }
        }

        listing.objects.sort();
        listing.folders.sort();
        listing.folders.dedup();
        Ok(listing)
    }
}

/// The part of a listing that one request returns.
#[derive(Debug)]
pub struct ListingPage {
    /// The names on this page.
    pub names: Listing,
    /// Identifies the next page, if there is one.
    pub next_token: Option<String>,
}

/// An object store. Names are relative paths with `/` as the separator. `Display` writes its URL.
pub trait Bucket: fmt::Debug + fmt::Display + Send + Sync {
    /// Stores the concatenation of `parts`.
    fn put(&self, name: &str, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>>;

    /// Stores an object unless its name is taken. Of concurrent calls for one name, at most one stores its object.
    fn create(&self, _name: &str, _body: Bytes) -> BoxFuture<'_, Result<Creation, BucketError>> {
        let cause = format!("{self} does not support conditional writes");
        Box::pin(std::future::ready(Err(BucketError::Refused(cause))))
    }

    /// Reads a range of an object, or all of it. The result is shorter if the object ends within the range.
    fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'_, Result<Bytes, BucketError>>;

    /// Lists a folder. The empty name means the whole bucket, and a folder that does not exist is empty.
    fn list(&self, folder: &str) -> BoxFuture<'_, Result<Listing, BucketError>>;

    /// Lists one page of a folder, so that a caller can retry that page alone. By default, the first page has all names.
    fn list_page(
        &self,
        folder: &str,
        _token: Option<String>,
    ) -> BoxFuture<'_, Result<ListingPage, BucketError>> {
        let listing = self.list(folder);

        Box::pin(async move {
            Ok(ListingPage {
                names: listing.await?,
                next_token: None,
            })
        })
    }

    /// Deletes objects. An object that does not exist is no error.
    fn delete(&self, names: Vec<String>) -> BoxFuture<'_, Result<(), BucketError>>;
}
