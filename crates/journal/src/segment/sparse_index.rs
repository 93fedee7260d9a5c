//! A sparse index that maps log indexes, offsets and timestamps to positions in a partition
//! segment. It has one point per 64 KiB of entries.
//!
//! Crash recovery scans only the unsynced part of a growing segment. A checkpoint saves its last points, and older ones at
//! doubling distances, so after a restart the ranges between those have no points. These are the *gaps*. A read that passes
//! through a gap fills it from the front, so each byte is scanned unnecessarily at most once.
//!
//! Invariants:
//! - All fields of the points are non-decreasing, so every lookup is a binary search.
//! - A point's `max_timestamp_ms` covers all entries before the point, so a timestamp search can
//!   start at the last point below the target.
//! - A gap makes reads slower but never incorrect.
//! - A gap between saved points is no longer than its distance from the segment's end, so a late reader scans less than it lags.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use floe_model::{LogIndex, Offset};
use floe_record::Entry;

/// Log bytes between two points.
pub(crate) const INDEX_STEP_BYTES: u64 = 64 << 10;

/// Where an entry starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexPoint {
    pub(crate) base_offset: Offset,
    pub(crate) index: LogIndex,
    pub(crate) max_timestamp_ms: i64,
    pub(crate) position: u64,
}

impl IndexPoint {
    /// Appends the point as index files and checkpoint images store it.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.put_i64_le(self.base_offset.0);
        out.put_u64_le(self.index.0);
        out.put_i64_le(self.max_timestamp_ms);
        out.put_u64_le(self.position);
    }

    /// Reads what [`put`](Self::put) wrote.
    pub(crate) fn read(fields: &mut &[u8]) -> Option<Self> {
        Some(Self {
            base_offset: Offset(fields.try_get_i64_le().ok()?),
            index: LogIndex(fields.try_get_u64_le().ok()?),
            max_timestamp_ms: fields.try_get_i64_le().ok()?,
            position: fields.try_get_u64_le().ok()?,
        })
    }
}

/// The points of one segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SparseIndex {
    points: Vec<IndexPoint>,
    /// In the order of their positions.
    gaps: Vec<IndexGap>,
}

/// A stretch of entries without points, except perhaps at its start.
#[derive(Clone, Debug, PartialEq, Eq)]
struct IndexGap {
    bytes: Range<u64>,
    /// Largest record timestamp before it.
    max_timestamp_ms: i64,
}

impl SparseIndex {
    /// Creates an empty sparse index for a segment whose byte range `bytes` has not been indexed yet.
    pub(crate) fn with_gap(bytes: Range<u64>) -> Self {
        Self::from_saved_points(bytes, &[], &[])
    }

    /// Creates the sparse index of the byte range `bytes` from its [older](Self::older_points) and its
    /// [last points](Self::last_points).
    pub(crate) fn from_saved_points(
        bytes: Range<u64>,
        older: &[IndexPoint],
        last: &[IndexPoint],
    ) -> Self {
        let starts = older.iter().map(|it| (it.position, it.max_timestamp_ms));
        let starts = std::iter::once((bytes.start, i64::MIN)).chain(starts);
        let ends = older.iter().chain(last.first()).map(|it| it.position);

        let gaps = starts
            .zip(ends.chain([bytes.end]))
            .map(|((start, max_timestamp_ms), end)| IndexGap {
                bytes: start..end,
                max_timestamp_ms,
            });
        Self {
            points: [older, last].concat(),
            gaps: gaps.filter(|gap| !gap.bytes.is_empty()).collect(),
        }
    }

    /// Returns the last points that lie after the gaps and before byte `end`, which cover at least `span_bytes` if
    /// there are enough.
    pub(crate) fn last_points(&self, end: u64, span_bytes: u64) -> &[IndexPoint] {
        let covering = self.count_before(end.saturating_sub(span_bytes));
        let gaps_end = self.gaps.last().map_or(0, |gap| gap.bytes.end);
        let first = covering.saturating_sub(1).max(self.count_before(gaps_end));

        let points = self.points.get(first..self.count_before(end));
        points.unwrap_or_default()
    }

