//! Reads by offset and by timestamp in a partition that has compacted segments.
//!
//! Invariants:
//! - Offsets below the end of the compacted segments are never read from the Raft log, so a removed record does not
//!   reappear while the Raft log still holds it.
//! - A fetch at an offset without a record returns the next batch that exists, wherever it is stored.

use std::sync::Arc;

use floe_model::{LogIndex, Offset};
use floe_record::StampedBatch;

use crate::compacted::cleaner::size_bytes;
use crate::compacted::segment_file::{BLOCK_BYTES, FileError, SegmentFile};
use crate::compacted::store::SegmentSet;
use crate::log::core::RaftGroupCore;
use crate::log::read::first_offset;
use crate::log::read::timestamps::find_first;
use crate::{ReadError, SegmentInfo};

/// How many bytes are read at a time when the Raft log is searched for a timestamp.
const SEARCH_BYTES: usize = 1 << 20;

impl RaftGroupCore {
    /// Like `fetch`, but reads the compacted segments where they replace the Raft log.
    pub(crate) async fn fetch_compacted(
        self: &Arc<Self>,
        from: Offset,
        max_bytes: usize,
        upto: Offset,
    ) -> Result<Vec<StampedBatch>, ReadError> {
        let mut batches = self.fetch_one_segment(from, max_bytes, upto).await?;
        // The last batches of a segment may have no record left at or after `from`. Some clients advance their position
        // only by records and would fetch those batches forever, so add what follows them.
        while !batches.iter().any(|batch| has_record_from(batch, from))
            && let Some(next) = batches.last().map(StampedBatch::next_offset)
            && let Some(left_bytes @ 1..) = max_bytes.checked_sub(size_bytes(&batches) as usize)
        {
            let more = self.fetch_one_segment(next, left_bytes, upto).await?;
            if more.first().is_none_or(|one| one.size_bytes() > left_bytes) {
                break;
            }
            batches.extend(more);
        }
        Ok(batches)
    }

    async fn fetch_one_segment(
        self: &Arc<Self>,
        from: Offset,
        max_bytes: usize,
        upto: Offset,
    ) -> Result<Vec<StampedBatch>, ReadError> {
        loop {
            let (set, mut from) = (self.readable_set(), from);
            if let Some(set) = set.as_ref().filter(|set| from < set.coverage.end) {
                let (upto, next) = {
                    let state = self.lock();
                    (
                        upto.min(state.applied.next_offset),
                        state.tail.end().next_offset,
                    )
                };
                let first = set.coverage.first_offset;
                if from < first || from > next {
                    return Err(ReadError::OffsetOutOfRange { first, next });
                }
                let batches = self.fetch_in(set, from, max_bytes, upto).await?;
                if !batches.is_empty() || upto <= set.coverage.end {
                    return Ok(batches);
                }
                from = set.coverage.end;
            }
            match self.fetch(from, max_bytes, upto).await {
                // The records were compacted and then purged from the Raft log during this call.
                Err(ReadError::OffsetOutOfRange { .. })
                    if self.has_compacted_beyond(set.as_deref()) => {}
                read => return read,
            }
        }
    }

    /// Reads from the first segment that has a batch after `from`.
    async fn fetch_in(
        self: &Arc<Self>,
        set: &SegmentSet,
        from: Offset,
        max_bytes: usize,
        upto: Offset,
    ) -> Result<Vec<StampedBatch>, ReadError> {
        let skipped = set
            .segments
            .partition_point(|one| one.summary.next_offset <= from);
        let segments = set.segments[skipped..].iter();
        for segment in segments.take_while(|one| one.summary.base_offset.max(from) < upto) {
            let mut batches = segment.fetch(self, from..upto, max_bytes).await?;
            if batches.iter().map(StampedBatch::size_bytes).sum::<usize>() < BLOCK_BYTES {
                // Do not let a slow consumer keep a whole block in memory for a few bytes.
                StampedBatch::all_held_in(&mut batches, BLOCK_BYTES);
            }
            if !batches.is_empty() {
                return Ok(batches);
            }
        }
        Ok(Vec::new())
    }

    /// The size of the block that holds `offset`, if that is known without I/O.
    pub(crate) fn compacted_block_bytes(&self, offset: Offset) -> Option<u64> {
        let set = self.readable_set()?;
        let mut segments = set.segments.iter();
        let segment = segments.find(|one| one.summary.next_offset > offset)?;
        segment.block_bytes(offset)
    }

    /// Whether the compacted segments now end later than those of `earlier` did.
    fn has_compacted_beyond(&self, earlier: Option<&SegmentSet>) -> bool {
        self.compacted_end() > earlier.map(|set| set.coverage.end)
    }

    /// The offset below which records are read from compacted segments, if there are any.
    pub(crate) fn compacted_end(&self) -> Option<Offset> {
        self.readable_set().map(|set| set.coverage.end)
    }

    /// The lowest offset that this replica stores, in a compacted segment or in the Raft log.
    pub(crate) fn first_stored_offset(&self) -> Offset {
        let in_log = first_offset(&self.lock());
        self.readable_set()
            .map_or(in_log, |set| set.coverage.first_offset)
    }

