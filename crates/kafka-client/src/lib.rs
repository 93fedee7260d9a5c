//! Reads records, offsets, settings and ACLs from another cluster that speaks Kafka's protocol, for mirrors.
//!
//! Invariants:
//! - It sends no request that changes the source, and never asks for a topic to be created.
//! - It connects only to hosts that the source's configuration names or allows.
//! - Every request has a timeout, and every response a size limit.

mod access;
mod administration;
mod committed;
mod connection;
mod endpoint;
mod error;
mod fetch;
mod groups;
mod layout;
mod login;
mod open_transactions;
mod partitions;
mod queues;
mod source;

pub use access::{ClusterPermissions, DefaultAccess, SourceAcl, SourceQuota};
pub use administration::SourceSetting;
pub use committed::{Copied, EpochRun, copy_committed};
pub use connection::CLIENT_ID;
pub use endpoint::{Endpoint, Sources};
pub use error::{BatchFault, Error, PartitionError};
pub use fetch::{FetchOptions, Fetched, FetchedPartitions, Reserve, Wait};
pub use floe_kafka_codec::acl::Scope as AclScope;
pub use groups::{SourceGroup, SourceOffset};
pub use layout::{Layout, SourceTopic};
pub use login::Login;
pub use open_transactions::OpenTransactions;
pub use partitions::{Bound, Leader, SourcePartition};
pub use queues::QueueStart;
pub use source::{Purpose, Source};
