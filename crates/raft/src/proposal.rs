//! The proposals that a leader appends, and their results.

use bytes::Bytes;
use floe_model::{LogId, Offset};
use floe_record::{ENTRY_HEADER_BYTES, StampedBatch};
use futures::future::BoxFuture;
use tokio::sync::oneshot;

use crate::ProposeError;

/// The content of a new entry, before it has a log id, offsets and an append time.
#[derive(Clone, Debug)]
pub enum Proposal {
    /// Record batches, in order. Their offsets are assigned when the entry is appended to the log.
    Data(Vec<StampedBatch>),
    /// A command to the group's state machine.
    Control(Bytes, OnFullDisk),
}

/// What happens to a proposal while the disk is full but the preallocated journal still has space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFullDisk {
    /// It may use the journal's last space, because it frees disk space or keeps the cluster operable.
    Accept,
    /// It fails with [`ProposeError::DiskFull`].
    Refuse,
}

impl Proposal {
    /// The size of the resulting log entry.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        ENTRY_HEADER_BYTES
            + match self {
                Self::Data(batches) => batches.iter().map(StampedBatch::size_bytes).sum(),
                Self::Control(command, _) => command.len(),
            }
    }

    /// Transaction markers are accepted, because they let consumers and compaction advance. Records are not.
    pub(crate) fn on_full_disk(&self) -> OnFullDisk {
        let is_marker = |batch: &StampedBatch| batch.header().is_control();
        match self {
            Self::Data(batches) if batches.iter().all(is_marker) => OnFullDisk::Accept,
            Self::Data(_) => OnFullDisk::Refuse,
            Self::Control(_, on_full_disk) => *on_full_disk,
        }
    }
}

/// An entry that is durable on the leader's disk but not yet committed. A later leader may
/// overwrite it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocallyDurableEntry {
    /// The entry's term and index.
    pub log_id: LogId,
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Offsets it takes.
    pub offset_count: u64,
}

/// A queued proposal, with one future for local durability and one for the commit.
pub struct ObservedProposal {
    /// Resolves when the entry is durable in the local journal. The sender is dropped if the append
    /// fails.
    pub local: oneshot::Receiver<LocallyDurableEntry>,
    /// Resolves when the entry is committed and applied locally. Keep this future alive while
    /// waiting for `local`.
    pub committed: BoxFuture<'static, Result<AppliedEntry, ProposeError>>,
}

/// A committed and applied entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedEntry {
    /// The entry's term and index.
    pub log_id: LogId,
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Offsets it takes.
    pub offset_count: u64,
    /// Its log time.
    pub appended_at_ms: i64,
    /// What the state machine answered.
    pub outcome: Bytes,
}