    /// Like `offset_for_timestamp`, but finds only records that compaction has not removed.
    pub(crate) async fn compacted_offset_for_timestamp(
        self: &Arc<Self>,
        timestamp_ms: i64,
    ) -> Result<Option<(Offset, i64)>, ReadError> {
        loop {
            let set = self.readable_set();
            let segments = set.iter().flat_map(|set| &set.segments);
            let late = segments.filter(|one| one.summary.max_timestamp_ms >= timestamp_ms);
            for segment in late.cloned().collect::<Vec<_>>() {
                for skipped in 0.. {
                    let read =
                        segment.read(self, move |file| late_block(file, skipped, timestamp_ms));
                    let Some(batches) = read.await? else {
                        break;
                    };

                    if let Some(found) = find_first(self, &batches, timestamp_ms).await? {
                        let is_applied = found.0 < self.lock().applied.next_offset;
                        return Ok(is_applied.then_some(found));
                    }
                }
            }

            let end = set.as_ref().map_or(Offset::ZERO, |set| set.coverage.end);
            let found = match self.offset_for_timestamp(timestamp_ms).await {
                Ok(Some((offset, _))) if offset < end => self.first_in_log(end, timestamp_ms).await,
                found => found,
            };
            if !self.has_compacted_beyond(set.as_deref()) {
                return found;
            }
        }
    }

    /// Scans the Raft log from offset `from` for the first record at or after `timestamp_ms`.
    async fn first_in_log(
        self: &Arc<Self>,
        mut from: Offset,
        timestamp_ms: i64,
    ) -> Result<Option<(Offset, i64)>, ReadError> {
        let segments = self.segment_infos();
        loop {
            for segment in segments
                .iter()
                .filter(|one| one.max_timestamp_ms < timestamp_ms)
            {
                if (segment.base_offset..segment.next_offset).contains(&from) {
                    from = segment.next_offset;
                }
            }
            let high_watermark = self.lock().applied.next_offset;
            if from >= high_watermark {
                return Ok(None);
            }
            let batches = self.fetch(from, SEARCH_BYTES, high_watermark).await?;
            let found = find_first(self, &batches, timestamp_ms).await?;
            match (found, batches.last()) {
                (None, Some(last)) => from = last.next_offset(),
                (found, _) => return Ok(found),
            }
        }
    }

    /// The segments from which records are read: the compacted ones, and then the rest of the Raft log.
    pub(crate) fn readable_segments(&self) -> Vec<SegmentInfo> {
        let mut in_log = self.segment_infos();
        let Some(set) = self.readable_set() else {
            return in_log;
        };
        let (end, active) = (set.coverage.end, in_log.pop());
        in_log.retain(|segment| segment.next_offset > end);
        let compacted = set.segments.iter().map(|segment| SegmentInfo {
            base_offset: segment.summary.base_offset,
            first_index: LogIndex(0),
            next_offset: segment.summary.next_offset,
            size_bytes: segment.summary.len_bytes,
            record_bytes: segment.summary.len_bytes,
            max_timestamp_ms: segment.summary.max_timestamp_ms,
            last_appended_at_ms: segment.summary.last_appended_at_ms,
        });
        let rest = in_log.into_iter().chain(active);
        compacted
            .chain(rest.map(|segment| part_from(segment, end)))
            .collect()
    }

    /// The size of the compacted segments.
    pub(crate) fn compacted_bytes(&self) -> u64 {
        self.stored_set().map_or(0, |set| set.size_bytes())
    }
}

/// Whether the header of `batch` proves that it has a record at or after offset `from`.
fn has_record_from(batch: &StampedBatch, from: Offset) -> bool {
    let below = (from.0 - batch.base_offset().0).max(0);
    i64::from(batch.header().record_count) > below
}

/// Describes the part of a segment from offset `from` on. Its size is an estimate, and its largest timestamp is an
/// upper bound.
pub(super) fn part_from(segment: SegmentInfo, from: Offset) -> SegmentInfo {
    if segment.base_offset >= from {
        return segment;
    }
    let next_offset = segment.next_offset.max(from);
    let share = (next_offset.0 - from.0) as f64 / (next_offset.0 - segment.base_offset.0) as f64;
    SegmentInfo {
        base_offset: from,
        next_offset,
        size_bytes: (segment.size_bytes as f64 * share).ceil() as u64,
        record_bytes: (segment.record_bytes as f64 * share).ceil() as u64,
        max_timestamp_ms: match next_offset > from {
            true => segment.max_timestamp_ms,
            false => i64::MIN,
        },
        ..segment
    }
}

/// Reads a block whose largest timestamp is `timestamp_ms` or later, after `skipped` such blocks.
fn late_block(
    file: &SegmentFile,
    skipped: usize,
    timestamp_ms: i64,
) -> Result<Option<Vec<StampedBatch>>, FileError> {
    let blocks = file.blocks.iter();
    let mut late = blocks.filter(|one| one.max_timestamp_ms >= timestamp_ms);
    late.nth(skipped)
        .map(|block| file.batches(block))
        .transpose()
}
