//! Read-only inspection of a stopped node's data directory.
//!
//! The directory is read with the crash recovery code. In addition, `read_group` verifies the
//! sealed segments and state files that a normal startup trusts without reading.
//!
//! Invariants:
//! - The directory is locked during the inspection.
//! - No file is truncated, removed or rewritten.

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use floe_env::{DirLock, OpenMode, Vfs};
use floe_model::{LogIndex, RaftGroupId};
use floe_record::{Entry, EntryBody};

use crate::background::checkpoint_image::CheckpointImage;
use crate::compacted::segment_file::{self, FileError, SegmentFile};
use crate::crash_recovery::group::{GroupOptions, SlotFiles, recover_group};
use crate::crash_recovery::opening::is_segment_size;
use crate::crash_recovery::segments::RecoveryMode;
use crate::crash_recovery::store::{JournalReplay, replay_journal};
use crate::log::state::LogState;
use crate::node_meta::NodeMeta;
use crate::segment::descriptors::Descriptors;
use crate::segment::format::{FileKind, SEGMENT_HEADER_BYTES, file_name};
use crate::segment::reader::{ScanError, scan};
use crate::segment::state_file;
use crate::shared::group_dir;
use crate::{Damage, LogKind, NodeIdentity, OpenError, node_meta};

/// A read-only view of a stopped node's data directory.
pub struct OfflineStore {
    pub(super) vfs: Arc<dyn Vfs>,
    pub(super) dir: PathBuf,
    pub(super) meta: NodeMeta,
    pub(super) journal: JournalReplay,
    _lock: Box<dyn DirLock>,
}

/// One group in the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfflineRaftGroup {
    /// The group.
    pub id: RaftGroupId,
    /// What it keeps.
    pub kind: LogKind,
    /// Entries that can be read.
    pub entries: u64,
    /// Records in them.
    pub records: u64,
    /// Bytes of partition segments and state files.
    pub file_bytes: u64,
    /// The records in compacted segments. The Raft log may still hold some of them too.
    pub compacted_records: u64,
    /// Bytes of compacted segments.
    pub compacted_bytes: u64,
    /// The first damage found in the group, with the affected file.
    pub damage: Option<(PathBuf, Damage)>,
}

/// Where an entry was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryLocation {
    /// In a partition segment, at this byte.
    Segment(PathBuf, u64),
    /// In a compacted segment, at this byte. Such a segment stores batches and no entries, so each batch is presented
    /// as an entry with the batch's leader epoch as its term, and with index and append time 0.
    Compacted(PathBuf, u64),
    /// Only in the journal.
    Journal,
}

/// What a checkpoint file says about one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpointed {
    /// Recovery uses the valid file with the higher generation.
    pub generation: u64,
    /// The group's kind and its first entry that the checkpoint does not cover, if the file lists the group.
    pub uncovered: Option<(LogKind, LogIndex)>,
}

impl Checkpointed {
    /// Decodes the contents of a checkpoint file. Returns `None` if they are damaged or have a newer format.
    #[must_use]
    pub fn decode(bytes: &[u8], group: RaftGroupId) -> Option<Self> {
        let image = CheckpointImage::decode(bytes).ok()?;
        let found = image.groups.iter().find(|one| one.id == group);
        Some(Self {
            generation: image.generation,
            uncovered: found.map(|one| (one.kind, one.synced.next_index())),
        })
    }
}

impl OfflineStore {
    /// Locks the directory and reads the journal.
    ///
    /// # Errors
    /// Fails if the directory contains no node data, is in use, has a newer format, or has damage
    /// that affects the whole store.
    pub fn open(vfs: Arc<dyn Vfs>, dir: &Path) -> Result<Self, OpenError> {
        let lock = vfs.lock(dir).map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => OpenError::InUse {
                dir: dir.to_owned(),
            },
            _ => OpenError::io(dir, source),
        })?;
        let missing = || {
            OpenError::io(
                dir.join(node_meta::NODE_META),
                io::ErrorKind::NotFound.into(),
            )
        };
        let meta = node_meta::read(&*vfs, dir)?.ok_or_else(missing)?;
        let journal = replay_journal(&*vfs, dir, &meta, RecoveryMode::ReadOnly)?;
        Ok(Self {
            vfs,
            dir: dir.to_owned(),
            meta,
            journal,
            _lock: lock,
        })
    }

    /// Whose data it is.
    #[must_use]
    pub fn identity(&self) -> NodeIdentity {
        self.meta.identity
    }

    /// Returns the damage if a journal segment is missing. A node cannot start in that state.
    #[must_use]
    pub fn journal_damage(&self) -> Option<Damage> {
        let missing = self.journal.missing;
        missing.map(|seg_seq| Damage::JournalGap { seg_seq })
    }

    /// Whether a repair was interrupted. A node cannot start in that state.
    #[must_use]
    pub fn is_repair_unfinished(&self) -> bool {
        super::repair::check_finished(&*self.vfs, &self.dir).is_err()
    }

    /// The groups that are not deleted, ascending.
    #[must_use]
    pub fn groups(&self) -> Vec<RaftGroupId> {
        self.journal.replay.groups.keys().copied().collect()
    }

    /// The size of the journal segments in use. If a shutdown has freed all of them, it is the size of their files.
    pub(crate) fn journal_segment_bytes(&self) -> Option<u64> {
        let headers = self.journal.files.iter().filter_map(|file| file.header);
        let in_use = headers.map(|header| u64::from(header.segment_bytes)).max();
        let lengths = self.journal.files.iter().map(|file| file.len_bytes);
        in_use.or_else(|| lengths.filter(|len| is_segment_size(*len)).max())
    }

    /// Calls `visit` for each entry of a Raft group in order, until `visit` returns `Break`. Returns a summary of
    /// what was read.
    ///
    /// # Errors
    /// Fails on an I/O error. Damage is reported in the summary and is not an error.
    pub fn read_group(
        &self,
        id: RaftGroupId,
        visit: &mut dyn FnMut(&Entry, &EntryLocation) -> ControlFlow<()>,
    ) -> Result<Option<OfflineRaftGroup>, OpenError> {
        let Some(replay) = self.journal.replay.groups.get(&id) else {
            return Ok(None);
        };
        let dir = group_dir(&self.dir, id);
        let slots = SlotFiles::new(&*self.vfs, &self.journal.files);
        let io = |error| OpenError::io(&dir, error);
        let options = GroupOptions {
            mode: RecoveryMode::ReadOnly,
            spills: false,
            may_suspend: false,
            descriptors: &Descriptors::default(),
        };
        let state = recover_group(&*self.vfs, &dir, replay, &slots, options)?;
        let mut group = OfflineRaftGroup {
            id,
            kind: replay.image.kind,
            entries: 0,
            records: 0,
            file_bytes: 0,
            compacted_records: 0,
            compacted_bytes: 0,
            damage: state.damage.map(|damage| (dir.clone(), damage)),
        };
        let mut reading = LogPass {
            vfs: &*self.vfs,
            dir: &dir,
            group: &mut group,
            visit,
        };
        reading.all(&state).map_err(io)?;
        Ok(Some(group))
    }
}

