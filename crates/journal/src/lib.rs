//! A node's durable storage: one write-ahead log (the *journal*) shared by all Raft groups, and
//! partition segments for long-term storage.
//!
//! Sharing the journal lets one sync cover the appends of many partitions. An entry is first
//! written to the journal and stays readable in the in-memory *tail*. Once it is committed and
//! locally durable, it is copied to its group's partition segment. A periodic checkpoint syncs the
//! partition segments so that journal segments can be reused. Large entries skip the first copy: they
//! are *written through* to their partition segment, and the journal only refers to them.
//!
//! Terms used in this crate:
//! - A *group* is a Raft group, never a consumer group.
//! - A *frame* records one change to one group, and a *bundle* is the set of frames written with
//!   one sync.
//! - The *growing* segment is the partition segment being appended to (Kafka's active segment).
//! - A *poisoned* store has stopped accepting changes after a failed write or sync.
//!
//! Invariants:
//! - Only a completed sync produces an acknowledgement ([`SyncReceipt`]).
//! - A failed sync is never retried. It poisons the store.
//! - This is the only crate that accesses the logs on disk. It deals with groups, log indexes,
//!   terms and offsets, and knows nothing about Raft roles, topics or Kafka.

mod background;
mod compacted;
mod config;
mod crash_recovery;
mod disk_work;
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
mod tools;
mod wal;

pub use compacted::cleaner::{CleanerPass, CleanerRequest, CleanerStep};
pub use compacted::relabel::Relabeling;
pub use compacted::status::{CompactionStatus, DirtyRange, FinishedPass};
pub use compacted::store::CompactionError;
pub use compacted::transfer::{OutgoingSegments, SegmentChunk, TransferId};
pub use config::{JournalConfig, LogKind, NodeIdentity};
pub use crash_recovery::starts::StartHistory;
pub use disk_work::{DiskWork, WorkTime};
pub use durable::{OnDurable, SyncReceipt};
pub use error::{AppendError, Damage, OpenError, PoisonCause, ReadError, StoreError, StoreStatus};
pub use journal::Journal;
pub use log::handle::{LogProgress, RaftGroupLog, SegmentInfo};
pub use log::healing::protocol::{Peers, Replay};
pub use log::read::concurrency::FetchKind;
pub use log::read::timestamps::search_batch;
pub use metrics::JournalMetrics;
pub use node_meta::{DIRECTORY_VERSION, stored_cluster_name, stored_identity};
pub use segment::format::SEGMENT_VERSION;
pub use tools::{bench, offline, repair};
pub use wal::file::JournalWrites;
pub use wal::file_header::JOURNAL_VERSION;
pub use wal::sync_latency::{SYNC_BUCKETS_S, SyncLatency};
