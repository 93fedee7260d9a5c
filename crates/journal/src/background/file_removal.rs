//! Removes what a purge or deletion left behind: late, off every hot path, a few files a step.
//!
//! Invariant: a file goes only when the log start that makes it needless is durable, so a crash
//! at any point leaves files too many, never too few.

use std::io;
use std::path::Path;
use std::sync::Arc;

use floe_env::Vfs;
use floe_model::{LogIndex, RaftGroupId};

use crate::LogKind;
use crate::crash_recovery::replay::Replay;
use crate::log::core::RaftGroupCore;
use crate::log::position::next_index;
use crate::log::renewal::remove_set_aside;
use crate::log::start::newest_state;
use crate::segment::format::{FileKind, parse_name};
use crate::shared::{Node, groups_dir};

/// Files removed in one step: each costs the file system a transaction.
const FILES_PER_STEP: usize = 16;

/// Removes files of `group` that lie before its durable log start; `true` when more are left.
pub(crate) fn clean(node: &Node, group: &Arc<RaftGroupCore>) -> io::Result<bool> {
    let dir = node.group_dir(group.id);
    let (first_kept, first_state) = {
        let state = group.lock();
        if state.deleted {
            // The directory may belong to its successor.
            return Ok(false);
        }
        if state.structural_in_flight > 0 {
            // Memory is ahead of the journal; this comes again when they agree.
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
        // Without a segment in memory the next one starts where writing stands.
        let next = state.written.next_index().min(next_index(floor));
        (first_kept.unwrap_or(next), first_state)
    };
    let entries = match node.vfs.list(&dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    let needless = |name: &str| match parse_name(name) {
        Some((index, FileKind::Log | FileKind::Index)) => index < first_kept,
        Some((index, FileKind::State)) => index < first_state && index > LogIndex(0),
        None => false,
    };
    let mut gone = entries.iter().filter(|entry| needless(&entry.name));
    for entry in gone.by_ref().take(FILES_PER_STEP) {
        node.vfs.remove_file(&dir.join(&entry.name))?;
        // Evict after the removal, because until then a late reader could still open and cache the file.
        if let Some((index, FileKind::Log)) = parse_name(&entry.name) {
            node.cache.forget((group.id, index));
        }
    }
    Ok(gone.next().is_some())
}

/// Removes everything of a deleted group. Its directory goes last: while it is there, the next
/// start knows that something is left.
pub(crate) fn remove_group(node: &Node, id: RaftGroupId) -> io::Result<()> {
    node.cache.forget_group(id);
    remove_set_aside(node, id)?;
    match node.vfs.remove_dir_all(&node.group_dir(id)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Deleted groups whose files an earlier process did not get to remove. Empty if the journal lost frames,
/// because one of those frames may have renewed such a group.
pub(crate) fn leftover(vfs: &dyn Vfs, dir: &Path, replay: &Replay) -> io::Result<Vec<RaftGroupId>> {
    if replay.has_damage {
        return Ok(Vec::new());
    }
    let mut stored = stored_groups(vfs, dir)?;
    stored.retain(|id| replay.deleted.contains(id));
    Ok(stored)
}

/// The groups that have a directory, whether the store knows them or not.
pub(crate) fn stored_groups(vfs: &dyn Vfs, dir: &Path) -> io::Result<Vec<RaftGroupId>> {
    let listed = vfs.list(&groups_dir(dir))?;
    let ids = listed.iter().filter_map(|entry| {
        let id = u64::from_str_radix(&entry.name, 16).ok()?;
        Some(RaftGroupId(id))
    });
    Ok(ids.collect())
}
