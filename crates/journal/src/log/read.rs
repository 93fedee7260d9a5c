//! Reads a Raft group's log by index, by offset or by timestamp.
//!
//! Recent entries come from the in-memory tail. Older entries are read from a partition segment on
//! the blocking pool, which is called a *cold read*.
//!
//! Invariants:
//! - A read by index returns consecutive entries starting exactly at the requested index, or fails.
//! - A fetch returns whole batches in order, without gaps.

mod cold;
pub(crate) mod concurrency;
mod point;
pub(crate) mod timestamps;

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use floe_model::{LogIndex, Offset};
use floe_record::{Entry, StampedBatch};

use self::cold::{ColdRead, Seek};
use self::timestamps::find_first;
use crate::log::core::RaftGroupCore;
use crate::log::state::LogState;
use crate::segment::reader::CHUNK_BYTES;
use crate::{ReadError, SegmentInfo};

impl RaftGroupCore {
    pub(crate) fn entries_in_memory(
        &self,
        range: &Range<LogIndex>,
        max_bytes: usize,
    ) -> Vec<Entry> {
        let state = self.lock();
        let is_in_tail = range.start >= state.tail.front().next_index();
        if !is_in_tail || check_index(&state, range.start).is_err() {
            return Vec::new();
        }
        entries_in_tail(&state, range, max_bytes)
    }

    /// Reads the first entries of `range` that fit into `max_bytes`, and at least one.
    pub(crate) async fn read_entries(
        self: &Arc<Self>,
        range: Range<LogIndex>,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        if range.is_empty() {
            return Ok(Vec::new());
        }

        // A cold read returns `None` if its segment has changed meanwhile. It is then planned again.
        loop {
            let cold = {
                let state = self.lock();
                check_index(&state, range.start)?;
                if range.start >= state.tail.front().next_index() {
                    return Ok(entries_in_tail(&state, &range, max_bytes));
                }
                match state.segments.by_index(range.start) {
                    Some(segment) => ColdRead::of(&state, segment, Seek::Index(range.start))?,
                    None => return Err(gap(&state, range.start)),
                }
            };

            let wanted = range.clone();
            let mut bytes = 0;
            let collect = move |out: &mut Vec<Entry>, entry: Entry| {
                if entry.index < wanted.start {
                    return ControlFlow::Continue(());
                }
                bytes += entry.encoded_len();
                if entry.index >= wanted.end || (bytes > max_bytes && !out.is_empty()) {
                    return ControlFlow::Break(());
                }

                // Stop if one more entry of the same size would exceed `max_bytes`. Such an entry would be read
                // from disk twice: now, and again by the next call.
                let is_full = bytes + entry.encoded_len() > max_bytes;
                out.push(entry);
                stop_when(is_full)
            };

            if let Some(entries) = self.scan_cold(cold, collect).await? {
                match entries.first() {
                    Some(first) if first.index == range.start => return Ok(entries),
                    _ => return Err(gap(&self.lock(), range.start)),
                }
            }
        }
    }