    /// Returns points before byte `before`, each up to twice as far from byte `end` as the next one.
    pub(crate) fn older_points(&self, mut before: u64, end: u64) -> Vec<IndexPoint> {
        let mut older = Vec::new();
        while let Some(farthest @ 1..) = before.checked_sub(end - before)
            && let Some(previous) = self.count_before(before).checked_sub(1)
        {
            let point = self.points[self.count_before(farthest).min(previous)];
            older.push(point);
            before = point.position;
        }

        older.reverse();
        older
    }

    /// The number of points before byte `position`.
    fn count_before(&self, position: u64) -> usize {
        self.points
            .partition_point(|point| point.position < position)
    }

    /// The memory that the points take.
    pub(crate) fn memory_bytes(&self) -> u64 {
        (self.points.capacity() * size_of::<IndexPoint>()) as u64
    }

    /// Whether a segment of `len_bytes` has such large entries that it needs at most half of the usual number of points.
    pub(crate) fn is_small_for(&self, len_bytes: u64) -> bool {
        self.points.len() as u64 <= len_bytes / (2 * INDEX_STEP_BYTES)
    }

    /// The first range in which points are missing.
    pub(crate) fn gap(&self) -> Option<Range<u64>> {
        self.gaps.first().map(|gap| gap.bytes.clone())
    }

    /// The size of all gaps.
    pub(crate) fn unindexed_bytes(&self) -> u64 {
        let gaps = self.gaps.iter();
        gaps.map(|gap| gap.bytes.end - gap.bytes.start).sum()
    }

    /// Accepts that the missing points stay missing.
    pub(crate) fn give_up_gaps(&mut self) {
        self.gaps.clear();
    }

    /// Returns a collector of index points for a read from the start of the first gap, or `None` if the whole segment
    /// is indexed.
    pub(crate) fn walk(&self) -> Option<IndexWalk> {
        self.walk_from(0)
    }

    /// Like [`walk`](Self::walk), for the gaps that a read from the point at byte `position` can reach.
    pub(crate) fn walk_from(&self, position: u64) -> Option<IndexWalk> {
        let gap = self.gaps.iter().find(|gap| gap.bytes.end > position)?;
        let last_point = self.count_before(gap.bytes.start + 1).checked_sub(1);
        Some(IndexWalk {
            last_point: last_point.map(|point_index| self.points[point_index].position),
            from: gap.bytes.start,
            end: gap.bytes.start,
            max_timestamp_ms: gap.max_timestamp_ms,
            points: Vec::new(),
        })
    }

    /// Inserts the points that `walk` collected. Skips any that a concurrent read has already
    /// inserted.
    pub(crate) fn fill(&mut self, walk: &IndexWalk) {
        let passed = walk.from..walk.end;
        for gap in &mut self.gaps {
            if !passed.contains(&gap.bytes.start) {
                continue;
            }

            let point_index = self
                .points
                .partition_point(|point| point.position <= gap.bytes.start);
            let previous = self.points[..point_index].last().map(|it| it.position);
            let missing = walk.points.iter().copied().filter(|point| {
                gap.bytes.contains(&point.position) && Some(point.position) != previous
            });
            self.points.splice(point_index..point_index, missing);

            gap.bytes.start = walk.end;
            gap.max_timestamp_ms = walk.max_timestamp_ms;
        }
        self.gaps.retain(|gap| !gap.bytes.is_empty());
    }

    /// Builds an index from the points of an index file. Returns `None` if they are out of order.
    pub(crate) fn from_points(mut points: Vec<IndexPoint>) -> Option<Self> {
        let ordered = points.windows(2).all(|pair| {
            pair[0].position < pair[1].position
                && pair[0].index < pair[1].index
                && pair[0].base_offset <= pair[1].base_offset
                && pair[0].max_timestamp_ms <= pair[1].max_timestamp_ms
        });

        points.shrink_to_fit();
        let gaps = Vec::new();
        ordered.then_some(Self { points, gaps })
    }

    pub(crate) fn points(&self) -> &[IndexPoint] {
        &self.points
    }

    /// Adds `point` if it is at least `INDEX_STEP_BYTES` after the previous point.
    pub(crate) fn add_if_due(&mut self, point: IndexPoint) {
        let due = self
            .points
            .last()
            .is_none_or(|last| point.position >= last.position + INDEX_STEP_BYTES);
        if due {
            self.points.push(point);
        }
    }

