//! The state machine of an offsets partition behind Raft.

use std::sync::Arc;

use bytes::Bytes;
use floe_group::offsets::{self, OffsetsState};
use floe_raft::{CorruptState, StateMachine, UnreadableEntry};
use floe_record::{Entry, EntryBody};
use parking_lot::Mutex;

use crate::metadata::{MetadataWatch, skip_or_stop};

/// Committed offsets and fences.
pub(crate) struct OffsetsMachine {
    /// Held for one entry or one snapshot.
    state: Arc<Mutex<OffsetsState>>,
    metadata: MetadataWatch,
}

impl OffsetsMachine {
    pub(crate) fn new(state: Arc<Mutex<OffsetsState>>, metadata: MetadataWatch) -> Self {
        Self { state, metadata }
    }
}

impl StateMachine for OffsetsMachine {
    fn apply(&mut self, entry: &Entry) -> Result<Bytes, UnreadableEntry> {
        let EntryBody::Control(bytes) = &entry.body else {
            return Ok(Bytes::new());
        };
        match offsets::decode(bytes) {
            Ok(command) => {
                let outcome = offsets::apply(&mut self.state.lock(), entry.appended_at_ms, command);
                Ok(offsets::encode_outcome(&outcome).into())
            }
            Err(error) => {
                skip_or_stop(&self.metadata, entry, &error.to_string())?;
                Ok(Bytes::new())
            }
        }
    }

    fn snapshot(&mut self) -> Bytes {
        let state = self.state.lock().clone();
        state.snapshot().into()
    }

    fn restore(&mut self, state: Option<&[u8]>) -> Result<(), CorruptState> {
        let restored = match state {
            Some(bytes) => OffsetsState::from_snapshot(bytes).map_err(|error| {
                tracing::error!(%error, "offsets snapshot is unreadable");
                CorruptState {
                    reason: "not an offsets state",
                }
            })?,
            None => OffsetsState::new(),
        };
        *self.state.lock() = restored;
        Ok(())
    }
}