    /// Reads applied batches with offsets in `from..upto` that fit into `max_bytes`, and at least one if there is any.
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        from: Offset,
        max_bytes: usize,
        upto: Offset,
    ) -> Result<Vec<StampedBatch>, ReadError> {
        loop {
            let (cold, upto) = {
                let state = self.lock();
                let upto = upto.min(state.applied.next_offset);
                check_offset(&state, from)?;
                if from >= upto {
                    return Ok(Vec::new());
                }

                if from >= state.tail.front().next_offset {
                    let mut taken = Batches::new(from, max_bytes, upto);
                    for slot in state.tail.reaching_beyond(from) {
                        if taken.take(&slot.entry).is_break() {
                            break;
                        }
                    }
                    return Ok(taken.out);
                }
                match state.segments.by_offset(from) {
                    Some(segment) => (ColdRead::of(&state, segment, Seek::Offset(from))?, upto),
                    None => return Err(out_of_range(&state)),
                }
            };

            let mut taken = Batches::new(from, max_bytes, upto);
            let collect = move |out: &mut Vec<StampedBatch>, entry: Entry| {
                let flow = taken.take(&entry);
                // Stop if one more batch of the same size would not fit. Its entry would be read from disk twice: now,
                // and again by the next fetch.
                let last = taken.out.last();
                let is_full = last.is_some_and(|last| last.size_bytes() > taken.remaining_bytes);

                out.append(&mut taken.out);
                stop_when(flow.is_break() || is_full)
            };

            if let Some(batches) = self.scan_cold(cold, collect).await? {
                return Ok(out_of_chunk(batches));
            }
        }
    }

    /// Finds the first record with `timestamp_ms` or a later timestamp, and returns its offset and timestamp.
    pub(crate) async fn offset_for_timestamp(
        self: &Arc<Self>,
        timestamp_ms: i64,
    ) -> Result<Option<(Offset, i64)>, ReadError> {
        let mut from = LogIndex(0);
        let mut searched_until = Offset::ZERO;

        loop {
            let candidate = {
                let state = self.lock();
                let later = state.segments.list.iter().find(|segment| {
                    segment.max_timestamp_ms >= timestamp_ms && segment.end.next_index() > from
                });
                match later {
                    Some(segment) => {
                        // Continue after a batch that overstated its timestamps. By offset, a hole would go unnoticed.
                        let is_begun = (segment.first.next_offset + 1..segment.end.next_offset)
                            .contains(&searched_until);
                        let seek = if is_begun && state.suspects.holes.is_empty() {
                            Seek::Offset(searched_until)
                        } else {
                            Seek::Timestamp(timestamp_ms)
                        };
                        Candidate::Segment(ColdRead::of(&state, segment, seek)?)
                    }
                    None => {
                        Candidate::Tail(late_batch_in_tail(&state, searched_until, timestamp_ms))
                    }
                }
            };

            let cold = match candidate {
                Candidate::Segment(cold) => cold,
                Candidate::Tail(None) => return Ok(None),
                Candidate::Tail(Some(batch)) => {
                    searched_until = batch.next_offset();
                    match find_first(self, &[batch], timestamp_ms).await? {
                        None => continue,
                        found => return Ok(found),
                    }
                }
            };

            let first_index = cold.first_index;
            let collect = move |out: &mut Option<StampedBatch>, entry: Entry| {
                *out = first_late_batch(entry.batches().iter(), searched_until, timestamp_ms);
                stop_when(out.is_some())
            };
            match self.scan_cold(cold, collect).await? {
                Some(Some(batch)) => {
                    searched_until = batch.next_offset();
                    if let Some(found) = find_first(self, &[batch], timestamp_ms).await? {
                        return Ok(Some(found));
                    }
                }
                // A batch header claimed a timestamp that none of its records has.
                Some(None) => from = self.end_of_segment(first_index),
                // The segment has changed during the read.
                None => {}
            }
        }
    }

    fn end_of_segment(&self, first_index: LogIndex) -> LogIndex {
        let state = self.lock();
        let segment = state.segments.by_index(first_index);
        segment.map_or(first_index.next(), |segment| segment.end.next_index())
    }

    pub(crate) fn segment_infos(&self) -> Vec<SegmentInfo> {
        let state = self.lock();
        let segments = state.segments.list.iter();
        segments
            .map(|segment| SegmentInfo {
                base_offset: segment.first.next_offset,
                first_index: segment.first.next_index(),
                next_offset: segment.end.next_offset,
                size_bytes: segment.len_bytes,
                record_bytes: segment.record_bytes(),
                max_timestamp_ms: segment.max_timestamp_ms,
                last_appended_at_ms: segment.end.appended_at_ms,
            })
            .collect()
    }
}

/// Collects whole batches with offsets in `from..upto`, up to a byte limit. The first batch is
/// exempt from the limit.
struct Batches {
    from: Offset,
    upto: Offset,
    remaining_bytes: usize,
    has_taken_any: bool,
    out: Vec<StampedBatch>,
}

impl Batches {
    fn new(from: Offset, max_bytes: usize, upto: Offset) -> Self {
        Self {
            from,
            upto,
            remaining_bytes: max_bytes,
            has_taken_any: false,
            out: Vec::new(),
        }
    }

    fn take(&mut self, entry: &Entry) -> ControlFlow<()> {
        for batch in entry.batches() {
            if batch.next_offset() <= self.from {
                continue;
            }

            let size_bytes = batch.size_bytes();
            let exceeds_limit = self.has_taken_any && size_bytes > self.remaining_bytes;
            if batch.next_offset() > self.upto || exceeds_limit {
                return ControlFlow::Break(());
            }

            self.remaining_bytes = self.remaining_bytes.saturating_sub(size_bytes);
            self.has_taken_any = true;
            self.out.push(batch.clone());
        }
        stop_when(self.remaining_bytes == 0)
    }
}

/// Copies a small result out of the larger read buffer, so that a slow consumer does not keep the
/// whole buffer alive.
fn out_of_chunk(batches: Vec<StampedBatch>) -> Vec<StampedBatch> {
    let size_bytes: usize = batches.iter().map(StampedBatch::size_bytes).sum();
    let chunk_bytes = CHUNK_BYTES as usize;
    if size_bytes >= chunk_bytes / 4 {
        return batches;
    }

    let batches = batches.into_iter();
    batches.map(|batch| batch.held_in(chunk_bytes)).collect()
}

