//! A compacted segment in memory: its summary, the lease that keeps its file on disk, and its open file.
//!
//! Invariants:
//! - A file is not removed while its lease exists, so a reader or a transfer can finish with a replaced segment.
//! - A node keeps at most [`OPEN_MAX`] segments open, apart from those that are being read.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use floe_env::OpenMode;
use floe_model::Offset;
use floe_record::StampedBatch;
use parking_lot::Mutex;

use crate::background::queue::FileWork;
use crate::compacted::manifest::SegmentSummary;
use crate::compacted::segment_file::{FileError, SegmentFile, file_name, footer_of};
use crate::log::core::RaftGroupCore;
use crate::log::healing::suspects::GroupFile;
use crate::log::read::stopped;
use crate::segment::file_access::FileAccess;
use crate::shared::Node;
use crate::{Damage, ReadError};

/// The maximum number of compacted segments whose file and block index a node keeps for later reads.
const OPEN_MAX: usize = 128;

/// Keeps the file with the number `id` from being removed.
pub(super) struct Lease {
    pub(super) id: u64,
    pub(super) group: Weak<RaftGroupCore>,
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(group) = self.group.upgrade()
            && let Ok(node) = group.node()
        {
            node.work.push_files(FileWork::RemoveCompacted(group));
        }
    }
}

/// A complete and synced compacted segment.
pub(super) struct Segment {
    pub(super) summary: SegmentSummary,
    _lease: Arc<Lease>,
    opened: Mutex<Option<Arc<SegmentFile>>>,
}

/// The compacted segments that a node has open, in the order in which they were opened.
#[derive(Default)]
pub(crate) struct OpenSegments(Mutex<VecDeque<Weak<Segment>>>);

impl Segment {
    pub(super) fn new(summary: SegmentSummary, lease: Arc<Lease>) -> Arc<Self> {
        Arc::new(Self {
            summary: SegmentSummary {
                id: lease.id,
                ..summary
            },
            _lease: lease,
            opened: Mutex::default(),
        })
    }

    /// Opens the file, unless it is open already. Blocks.
    pub(super) fn open(
        self: &Arc<Self>,
        node: &Node,
        group: &RaftGroupCore,
    ) -> Result<Arc<SegmentFile>, FileError> {
        self.open_with(node, group, &mut FileAccess::unrestricted())
    }

    fn open_with(
        self: &Arc<Self>,
        node: &Node,
        group: &RaftGroupCore,
        access: &mut FileAccess,
    ) -> Result<Arc<SegmentFile>, FileError> {
        if let Some(file) = self.opened.lock().clone() {
            return Ok(file);
        }
        let file = node.vfs.open(&self.path(node, group), OpenMode::READ)?;
        access.check_range(&*file, footer_of(self.summary.len_bytes))?;
        let file = Arc::new(SegmentFile::load(file, group.id)?);
        if file.offsets != (self.summary.base_offset..self.summary.next_offset) {
            return Err(FileError::Damage(Damage::Checksum { position: 0 }));
        }
        *self.opened.lock() = Some(file.clone());
        let oldest = {
            let mut open = node.compacted.0.lock();
            open.retain(|segment| segment.strong_count() > 0);
            open.push_back(Arc::downgrade(self));
            (open.len() > OPEN_MAX).then(|| open.pop_front()).flatten()
        };
        if let Some(oldest) = oldest.as_ref().and_then(Weak::upgrade) {
            oldest.opened.lock().take();
        }
        Ok(file)
    }

    /// Runs `read` on the open file, on the blocking pool. Damage that it finds is reported to the group.
    pub(super) async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        group: &Arc<RaftGroupCore>,
        read: impl FnOnce(&SegmentFile) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let node = group.node().map_err(|_| stopped())?;
        let (segment, blocking, owner) = (self.clone(), node.clone(), group.clone());
        let work = move || read(&*segment.open(&blocking, &owner)?);
        let outcome = node.read_in_background(work).await.map_err(|_| stopped())?;
        self.conclude(&node, group, outcome)
    }

    /// Converts the outcome of a read, and reports its damage to the group.
    fn conclude<T>(
        &self,
        node: &Node,
        group: &RaftGroupCore,
        outcome: Result<T, FileError>,
    ) -> Result<T, ReadError> {
        let failed = |path, source| ReadError::Io {
            path,
            source: Arc::new(source),
        };
        let file = GroupFile::Compacted(self.summary.id);
        match outcome {
            // The files of a deleted group are removed regardless of leases, and a new group may reuse their names.
            _ if group.lock().deleted => Err(stopped()),
            Ok(value) => Ok(value),
            Err(FileError::Io(error)) => {
                Err(group.failed_to_read(file, failed(self.path(node, group), error)))
            }
            Err(FileError::Damage(damage)) => Err(group.found_damage(file, damage)),
        }
    }

    /// Reads batches for a consumer, who pauses afterwards if producers saturate the disk.
    pub(super) async fn fetch(
        self: &Arc<Self>,
        group: &Arc<RaftGroupCore>,
        offsets: Range<Offset>,
        max_bytes: usize,
    ) -> Result<Vec<StampedBatch>, ReadError> {
        let node = group.node().map_err(|_| stopped())?;
        let (segment, blocking, owner) = (self.clone(), node.clone(), group.clone());

        let mut began = None;
        let step = move |access: &mut FileAccess| {
            let began = *began.get_or_insert_with(|| blocking.clock.now());
            let file = segment.open_with(&blocking, &owner, access)?;
            let batches = file.fetch_with(access, offsets.start, max_bytes, offsets.end)?;
            let size_bytes: usize = batches.iter().map(StampedBatch::size_bytes).sum();
            Ok((batches, blocking.note_read(size_bytes as u64, began)))
        };

        let outcome = node.read_in_steps(step).await.map_err(|_| stopped())?;
        let (batches, slow_read) = self.conclude(&node, group, outcome)?;
        node.yield_to_producers(slow_read).await;
        Ok(batches)
    }

    /// The size of the block that a fetch at `from` begins with, if the file is open.
    pub(super) fn block_bytes(&self, from: Offset) -> Option<u64> {
        let file = self.opened.lock().clone()?;
        let first = file.blocks_for(from, 0, from).first()?;
        Some(first.len_bytes.into())
    }

    /// Makes the next read open the file again.
    pub(super) fn close(&self) {
        self.opened.lock().take();
    }

    fn path(&self, node: &Node, group: &RaftGroupCore) -> PathBuf {
        node.group_dir(group.id).join(file_name(self.summary.id))
    }
}
