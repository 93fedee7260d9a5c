//! Syncs the files of one Raft group for a checkpoint.
//!
//! Invariants:
//! - A group's `synced` position advances only over entries that were written before the sync began, and
//!   only if no truncation, purge or snapshot overlapped with it.
//! - A write counts as synced only if [its loss would have been noticed](crate::segment::unsynced).

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use floe_env::{OpenMode, VfsFile};
use floe_model::LogId;

use crate::background::checkpoint_image::GrowingImage;
use crate::io_failure::IoFailure;
use crate::log::core::RaftGroupCore;
use crate::log::state::LogState;
use crate::metrics::Counters;
use crate::segment::disk_reader::DiskReader;
use crate::segment::format::{FileKind, file_name, parse_name};
use crate::segment::unsynced::is_on_disk;
use crate::shared::Node;
use crate::wal::file_header::JOURNAL_BLOCK_BYTES;

/// The kernel evicts only whole folios (groups of pages), which have at most this size.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// Files of one group that were written since their last sync.
pub(super) struct UnsyncedFiles {
    pub(super) group: Arc<RaftGroupCore>,
    pub(super) files: BTreeSet<String>,
    pub(super) unsynced_bytes: u64,
    pub(super) new_names: bool,
    pub(super) is_written_through: bool,
}

/// Makes the kernel start writing the new part of a group's active segment. If that precedes the syncs of several
/// groups, one transaction of the file system covers them all. The advice can evict pages, so it spares a segment that
/// belongs in the page cache.
pub(super) fn start_writeback(node: &Node, dirty: &UnsyncedFiles, is_late: bool) {
    let state = dirty.group.lock();
    let Some(active) = state.active_segment() else {
        return;
    };
    if dirty.unsynced_bytes == 0 || state.cache_use.is_worthwhile_if(node, is_late) {
        return;
    }

    let first_index = active.first.next_index();
    let synced = state.synced_growing.as_ref();
    let synced = synced.filter(|synced| synced.first_index == first_index);
    // Advice up to the very end could evict the last block, which the next write completes.
    let new_part = synced.map_or(0, |synced| synced.len_bytes)..active.len_bytes - 1;
    drop(state);

    // The sync reports a file that cannot be opened.
    let dir = node.group_dir(dirty.group.id);
    let path = dir.join(file_name(first_index, FileKind::Log));
    if let Ok(file) = node.vfs.open(&path, OpenMode::WRITE) {
        file.evict_from_cache(new_part);
    }
}

/// Syncs the unsynced files of a Raft group. Returns `false` if a concurrent truncation, purge or snapshot
/// installation makes it uncertain up to which log position the files are synced.
pub(super) fn sync_group(node: &Node, dirty: &UnsyncedFiles) -> Result<bool, IoFailure> {
    let group = &dirty.group;
    let (written, growing, resets, is_cached, synced_before) = {
        let state = group.lock();
        if state.deleted {
            return Ok(true);
        }
        if state.structural_in_flight > 0 {
            return Ok(false);
        }
        (
            state.written,
            growing_image(&state),
            state.resets,
            state.cache_use.is_worthwhile(node),
            state.synced_growing.clone(),
        )
    };
    let dir = node.group_dir(group.id);
    let mut names = dirty.files.clone();
    // A write that has failed halfway is not among the dirty files.
    names.extend(group.lock().unsynced.names().cloned());
    for name in &names {
        group.check_written_file(node, name);
        let Some(file) = sync_writes(node, group, name)? else {
            continue;
        };
        if !is_cached {
            let is_this_file =
                |before: &&GrowingImage| *name == file_name(before.first_index, FileKind::Log);
            let before = synced_before.as_ref().filter(is_this_file);
            evict_new_part(&*file, before.map_or(0, |before| before.len_bytes));
        }
    }
    if dirty.new_names {
        match node.vfs.sync_dir(&dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(IoFailure::sync(&dir, error));
            }
            _ => {}
        }
    }
    let answered = node.space.answered();
    let mut state = group.lock();
    if state.structural_in_flight > 0 || state.resets != resets {
        return Ok(false);
    }
    if !state.is_stranded && state.synced.next_index() < written.next_index() {
        debug_assert!(
            state.unsynced.names().next().is_none(),
            "a write overlapped with its sync"
        );
        debug_assert!(written.next_index() <= state.written.next_index());
        state.synced = written;
        state.synced_growing = growing;
        state.advance_replay_start(answered);
    }
    Ok(true)
}

