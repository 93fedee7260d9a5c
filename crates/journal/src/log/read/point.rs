//! Reads the one batch that contains an offset.
//!
//! A fetch reads and verifies whole entries in large chunks, which suits a consumer. A point read skips entries and
//! batches by their headers, and reads and verifies only the batch that it returns.
//!
//! Invariants:
//! - A returned batch has passed its CRC. Its offset and epoch, which the CRC does not cover, agree with the header of
//!   its entry.
//! - A point read that finds anything unexpected gives way to a fetch, which alone reports errors and damage.

use std::sync::Arc;

use bytes::Bytes;
use floe_env::VfsFile;
use floe_model::Offset;
use floe_record::{
    BATCH_HEADER_BYTES, BatchHeader, ENTRY_HEADER_BYTES, EntryOutline, StampedBatch,
};

use super::check_offset;
use super::cold::{ColdRead, Seek};
use crate::log::core::RaftGroupCore;
use crate::segment::file_access::FileAccess;
use crate::segment::sparse_index::INDEX_STEP_BYTES;
use crate::{RaftGroupLog, ReadError};

/// The smallest read. It spares a system call for each of many small entries.
const WINDOW_BYTES: usize = 8 << 10;
/// The bytes of a batch that its length field does not count.
const BATCH_LENGTH_END: u64 = 12;

impl RaftGroupLog {
    /// Reads the committed batch that contains `offset`. If compaction has removed that batch, returns the next one
    /// that exists. Returns `None` if there is none below the high watermark.
    ///
    /// # Errors
    /// The same as [`fetch`](Self::fetch).
    pub async fn batch_at(&self, offset: Offset) -> Result<Option<StampedBatch>, ReadError> {
        if let Some(cold) = self.core().plan_point_read(offset)
            && let Some(batch) = self.core().point_read(cold, offset).await
        {
            return Ok(Some(batch));
        }
        // The first batch is exempt from the size limit.
        let batches = self.fetch(offset, 1, self.high_watermark()).await?;
        Ok(batches.into_iter().next())
    }
}

impl RaftGroupCore {
    /// Returns `None` unless `offset` is committed and must be read from a segment of the Raft log.
    fn plan_point_read(&self, offset: Offset) -> Option<ColdRead> {
        if self.compacted_end().is_some_and(|end| offset < end) {
            return None;
        }
        let state = self.lock();
        check_offset(&state, offset).ok()?;
        let cold_end = state.tail.front().next_offset;
        if offset >= cold_end.min(state.applied.next_offset) {
            return None;
        }
        let segment = state.segments.by_offset(offset)?;
        ColdRead::of(&state, segment, Seek::Offset(offset)).ok()
    }

    async fn point_read(self: &Arc<Self>, cold: ColdRead, offset: Offset) -> Option<StampedBatch> {
        let node = self.node().ok()?;
        let (group, blocking) = (Arc::clone(self), Arc::clone(&node));

        // An interrupted step begins again, because all that it has read are headers.
        let step = move |access: &mut FileAccess| {
            let _reading = group.segment_reads.read();
            let opened = group.open_cold(&blocking, &cold).ok()?;
            let start = cold.start(&blocking, &opened, access).ok()?;

            let mut window = Window {
                file: opened.file(),
                access,
                file_bytes: cold.len_bytes,
                position: 0,
                bytes: Bytes::new(),
            };
            let (position, entry) = window.find_entry(start, offset)?;
            window.find_batch(position, &entry, offset)
        };
        node.read_in_steps(step).await.ok()?
    }
}

/// A segment file, and the part of it that was read last.
struct Window<'a> {
    file: &'a dyn VfsFile,
    access: &'a mut FileAccess,
    /// The length that was written when the read was planned.
    file_bytes: u64,
    position: u64,
    bytes: Bytes,
}

impl Window<'_> {
    fn read(&mut self, position: u64, len_bytes: usize) -> Option<Bytes> {
        let window_end = self.position + self.bytes.len() as u64;
        if position < self.position || position + len_bytes as u64 > window_end {
            let left_bytes = usize::try_from(self.file_bytes.checked_sub(position)?).ok()?;
            let read_bytes = len_bytes.max(WINDOW_BYTES).min(left_bytes);
            let read = self.access.read(self.file, read_bytes, position);
            self.bytes = read.ok()?.into();
            self.position = position;
        }
        let start = usize::try_from(position - self.position).ok()?;
        (start + len_bytes <= self.bytes.len()).then(|| self.bytes.slice(start..start + len_bytes))
    }

    /// Finds the entry that contains `offset`, beginning at a point of the sparse index. Gives up where the next point
    /// should have been, which happens if the segment is not completely indexed yet.
    fn find_entry(&mut self, point: u64, offset: Offset) -> Option<(u64, EntryOutline)> {
        let mut position = point;
        while position < point + INDEX_STEP_BYTES {
            let entry = EntryOutline::read(&self.read(position, ENTRY_HEADER_BYTES)?).ok()?;
            if entry.offsets.contains(&offset) {
                return Some((position, entry));
            }
            position += entry.size_bytes as u64;
        }
        None
    }

    /// Finds the batch that contains `offset` in the entry at `entry_position`.
    fn find_batch(
        &mut self,
        entry_position: u64,
        entry: &EntryOutline,
        offset: Offset,
    ) -> Option<StampedBatch> {
        let entry_end = entry_position + entry.size_bytes as u64;
        let mut position = entry_position + ENTRY_HEADER_BYTES as u64;
        let mut next_offset = entry.offsets.start;
        loop {
            let header = BatchHeader::read(&self.read(position, BATCH_HEADER_BYTES)?).ok()?;
            let size_bytes = u64::try_from(header.batch_length).ok()? + BATCH_LENGTH_END;
            let is_expected = header.base_offset == next_offset
                && Some(header.leader_epoch) == entry.leader_epoch
                && position + size_bytes <= entry_end;
            if !is_expected {
                return None;
            }
            let offset_count = i64::from(header.last_offset_delta) + 1;
            next_offset = Offset(next_offset.0.checked_add(offset_count)?);
            if offset < next_offset {
                let bytes = self.read(position, usize::try_from(size_bytes).ok()?)?;
                return StampedBatch::split(bytes)
                    .ok()
                    .filter(StampedBatch::crc_is_valid);
            }
            position += size_bytes;
        }
    }
}
