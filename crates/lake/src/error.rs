//! Why a topic cannot be converted. A bad record is never a reason.

use std::fmt::Display;

use floe_client::AccessFault;
use floe_env::BucketError;
use floe_model::TopicPartition;
use floe_model::units::show_bytes;
use parquet::errors::ParquetError;

/// Why an operation of this crate has failed.
#[derive(Debug, thiserror::Error)]
pub enum LakeError {
    /// A request to the cluster has failed.
    #[error(transparent)]
    Cluster(#[from] floe_client::Error),
    /// The schema registry or the schema parsers are unavailable, or have denied a request.
    #[error("cannot decode the records: {0}")]
    Registry(String),
    /// A request to the destination has failed.
    #[error("cannot {action} {location}: {source}")]
    Bucket {
        /// A verb such as "read".
        action: &'static str,
        /// The URL or path of the object.
        location: String,
        /// The cause.
        source: BucketError,
    },
    /// A request to the catalog or its identity provider has failed.
    #[error("cannot use the catalog {url}: {why}")]
    Catalog {
        /// The catalog's URL.
        url: String,
        /// The cause, which contains no credentials.
        why: String,
        /// Whether the same request may succeed a moment later.
        is_transient: bool,
    },
    /// A Parquet file cannot be encoded or decoded.
    #[error(transparent)]
    Parquet(#[from] ParquetError),
    /// A partition returns nothing at an offset below its end.
    #[error("partition {} of '{}' returns no records at offset {offset}", .place.partition, .place.topic)]
    Stalled {
        /// The partition.
        place: TopicPartition,
        /// The offset that was asked for.
        offset: i64,
    },
    /// Records were removed before they could be read.
    #[error("{cause} removed records of partition {} of '{}' before they were read", .place.partition, .place.topic)]
    Overtaken {
        /// The partition.
        place: TopicPartition,
        /// Either "retention" or "compaction".
        cause: &'static str,
    },
    /// The topic was deleted, restored or repaired during the read.
    #[error("topic '{0}' was deleted or replaced while it was read")]
    Replaced(String),
    /// The records of a query exceed its limit.
    #[error("the records exceed the limit of {}", show_bytes(*.limit_bytes))]
    TooLarge {
        /// The limit.
        limit_bytes: u64,
    },
    /// A table cannot continue until an operator acts.
    #[error("the table {table} has stopped: {why}")]
    Stopped {
        /// The table.
        table: String,
        /// The reason, and what to do.
        why: String,
    },
    /// The destination has no such table.
    #[error("the destination has no table {0}")]
    NoTable(String),
    /// A table was to be resumed, although it can continue.
    #[error("the table {0} has not stopped, and continues by itself")]
    NotStopped(String),
    /// Other writers have won every attempt to commit.
    #[error("other writers keep changing the table {0}")]
    Contended(String),
    /// A file of a table is not what its name promises.
    #[error("cannot use {location}: {why}")]
    Damaged {
        /// The URL or path of the file.
        location: String,
        /// The cause.
        why: String,
    },
    /// The store has replaced an object although it was asked not to.
    #[error(
        "the store of {0} ignores If-None-Match, so commits could overwrite each other; use another store, or a catalog"
    )]
    Unconditional(String),
}

impl LakeError {
    pub(crate) fn stopped(table: &str, why: String) -> Self {
        let table = table.to_owned();
        Self::Stopped { table, why }
    }

    pub(crate) fn damaged(location: &str, why: impl Display) -> Self {
        Self::Damaged {
            location: location.to_owned(),
            why: why.to_string(),
        }
    }

    /// Whether the same operation may succeed a moment later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Cluster(error) => error.is_retriable(),
            Self::Bucket { source, .. } => source.is_transient(),
            Self::Catalog { is_transient, .. } => *is_transient,
            Self::Registry(_) | Self::Stalled { .. } | Self::Replaced(_) | Self::Contended(_) => {
                true
            }
            _ => false,
        }
    }

    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Self::Cluster(error) if error.access() == Some(AccessFault::Denied))
    }

    pub(crate) fn is_other_cluster(&self) -> bool {
        matches!(self, Self::Cluster(error) if error.is_other_cluster())
    }
}
