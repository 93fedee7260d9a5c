//! Rescue files, which preserve a damaged group's entries outside the journal.
//!
//! A damaged group no longer writes partition segments, so its entries would keep journal segments
//! from being freed forever. Recovery copies them to a rescue file instead, in index order and
//! possibly with gaps. A repair uses them to extend the readable prefix of the log.
//!
//! Invariant: only a damaged group has a rescue file. The first startup that finds the group
//! undamaged removes the file, before the log can diverge from it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use floe_env::{OpenMode, Vfs};
use floe_model::LogIndex;
use floe_record::Entry;

use crate::OpenError;
use crate::crash_recovery::group::SlotFiles;
use crate::crash_recovery::replay::RaftGroupReplay;
use crate::node_meta::replace_file;
use crate::segment::state_file::read_whole;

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
        return Ok(());
    }
    let mut bytes = Vec::new();
    for locator in replay.entries.values() {
        if let Some(entry) = slots.read(dir, locator).map_err(io)? {
            entry.encode_into(&mut bytes);
        }
    }
    replace_file(vfs, dir, RESCUE_FILE, &bytes)
        .map_err(|failure| OpenError::failure(dir, failure))?;
    dir.parent()
        .map_or(Ok(()), |groups| vfs.sync_dir(groups))
        .map_err(io)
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

/// Removes the rescue file once the group is no longer damaged.
pub(crate) fn remove(vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
    match vfs.remove_file(&dir.join(RESCUE_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(()) => vfs.sync_dir(dir),
    }
}
