//! Rescue files, which preserve a damaged group's entries outside the journal.
//!
//! A damaged group no longer writes partition segments, so its entries would keep journal segments
//! from being freed forever. Recovery or a checkpoint copies them to a rescue file instead, in index order and
//! possibly with gaps. Peers can fetch them, and a repair uses them to extend the readable prefix of the log.
//!
//! Invariant: only a damaged group has a rescue file. The first startup that finds the group
//! undamaged removes the file, before the log can diverge from it.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use floe_env::{OpenMode, Vfs};
use floe_model::{LogId, LogIndex};
use floe_record::Entry;

use crate::OpenError;
use crate::crash_recovery::group::SlotFiles;
use crate::crash_recovery::replay::RaftGroupReplay;
use crate::crash_recovery::segments::RecoveryMode;
use crate::crash_recovery::store::replay_journal;
use crate::log::core::RaftGroupCore;
use crate::node_meta::temporary;
use crate::segment::reader::{ScanError, scan};
use crate::segment::state_file::read_whole;
use crate::shared::Node;

pub(crate) const RESCUE_FILE: &str = "rescue";

/// Copies a damaged Raft group's entries from the journal to a separate file (the rescue file), so that the
/// journal's space can be reused. Does nothing if that file already exists.
pub(crate) fn write(
    vfs: &dyn Vfs,
    dir: &Path,
    replay: &RaftGroupReplay,
    slots: &SlotFiles<'_>,
) -> Result<(), OpenError> {
    if replay.entries.is_empty() {
        return Ok(());
    }

    let io = |source| OpenError::io(dir, source);
    vfs.create_dir_all(dir).map_err(io)?;
    if vfs.open(&dir.join(RESCUE_FILE), OpenMode::READ).is_ok() {
        // Keep the existing file. It was written during an earlier startup, when more of the journal was still
        // readable.
        return sync_names(vfs, dir).map_err(io);
    }

    let temporary = temporary(dir, RESCUE_FILE);
    let written = copy_entries(vfs, dir, replay, slots, &temporary)
        .and_then(|()| vfs.rename(&temporary, &dir.join(RESCUE_FILE)));
    if let Err(error) = written {
        // An incomplete file may have filled the disk. If it cannot be removed, the next attempt overwrites it.
        drop(vfs.remove_file(&temporary));
        return Err(io(error));
    }

    sync_names(vfs, dir).map_err(io)
}

/// Writes the readable entries of the group in `dir` to the file `target`, and syncs it.
fn copy_entries(
    vfs: &dyn Vfs,
    dir: &Path,
    replay: &RaftGroupReplay,
    slots: &SlotFiles<'_>,
    target: &Path,
) -> io::Result<()> {
    let file = vfs.open(target, OpenMode::CREATE)?;

    let mut len_bytes = 0;
    let mut bytes = Vec::new();
    for locator in replay.entries.values() {
        if let Some(entry) = slots.read(dir, locator)? {
            bytes.clear();
            entry.encode_into(&mut bytes);
            file.write_at(&bytes, len_bytes)?;
            len_bytes += bytes.len() as u64;
        }
    }

    file.set_len(len_bytes)?;
    file.sync_data()
}

/// Syncs a group's folder and the two above it, because the folders may have been deleted and created again.
pub(crate) fn sync_names(vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
    dir.ancestors()
        .take(3)
        .try_for_each(|dir| vfs.sync_dir(dir))
}

/// Writes the rescue files of the stranded groups of a running store. After a failure, their entries stay in the journal.
///
/// It runs on the background worker, so no journal segment is reused while it is read.
pub(crate) fn rescue_stranded(node: &Node) {
    if node.health.is_refusing() {
        return;
    }

    let mut groups: Vec<_> = node.groups.lock().live.values().cloned().collect();
    groups.retain(|group| {
        let state = group.lock();
        let is_waiting = state.is_stranded && !state.rescued && !state.deleted;
        let is_all_durable = state.queued_bytes == 0 && state.structural_in_flight == 0;
        if is_waiting && !is_all_durable {
            node.work.want_checkpoint();
        }
        is_waiting && is_all_durable
    });
    if groups.is_empty() {
        return;
    }

    match rescue_all(node, &groups) {
        Ok(()) => {}
        Err(OpenError::DiskFull { .. }) => node.health.refuse_write(),
        Err(error) => {
            tracing::warn!(%error, "could not copy the entries of a damaged log out of the journal; retrying")
        }
    }
}

fn rescue_all(node: &Node, groups: &[Arc<RaftGroupCore>]) -> Result<(), OpenError> {
    // The entries that went into a deleted file may have left the memory, so they are read from the journal.
    let vfs = &*node.vfs;
    let journal = replay_journal(
        vfs,
        &node.config.dir,
        &node.meta.now(),
        RecoveryMode::ReadOnly,
    )?;
    journal.check_complete(&node.config.dir)?;
    let slots = SlotFiles::new(vfs, &journal.files);

    for group in groups {
        if let Some(replay) = journal.replay.groups.get(&group.id) {
            write(vfs, &node.group_dir(group.id), replay, &slots)?;
        }
        group.lock().rescued = true;
        group.forget(node);
    }
    Ok(())
}

/// Reads the rescue file up to its first corrupt entry. Returns no entries if there is no such file.
pub(crate) fn read(vfs: &dyn Vfs, dir: &Path) -> io::Result<BTreeMap<LogIndex, Entry>> {
    let mut rest = match read_whole(vfs, &dir.join(RESCUE_FILE)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(error),
    };

    let mut entries = BTreeMap::new();
    while let Ok((entry, size_bytes)) = Entry::decode(&rest) {
        if !entry.verify_bodies() {
            break;
        }
        rest = rest.slice(size_bytes..);
        entries.insert(entry.index, entry);
    }
    Ok(entries)
}

/// Searches the rescue file for the entry `id`, without loading the whole file.
pub(crate) fn find(vfs: &dyn Vfs, dir: &Path, id: LogId) -> io::Result<Option<Entry>> {
    let file = vfs.open(&dir.join(RESCUE_FILE), OpenMode::READ)?;

    let mut found = None;
    let scanned = scan(&*file, 0..file.len_bytes()?, |entry, _| {
        if entry.index < id.index {
            return ControlFlow::Continue(());
        }
        found = Some(entry).filter(|entry| entry.log_id() == id);
        ControlFlow::Break(())
    });

    match scanned {
        Ok(_) | Err(ScanError::Damage(_)) => Ok(found),
        Err(ScanError::Io(error)) => Err(error),
    }
}

/// Removes the rescue file once the group is no longer damaged.
pub(crate) fn remove(vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
    match vfs.remove_file(&dir.join(RESCUE_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(()) => vfs.sync_dir(dir),
    }
}
