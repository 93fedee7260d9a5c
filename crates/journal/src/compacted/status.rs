//! Reports how far a partition is compacted and what is left to compact, so that the broker can schedule the cleaner.

use std::ops::Range;

use floe_model::{LogIndex, Offset};

use crate::RaftGroupLog;
use crate::background::checkpointer::CheckpointNeed;
use crate::compacted::manifest::NO_OFFSET;
use crate::compacted::read::part_from;
use crate::log::read::first_offset;

/// One completed pass of the cleaner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedPass {
    /// The pass removed all superseded records below this offset.
    pub clean_before: Offset,
    /// When the pass ended.
    pub finished_at_ms: i64,
}

/// The progress of compaction on one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionStatus {
    /// The compacted segments replace the Raft log below this offset, so the Raft log may be purged up to it.
    pub end: Offset,
    /// Below this offset, each key has at most one record.
    pub clean_before: Offset,
    /// The size of the compacted segments.
    pub size_bytes: u64,
    /// The offset of the first tombstone that the cleaner can remove once it has expired.
    pub first_tombstone: Option<Offset>,
    /// Recent passes, oldest first. A tombstone's age counts from the first pass that covers it.
    pub passes: Vec<FinishedPass>,
}

/// A range of applied records in the Raft log: one closed segment, or everything after the closed segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirtyRange {
    /// The offsets of the records.
    pub offsets: Range<Offset>,
    /// The approximate size of the records.
    pub size_bytes: u64,
    /// No record of the range was appended before this time.
    pub first_appended_at_ms: i64,
    /// No record of the range was appended after this time.
    pub last_appended_at_ms: i64,
    /// Whether the range is a closed segment.
    pub is_closed: bool,
}

impl RaftGroupLog {
    /// How far this replica is compacted.
    #[must_use]
    pub fn compaction_status(&self) -> CompactionStatus {
        let Some(set) = self.core().readable_set() else {
            return CompactionStatus::default();
        };
        let coverage = &set.coverage;
        let tombstones = set.segments.iter().map(|one| one.summary.first_tombstone);
        let first_tombstone = tombstones.min().unwrap_or(NO_OFFSET);
        CompactionStatus {
            end: coverage.end,
            clean_before: coverage.clean_before,
            size_bytes: set.size_bytes(),
            first_tombstone: (first_tombstone < coverage.unfiltered_from)
                .then_some(first_tombstone),
            passes: coverage.passes.clone(),
        }
    }

    /// The offset below which records are read from compacted segments, if there are any.
    #[must_use]
    pub fn compacted_end(&self) -> Option<Offset> {
        self.core().compacted_end()
    }

    /// The lowest offset in the Raft log. Any records below it are stored only in compacted segments.
    #[must_use]
    pub fn first_entry_offset(&self) -> Offset {
        first_offset(&self.core().lock())
    }

    /// Whether this replica has compacted segments on disk, even if they hold only deleted records.
    #[must_use]
    pub fn has_compacted_segments(&self) -> bool {
        self.core().compacted_bytes() > 0
    }

    /// The applied records of the Raft log from offset `from` on, in offset order and without gaps.
    #[must_use]
    pub fn dirty_ranges(&self, from: Offset) -> Vec<DirtyRange> {
        let infos = self.core().segment_infos();
        let state = self.core().lock();
        let (mut ranges, mut end) = (Vec::new(), state.start);
        for segment in state.segments.list.iter().filter(|one| one.sealed) {
            end = segment.end;
            let first_index = segment.first.next_index();
            let found = infos.binary_search_by_key(&first_index, |info| info.first_index);
            let size_bytes = found.map_or(segment.len_bytes, |at| {
                part_from(infos[at], from).size_bytes
            });
            ranges.push(DirtyRange {
                offsets: segment.first.next_offset.max(from)..end.next_offset,
                size_bytes,
                first_appended_at_ms: segment.first.appended_at_ms,
                last_appended_at_ms: end.appended_at_ms,
                is_closed: true,
            });
        }
        let segments = &state.segments;
        let first_ms = segments
            .planned_first_ms
            .filter(|_| segments.rolls.is_empty());
        ranges.push(DirtyRange {
            offsets: end.next_offset.max(from)..state.applied.next_offset,
            size_bytes: segments.planned_bytes,
            first_appended_at_ms: first_ms.unwrap_or(end.appended_at_ms),
            last_appended_at_ms: state.applied.appended_at_ms,
            is_closed: false,
        });
        ranges.retain(|range| !range.offsets.is_empty());
        ranges
    }

    /// A counter of the bytes of applied entries. Unlike the log's size, it is not affected by purges or compaction, so
    /// the difference between two readings is what producers have added. Installing a snapshot may reset it.
    #[must_use]
    pub fn applied_bytes(&self) -> u64 {
        self.core().lock().segments.applied_bytes
    }

    /// Whether a segment is full but has not been written and closed yet.
    #[must_use]
    pub fn is_closing_segment(&self) -> bool {
        !self.core().lock().segments.rolls.is_empty()
    }

    /// How many bytes a purge of the Raft log up to offset `before` will free once the segments are synced, or `None`
    /// if no segment can be purged.
    #[must_use]
    pub fn purgeable_bytes(&self, before: Offset) -> Option<u64> {
        let state = self.core().lock();
        let (start, last) = (state.start.next_index(), state.tail.end().id);
        let rolls = state.segments.rolls.iter().map(|roll| &roll.after);
        let boundaries = state.segments.states.iter().chain(rolls);
        let usable = boundaries.filter(|at| at.next_offset <= before && at.id < last);
        let boundary = usable.map(|at| at.next_index()).max();
        let boundary = boundary.filter(|boundary| *boundary > start)?;
        let purged = state.segments.list.iter();
        let purged = purged.filter(|segment| segment.end.next_index() <= boundary);
        Some(purged.map(|segment| segment.len_bytes).sum())
    }

    /// The offset up to which the Raft log can be purged without losing the entry at `index`.
    #[must_use]
    pub fn purge_limit_for(&self, index: LogIndex) -> Offset {
        let state = self.core().lock();
        let boundaries = state.segments.states.iter();
        let mut later = boundaries.filter(|at| at.next_index() > index);
        // Segments without records share their offset with the next one, so stay strictly below the first boundary
        // that would remove the entry.
        later
            .next()
            .map_or(NO_OFFSET, |at| Offset(at.next_offset.0 - 1))
    }

    /// Asks for a checkpoint soon that syncs this log. Only synced segments can be purged.
    pub fn request_checkpoint(&self) {
        if let Ok(node) = self.core().node() {
            node.work
                .want_checkpoint_for(CheckpointNeed::Group(self.id()));
        }
    }
}
