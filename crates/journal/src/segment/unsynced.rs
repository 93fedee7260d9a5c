//! Remembers how a sync can learn whether the kernel has lost a buffered write to one of a group's files.
//!
//! Linux reports a failed writeback to the descriptors that were open at the time. A later one learns nothing if the inode
//! was evicted, or if another program has synced the file. The writer's descriptor is therefore held until the sync. If the
//! [limit](crate::segment::descriptors) does not allow that, the sync is followed by a read from the disk itself.
//!
//! Invariant: every unsynced write went through a held descriptor, or lies in the part of its segment that is read back.

use std::collections::BTreeMap;

use floe_model::{LogId, RaftGroupId};
use floe_record::{ENTRY_HEADER_BYTES, Entry, EntryOutline};

use crate::segment::descriptors::{Descriptor, Descriptors, HeldDescriptor};
use crate::segment::disk_reader::DiskReader;
use crate::segment::format::{SEGMENT_HEADER_BYTES, decode_header};
use crate::segment::list::SegmentMeta;

/// The unsynced writes of one group, by the names of their files.
#[derive(Clone, Default)]
pub(crate) struct UnsyncedWrites(BTreeMap<String, FileWrites>);

/// The unsynced writes to one file.
#[derive(Clone, Default)]
pub(crate) struct FileWrites {
    /// There are several if the file was opened again, after which the name may belong to another file.
    pub(crate) held: Vec<HeldDescriptor>,
    /// The position of the first write whose descriptor was not held. It is 0, or that of an entry.
    pub(crate) read_back_from: Option<u64>,
}

/// A write to a file of the group.
pub(crate) struct Write<'a> {
    pub(crate) name: String,
    pub(crate) descriptor: &'a Descriptor,
    pub(crate) position: u64,
    pub(crate) size_bytes: u64,
}

impl UnsyncedWrites {
    /// Holds the descriptor of `write`. Returns `false` if too many are held.
    #[must_use]
    pub(crate) fn hold(&mut self, descriptors: &Descriptors, write: &Write<'_>) -> bool {
        let is_same = |held: &HeldDescriptor| held.descriptor.is_same(write.descriptor);
        let earlier = self.0.get(&write.name);
        if earlier.is_some_and(|earlier| earlier.held.iter().any(is_same)) {
            return true;
        }

        let Some(held) = descriptors.hold(write.descriptor, write.size_bytes) else {
            return false;
        };
        let writes = self.0.entry(write.name.clone()).or_default();
        writes.held.push(held);
        true
    }

    /// Notes a write to a segment, which is read back if its descriptor cannot be held.
    pub(crate) fn note(&mut self, descriptors: &Descriptors, write: Write<'_>) {
        let from = self.0.get(&write.name).and_then(|it| it.read_back_from);
        let is_read_back = from.is_some_and(|from| from <= write.position);
        if !is_read_back && !self.hold(descriptors, &write) {
            self.0.entry(write.name).or_default().read_back_from = Some(write.position);
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&FileWrites> {
        self.0.get(name)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Forgets a file that is synced or removed. Dropping the result may close it, so release the group's lock first.
    #[must_use]
    pub(crate) fn remove(&mut self, name: &str) -> Option<FileWrites> {
        let removed = self.0.remove(name);
        if self.0.is_empty() {
            // An emptied map keeps its last node, which would add up over idle partitions.
            self.0 = BTreeMap::new();
        }
        removed
    }
}

/// Whether the disk has all of `segment` from byte `from` on. `belongs` recognizes the entries of the log. Blocks.
pub(crate) fn is_on_disk(
    mut reader: DiskReader,
    group: RaftGroupId,
    segment: &SegmentMeta,
    from: u64,
    belongs: impl Fn(LogId) -> bool,
) -> bool {
    if from == 0 {
        let header = decode_header(&reader.read(0, SEGMENT_HEADER_BYTES as usize));
        if !header.is_some_and(|(id, first)| id == group && first.id == segment.first.id) {
            return false;
        }
    }

    let mut position = from.max(SEGMENT_HEADER_BYTES);
    while position < segment.len_bytes {
        let Ok(outline) = EntryOutline::read(&reader.read(position, ENTRY_HEADER_BYTES)) else {
            return false;
        };
        let end = position + outline.size_bytes as u64;
        if end > segment.len_bytes {
            return false;
        }

        match Entry::decode(&reader.read(position, outline.size_bytes)) {
            Ok((entry, _)) if entry.verify_bodies() && belongs(entry.log_id()) => position = end,
            Ok(_) | Err(_) => return false,
        }
    }
    !reader.has_failed()
}
