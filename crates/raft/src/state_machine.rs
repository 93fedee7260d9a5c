//! The interface of the state machine that a Raft group replicates.
//!
//! Invariants:
//! - After a restore, a state machine receives each later committed entry exactly once, in log
//!   order.
//! - A state machine is deterministic: the same entries give the same state and results on all
//!   replicas.

use bytes::Bytes;
use floe_model::{LogId, Offset, RaftGroupId};
use floe_record::Entry;

use crate::ReportedVoters;

/// The replicated state of one group. The group's apply task owns it.
pub trait StateMachine: Send + 'static {
    /// Applies a committed entry. The result is returned to the proposer if the proposer is on this
    /// node.
    ///
    /// # Errors
    /// This build cannot decode the entry. Skipping it would make the replicas diverge, so the
    /// replica stops before the entry.
    fn apply(&mut self, entry: &Entry) -> Result<Bytes, UnreadableEntry>;

    /// Makes the state safe after a repair, because the entries that had followed the last applied one may be lost on
    /// all replicas. Every replica calls this before the same entry.
    fn reconcile_after_loss(&mut self) {}

    /// The newest voters of `group` that are known outside of its log. They replace a membership that a repair has lost.
    fn reported_voters(&self, _group: RaftGroupId) -> Option<ReportedVoters> {
        None
    }

    /// Whether all records applied so far have been deleted from the partition. If so, the segment that held them is
    /// closed when the next entry without records is applied, so that the segment's file can be deleted.
    fn is_emptied(&self) -> bool {
        false
    }

    /// The offset below which `command` lets compaction replace the log, if it is such a command. If the active segment
    /// holds records below that offset, it is closed before the command, so that its file can be deleted.
    fn compacts_before(&self, _command: &[u8]) -> Option<Offset> {
        None
    }

    /// Encodes the state after the last applied entry, including a version byte.
    fn snapshot(&mut self) -> Bytes;

    /// Replaces the state with one that `snapshot` wrote, or with the empty state for `None`.
    ///
    /// # Errors
    /// The bytes cannot be decoded. The state machine is then unchanged.
    fn restore(&mut self, state: Option<&[u8]>) -> Result<(), CorruptState>;

    /// Reports that state files hold the state up to `next_offset`. Until the next `restore`, snapshots may omit what
    /// is only needed to read the records below that offset.
    fn note_saved(&mut self, _next_offset: Offset) {}

    /// The offset below which the restored state has omissions, if it has any.
    fn omitted_before(&self) -> Option<Offset> {
        None
    }

    /// Adds what the restored state omits from an earlier state, which reaches at least up to `omitted_before`.
    ///
    /// # Errors
    /// The bytes cannot be decoded. The state machine is then unchanged.
    fn restore_omitted(&mut self, _earlier: &[u8]) -> Result<(), CorruptState> {
        Ok(())
    }
}

/// An entry that only a newer version of Floe can decode.
#[derive(Debug, thiserror::Error)]
#[error("entry {log_id:?} was written by a newer version of Floe: {reason}")]
pub struct UnreadableEntry {
    /// The entry.
    pub log_id: LogId,
    /// What was wrong with it.
    pub reason: String,
}

/// The error for bytes that this state machine cannot decode as a snapshot.
#[derive(Debug, thiserror::Error)]
#[error("corrupt state: {reason}")]
pub struct CorruptState {
    /// What was wrong with them.
    pub reason: &'static str,
}