    /// Where to start reading for the entry `index`.
    pub(crate) fn position_of_index(&self, index: LogIndex) -> Option<u64> {
        self.last_where(|point| point.index <= index)
    }

    /// Where to start reading for the batch that holds `offset`.
    pub(crate) fn position_of_offset(&self, offset: Offset) -> Option<u64> {
        // Entries without records share the base offset of the batch after them.
        self.last_where(|point| point.base_offset <= offset)
    }

    /// Where to start reading for the first record at or after `timestamp_ms`.
    pub(crate) fn position_of_timestamp(&self, timestamp_ms: i64) -> Option<u64> {
        self.last_where(|point| point.max_timestamp_ms < timestamp_ms)
    }

    fn last_where(&self, holds: impl Fn(&IndexPoint) -> bool) -> Option<u64> {
        let point_index = self.points.partition_point(holds).checked_sub(1)?;
        Some(self.points.get(point_index)?.position)
    }
}

/// Collects the missing index points while a sequential read passes through the part of a segment that is not
/// indexed yet.
pub(crate) struct IndexWalk {
    last_point: Option<u64>,
    from: u64,
    end: u64,
    max_timestamp_ms: i64,
    points: Vec<IndexPoint>,
}

impl IndexWalk {
    /// Processes the entry at byte `position`. Entries before the unindexed part of the segment are ignored.
    pub(crate) fn note(&mut self, entry: &Entry, position: u64) {
        if position != self.end {
            return;
        }
        let due = |last: u64| position >= last + INDEX_STEP_BYTES;
        if self.last_point.is_none_or(due) {
            self.last_point = Some(position);
            self.points.push(IndexPoint {
                base_offset: entry.base_offset,
                index: entry.index,
                max_timestamp_ms: self.max_timestamp_ms,
                position,
            });
        }
        let batches = entry.batches().iter();
        let timestamps = batches.map(|batch| batch.header().max_timestamp_ms);
        self.max_timestamp_ms = timestamps.fold(self.max_timestamp_ms, i64::max);
        self.end += entry.encoded_len() as u64;
    }

    /// Returns what was collected so far, and continues from here.
    pub(crate) fn take(&mut self) -> Self {
        Self {
            from: std::mem::replace(&mut self.from, self.end),
            points: std::mem::take(&mut self.points),
            ..*self
        }
    }

