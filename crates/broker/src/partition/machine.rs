//! The Raft state machine of a partition, which applies entries to [`PartitionState`] and takes snapshots of
//! it.
//!
//! It also requests a retention check after each event that can change when records expire: the first records
//! of an empty partition, a trim, a restored snapshot, and a segment roll (for which Raft takes a snapshot).

use std::sync::Arc;

use bytes::Bytes;
use floe_model::{Offset, RaftGroupId};
use floe_raft::{CorruptState, StateMachine, UnreadableEntry};
use floe_record::{Entry, EntryBody};
use parking_lot::Mutex;

use super::control::{CompactionMarks, Control};
use super::due_queue::DueQueue;
use super::snapshot;
use super::state::PartitionState;
use crate::metadata::{MetadataWatch, skip_or_stop};

/// The state machine of one partition replica.
pub(crate) struct PartitionMachine {
    group: RaftGroupId,
    /// The partition's replicated state (producers, leader epochs and log start offset). It is shared with the code
    /// that serves requests on the leader, which only reads it.
    state: Arc<Mutex<PartitionState>>,
    due: DueQueue,
    metadata: MetadataWatch,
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
        drop(state);
        if was_empty || matches!(entry.body, EntryBody::Control(_)) {
            self.request_checks();
        }
        Ok(Bytes::new())
    }

    fn is_emptied(&self) -> bool {
        self.state.lock().is_empty()
    }

    fn compacts_before(&self, command: &[u8]) -> Option<Offset> {
        match Control::decode(command)? {
            Control::CleanBefore(marks) => Some(marks.before),
            Control::TrimBefore(_) => None,
        }
    }

    fn snapshot(&mut self) -> Bytes {
        self.due.add(self.group);
        snapshot::encode(&self.state.lock())
    }

    fn restore(&mut self, state: Option<&[u8]>) -> Result<(), CorruptState> {
        let restored = match state {
            Some(bytes) => snapshot::decode(bytes).map_err(|error| {
                tracing::error!(group = %self.group, %error, "partition state is unreadable");
                CorruptState {
                    reason: "not a partition state",
                }
            })?,
            None => PartitionState::default(),
        };
        *self.state.lock() = restored;
        self.request_checks();
        Ok(())
    }
}
