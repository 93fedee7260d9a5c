//! Removes the files of purged log ranges and deleted groups.
//!
//! Removal runs on the background worker, a few files per step, so it never delays appends.
//!
//! Invariant: a file is removed only after the log start that makes it obsolete is durable. A crash
//! can therefore leave extra files behind, but never loses a file that is needed.

use std::io;
use std::path::Path;
use std::sync::Arc;

use floe_env::Vfs;
use floe_model::{LogIndex, RaftGroupId};

use crate::LogKind;
use crate::background::reclaim::{HeldFile, Reclaimer};
use crate::crash_recovery::replay::Replay;
use crate::log::core::RaftGroupCore;
use crate::log::position::next_index;
use crate::log::renewal::remove_set_aside;
use crate::log::start::newest_state;
use crate::segment::format::{FileKind, parse_name};
use crate::shared::{Node, groups_dir};

/// The maximum number of files removed per step. Each removal costs a file system transaction.
pub(crate) const FILES_PER_STEP: usize = 16;

/// Removes files of `group` that precede its durable log start. Returns `true` if more such files
/// remain.
pub(crate) fn clean(
    node: &Node,
    group: &Arc<RaftGroupCore>,
    reclaimer: &mut Reclaimer,
) -> io::Result<bool> {
    let dir = node.group_dir(group.id);
    let (first_kept, first_state) = {
        let state = group.lock();
        if state.deleted {
            // The directory may already belong to a new Raft group that has replaced this one under the same id.
            return Ok(false);
        }
        if state.structural_in_flight > 0 {
            // A truncation or purge of the log is not durable yet. This cleanup is queued again once that change is
            // durable.
            return Ok(false);
        }
        let start = state.durable_start.next_index();
        let covering = state.segments.list.iter();
        let covering = covering.filter(|segment| segment.end.next_index() > start);
        let first_kept = covering.map(|segment| segment.first.next_index()).min();
        let floor = state.applied_floor();
        let newest = newest_state(&state);
        let first_state = match group.kind {
            LogKind::Data => start,
            LogKind::State => newest.map_or(start, |position| position.next_index()),
        };
        // If the group has no segments, its next segment will start at the current write position.
        let next = state.written.next_index().min(next_index(floor));
        (first_kept.unwrap_or(next), first_state)
    };
    let entries = match node.vfs.list(&dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    let needless = |name: &str| match parse_name(name) {
        Some((index, FileKind::Log | FileKind::Index | FileKind::Gaps | FileKind::Uncommitted)) => {
            index < first_kept
        }
        Some((index, FileKind::State)) => index < first_state && index > LogIndex(0),
        None => false,
    };
    let mut gone = entries.iter().filter(|entry| needless(&entry.name));
    let held = reclaimer.hold(&*node.vfs, &dir, gone.clone().take(FILES_PER_STEP));
    for entry in gone.by_ref().take(FILES_PER_STEP) {
        if matches!(parse_name(&entry.name), Some((_, FileKind::Uncommitted))) {
            // Its segment is listed earlier, and must not come back without the marker after a power failure.
            sync_dir(node, &dir)?;
        }
        node.vfs.remove_file(&dir.join(&entry.name))?;
        // Evict the file from the cache of open files only after deleting it. Before the deletion, a concurrent
        // reader could open the file and cache it again.
        if let Some((index, FileKind::Log)) = parse_name(&entry.name) {
            node.cache.forget((group.id, index));
        }

        // An open descriptor would keep the file's space in use.
        let unsynced = group.lock().unsynced.remove(&entry.name);
        drop(unsynced);
    }
    reclaim(node, &dir, held, reclaimer)?;
    Ok(gone.next().is_some())
}

/// Like [`remove_group`], but frees the space of large files gradually.
pub(crate) fn reclaim_group(
    node: &Node,
    id: RaftGroupId,
    reclaimer: &mut Reclaimer,
) -> io::Result<()> {
    let dir = node.group_dir(id);
    // The removal reports any error that matters.
    let entries = node.vfs.list(&dir).unwrap_or_default();
    let held = reclaimer.hold(&*node.vfs, &dir, &entries);
    remove_group(node, id)?;
    reclaim(node, &groups_dir(&node.config.dir), held, reclaimer)
}

/// Makes the deletions in `dir` durable, and then queues the deleted files for truncation.
pub(crate) fn reclaim(
    node: &Node,
    dir: &Path,
    held: Vec<HeldFile>,
    reclaimer: &mut Reclaimer,
) -> io::Result<()> {
    if !held.is_empty() {
        sync_dir(node, dir)?;
        reclaimer.queue(held);
    }
    Ok(())
}

/// Reports a failed sync as a generic error. A "disk full" error would be retried, but a failed sync must stop the
/// node's storage permanently.
fn sync_dir(node: &Node, dir: &Path) -> io::Result<()> {
    node.vfs.sync_dir(dir).map_err(|error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => io::Error::other(error),
        _ => error,
    })
}

/// Removes all files of a deleted group. The group directory is removed last, so that after a crash
/// the next startup sees it and finishes the removal.
pub(crate) fn remove_group(node: &Node, id: RaftGroupId) -> io::Result<()> {
    node.cache.forget_group(id);
    remove_set_aside(node, id)?;
    match node.vfs.remove_dir_all(&node.group_dir(id)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Lists the deleted Raft groups whose files are still on disk.
///
/// Returns an empty list if part of the journal was lost, because a lost record may have created a new group under
/// the id of a deleted one.
pub(crate) fn leftover(vfs: &dyn Vfs, dir: &Path, replay: &Replay) -> io::Result<Vec<RaftGroupId>> {
    if replay.has_damage {
        return Ok(Vec::new());
    }
    let mut stored = stored_groups(vfs, dir)?;
    stored.retain(|id| replay.deleted.contains(*id));
    Ok(stored)
}

/// Lists the groups that have a directory on disk, including groups unknown to the store.
pub(crate) fn stored_groups(vfs: &dyn Vfs, dir: &Path) -> io::Result<Vec<RaftGroupId>> {
    let listed = vfs.list(&groups_dir(dir))?;
    let ids = listed.iter().filter_map(|entry| {
        let id = u64::from_str_radix(&entry.name, 16).ok()?;
        Some(RaftGroupId(id))
    });
    Ok(ids.collect())
}