    /// Bytes of the gap that were passed.
    pub(crate) fn passed_bytes(&self) -> u64 {
        self.end - self.from
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn point(n: i64) -> IndexPoint {
        IndexPoint {
            base_offset: Offset(n * 10),
            index: LogIndex(n.unsigned_abs()),
            max_timestamp_ms: n * 100,
            position: n.unsigned_abs() * INDEX_STEP_BYTES,
        }
    }

    #[test]
    fn finds_the_last_point_at_or_before() {
        let mut index = SparseIndex::default();
        (0..4).for_each(|n| index.add_if_due(point(n)));
        index.add_if_due(IndexPoint {
            position: 3 * INDEX_STEP_BYTES + 1,
            ..point(4)
        });
        assert_eq!(index.points().len(), 4, "a point within a step is not kept");
        assert_eq!(
            index.position_of_index(LogIndex(2)),
            Some(2 * INDEX_STEP_BYTES)
        );
        assert_eq!(index.position_of_offset(Offset(19)), Some(INDEX_STEP_BYTES));
        assert_eq!(index.position_of_timestamp(200), Some(INDEX_STEP_BYTES));
        assert_eq!(index.position_of_timestamp(-5), None);
        assert_eq!(SparseIndex::from_points(vec![point(1), point(1)]), None);
    }

    fn entry(n: u64, timestamp_ms: i64) -> Entry {
        let mut builder = floe_record::BatchBuilder::new(floe_record::Compression::None);
        builder.push(&floe_record::Record {
            timestamp_ms,
            key: None,
            value: Some(vec![0; 40_000].into()),
            headers: Vec::new(),
        });
        let batch = floe_record::StampedBatch::split(builder.build()).unwrap();
        let mut entry = Entry {
            term: floe_model::Term(1),
            index: LogIndex(n),
            base_offset: Offset(-1),
            appended_at_ms: 0,
            body: floe_record::EntryBody::Data(vec![batch]),
        };
        entry.stamp_offsets(Offset(n.cast_signed()));
        entry
    }

    /// Builds a segment's entries with their positions, and its complete sparse index.
    fn segment() -> (Vec<(u64, Entry)>, SparseIndex, u64) {
        let (mut entries, mut index, mut at, mut max) =
            (Vec::new(), SparseIndex::default(), 64, i64::MIN);
        for n in 0..40_u64 {
            // Timestamps of producers are not in order.
            let timestamp_ms = 1000 + (n.cast_signed() * 7919) % 40;
            let entry = entry(n, timestamp_ms);
            index.add_if_due(IndexPoint {
                base_offset: entry.base_offset,
                index: entry.index,
                max_timestamp_ms: max,
                position: at,
            });
            max = max.max(timestamp_ms);
            let len = entry.encoded_len() as u64;
            entries.push((at, entry));
            at += len;
        }
        (entries, index, at)
    }

    #[test]
    fn reads_that_pass_the_gap_restore_the_index_of_its_writer() {
        let (entries, whole, end) = segment();
        let mut index = SparseIndex::with_gap(64..end);
        let walked = |index: &SparseIndex, count: usize| {
            let gap = index.gap().unwrap();
            let mut walk = index.walk().unwrap();
            // A read starts at the last point before its target, so a little before the gap.
            let start = index.points().last().map_or(64, |point| point.position);
            let read = entries.iter().filter(|(at, _)| *at >= start);
            for (at, entry) in read.take_while(|(at, _)| *at < gap.end).take(count) {
                walk.note(entry, *at);
            }
            walk
        };
        let late = walked(&index, 5);
        while index.gap().is_some() {
            let walk = walked(&index, 7);
            index.fill(&walk);
        }
        index.fill(&late);
        assert_eq!(index, whole);
    }

    fn restarted(index: &SparseIndex, end: u64) -> SparseIndex {
        let last = index.last_points(end, INDEX_STEP_BYTES);
        let older = index.older_points(last[0].position, end);
        SparseIndex::from_saved_points(64..end, &older, last)
    }

    #[test]
    fn reads_in_any_order_fill_the_gaps_between_saved_points() {
        let (entries, whole, end) = segment();
        for stride in [1, 3, 7, 39] {
            let mut index = restarted(&whole, end);
            assert!(index.gaps.len() > 2);

            for target in (0..40).map(|nth| nth * stride % 40) {
                let start = index.position_of_index(LogIndex(target)).unwrap_or(64);
                let Some(mut walk) = index.walk_from(start) else {
                    continue;
                };
                let read = entries.iter().filter(|(at, _)| *at >= start);
                for (at, entry) in read.take_while(|(_, entry)| entry.index.0 <= target + 4) {
                    walk.note(entry, *at);
                    index.fill(&walk.take());
                }
            }
            assert_eq!(index, whole, "{stride}");
        }
    }

    #[test]
    fn saved_points_stay_few_and_near_however_often_the_node_restarts() {
        let mut index = SparseIndex::default();
        for n in 1..2048 {
            index.add_if_due(point(n));
            let end = point(n + 1).position;
            index = restarted(&index, end);

            assert!(index.points().len() <= 24, "{n}");
            for gap in &index.gaps {
                let (len_bytes, lag_bytes) = (gap.bytes.end - gap.bytes.start, end - gap.bytes.end);
                assert!(len_bytes <= lag_bytes, "{n}");
            }
        }
    }

    #[test]
    fn a_walk_that_began_behind_the_gap_or_was_overtaken_changes_nothing() {
        let (entries, _, end) = segment();
        let mut index = SparseIndex::with_gap(64..end);
        let (mut slow, mut fast) = (index.walk().unwrap(), index.walk().unwrap());
        entries[..3].iter().for_each(|(at, e)| slow.note(e, *at));
        entries[..9].iter().for_each(|(at, e)| fast.note(e, *at));
        index.fill(&fast);
        let before = index.clone();
        index.fill(&slow);
        assert_eq!(index, before);
        let mut astray = index.walk().unwrap();
        astray.note(&entries[20].1, entries[20].0);
        assert_eq!(astray.passed_bytes(), 0);
    }
}
