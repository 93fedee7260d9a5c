//! Reads records, offsets, settings and ACLs from another cluster that speaks Kafka's protocol, for mirrors.
//!
//! Invariants:
//! - It sends no request that changes the source, and never asks for a topic to be created.
//! - It connects only to hosts that the source's configuration names or allows.
//! - Every request has a timeout, and every response a size limit.

mod administration;
mod committed;
mod connection;
mod endpoint;
mod error;
mod groups;
mod partitions;
mod source;

pub use administration::{SourceAcl, SourceSetting};
pub use committed::{Copied, copy_committed};
pub use endpoint::{Endpoint, Login, Sources};
pub use error::{BatchFault, Error, PartitionError};
pub use groups::{SourceGroup, SourceOffset};
pub use partitions::{
    Bound, FetchLimits, Fetched, FetchedPartitions, Leader, Reserve, SourcePartition,
};
pub use source::{Layout, Source, SourceTopic};
