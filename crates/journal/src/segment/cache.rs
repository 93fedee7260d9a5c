//! An LRU cache of open partition segment files.
//!
//! Readers and the writer share one file descriptor per segment. A sealed segment's index is loaded
//! on first use and cached with the descriptor.
//!
//! Invariants:
//! - Its files and the held ones stay within the limit of [`Descriptors`]. An evicted file stays open until its last user
//!   drops it.
//! - Its indexes take at most `index_bytes_max`, unless a single one is larger. An index is evicted with its file.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use floe_env::{OpenMode, Vfs, VfsFile};
use floe_model::{LogIndex, RaftGroupId};
use parking_lot::Mutex;

use crate::segment::descriptors::{Descriptor, Descriptors};
use crate::segment::file_access::FileAccess;
use crate::segment::format::{FileKind, SEGMENT_HEADER_BYTES, file_name};
use crate::segment::index_file;
use crate::segment::reader::scan;
use crate::segment::sparse_index::SparseIndex;
use crate::segment::state_file::read_whole;

/// An open segment.
pub(crate) struct CachedSegment {
    pub(crate) descriptor: Descriptor,
    pub(crate) path: PathBuf,
    key: Key,
    index: OnceLock<Option<SparseIndex>>,
}

impl CachedSegment {
    pub(crate) fn file(&self) -> &dyn VfsFile {
        &*self.descriptor.file
    }

    /// Reads the index file. If it is missing or corrupt, rebuilds the index by scanning the segment.
    fn load_index(
        &self,
        vfs: &dyn Vfs,
        len_bytes: u64,
        access: &mut FileAccess,
    ) -> io::Result<Option<&SparseIndex>> {
        let (group, _) = self.key;
        let path = self.path.with_extension("idx");
        if let Ok(file) = vfs.open(&path, OpenMode::READ) {
            access.check_range(&*file, 0..file.len_bytes().unwrap_or(0))?;
        }

        let bytes = read_whole(vfs, &path).ok();
        let from_file = bytes.and_then(|bytes| index_file::decode_points(group, &bytes));
        if from_file.is_none() {
            access.check_may_wait()?;
        }

        let load = || from_file.or_else(|| self.rebuild(len_bytes));
        Ok(self.index.get_or_init(load).as_ref())
    }

    fn rebuild(&self, len_bytes: u64) -> Option<SparseIndex> {
        let mut index = SparseIndex::with_gap(SEGMENT_HEADER_BYTES..len_bytes);
        let mut walk = index.walk()?;
        let walked = scan(self.file(), SEGMENT_HEADER_BYTES..len_bytes, |entry, at| {
            walk.note(&entry, at);
            ControlFlow::Continue(())
        });
        walked.ok()?;
        index.fill(&walk);
        Some(index)
    }
}

type Key = (RaftGroupId, LogIndex);

/// The cache of one node.
pub(crate) struct SegmentCache {
    pub(crate) descriptors: Descriptors,
    index_bytes_max: u64,
    /// Held only for lookups and updates, never while a file is being opened.
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    open: BTreeMap<Key, Slot>,
    by_use: BTreeMap<u64, Key>,
    /// The part of `by_use` whose index is loaded. A reader of old segments must not evict the files of the writer.
    indexed_by_use: BTreeMap<u64, Key>,
    index_bytes: u64,
    uses: u64,
}

struct Slot {
    segment: Arc<CachedSegment>,
    /// The value of `uses` at its last use.
    used: u64,
    index_bytes: u64,
}

impl Inner {
    fn touch(&mut self, key: Key) -> Option<Arc<CachedSegment>> {
        self.uses += 1;
        let slot = self.open.get_mut(&key)?;
        let earlier = std::mem::replace(&mut slot.used, self.uses);

        self.by_use.remove(&earlier);
        self.by_use.insert(self.uses, key);
        if self.indexed_by_use.remove(&earlier).is_some() {
            self.indexed_by_use.insert(self.uses, key);
        }
        Some(slot.segment.clone())
    }

    fn remove(&mut self, key: Key) {
        if let Some(slot) = self.open.remove(&key) {
            self.by_use.remove(&slot.used);
            self.indexed_by_use.remove(&slot.used);
            self.index_bytes -= slot.index_bytes;
        }
    }
}

