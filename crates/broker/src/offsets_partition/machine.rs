//! The Raft state machine of an offsets partition.
//!
//! The first byte of a command says which state it belongs to. Today the only state is that of consumer
//! groups: their committed offsets and commit fences.

use std::sync::Arc;

use bytes::Bytes;
use floe_group::offsets::{self, OffsetsState};
use floe_raft::{CorruptState, StateMachine, UnreadableEntry};
use floe_record::{Entry, EntryBody};
use parking_lot::Mutex;

use crate::metadata::{MetadataWatch, skip_or_stop};

/// The first byte of every log command that concerns consumer groups. The same byte is the version number of the
/// encoding of those commands.
const GROUP_COMMAND: u8 = 1;

/// Applies the committed entries of one offsets partition.
pub(crate) struct OffsetsMachine {
    /// The committed offsets of the consumer groups, and the lists of members that may commit. The value is shared with
    /// the group coordinator, which only reads it.
    groups: Arc<Mutex<OffsetsState>>,
    metadata: MetadataWatch,
}

impl OffsetsMachine {
    pub(crate) fn new(groups: Arc<Mutex<OffsetsState>>, metadata: MetadataWatch) -> Self {
        Self { groups, metadata }
    }

    /// Returns the encoded result of the command, or the reason why the command is unreadable.
    fn apply_command(&self, command: &[u8], log_time_ms: i64) -> Result<Bytes, String> {
        match command.first() {
            Some(&GROUP_COMMAND) => {
                let command = offsets::decode(command).map_err(|error| error.to_string())?;
                let outcome = offsets::apply(&mut self.groups.lock(), log_time_ms, command);
                Ok(offsets::encode_outcome(&outcome).into())
            }
            Some(kind) => Err(format!("unknown kind of command: {kind}")),
            None => Err("empty command".to_owned()),
        }
    }
}

impl StateMachine for OffsetsMachine {
    fn apply(&mut self, entry: &Entry) -> Result<Bytes, UnreadableEntry> {
        let EntryBody::Control(command) = &entry.body else {
            return Ok(Bytes::new());
        };
        match self.apply_command(command, entry.appended_at_ms) {
            Ok(outcome) => Ok(outcome),
            Err(reason) => {
                skip_or_stop(&self.metadata, entry, &reason)?;
                Ok(Bytes::new())
            }
        }
    }

    fn snapshot(&mut self) -> Bytes {
        let state = self.groups.lock().clone();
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
        *self.groups.lock() = restored;
        Ok(())
    }
}
