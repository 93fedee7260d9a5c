//! The Raft state machine of a partition, which applies entries to [`PartitionState`], takes snapshots of it, and
//! publishes the resulting [`PartitionEvent`]s.

use std::sync::Arc;

use bytes::Bytes;
use floe_model::{Level, Offset, RaftGroupId};
use floe_raft::{CorruptState, ReportedVoters, StateMachine, UnreadableEntry};
use floe_record::{ENTRY_HEADER_BYTES, Entry, EntryBody};
use parking_lot::Mutex;

use super::budget::ReplicaAccount;
use super::control::Control;
use super::events::{PartitionEvent, PartitionListener};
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
    metadata: MetadataWatch,
    /// `None` in the offline tools.
    account: Option<Arc<ReplicaAccount>>,
    /// `None` in the offline tools.
    listener: Option<Arc<dyn PartitionListener>>,
    /// State files hold the aborted transactions whose markers lie below this offset.
    saved_before: Offset,
}

impl PartitionMachine {
    pub(crate) fn new(
        group: RaftGroupId,
        state: Arc<Mutex<PartitionState>>,
        metadata: MetadataWatch,
    ) -> Self {
        Self {
            group,
            state,
            metadata,
            listener: None,
            account: None,
            saved_before: Offset::ZERO,
        }
    }

    /// Counts the state against the node's budgets.
    pub(crate) fn charged_to(self, account: Arc<ReplicaAccount>) -> Self {
        let account = Some(account);
        Self { account, ..self }
    }

    /// Publishes the replica's events to `listener`.
    pub(crate) fn observed_by(self, listener: Arc<dyn PartitionListener>) -> Self {
        let listener = Some(listener);
        Self { listener, ..self }
    }

    fn publish(&self, event: PartitionEvent) {
        if let Some(listener) = &self.listener {
            listener.publish(self.group, event);
        }
    }

    /// Updates what the state counts against the node's budgets.
    fn charge(&self, state: &PartitionState) {
        if let Some(account) = &self.account {
            account.update(state);
        }
    }

    /// Logs why a snapshot cannot be decoded, and returns the error for Raft.
    fn corrupt(&self, error: snapshot::SnapshotError) -> CorruptState {
        tracing::error!(group = %self.group, %error, "partition state is unreadable");
        CorruptState {
            reason: "not a partition state",
        }
    }
}

impl StateMachine for PartitionMachine {
    fn apply(&mut self, entry: &Entry) -> Result<Bytes, UnreadableEntry> {
        let command = Control::of(entry);
        let is_command = command.is_some();
        // The commands of share groups are as frequent as records, and no background work depends on them.
        let is_silent = matches!(command, Some(Control::Share(_)));

        let is_skipped = !is_command && matches!(entry.body, EntryBody::Control(_));
        if is_skipped && !entry.is_gap() {
            skip_or_stop(&self.metadata, entry, "unknown control entry")?;
        }

        let mut state = self.state.lock();
        let was_empty = state.is_empty();
        state.apply_decoded(entry, command);
        self.charge(&state);
        drop(state);

        if let Some(account) = &self.account
            && matches!(entry.body, EntryBody::Data(_))
        {
            let bytes = entry.encoded_len() - ENTRY_HEADER_BYTES;
            let mut traffic = account.traffic.lock();
            traffic.record(entry.appended_at_ms, bytes as u64);
        }

        if is_silent {
            return Ok(Bytes::new());
        }

        if is_command {
            self.publish(PartitionEvent::Command);
        } else if is_skipped {
            self.publish(PartitionEvent::CommandSkipped);
        } else if was_empty {
            self.publish(PartitionEvent::FirstEntry);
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
            Control::DropLocalBefore(offset) => Some(offset),
            Control::TrimBefore(_)
            | Control::Share(_)
            | Control::Mirror(..)
            | Control::Close(_)
            | Control::Align(_)
            | Control::ForgetProducers(_)
            | Control::Uploaded { .. }
            | Control::ReplaceManifest { .. } => None,
        }
    }

    fn snapshot(&mut self) -> Bytes {
        self.publish(PartitionEvent::SnapshotTaken);

        let level = self.metadata.state().level();
        let state = self.state.lock();
        if level >= Level::TOPIC_DEFAULTS {
            snapshot::encode_with_forgotten(&state, self.saved_before)
        } else if level >= Level::BUDGETS_AND_REPAIR {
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

        self.publish(PartitionEvent::Restored);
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
        let local_start_offset = state.local_start_offset();
        state.transactions.aborted.restore_omitted(&earlier);
        state.transactions.aborted.forget_before(local_start_offset);
        self.charge(&state);
        Ok(())
    }
}