/// One pass over a group.
struct LogPass<'a> {
    vfs: &'a dyn Vfs,
    dir: &'a Path,
    group: &'a mut OfflineRaftGroup,
    visit: &'a mut dyn FnMut(&Entry, &EntryLocation) -> ControlFlow<()>,
}

impl LogPass<'_> {
    fn all(&mut self, state: &LogState) -> io::Result<()> {
        self.states(state)?;
        if self.compacted(state)?.is_break() {
            return Ok(());
        }
        for segment in &state.segments.list {
            let path = self
                .dir
                .join(file_name(segment.first.next_index(), FileKind::Log));
            let file = self.vfs.open(&path, OpenMode::READ)?;
            self.group.file_bytes += segment.len_bytes;
            let mut stopped = false;
            let scanned = scan(
                &*file,
                SEGMENT_HEADER_BYTES..segment.len_bytes,
                |entry, at| {
                    let flow = self.take(&entry, &EntryLocation::Segment(path.clone(), at));
                    stopped = flow.is_break();
                    flow
                },
            );
            match scanned {
                Ok(_) if stopped => return Ok(()),
                Ok(_) => {}
                Err(ScanError::Damage(damage)) => self.damaged(path, damage),
                Err(ScanError::Io(error)) => return Err(error),
            }
        }
        for slot in state.tail.from(state.written.next_index()) {
            if self.take(&slot.entry, &EntryLocation::Journal).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn compacted(&mut self, state: &LogState) -> io::Result<ControlFlow<()>> {
        let recovered = state.recovered_compaction.iter();
        let manifests = recovered.filter_map(|found| found.manifest.as_ref());
        for summary in manifests.flat_map(|manifest| &manifest.segments) {
            let path = self.dir.join(segment_file::file_name(summary.id));
            self.group.compacted_bytes += summary.len_bytes;
            match self.compacted_segment(&path) {
                Ok(ControlFlow::Break(())) => return Ok(ControlFlow::Break(())),
                Ok(ControlFlow::Continue(())) => {}
                Err(FileError::Damage(damage)) => self.damaged(path, damage),
                Err(FileError::Io(error)) => return Err(error),
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn compacted_segment(&mut self, path: &Path) -> Result<ControlFlow<()>, FileError> {
        let file = SegmentFile::load(self.vfs.open(path, OpenMode::READ)?, self.group.id)?;
        for block in &file.blocks {
            let mut batches = Vec::new();
            file.visit(block, |batch, position| batches.push((batch, position)))?;
            for (batch, position) in batches {
                self.group.compacted_records +=
                    u64::from(batch.header().record_count.unsigned_abs());
                let entry = Entry {
                    term: batch.leader_epoch().term(),
                    index: LogIndex(0),
                    base_offset: batch.base_offset(),
                    appended_at_ms: 0,
                    body: EntryBody::Data(vec![batch]),
                };
                let location = EntryLocation::Compacted(path.to_owned(), position);
                if (self.visit)(&entry, &location).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn states(&mut self, state: &LogState) -> io::Result<()> {
        let index = state.start.next_index();
        let mut saved = state.segments.states.iter();
        // A new replica of a partition needs this state, although a restart does not.
        if self.group.kind == LogKind::Data
            && index > LogIndex(0)
            && !saved.any(|at| at.next_index() == index)
        {
            let path = self.dir.join(file_name(index, FileKind::State));
            self.damaged(path, Damage::StateMissing { index });
        }
        for position in &state.segments.states {
            let path = self
                .dir
                .join(file_name(position.next_index(), FileKind::State));
            self.group.file_bytes += self.vfs.open(&path, OpenMode::READ)?.len_bytes()?;
            if state_file::read(self.vfs, &path, self.group.id)?.is_none() {
                self.damaged(path, Damage::Checksum { position: 0 });
            }
        }
        Ok(())
    }

    fn damaged(&mut self, path: PathBuf, damage: Damage) {
        self.group.damage.get_or_insert((path, damage));
    }

    fn take(&mut self, entry: &Entry, found: &EntryLocation) -> ControlFlow<()> {
        self.group.entries += 1;
        let intact = entry.batches().iter().filter(|batch| !batch.is_gap());
        self.group.records += intact
            .map(|batch| u64::from(batch.offset_count()))
            .sum::<u64>();
        (self.visit)(entry, found)
    }
}
