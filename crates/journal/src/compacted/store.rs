//! The current compacted segments of one Raft group, and the commit that replaces them.
//!
//! Invariants:
//! - Readers see a new set of segments only after its manifest is durable.
//! - Every file that the manifest on disk may list has a lease, even after a commit whose outcome is unknown.
//! - A manifest exists before the first segment file does, so segment files without a manifest are damage.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};

use floe_env::{OpenMode, VfsFile};
use floe_model::Offset;
use parking_lot::Mutex;

use crate::compacted::manifest::{Coverage, MANIFEST_NAME, Manifest};
use crate::compacted::segment::{Lease, Segment};
use crate::compacted::segment_file::file_name;
use crate::compacted::transfer::Incoming;
use crate::io_failure::IoFailure;
use crate::log::core::{RaftGroupCore, check_open};
use crate::node_meta::replace_file;
use crate::shared::{Node, groups_dir};
use crate::{ReadError, StoreError};

/// The reason why compaction, or a transfer of compacted segments, could not continue. No committed data is affected,
/// and the operation can be started again.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CompactionError {
    /// Records could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A file could not be written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Another operation changed the log or its compacted segments first.
    #[error("the log was changed by another operation")]
    Superseded,
    /// Data from another replica is corrupt or out of order.
    #[error("the received compacted segments are invalid")]
    InvalidTransfer,
}

/// An immutable set of compacted segments, as one manifest lists them.
pub(super) struct SegmentSet {
    pub(super) coverage: Coverage,
    pub(super) segments: Vec<Arc<Segment>>,
}

impl SegmentSet {
    pub(super) fn empty() -> Self {
        Self {
            coverage: Manifest::empty().coverage,
            segments: Vec::new(),
        }
    }

    pub(super) fn manifest(&self) -> Manifest {
        Manifest {
            coverage: self.coverage.clone(),
            segments: self.segments.iter().map(|one| one.summary).collect(),
        }
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|one| one.summary.len_bytes).sum()
    }
}

/// The compaction state of a group. It exists only for groups that have had compacted segments.
pub(crate) struct CompactedLog {
    /// Never held during I/O or together with the group's lock.
    pub(super) files: Mutex<Files>,
    /// The segments that are being received from the leader.
    pub(super) incoming: tokio::sync::Mutex<Option<Incoming>>,
    /// The log start offset of the latest offer, if it was refused for lack of space.
    pub(super) refused_start: Mutex<Option<Offset>>,
}

pub(super) struct Files {
    pub(super) current: Arc<SegmentSet>,
    /// The sets of commits that failed after their manifest may have reached the disk.
    pub(super) uncertain: Vec<Arc<SegmentSet>>,
    pub(super) leases: BTreeMap<u64, Weak<Lease>>,
    pub(super) next_id: u64,
    pub(super) manifest: ManifestState,
}

/// What is known about the manifest file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ManifestState {
    NotWritten,
    Valid,
    /// It is missing or corrupt, so it is unknown which segment files are needed.
    Lost,
}

impl Files {
    pub(super) fn lease(&mut self, group: &Arc<RaftGroupCore>, id: u64) -> Arc<Lease> {
        let group = Arc::downgrade(group);
        let lease = Arc::new(Lease { id, group });
        self.leases.insert(id, Arc::downgrade(&lease));
        self.next_id = self.next_id.max(id + 1);
        lease
    }
}

impl RaftGroupCore {
    /// The group's compaction state, which the first call creates.
    pub(super) fn compacted_log(&self) -> &CompactedLog {
        self.compacted.get_or_init(|| {
            let files = Files {
                current: Arc::new(SegmentSet::empty()),
                uncertain: Vec::new(),
                leases: BTreeMap::new(),
                next_id: 0,
                manifest: ManifestState::NotWritten,
            };
            Box::new(CompactedLog {
                files: Mutex::new(files),
                incoming: tokio::sync::Mutex::default(),
                refused_start: Mutex::default(),
            })
        })
    }

    /// The set that the manifest lists, even if it holds only deleted records.
    pub(super) fn stored_set(&self) -> Option<Arc<SegmentSet>> {
        Some(self.compacted.get()?.files.lock().current.clone())
    }

    /// The set that reads must use, or `None` if all readable records are in the Raft log.
    pub(super) fn readable_set(&self) -> Option<Arc<SegmentSet>> {
        self.compacted.get()?;
        // Read the log start first. A purge can follow a commit at any time, and must not make the older set that
        // this call has read look obsolete.
        let log_start = self.lock().start.next_offset;
        self.stored_set().filter(|set| {
            let coverage = &set.coverage;
            coverage.first_offset < coverage.end && coverage.end >= log_start
        })
    }