impl SegmentCache {
    pub(crate) fn new(descriptors: Descriptors, index_bytes_max: u64) -> Self {
        Self {
            descriptors,
            index_bytes_max,
            inner: Mutex::new(Inner::default()),
        }
    }

    /// Returns the open segment for `key` (the group and the first index). Creates the file in
    /// `dir` if `create` is set.
    pub(crate) fn open(
        &self,
        vfs: &dyn Vfs,
        dir: &Path,
        key: Key,
        create: bool,
    ) -> io::Result<Arc<CachedSegment>> {
        if let Some(segment) = self.inner.lock().touch(key) {
            return Ok(segment);
        }
        let path = dir.join(file_name(key.1, FileKind::Log));
        let mode = if create {
            OpenMode::CREATE
        } else {
            OpenMode::WRITE
        };
        let segment = Arc::new(CachedSegment {
            descriptor: self.descriptors.count(vfs.open(&path, mode)?),
            path,
            key,
            index: OnceLock::new(),
        });
        let mut inner = self.inner.lock();
        if let Some(segment) = inner.touch(key) {
            return Ok(segment);
        }
        let used = inner.uses;
        let slot = Slot {
            segment: segment.clone(),
            used,
            index_bytes: 0,
        };
        inner.open.insert(key, slot);
        inner.by_use.insert(used, key);
        drop(inner);

        self.shrink();
        Ok(segment)
    }

    /// Closes the least recently used files while too many descriptors are open.
    pub(crate) fn shrink(&self) {
        let mut inner = self.inner.lock();
        for _ in 0..inner.open.len() {
            if !self.descriptors.is_over_limit() {
                return;
            }
            let Some((_, &oldest)) = inner.by_use.first_key_value() else {
                return;
            };

            // Evicting a file that is held or in use would not close it.
            let segment = &inner.open[&oldest].segment;
            if segment.descriptor.is_shared() || Arc::strong_count(segment) > 1 {
                inner.touch(oldest);
            } else {
                inner.remove(oldest);
            }
        }
    }

    /// Returns the sparse index of a sealed segment of `len_bytes`, or `None` if it can be neither read nor rebuilt.
    ///
    /// # Errors
    /// `access` has interrupted the step.
    pub(crate) fn index<'a>(
        &self,
        vfs: &dyn Vfs,
        segment: &'a CachedSegment,
        len_bytes: u64,
        access: &mut FileAccess,
    ) -> io::Result<Option<&'a SparseIndex>> {
        if let Some(index) = segment.index.get() {
            return Ok(index.as_ref());
        }

        let index = segment.load_index(vfs, len_bytes, access)?;
        if let Some(index) = index {
            self.charge(segment, index.memory_bytes());
        }
        Ok(index)
    }

    /// Counts the index of `segment`, and evicts the least recently used indexes beyond the limit.
    fn charge(&self, segment: &CachedSegment, index_bytes: u64) {
        let inner = &mut *self.inner.lock();
        let slot = inner.open.get_mut(&segment.key);
        let Some(slot) = slot.filter(|slot| std::ptr::eq(&*slot.segment, segment)) else {
            return;
        };

        // Concurrent readers may have loaded the same index.
        inner.index_bytes += index_bytes - slot.index_bytes;
        slot.index_bytes = index_bytes;
        inner.indexed_by_use.insert(slot.used, segment.key);

        while inner.index_bytes > self.index_bytes_max
            && inner.indexed_by_use.len() > 1
            && let Some((_, &oldest)) = inner.indexed_by_use.first_key_value()
        {
            inner.remove(oldest);
        }
    }

    /// The memory of the cached indexes.
    pub(crate) fn index_bytes(&self) -> u64 {
        self.inner.lock().index_bytes
    }

    /// Returns the segment for `key` if it is open.
    pub(crate) fn get(&self, key: Key) -> Option<Arc<CachedSegment>> {
        self.inner.lock().touch(key)
    }

    /// Evicts a segment that was sealed, removed or replaced.
    pub(crate) fn forget(&self, key: Key) {
        self.inner.lock().remove(key);
    }

    /// Forgets all segments of a group.
    pub(crate) fn forget_group(&self, group: RaftGroupId) {
        let mut inner = self.inner.lock();
        let range = (group, LogIndex(0))..=(group, LogIndex(u64::MAX));
        let keys: Vec<Key> = inner.open.range(range).map(|(key, _)| *key).collect();
        for key in keys {
            inner.remove(key);
        }
    }
}