/// Syncs the file `name`, and fails if a write to it was lost. Returns the file unless it is missing.
fn sync_writes(
    node: &Node,
    group: &RaftGroupCore,
    name: &str,
) -> Result<Option<Arc<dyn VfsFile>>, IoFailure> {
    let path = node.group_dir(group.id).join(name);
    let writes = group.lock().unsynced.get(name).cloned().unwrap_or_default();

    let held = writes.held.iter();
    let mut files: Vec<_> = held.map(|held| held.descriptor.file.clone()).collect();
    if files.is_empty() || writes.read_back_from.is_some() {
        match node.vfs.open(&path, OpenMode::WRITE) {
            Ok(file) => files.push(file),
            // The caller has reported the file unless it was purged.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(IoFailure::write(&path, error)),
        }
    }

    for file in &files {
        group
            .sync_file(node, &**file, &path)
            .map_err(|error| IoFailure::sync(&path, error))?;
        Counters::add(&node.counters.checkpoint_syncs, 1);
    }
    if let Some(from) = writes.read_back_from {
        read_back(node, group, name, &path, from).map_err(|error| IoFailure::sync(&path, error))?;
    }

    let synced = group.lock().unsynced.remove(name);
    drop(synced);
    Ok(files.pop())
}

/// Fails unless the disk has the synced segment `name` from byte `from` on.
fn read_back(
    node: &Node,
    group: &RaftGroupCore,
    name: &str,
    path: &Path,
    from: u64,
) -> io::Result<()> {
    // The healer replaces a file and its recorded length under this lock.
    let _no_rewrite = group.segment_reads.read();
    let segment = parse_name(name).and_then(|(first_index, _)| group.segment_at(first_index));
    let Some(segment) = segment else {
        return Ok(());
    };

    // A failed write can have left the position without any new entry. A stranded log keeps its entries in the journal.
    let is_synced = segment.end.next_index() <= group.lock().synced.next_index();
    if is_synced || group.lock().is_stranded {
        return Ok(());
    }

    let reader = DiskReader::open(&*node.vfs, path)?;
    let belongs = |id: LogId| group.lock().log_id_at(id.index).is_none_or(|own| own == id);
    if is_on_disk(reader, group.id, &segment, from, belongs) {
        return Ok(());
    }
    Err(io::Error::other("the disk has lost a write to this file"))
}

/// Evicts what was written to `file` since it had `old_bytes`. The older part may have been cached for consumers.
fn evict_new_part(file: &dyn VfsFile, old_bytes: u64) {
    let len_bytes = file.len_bytes().unwrap_or(0);
    // The last block stays, because the next write completes it.
    let end = len_bytes - len_bytes % JOURNAL_BLOCK_BYTES as u64;
    file.evict_from_cache(old_bytes - old_bytes % FOLIO_BYTES_MAX..end);
}

fn growing_image(state: &LogState) -> Option<GrowingImage> {
    let last = state.segments.list.last().filter(|last| !last.sealed)?;
    let first_index = last.first.next_index();
    Some(GrowingImage {
        first_index,
        len_bytes: last.len_bytes,
        control_bytes: last.control_bytes,
        max_timestamp_ms: last.max_timestamp_ms,
        terms: state.terms.between(first_index, last.end.next_index()),
        last_points: Vec::new(),
        older_points: Vec::new(),
    })
}
