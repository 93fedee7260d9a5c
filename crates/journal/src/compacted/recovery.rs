//! Loads a Raft group's manifest after a restart.
//!
//! Segment files are synced before a manifest lists them, so a listed file that is missing or has another length is
//! damage. Their contents are verified when they are read. Files that the manifest does not list are removed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use floe_env::{DirEntry, Vfs};
use floe_model::RaftGroupId;

use crate::Damage;
use crate::background::queue::FileWork;
use crate::compacted::manifest::{MANIFEST_NAME, Manifest};
use crate::compacted::segment::Segment;
use crate::compacted::segment_file::parse_name;
use crate::compacted::store::{ManifestState, SegmentSet};
use crate::crash_recovery::segments::RecoveryMode;
use crate::log::core::RaftGroupCore;
use crate::log::healing::suspects::{GroupFile, Suspects};
use crate::segment::state_file::read_whole;
use crate::shared::Node;

/// The compacted segments of a group as they were found on disk.
pub(crate) struct RecoveredCompaction {
    /// `None` if the manifest is missing or corrupt.
    pub(crate) manifest: Option<Manifest>,
    pub(crate) damage: Option<Damage>,
    /// A number above those of all segment files.
    next_id: u64,
}

/// Reads the manifest among the `entries` of the group's directory. Returns `None` if the group was never compacted.
pub(crate) fn recover_compaction(
    vfs: &dyn Vfs,
    dir: &Path,
    entries: &[DirEntry],
    group: RaftGroupId,
    mode: RecoveryMode,
    suspects: &mut Suspects,
) -> io::Result<Option<Box<RecoveredCompaction>>> {
    let files = entries.iter();
    let files = files.filter_map(|entry| Some((parse_name(&entry.name)?, entry.len_bytes)));
    let lengths: BTreeMap<u64, u64> = files.collect();
    let has_manifest = entries.iter().any(|entry| entry.name == MANIFEST_NAME);
    if !has_manifest && lengths.is_empty() {
        return Ok(None);
    }
    if mode != RecoveryMode::ReadOnly {
        // The last process may have renamed the manifest without syncing the directory. Files and log entries are
        // about to be removed on the strength of that manifest.
        vfs.sync_dir(dir)?;
    }
    let bytes = has_manifest.then(|| read_whole(vfs, &dir.join(MANIFEST_NAME)));
    let bytes = match bytes.transpose() {
        Err(error) if mode.heals(&error) => None,
        read => read?,
    };
    let manifest = bytes.and_then(|bytes| Manifest::decode(group, &bytes));
    let damage = match &manifest {
        None if has_manifest => Some(Damage::Checksum { position: 0 }),
        None => Some(Damage::Missing),
        Some(manifest) => manifest
            .segments
            .iter()
            .find_map(|one| match lengths.get(&one.id) {
                None => Some(Damage::Missing),
                Some(&position) => {
                    (position != one.len_bytes).then_some(Damage::Checksum { position })
                }
            }),
    };
    if mode == RecoveryMode::Healing {
        let listed = manifest.iter().flat_map(|manifest| &manifest.segments);
        for one in listed.filter(|one| lengths.get(&one.id) != Some(&one.len_bytes)) {
            suspects.add(GroupFile::Compacted(one.id));
        }
        if manifest.is_none() {
            suspects.add_essential(GroupFile::Manifest);
        }
    }
    let is_tolerated = matches!(mode, RecoveryMode::AcceptLoss | RecoveryMode::Healing);
    Ok(Some(Box::new(RecoveredCompaction {
        manifest,
        damage: damage.filter(|_| !is_tolerated),
        next_id: lengths.last_key_value().map_or(0, |(id, _)| id + 1),
    })))
}

impl RaftGroupCore {
    /// Makes the recovered compacted segments readable, and queues the removal of leftover files.
    pub(crate) fn adopt_compacted(self: &Arc<Self>, node: &Node) {
        let Some(recovered) = self.lock().recovered_compaction.take() else {
            return;
        };
        let mut files = self.compacted_log().files.lock();
        files.next_id = recovered.next_id;
        let Some(Manifest { coverage, segments }) = recovered.manifest else {
            files.manifest = ManifestState::Lost;
            return;
        };
        let segments = segments.into_iter();
        let segments = segments.map(|one| Segment::new(one, files.lease(self, one.id)));
        let segments = segments.collect();
        files.current = Arc::new(SegmentSet { coverage, segments });
        files.manifest = ManifestState::Valid;
        node.work
            .push_files(FileWork::RemoveCompacted(self.clone()));
    }
}
