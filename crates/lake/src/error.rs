//! Why a topic cannot be converted. A bad record is never a reason.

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
}
