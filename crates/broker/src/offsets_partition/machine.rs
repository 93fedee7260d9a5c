//! The Raft state machine of an offsets partition.
//!
//! The first byte of a command says which state it belongs to. Consumer groups have their committed offsets, staged
//! offsets and commit fences, and the transaction coordinator has its transactional ids.

use bytes::Bytes;
use floe_group::offsets;
use floe_model::{RaftGroupId, versioned};
use floe_raft::{CorruptState, ReportedVoters, StateMachine, UnreadableEntry};
use floe_record::{Entry, EntryBody};
use floe_transaction::Command;

use super::{OffsetsPartitionState, SilentMembers};
use crate::metadata::reported_voters::reported_voters;
use crate::metadata::{MetadataWatch, skip_or_stop};

/// The first byte of every log command that concerns consumer groups. The same byte is the version number of the
/// encoding of those commands.
const GROUP_COMMAND: u8 = 1;
/// The first byte of an entry with commands of the transaction coordinator, from feature level 8 on.
const TRANSACTION_COMMANDS: u8 = 2;
/// The first byte of an entry that replaces the list of silent members, from feature level 11 on.
const SILENT_MEMBERS: u8 = 3;

/// The bytes of a log entry with this list of silent members.
pub(crate) fn silence_entry(members: &SilentMembers) -> Bytes {
    let mut bytes = vec![SILENT_MEMBERS];
    bytes.extend(versioned::encode(members));
    bytes.into()
}

/// The bytes of a log entry with these commands of the transaction coordinator.
pub(crate) fn transaction_entry(commands: &[Command]) -> Bytes {
    let mut bytes = vec![TRANSACTION_COMMANDS];
    bytes.extend(floe_transaction::encode(commands));
    bytes.into()
}

/// Why a command of the log cannot be applied.
#[derive(Debug, thiserror::Error)]
enum UnreadableCommand {
    #[error(transparent)]
    Malformed(#[from] versioned::DecodeError),
    #[error("unknown kind of command: {0}")]
    UnknownKind(u8),
    #[error("empty command")]
    Empty,
}

/// Applies the committed entries of one offsets partition.
pub(crate) struct OffsetsMachine {
    state: OffsetsPartitionState,
    metadata: MetadataWatch,
}

impl OffsetsMachine {
    pub(crate) fn new(state: OffsetsPartitionState, metadata: MetadataWatch) -> Self {
        Self { state, metadata }
    }

    /// Returns the encoded result of the command.
    fn apply_command(&self, command: &[u8], log_time_ms: i64) -> Result<Bytes, UnreadableCommand> {
        match command.first() {
            Some(&GROUP_COMMAND) => {
                let command = offsets::decode(command)?;
                let outcome = offsets::apply(&mut self.state.groups.lock(), log_time_ms, command);
                Ok(offsets::encode_outcome(&outcome).into())
            }
            Some(&TRANSACTION_COMMANDS) => {
                let commands = floe_transaction::decode(&command[1..])?;
                let mut transactions = self.state.transactions.lock();
                let apply = |command| transactions.apply(log_time_ms, command);
                let outcomes: Vec<_> = commands.into_iter().map(apply).collect();
                Ok(floe_transaction::encode_outcomes(&outcomes).into())
            }
            Some(&SILENT_MEMBERS) => {
                let members = versioned::decode_any_size(&command[1..])?;
                *self.state.silent.lock() = members;
                Ok(Bytes::new())
            }
            Some(kind) => Err(UnreadableCommand::UnknownKind(*kind)),
            None => Err(UnreadableCommand::Empty),
        }
    }
}

impl StateMachine for OffsetsMachine {
    fn reported_voters(&self, group: RaftGroupId) -> Option<ReportedVoters> {
        reported_voters(&self.metadata.state(), group)
    }

    fn apply(&mut self, entry: &Entry) -> Result<Bytes, UnreadableEntry> {
        let EntryBody::Control(command) = &entry.body else {
            return Ok(Bytes::new());
        };
        match self.apply_command(command, entry.appended_at_ms) {
            Ok(outcome) => Ok(outcome),
            Err(reason) => {
                skip_or_stop(&self.metadata, entry, &reason.to_string())?;
                Ok(Bytes::new())
            }
        }
    }

    fn reconcile_after_loss(&mut self) {
        // Staged offsets depend on other coordinators, so their leader resolves them with commands.
        self.state.transactions.lock().retire_producers();
        // A lost entry may have said that a member has returned.
        self.state.silent.lock().clear();
    }

    fn snapshot(&mut self) -> Bytes {
        self.state.snapshot().into()
    }

    fn restore(&mut self, state: Option<&[u8]>) -> Result<(), CorruptState> {
        self.state.restore(state).map_err(|error| {
            tracing::error!(%error, "offsets snapshot is unreadable");
            CorruptState {
                reason: "not an offsets state",
            }
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_model::{GroupName, MemberId};

    use super::*;

    #[test]
    fn silence_survives_a_restore_but_not_a_repair_that_lost_entries() {
        let metadata = crate::metadata::publisher().1;
        let mut machine = OffsetsMachine::new(OffsetsPartitionState::default(), metadata);
        let member = (GroupName::new("g").unwrap(), MemberId::new("m").unwrap());
        let silent = SilentMembers::from([(member, 9_000)]);
        let before = machine.snapshot();
        machine.apply_command(&silence_entry(&silent), 0).unwrap();
        let after = machine.snapshot();
        machine.restore(Some(&before[..])).unwrap();
        assert!(machine.state.silent.lock().is_empty());
        machine.restore(Some(&after[..])).unwrap();
        assert_eq!(*machine.state.silent.lock(), silent);
        machine.reconcile_after_loss();
        assert!(machine.state.silent.lock().is_empty());
    }
}
