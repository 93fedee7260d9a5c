//! The in-memory list of one Raft group's partition segments and state files.
//!
//! Closing the active segment and starting a new one is called a *roll*. A roll is scheduled when an entry is
//! applied, and is performed after the background worker has written that entry. Until then, the snapshot of the
//! state machine at that entry waits in `rolls`.
//!
//! Invariants:
//! - The segments cover a contiguous range of log indexes, and only the last segment grows.
//! - Reads never go beyond a segment's `end`.

use std::collections::VecDeque;

use bytes::Bytes;
use floe_model::{LogIndex, Offset};

use crate::JournalConfig;
use crate::log::position::LogPosition;
use crate::segment::format::SEGMENT_HEADER_BYTES;
use crate::segment::sparse_index::{IndexWalk, SparseIndex};

/// Every segment has a state file. Above this size, the state makes the segments longer, so that a partition with very
/// many producers does not fill the disk with copies of their table.
const LARGE_STATE_BYTES: u64 = 64 << 10;
/// With a large state, the size limit of a segment is at least this multiple of the state's size.
const SEGMENT_BYTES_PER_STATE_BYTE: u64 = 16;
/// With a large state, the time limit of a segment is at least this long.
const LARGE_STATE_SEGMENT_MS: i64 = 15 * 60_000;

/// One partition segment.
#[derive(Clone)]
pub(crate) struct SegmentMeta {
    /// The position before its first entry.
    pub(crate) first: LogPosition,
    /// The position after its last written entry.
    pub(crate) end: LogPosition,
    /// Bytes written, header included.
    pub(crate) len_bytes: u64,
    /// The part of `len_bytes` that control entries take. It omits those that an older release has written.
    pub(crate) control_bytes: u64,
    /// Largest record timestamp; `i64::MIN` without records.
    pub(crate) max_timestamp_ms: i64,
    /// Full: it never grows again.
    pub(crate) sealed: bool,
    /// The segment's sparse index, which is kept in memory only for the active segment and for a segment whose
    /// index file is missing. All other segments keep their index on disk.
    pub(crate) index: Option<SparseIndex>,
}

impl SegmentMeta {
    /// A segment with only a header.
    pub(crate) fn empty(first: LogPosition) -> Self {
        Self {
            first,
            end: first,
            len_bytes: SEGMENT_HEADER_BYTES,
            control_bytes: 0,
            max_timestamp_ms: i64::MIN,
            sealed: false,
            index: Some(SparseIndex::default()),
        }
    }

    /// The size without the header and the control entries.
    pub(crate) fn record_bytes(&self) -> u64 {
        if self.first.next_offset == self.end.next_offset {
            return 0;
        }

        self.len_bytes
            .saturating_sub(SEGMENT_HEADER_BYTES + self.control_bytes)
    }
}

/// A decision to roll after an entry.
pub(crate) struct Roll {
    pub(crate) after: LogPosition,
    /// A snapshot of the state machine at the position where the new segment starts. This is `None` for a
    /// `LogKind::State` log, whose snapshots are saved explicitly.
    pub(crate) state: Option<Bytes>,
}

/// All segments of a group.
#[derive(Default)]
pub(crate) struct SegmentList {
    /// The size at which this log closes its active segment and starts a new one. Overrides the node's default.
    pub(crate) roll_bytes: Option<u64>,
    /// The time span in milliseconds after which this log closes its active segment and starts a new one. Overrides
    /// the node's default.
    pub(crate) roll_ms: Option<i64>,
    /// While the log has more segments than this, the overrides cannot make a segment shorter than the node's defaults.
    pub(crate) short_segments_max: Option<usize>,
    pub(crate) list: Vec<SegmentMeta>,
    pub(crate) rolls: VecDeque<Roll>,
    /// Positions with a state file, ascending.
    pub(crate) states: Vec<LogPosition>,
    /// The size of the last snapshot of the state machine.
    pub(crate) state_bytes: u64,
    /// Applied bytes since the last roll decision.
    pub(crate) planned_bytes: u64,
    /// The total size of the entries that were applied since the log was opened.
    pub(crate) applied_bytes: u64,
    /// The append time of the first entry in the segment that receives newly applied entries.
    pub(crate) planned_first_ms: Option<i64>,
}

impl SegmentList {
    /// Forgets all segments and snapshot files, but keeps the configured limits on segment size and time span.
    pub(crate) fn clear(&mut self) {
        *self = Self {
            roll_bytes: self.roll_bytes,
            roll_ms: self.roll_ms,
            short_segments_max: self.short_segments_max,
            ..Self::default()
        };
    }

    /// The number of segments, including those that are only scheduled.
    pub(crate) fn count(&self) -> usize {
        self.list.len() + self.rolls.len()
    }

    /// The segment that holds `index`.
    pub(crate) fn by_index(&self, index: LogIndex) -> Option<&SegmentMeta> {
        let after = self
            .list
            .partition_point(|segment| segment.first.next_index() <= index);
        let segment = self.list.get(after.checked_sub(1)?)?;
        (index < segment.end.next_index()).then_some(segment)
    }

