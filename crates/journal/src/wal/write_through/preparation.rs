//! The background worker's part of write-through: it marks a segment before the first use, and trims it afterwards.

use std::io;
use std::sync::Arc;

use floe_env::OpenMode;
use floe_model::LogIndex;

use crate::background::checkpointer::Checkpointer;
use crate::background::direct_write::DirectWriter;
use crate::background::segment_write::write_chunk;
use crate::io_failure::IoFailure;
use crate::log::core::RaftGroupCore;
use crate::log::state::LogState;
use crate::segment::format::{FileKind, file_name};
use crate::shared::Node;
use crate::wal::write_through::state::Excess;

/// Takes one step towards an active segment that entries may be written through to. Returns whether another step can
/// follow now. If the segment is not prepared in the end, the journal writer asks again.
pub(crate) fn prepare(
    node: &Node,
    group: &Arc<RaftGroupCore>,
    checkpointer: &mut Checkpointer,
) -> Result<bool, IoFailure> {
    let Some(first_index) = settled_segment(&group.lock()) else {
        let outcome = write_chunk(
            node,
            group,
            node.budget.chunk_bytes(),
            &mut DirectWriter::default(),
        )?;
        checkpointer.note(group, outcome);
        let state = group.lock();
        return Ok(state.has_work() || settled_segment(&state).is_some());
    };
    // Crash recovery discards a segment if an earlier one is incomplete.
    if group.lock().through.marked == Some(first_index) || !checkpointer.sync_now(node, group.id)? {
        return Ok(false);
    }
    create_marker(node, group, first_index)?;
    Ok(false)
}

/// Durably marks the segment that starts at `first_index` as one that may hold uncommitted entries.
pub(crate) fn create_marker(
    node: &Node,
    group: &RaftGroupCore,
    first_index: LogIndex,
) -> Result<(), IoFailure> {
    let dir = node.group_dir(group.id);
    let path = dir.join(file_name(first_index, FileKind::Uncommitted));
    match node.vfs.open(&path, OpenMode::CREATE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            group.strand(node, &dir);
            return Ok(());
        }
        created => drop(created.map_err(|error| IoFailure::write(&path, error))?),
    }
    let synced = node.vfs.sync_dir(&dir);
    synced.map_err(|error| IoFailure::sync(&dir, error))?;
    group.lock().through.marked = Some(first_index);
    Ok(())
}

/// The first index of the active segment, unless it is about to be closed or trimmed.
fn settled_segment(state: &LogState) -> Option<LogIndex> {
    let is_settled =
        !state.deleted && state.segments.rolls.is_empty() && state.through.excess != Excess::Stale;
    let active = state.active_segment().filter(|_| is_settled)?;
    Some(active.first.next_index())
}

/// Durably shortens the active segment's file to its written entries.
pub(crate) fn trim(node: &Node, group: &RaftGroupCore) -> Result<(), IoFailure> {
    let (first_index, len_bytes) = {
        let state = group.lock();
        // A restart does not list a first segment without committed entries.
        let empty = (state.written.next_index(), 0);
        state
            .active_segment()
            .map_or(empty, |it| (it.first.next_index(), it.len_bytes))
    };
    let path = node
        .group_dir(group.id)
        .join(file_name(first_index, FileKind::Log));
    // Extending a file that another program has shortened would hide the loss.
    group.check_written_file(node, &file_name(first_index, FileKind::Log));
    match node.vfs.open(&path, OpenMode::WRITE) {
        // The healer replaces a missing file once the segment is closed.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        opened => {
            let file = opened.and_then(|file| file.set_len(len_bytes).map(|()| file));
            let file = file.map_err(|error| IoFailure::write(&path, error))?;
            file.sync_data()
                .map_err(|error| IoFailure::sync(&path, error))?;
        }
    }
    group.lock().through.clear();
    Ok(())
}
