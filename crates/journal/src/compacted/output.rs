//! Writes a new compacted segment.
//!
//! Invariants:
//! - The file is synced in small steps, because one large sync would delay the journal writes that producers wait for.
//! - A file that is abandoned before a commit loses its lease, and is then removed.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::VfsFile;
use floe_model::Offset;
use floe_record::StampedBatch;

use crate::compacted::cleaner::size_bytes;
use crate::compacted::manifest::{NO_OFFSET, SegmentSummary};
use crate::compacted::segment::{Lease, Segment};
use crate::compacted::segment_file::{BLOCK_BYTES, Block, encode_footer, file_name};
use crate::compacted::store::CompactionError;
use crate::io_failure::IoFailure;
use crate::log::core::RaftGroupCore;

/// The size of one synced write, unless the caller chooses another.
pub(super) const WRITE_BYTES: usize = 256 << 10;

/// A segment file that is written from front to back.
pub(super) struct NewFile {
    pub(super) lease: Arc<Lease>,
    file: Arc<dyn VfsFile>,
    pub(super) len_bytes: u64,
    pub(super) crc: u32,
}

impl NewFile {
    pub(super) async fn create(group: &Arc<RaftGroupCore>) -> Result<Self, CompactionError> {
        let (lease, file) = group.create_segment_file().await?;
        Ok(Self {
            lease,
            file,
            len_bytes: 0,
            crc: 0,
        })
    }

    /// Appends `bytes` and syncs them.
    pub(super) async fn append(
        self,
        group: &RaftGroupCore,
        bytes: Bytes,
    ) -> Result<Self, CompactionError> {
        let id = group.id;
        let write = group.run_blocking(move |node| {
            let path = node.group_dir(id).join(file_name(self.lease.id));
            let written = self.file.write_at(&bytes, self.len_bytes);
            written.map_err(|error| IoFailure::write(&path, error))?;
            let synced = self.file.sync_data();
            synced.map_err(|error| IoFailure::sync(&path, error))?;
            Ok(Self {
                len_bytes: self.len_bytes + bytes.len() as u64,
                crc: crc32c::crc32c_append(self.crc, &bytes),
                ..self
            })
        });
        write.await
    }
}

/// A compacted segment that is being built. Its file is created with the first write.
pub(super) struct Output {
    pub(super) base_offset: Offset,
    /// When the oldest and the newest of the Raft segments ended from which the records were copied.
    pub(super) appended_ms: Range<i64>,
    pub(super) first_tombstone: Offset,
    file: Option<NewFile>,
    blocks: Vec<Block>,
    unwritten: Vec<u8>,
    /// Whether the last block accepts more batches.
    is_block_open: bool,
}

impl Output {
    pub(super) fn new(base_offset: Offset, appended_ms: Range<i64>) -> Self {
        Self {
            base_offset,
            appended_ms,
            first_tombstone: NO_OFFSET,
            file: None,
            blocks: Vec::new(),
            unwritten: Vec::new(),
            is_block_open: false,
        }
    }

    /// The size of the batches so far.
    pub(super) fn size_bytes(&self) -> u64 {
        let last = self.blocks.last();
        last.map_or(0, |last| last.position + u64::from(last.len_bytes))
    }

    /// Adds a batch in memory. Batches must be added in offset order.
    pub(super) fn push(&mut self, batch: &StampedBatch) {
        let open = self.is_block_open.then(|| self.blocks.pop()).flatten();
        let mut block = open.unwrap_or(Block {
            next_offset: self.base_offset,
            max_timestamp_ms: i64::MIN,
            position: self.size_bytes(),
            len_bytes: 0,
            crc: 0,
        });
        for part in [&batch.prefix()[..], &batch.body()[..]] {
            self.unwritten.extend_from_slice(part);
            block.crc = crc32c::crc32c_append(block.crc, part);
            block.len_bytes += part.len() as u32;
        }
        let header = batch.header();
        if header.record_count > 0 {
            block.max_timestamp_ms = block.max_timestamp_ms.max(header.max_timestamp_ms);
        }
        block.next_offset = batch.next_offset();
        self.is_block_open = (block.len_bytes as usize) < BLOCK_BYTES;
        self.blocks.push(block);
    }

    /// Adds `batches` on the blocking pool, and writes them to the file once `write_bytes` have accumulated.
    pub(super) async fn extend(
        mut self,
        group: &Arc<RaftGroupCore>,
        batches: Vec<StampedBatch>,
        write_bytes: usize,
    ) -> Result<Self, CompactionError> {
        if batches.is_empty() {
            return Ok(self);
        }
        let copied = group.run_blocking(move |_| {
            self.unwritten.reserve(size_bytes(&batches) as usize);
            for batch in &batches {
                self.push(batch);
            }
            Ok(self)
        });
        let mut output = copied.await?;
        if output.unwritten.len() >= write_bytes {
            output.file = Some(output.write(group, write_bytes).await?);
        }
        Ok(output)
    }

    /// Completes the segment so that it ends at `next_offset`. Returns `None` if it has no batches.
    pub(super) async fn finish(
        mut self,
        group: &Arc<RaftGroupCore>,
        next_offset: Offset,
    ) -> Result<Option<Arc<Segment>>, CompactionError> {
        let timestamps = self.blocks.iter().map(|block| block.max_timestamp_ms);
        let Some(max_timestamp_ms) = timestamps.max() else {
            return Ok(None);
        };
        let footer = encode_footer(group.id, &(self.base_offset..next_offset), &self.blocks);
        self.unwritten.extend(footer);
        let file = self.write(group, WRITE_BYTES).await?;
        let summary = SegmentSummary {
            id: file.lease.id,
            base_offset: self.base_offset,
            next_offset,
            len_bytes: file.len_bytes,
            max_timestamp_ms,
            first_appended_at_ms: self.appended_ms.start,
            last_appended_at_ms: self.appended_ms.end,
            first_tombstone: self.first_tombstone,
            crc: file.crc,
        };
        Ok(Some(Segment::new(summary, file.lease)))
    }

    /// Writes the added batches in synced parts of `write_bytes`. The last part may be up to twice as large.
    async fn write(
        &mut self,
        group: &Arc<RaftGroupCore>,
        write_bytes: usize,
    ) -> Result<NewFile, CompactionError> {
        let mut file = match self.file.take() {
            Some(file) => file,
            None => NewFile::create(group).await?,
        };
        let mut rest = Bytes::from(std::mem::take(&mut self.unwritten));
        while !rest.is_empty() {
            let part_bytes = match rest.len() < 2 * write_bytes {
                true => rest.len(),
                false => write_bytes,
            };
            file = file.append(group, rest.split_to(part_bytes)).await?;
        }
        Ok(file)
    }
}