    /// Creates an empty segment file.
    pub(super) async fn create_segment_file(
        self: &Arc<Self>,
    ) -> Result<(Arc<Lease>, Arc<dyn VfsFile>), CompactionError> {
        self.change_directory(|group, node, dir| {
            let log = group.compacted_log();
            if log.files.lock().manifest == ManifestState::NotWritten {
                let empty = Manifest::empty().encode(group.id);
                replace_file(&*node.vfs, dir, MANIFEST_NAME, &empty)?;
                log.files.lock().manifest = ManifestState::Valid;
            }
            let lease = {
                let mut files = log.files.lock();
                let id = files.next_id;
                files.lease(group, id)
            };
            let path = dir.join(file_name(lease.id));
            let file = node.vfs.open(&path, OpenMode::CREATE);
            Ok((lease, file.map_err(|error| IoFailure::write(&path, error))?))
        })
        .await
    }

    /// Durably replaces the set `expected` with `next`, whose files must be synced.
    pub(super) async fn commit_set(
        self: &Arc<Self>,
        expected: &Arc<SegmentSet>,
        next: SegmentSet,
    ) -> Result<Arc<SegmentSet>, CompactionError> {
        let (expected, next) = (expected.clone(), Arc::new(next));
        let committed = self.change_directory(move |group, node, dir| {
            let files = &group.compacted_log().files;
            if !Arc::ptr_eq(&files.lock().current, &expected) {
                return Ok(None);
            }
            // The names of the new files must be durable before a manifest lists them.
            let synced = node.vfs.sync_dir(dir);
            synced.map_err(|error| IoFailure::sync(dir, error))?;
            let bytes = next.manifest().encode(group.id);
            let replaced = replace_file(&*node.vfs, dir, MANIFEST_NAME, &bytes);
            let mut files = files.lock();
            match replaced {
                Ok(()) => {}
                // A lack of space ends the replacement before the rename.
                Err(IoFailure::Space) => return Err(IoFailure::Space),
                Err(failure) => {
                    files.uncertain.push(next);
                    return Err(failure);
                }
            }
            (files.current, files.manifest) = (next.clone(), ManifestState::Valid);
            files.uncertain.clear();
            Ok(Some(next))
        });
        let committed = committed.await?.ok_or(CompactionError::Superseded)?;
        self.forget_overtaken_transfer(&committed);
        Ok(committed)
    }

    /// Runs `change` on the group's directory. Changes run one at a time, and never after the group was deleted.
    pub(crate) async fn change_directory<T: Send + 'static>(
        self: &Arc<Self>,
        change: impl FnOnce(&Arc<Self>, &Node, &Path) -> Result<T, IoFailure> + Send + 'static,
    ) -> Result<T, CompactionError> {
        let turn = self.state_file_turn.clone().lock_owned().await;
        let (damage, is_deleted) = {
            let state = self.lock();
            (state.damage, state.deleted)
        };
        if is_deleted {
            return Err(StoreError::Deleted(self.id).into());
        }
        if let Some(damage) = damage {
            return Err(ReadError::Damaged(damage).into());
        }
        let group = self.clone();
        self.run_blocking(move |node| {
            let _turn = turn;
            let (dir, groups) = (node.group_dir(group.id), groups_dir(&node.config.dir));
            if !group.dir_is_durable() {
                let created = node.vfs.create_dir_all(&dir);
                created.map_err(|error| IoFailure::write(&dir, error))?;
                let synced = node.vfs.sync_dir(&groups);
                synced.map_err(|error| IoFailure::sync(&groups, error))?;
                group.set_dir_durable();
            }

            match change(&group, node, &dir) {
                // A deleted folder must stop only its own log.
                Err(IoFailure::Fatal { .. }) if node.is_missing(&dir) => {
                    group.strand(node, &dir);
                    Ok(Err(ReadError::Damaged(crate::Damage::Missing).into()))
                }
                changed => changed.map(Ok),
            }
        })
        .await?
    }

    /// Runs `work` on the blocking pool, unless the store has stopped. A failed write is reported to the store.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Node) -> Result<T, IoFailure> + Send + 'static,
    ) -> Result<T, CompactionError> {
        let node = self.node().map_err(|_| StoreError::Closed)?;
        let blocking = node.clone();
        let done = node.spawn.blocking(move || {
            check_open(&blocking).map_err(|_| blocking.stopped())?;
            work(&blocking).map_err(|failure| blocking.fail(failure))
        });
        Ok(done.await.unwrap_or(Err(StoreError::Closed))?)
    }
}
