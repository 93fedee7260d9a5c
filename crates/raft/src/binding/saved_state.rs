//! Restores a state machine from the states that its log has saved.
//!
//! A partition saves a state with each segment, and may omit from it what earlier states hold about earlier records.
//! The newest state is therefore completed from older ones. If one of those is lost, the restore begins with a state
//! before the lost one, and the caller replays more of the log.
//!
//! Invariant: a restored state machine lacks nothing about the records that are still in the log.

use floe_journal::RaftGroupLog;
use floe_model::{LogId, Offset};

use super::apply::RestoreError;
use super::layout::{self, RaftGroupState};
use super::type_config::invalid_data;
use crate::StateMachine;

/// Restores `machine`, and returns the state that it has then, with the last entry that this state covers.
pub(crate) fn restore(
    log: &RaftGroupLog,
    machine: &mut dyn StateMachine,
) -> Result<Option<(LogId, RaftGroupState)>, RestoreError> {
    let files = log.state_files();
    let mut candidate = log.latest_state();
    while let Some((id, bytes)) = candidate {
        let state = layout::decode_state(&bytes).map_err(invalid_data)?;
        machine.restore(Some(&state.machine))?;

        let older = &files[..files.partition_point(|(file, _)| *file < id)];
        let Some(lost_before) = complete(log, older, machine)? else {
            if files.iter().any(|(file, _)| *file == id) {
                machine.note_saved(state.next_offset);
            }
            return Ok(Some((id, state)));
        };

        tracing::warn!(
            group = %log.id(),
            %lost_before,
            "a state file is missing or damaged; replaying the log from an earlier one"
        );
        let mut before_loss = older.iter().rev().filter(|(_, end)| *end < lost_before);
        candidate = before_loss
            .find_map(|(file, _)| Some((*file, log.read_state_file(*file)?)))
            // This read marks the log as damaged if the state at its start is lost too.
            .or_else(|| log.state_at_log_start().filter(|(start, _)| *start < id));
    }

    machine.restore(None)?;
    Ok(None)
}

/// Adds what the machine's state omits from `files`. Returns the offset below which it stays incomplete, if any.
fn complete(
    log: &RaftGroupLog,
    files: &[(LogId, Offset)],
    machine: &mut dyn StateMachine,
) -> Result<Option<Offset>, RestoreError> {
    let first_offset = log.first_entry_offset();
    'omitted: while let Some(before) = machine.omitted_before().filter(|at| *at > first_offset) {
        for (id, next_offset) in &files[files.partition_point(|(_, end)| *end < before)..] {
            let Some(bytes) = log.read_state_file(*id) else {
                continue;
            };
            let state = layout::decode_state(&bytes).map_err(invalid_data)?;
            machine.restore_omitted(&state.machine)?;
            if machine.omitted_before() != Some(before) {
                machine.note_saved(*next_offset);
                continue 'omitted;
            }
        }
        return Ok(Some(before));
    }
    Ok(None)
}