fn stop_when(stop: bool) -> ControlFlow<()> {
    if stop {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(())
    }
}

fn entries_in_tail(state: &LogState, range: &Range<LogIndex>, max_bytes: usize) -> Vec<Entry> {
    let mut bytes = 0;
    let mut out = Vec::new();
    for slot in state.tail.from(range.start) {
        bytes += slot.entry.encoded_len();
        if slot.entry.index >= range.end || (bytes > max_bytes && !out.is_empty()) {
            break;
        }
        out.push(Entry::clone(&slot.entry));
    }
    out
}

fn check_index(state: &LogState, index: LogIndex) -> Result<(), ReadError> {
    if index < state.start.next_index() {
        return Err(ReadError::Purged {
            log_start: state.start.id,
        });
    }
    if index >= state.tail.end().next_index() {
        return Err(gap(state, index));
    }
    Ok(())
}

/// The error for an entry that the log does not have.
fn gap(state: &LogState, index: LogIndex) -> ReadError {
    match state.damage {
        Some(damage) => ReadError::Damaged(damage),
        None => ReadError::Gap {
            index,
            next: state.tail.end().next_index(),
        },
    }
}

fn check_offset(state: &LogState, offset: Offset) -> Result<(), ReadError> {
    if offset < first_offset(state) || offset > state.tail.end().next_offset {
        return Err(out_of_range(state));
    }
    Ok(())
}

fn out_of_range(state: &LogState) -> ReadError {
    match state.damage {
        Some(damage) => ReadError::Damaged(damage),
        None => ReadError::OffsetOutOfRange {
            first: first_offset(state),
            next: state.tail.end().next_offset,
        },
    }
}

/// The lowest offset that this replica still stores.
pub(crate) fn first_offset(state: &LogState) -> Offset {
    let first = state.segments.list.first();
    first.map_or(state.start.next_offset, |segment| {
        segment.first.next_offset.max(state.start.next_offset)
    })
}

/// Where a search by timestamp continues.
enum Candidate {
    Segment(ColdRead),
    Tail(Option<StampedBatch>),
}

/// The first applied batch from the offset `from` on whose header has `timestamp_ms` or a later timestamp.
fn late_batch_in_tail(state: &LogState, from: Offset, timestamp_ms: i64) -> Option<StampedBatch> {
    let batches = state
        .tail
        .from(LogIndex(0))
        .take_while(|slot| slot.entry.index < state.applied.next_index())
        .flat_map(|slot| slot.entry.batches());
    first_late_batch(batches, from, timestamp_ms)
}

/// The first batch from offset `from` on that has records, and whose header has `timestamp_ms` or a later timestamp.
fn first_late_batch<'a>(
    batches: impl Iterator<Item = &'a StampedBatch>,
    from: Offset,
    timestamp_ms: i64,
) -> Option<StampedBatch> {
    batches
        .filter(|batch| batch.header().record_count > 0)
        .find(|batch| {
            batch.base_offset() >= from && batch.header().max_timestamp_ms >= timestamp_ms
        })
        .cloned()
}

/// The error for a read from a store that has stopped.
pub(crate) fn stopped() -> ReadError {
    ReadError::Io {
        path: std::path::PathBuf::new(),
        source: Arc::new(io::ErrorKind::BrokenPipe.into()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use bytes::{Bytes, BytesMut};
    use floe_record::{BatchBuilder, Compression, Record};

    use super::*;

    /// Returns a read buffer and the single-record batch at its start.
    fn chunk(value_bytes: usize) -> (Bytes, StampedBatch) {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            timestamp_ms: 0,
            key: None,
            value: Some(vec![0; value_bytes].into()),
            headers: Vec::new(),
        });
        let batch = builder.build();
        let mut chunk = BytesMut::zeroed(CHUNK_BYTES as usize);
        chunk[..batch.len()].copy_from_slice(&batch);
        let chunk = chunk.freeze();
        let batch = StampedBatch::split(chunk.slice(..batch.len())).unwrap();
        (chunk, batch)
    }

    #[test]
    fn a_little_that_was_read_does_not_keep_a_chunk_in_memory() {
        let (small, batch) = chunk(100);
        let kept = out_of_chunk(vec![batch.clone()]);
        assert_eq!(kept, [batch]);
        assert!(small.is_unique());
        let (large, batch) = chunk(100 << 10);
        let kept = out_of_chunk(vec![batch]);
        assert!(!large.is_unique(), "shared, not copied");
        drop(kept);
    }
}
