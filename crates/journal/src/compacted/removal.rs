//! Removes the compacted segment files that have no lease: replaced segments, abandoned outputs, and the leftovers of
//! a crash. Runs on the background worker.

use std::io;

use crate::background::file_removal::{FILES_PER_STEP, reclaim};
use crate::background::reclaim::Reclaimer;
use crate::compacted::segment_file::parse_name;
use crate::compacted::store::ManifestState;
use crate::log::core::RaftGroupCore;
use crate::shared::Node;

/// Removes some unused files of `group`. Returns `true` if more remain.
pub(crate) fn remove_unused(
    node: &Node,
    group: &RaftGroupCore,
    reclaimer: &mut Reclaimer,
) -> io::Result<bool> {
    // The directory of a deleted group may belong to a new group, and a repair may need the files of a damaged one.
    if group.lock().check_writable().is_err() {
        return Ok(false);
    }
    let dir = node.group_dir(group.id);
    let mut unused = match node.vfs.list(&dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    {
        // A file gets its lease before it is created, so the leases must be read after the listing.
        let mut files = group.compacted_log().files.lock();
        if files.manifest == ManifestState::Lost {
            return Ok(false);
        }
        files.leases.retain(|_, lease| lease.strong_count() > 0);
        unused.retain(|entry| {
            parse_name(&entry.name).is_some_and(|id| !files.leases.contains_key(&id))
        });
    }
    let (now, later) = unused.split_at(unused.len().min(FILES_PER_STEP));
    let held = reclaimer.hold(&*node.vfs, &dir, now);
    for entry in now {
        node.vfs.remove_file(&dir.join(&entry.name))?;
    }
    reclaim(node, &dir, held, reclaimer)?;
    Ok(!later.is_empty())
}
