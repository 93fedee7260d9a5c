//! The Raft state machine of a partition, which applies entries to [`PartitionState`] and takes snapshots of
//! it.
//!
//! It also requests a retention check after each event that can change when records expire: the first records
//! of an empty partition, a trim, a restored snapshot, and a segment roll (for which Raft takes a snapshot).

use std::sync::Arc;

use bytes::Bytes;
use floe_model::{Level, Offset, RaftGroupId};
use floe_raft::{CorruptState, ReportedVoters, StateMachine, UnreadableEntry};
use floe_record::{Entry, EntryBody};
use parking_lot::Mutex;

use super::budget::ReplicaAccount;
use super::control::{CompactionMarks, Control};
use super::due_queue::DueQueue;
use super::snapshot;
use super::state::PartitionState;
use crate::metadata::reported_voters::reported_voters;
use crate::metadata::{MetadataWatch, skip_or_stop};

/// The state machine of one partition replica.
pub(crate) struct PartitionMachine {
    group: RaftGroupId,
    /// The partition's replicated state (producers, leader epochs and log start offset). It is shared with the code
    /// that serves requests on the leader, which only reads it.
    state: Arc<Mutex<PartitionState>>,
    due: DueQueue,
    metadata: MetadataWatch,
    /// `None` in the offline tools.
    account: Option<Arc<ReplicaAccount>>,
    /// State files hold the aborted transactions whose markers lie below this offset.
    saved_before: Offset,
}

impl PartitionMachine {
    pub(crate) fn new(
        group: RaftGroupId,
        state: Arc<Mutex<PartitionState>>,
        due: DueQueue,
        metadata: MetadataWatch,
    ) -> Self {
        Self {
            group,
            state,
            due,
            metadata,
            account: None,
            saved_before: Offset::ZERO,
        }
    }

    /// Counts the state against the node's budgets.
    pub(crate) fn charged_to(self, account: Arc<ReplicaAccount>) -> Self {
        let account = Some(account);
        Self { account, ..self }
    }

    fn charge(&self, state: &PartitionState) {
        if let Some(account) = &self.account {
            account.update(state);
        }
    }

    fn corrupt(&self, error: snapshot::SnapshotError) -> CorruptState {
        tracing::error!(group = %self.group, %error, "partition state is unreadable");
        CorruptState {
            reason: "not a partition state",
        }
    }

    /// Schedules the checks that a change of the state calls for.
    fn request_checks(&self) {
        self.due.add(self.group);
        if self.state.lock().compaction != CompactionMarks::default() {
            self.due.watch_compaction(self.group);
        }
    }
}

impl StateMachine for PartitionMachine {
    fn apply(&mut self, entry: &Entry) -> Result<Bytes, UnreadableEntry> {
        if let EntryBody::Control(bytes) = &entry.body
            && Control::decode(bytes).is_none()
            && !entry.is_gap()
        {
            skip_or_stop(&self.metadata, entry, "unknown control entry")?;
        }
        let mut state = self.state.lock();
        let was_empty = state.is_empty();
        state.apply(entry);
        self.charge(&state);
        drop(state);
        if was_empty || matches!(entry.body, EntryBody::Control(_)) {
            self.request_checks();
        }
        Ok(Bytes::new())
    }

    fn reported_voters(&self, group: RaftGroupId) -> Option<ReportedVoters> {
        reported_voters(&self.metadata.state(), group)
    }

    fn is_emptied(&self) -> bool {
        self.state.lock().is_empty()
    }

    fn compacts_before(&self, command: &[u8]) -> Option<Offset> {
        match Control::decode(command)? {
            Control::CleanBefore(marks) => Some(marks.before),
            Control::TrimBefore(_) | Control::ForgetProducers(_) => None,
        }
    }

    fn snapshot(&mut self) -> Bytes {
        self.due.add(self.group);
        let level = self.metadata.state().level();
        let state = self.state.lock();
        if level >= Level::COMPATIBILITY {
            snapshot::encode_with_forgotten(&state, self.saved_before)
        } else if level >= Level::SAFETY {
            snapshot::encode_omitting(&state, self.saved_before)
        } else {
            snapshot::encode(&state)
        }
    }

    fn restore(&mut self, state: Option<&[u8]>) -> Result<(), CorruptState> {
        let restored = match state {
            Some(bytes) => snapshot::decode(bytes).map_err(|error| self.corrupt(error))?,
            None => PartitionState::default(),
        };
        self.saved_before = Offset::ZERO;
        let mut state = self.state.lock();
        *state = restored;
        self.charge(&state);
        drop(state);
        self.request_checks();
        Ok(())
    }

    fn note_saved(&mut self, next_offset: Offset) {
        self.saved_before = self.saved_before.max(next_offset);
    }

    fn omitted_before(&self) -> Option<Offset> {
        self.state.lock().transactions.aborted.omitted_before
    }

    fn restore_omitted(&mut self, earlier: &[u8]) -> Result<(), CorruptState> {
        let earlier = snapshot::decode_aborted(earlier).map_err(|error| self.corrupt(error))?;
        let mut state = self.state.lock();
        let log_start_offset = state.log_start_offset;
        state.transactions.aborted.restore_omitted(&earlier);
        state.transactions.aborted.forget_before(log_start_offset);
        self.charge(&state);
        Ok(())
    }
}
