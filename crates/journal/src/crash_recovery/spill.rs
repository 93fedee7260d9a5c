//! Copies committed entries from the journal to their segments during recovery, a chunk at a time.
//!
//! A power failure can undo all segment writes since the last checkpoint, which may be far more than fits in memory.
//!
//! Invariants:
//! - Only entries that the journal shows to be committed are copied, to where the background worker would put them.
//! - Nothing is synced here, so the entries keep their journal segments until the next checkpoint.

use std::io;
use std::path::Path;
use std::sync::Arc;

use floe_env::{OpenMode, Vfs, VfsFile};
use floe_record::Entry;

use crate::JournalConfig;
use crate::background::segment_write::note_entry;
use crate::crash_recovery::group::{SlotFiles, continues};
use crate::crash_recovery::replay::{RaftGroupReplay, Replay};
use crate::io_failure::is_out_of_space;
use crate::log::core::RaftGroupCore;
use crate::log::position::LogPosition;
use crate::log::state::LogState;
use crate::log::tail::SLOT_OVERHEAD_BYTES;
use crate::segment::descriptors::{Descriptor, Descriptors};
use crate::segment::format::{FileKind, encode_header, file_name};
use crate::segment::list::SegmentMeta;
use crate::segment::unsynced::Write;
use crate::shared::Node;
use crate::wal::queue::FrameBody;

const CHUNK_BYTES: usize = 256 << 10;
/// The journal may take this much of a group's written entries for uncommitted, or more if the memory is ample.
const UNPROVEN_BYTES_MIN: u64 = 16 << 10;
const UNPROVEN_MEMORY_DIVISOR: u64 = 2048;

/// Whether the entries of the journal may take too much memory. A full disk keeps its reserve for compaction.
pub(super) fn should_spill(vfs: &dyn Vfs, config: &JournalConfig, replay: &Replay) -> bool {
    let locators = replay
        .groups
        .values()
        .flat_map(|group| group.entries.values());
    let size_bytes: u64 = locators
        .map(|locator| u64::from(locator.len) + SLOT_OVERHEAD_BYTES)
        .sum();

    // A backlog that waited for disk space has fitted in memory before.
    let free_bytes = vfs.available_bytes(&config.dir);
    if free_bytes.is_ok_and(|free| free < size_bytes + config.disk_reserve_bytes) {
        size_bytes > config.tail_bytes
    } else {
        size_bytes > config.tail_bytes / 4
    }
}

/// Advances `state.written` over the committed entries. It stops at an unreadable one, or when the disk is full.
pub(super) fn spill(
    state: &mut LogState,
    vfs: &dyn Vfs,
    dir: &Path,
    replay: &RaftGroupReplay,
    slots: &SlotFiles<'_>,
    descriptors: &Descriptors,
) -> io::Result<()> {
    let mut active = None;
    loop {
        let entries = read_chunk(state.written, dir, replay, slots)?;
        if entries.is_empty() {
            return Ok(());
        }

        let mut write = || {
            let descriptor = match active.take() {
                Some(descriptor) => descriptor,
                None => open_active(state, vfs, dir, descriptors)?,
            };
            write_chunk(state, replay, &*active.insert(descriptor).file, &entries)
        };
        match write() {
            Err(error) if is_out_of_space(&error) => return Ok(()),
            written => written?,
        }
    }
}

/// Reads the next committed entries after `end` from the journal.
fn read_chunk(
    mut end: LogPosition,
    dir: &Path,
    replay: &RaftGroupReplay,
    slots: &SlotFiles<'_>,
) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut size_bytes = 0;

    while size_bytes < CHUNK_BYTES
        && end.next_index().0 < replay.image.applied
        && let Some(locator) = replay.entries.get(&end.next_index())
        && locator.segment.is_none()
        && let Some(entry) = slots.read(dir, locator)?
        && continues(&end, &entry)
    {
        size_bytes += entry.encoded_len();
        end = LogPosition {
            id: Some(entry.log_id()),
            next_offset: entry.next_offset(),
            appended_at_ms: entry.appended_at_ms,
        };
        entries.push(entry);
    }
    Ok(entries)
}

/// Opens the active segment, or creates one, and notes it for the next checkpoint.
fn open_active(
    state: &mut LogState,
    vfs: &dyn Vfs,
    dir: &Path,
    descriptors: &Descriptors,
) -> io::Result<Descriptor> {
    let active = state.active_segment();
    let first = active.map_or(state.written, |active| active.first);
    let position = active.map_or(0, |active| active.len_bytes);
    let name = file_name(first.next_index(), FileKind::Log);

    vfs.create_dir_all(dir)?;
    let descriptor = descriptors.count(vfs.open(&dir.join(&name), OpenMode::CREATE)?);

    let write = Write {
        name,
        descriptor: &descriptor,
        position,
        size_bytes: CHUNK_BYTES as u64,
    };
    state.unsynced.note(descriptors, write);
    Ok(descriptor)
}

/// Appends `entries` to the `file` of the active segment.
fn write_chunk(
    state: &mut LogState,
    replay: &RaftGroupReplay,
    file: &dyn VfsFile,
    entries: &[Entry],
) -> io::Result<()> {
    let active = state.active_segment();
    let is_new = active.is_none();
    let first = active.map_or(state.written, |active| active.first);
    let position = active.map_or(0, |active| active.len_bytes);

    let mut bytes = Vec::new();
    if is_new {
        bytes.extend(encode_header(replay.image.id, &first));
    }
    for entry in entries {
        entry.encode_into(&mut bytes);
    }

    if file.len_bytes()? > position {
        file.set_len(position)?;
    }
    file.write_at(&bytes, position)?;

    if is_new {
        state.segments.list.push(SegmentMeta::empty(first));
    }
    if let Some(segment) = state.segments.list.last_mut() {
        for entry in entries {
            state.terms.push(entry.index, entry.term);
            note_entry(segment, entry);
        }
        state.written = segment.end;
    }
    Ok(())
}

impl RaftGroupCore {
    /// Tells the journal that `written` entries are committed, unless they are small or a later append has done so.
    /// Otherwise a restart would have to keep the last entries of every partition in memory.
    pub(crate) fn prove_committed(
        self: &Arc<Self>,
        node: &Node,
        state: &mut LogState,
        written: &[Arc<Entry>],
    ) {
        let unproven = written
            .iter()
            .filter(|entry| entry.index >= state.journaled_applied);
        let unproven_bytes: u64 = unproven.map(|entry| entry.encoded_len() as u64).sum();
        let limit_bytes = UNPROVEN_BYTES_MIN.max(node.config.tail_bytes / UNPROVEN_MEMORY_DIVISOR);
        if unproven_bytes <= limit_bytes || state.check_writable().is_err() {
            return;
        }

        // Every frame carries the applied index, and repeating the vote changes nothing else.
        let Some(vote) = state.vote.clone() else {
            return;
        };
        let vote_bytes = vote.len();
        state.journaled_applied = state.applied.next_index();

        // If the writer has stopped, the final checkpoint follows.
        drop(self.push_frame_locked(node, state, FrameBody::Vote(vote), vote_bytes, None));
    }
}