    /// The segment that starts at `first_index`.
    pub(crate) fn starting_at(&mut self, first_index: LogIndex) -> Option<&mut SegmentMeta> {
        let mut list = self.list.iter_mut();
        list.find(|segment| segment.first.next_index() == first_index)
    }

    /// The segment that holds the record at `offset`.
    pub(crate) fn by_offset(&self, offset: Offset) -> Option<&SegmentMeta> {
        self.list
            .iter()
            .rev()
            .find(|segment| segment.first.next_offset <= offset && offset < segment.end.next_offset)
    }

    /// The log position at which the segment for newly applied entries starts. That segment may be only scheduled
    /// so far, and not yet exist on disk.
    pub(crate) fn last_boundary(&self) -> Option<&LogPosition> {
        let written = self.list.last().map(|last| match last.sealed {
            true => &last.end,
            false => &last.first,
        });
        self.rolls.back().map(|roll| &roll.after).or(written)
    }

    /// Adds the index points that a read collected to the segment that starts at `first_index`.
    pub(crate) fn fill_gap(&mut self, first_index: LogIndex, walk: &IndexWalk) {
        let segment = self.starting_at(first_index);
        if let Some(index) = segment.and_then(|segment| segment.index.as_mut()) {
            index.fill(walk);
        }
    }

    /// Drops what lies wholly before `start`.
    pub(crate) fn purge_before(&mut self, start: &LogPosition) {
        let start = start.next_index();
        self.list.retain(|segment| segment.end.next_index() > start);
        self.states.retain(|state| state.next_index() >= start);
    }

    /// Notes a state file.
    pub(crate) fn add_state(&mut self, position: LogPosition) {
        let insert_at = self
            .states
            .partition_point(|state| state.next_index() < position.next_index());
        if self
            .states
            .get(insert_at)
            .is_none_or(|state| state.id != position.id)
        {
            self.states.insert(insert_at, position);
        }
    }

    /// The size in bytes and the time span in milliseconds at which the active segment is closed. These are the log's
    /// own limits if they are set, and the node's defaults otherwise.
    pub(crate) fn limits(&self, config: &JournalConfig) -> (u64, i64) {
        let mut max_bytes = self.roll_bytes.unwrap_or(config.partition_segment_bytes);
        let mut max_ms = self.roll_ms.unwrap_or(config.partition_segment_ms);
        if self
            .short_segments_max
            .is_some_and(|max| self.count() > max)
        {
            max_bytes = max_bytes.max(config.partition_segment_bytes);
            max_ms = max_ms.max(config.partition_segment_ms);
        }
        if self.state_bytes > LARGE_STATE_BYTES {
            max_bytes = max_bytes.max(SEGMENT_BYTES_PER_STATE_BYTE * self.state_bytes);
            max_ms = max_ms.max(LARGE_STATE_SEGMENT_MS);
        }
        (max_bytes, max_ms)
    }

    /// Accounts for an applied entry of `size_bytes`. Returns whether the active segment must be closed after it.
    pub(crate) fn plan(
        &mut self,
        size_bytes: u64,
        appended_at_ms: i64,
        config: &JournalConfig,
    ) -> bool {
        let (max_bytes, max_ms) = self.limits(config);
        self.planned_bytes += size_bytes;
        self.applied_bytes += size_bytes;
        // A log begins with Raft membership entries that have no append time. Those entries must not count toward
        // the time span after which a segment is closed.
        if appended_at_ms > 0 {
            self.planned_first_ms.get_or_insert(appended_at_ms);
        }
        let first_ms = self.planned_first_ms.unwrap_or(appended_at_ms);
        self.planned_bytes >= max_bytes || appended_at_ms.saturating_sub(first_ms) >= max_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_state_makes_segments_longer() {
        let config = JournalConfig::new(std::path::PathBuf::new());
        let mut segments = SegmentList {
            roll_bytes: Some(1 << 20),
            roll_ms: Some(1000),
            state_bytes: 1 << 20,
            ..SegmentList::default()
        };
        assert!(!segments.plan(15 << 20, 1, &config));
        assert!(!segments.plan(0, LARGE_STATE_SEGMENT_MS, &config));
        assert!(segments.plan(0, 1 + LARGE_STATE_SEGMENT_MS, &config));
        assert!(segments.plan(1 << 20, 1, &config));
    }

    #[test]
    fn what_stands_before_the_first_record_does_not_age_a_segment() {
        let config = JournalConfig::new(std::path::PathBuf::new());
        let now_ms = 1_800_000_000_000;
        let mut segments = SegmentList::default();
        assert!(!segments.plan(100, 0, &config));
        assert!(!segments.plan(100, now_ms, &config));
        assert!(!segments.plan(100, now_ms + config.partition_segment_ms - 1, &config));
        assert!(segments.plan(100, now_ms + config.partition_segment_ms, &config));
    }
}
