//! The durable store of a node: one journal for all Raft groups, partition segments behind it.
//!
//! Invariant: an acknowledgement ([`SyncReceipt`]) can be made only by a finished sync, and nothing
//! is retried over a failed one. This is the only crate that touches the data directory; it knows
//! groups, log indexes, terms and offsets, and nothing of Raft roles, topics or Kafka.
//!
//! A Raft entry goes to the journal (synced, all groups in one file) and stays readable in the
//! *tail* in memory; once committed and locally durable it is copied to the group's partition
//! segment, and a paced checkpoint syncs those files so that journal segments can be recycled.

mod background;
mod config;
mod crash_recovery;
mod durable;
mod error;
mod health;
mod io_failure;
mod journal;
mod log;
mod metrics;
mod node_meta;
mod segment;
mod shared;
mod sync_latency;
mod tools;
mod wal;

pub use config::{JournalConfig, LogKind, NodeIdentity};
pub use durable::{OnDurable, SyncReceipt};
pub use error::{AppendError, Damage, OpenError, PoisonCause, ReadError, StoreError, StoreStatus};
pub use journal::Journal;
pub use log::handle::{LogProgress, RaftGroupLog, SegmentInfo};
pub use metrics::JournalMetrics;
pub use node_meta::{DIRECTORY_VERSION, stored_cluster_name, stored_identity};
pub use segment::format::SEGMENT_VERSION;
pub use sync_latency::{SYNC_BUCKETS_S, SyncLatency};
pub use tools::{bench, offline, repair};
pub use wal::file::JournalWrites;
pub use wal::file_header::JOURNAL_VERSION;
