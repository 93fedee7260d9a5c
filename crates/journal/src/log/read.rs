//! Reads a Raft group's log by index, by offset or by timestamp.
//!
//! Recent entries come from the in-memory tail. Older entries are read from a partition segment on
//! the blocking pool, which is called a *cold read*.
//!
//! Invariants:
//! - A read by index returns consecutive entries starting exactly at the requested index, or fails.
//! - A fetch returns whole batches in order, without gaps.
//! - A cold read is planned under the group's lock and never goes beyond the bytes that were
//!   written at that time.

mod point;

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{LogIndex, Offset, limits};
use floe_record::{Entry, Limits, StampedBatch, records};

use crate::log::core::RaftGroupCore;
use crate::log::healing::suspects::GroupFile;
use crate::log::state::LogState;
use crate::metrics::Counters;
use crate::segment::cache::CachedSegment;
use crate::segment::format::SEGMENT_HEADER_BYTES;
use crate::segment::list::SegmentMeta;
use crate::segment::reader::{CHUNK_BYTES, ScanError, scan};
use crate::segment::sparse_index::{IndexWalk, SparseIndex};
use crate::shared::Node;
use crate::{ReadError, SegmentInfo};

/// An entry that is older than this is assumed to be read for a lagging replica only.
const RECOVERED_AGE_MS: i64 = 10_000;
/// When old entries are read for a lagging replica, this many bytes before the read position are evicted from the
/// page cache. The range is large because the kernel drops only whole folios (groups of pages) of up to 2 MiB.
const EVICTED_BEHIND_BYTES: u64 = 8 << 20;
/// A read that takes this long has waited for the disk.
const SLOW_READ: Duration = Duration::from_millis(20);

/// A read of one segment, planned under the group's lock.
struct ColdRead {
    first_index: LogIndex,
    len_bytes: u64,
    /// The byte position at which the read starts, taken from the active segment's in-memory index. For a closed
    /// segment this is `None`, and the position is looked up in the segment's index file.
    position: Option<u64>,
    /// Collects the missing sparse index entries during the read, if part of the segment is not indexed yet.
    walk: Option<IndexWalk>,
    /// The bytes between the known holes before and after the wanted entry.
    readable: Range<u64>,
    /// How many segments had been healed when the read was planned.
    rewrites: u64,
}

/// What a cold read looks for.
#[derive(Clone, Copy)]
enum Seek {
    Index(LogIndex),
    Offset(Offset),
    Timestamp(i64),
}

impl ColdRead {
    /// Plans a read. Fails if it would start in a known hole.
    fn of(state: &LogState, segment: &SegmentMeta, seek: Seek) -> Result<Self, ReadError> {
        let (first_index, mut readable) = (segment.first.next_index(), 0..segment.len_bytes);
        for hole in state.suspects.holes.get(&first_index).into_iter().flatten() {
            let (is_before, is_after) = match seek {
                Seek::Index(at) => (hole.indexes.end <= at, at < hole.indexes.start),
                Seek::Offset(at) => (hole.offsets.end <= at, at < hole.offsets.start),
                // The search fails if it reaches the hole, which may hold its result.
                Seek::Timestamp(_) if hole.indexes.end > state.start.next_index() => break,
                Seek::Timestamp(_) => (true, false),
            };
            if is_before {
                readable.start = hole.bytes.end;
            } else if is_after {
                readable.end = readable.end.min(hole.bytes.start);
            } else {
                let file = GroupFile::Segment(first_index).name();
                return Err(ReadError::Unreadable { file });
            }
        }
        let index = segment.index.as_ref();
        let position = index.map(|index| match seek {
            Seek::Index(at) => index.position_of_index(at),
            Seek::Offset(at) => index.position_of_offset(at),
            Seek::Timestamp(at) => index.position_of_timestamp(at),
        });
        Ok(Self {
            first_index,
            len_bytes: segment.len_bytes,
            position: position.map(|position| position.unwrap_or(SEGMENT_HEADER_BYTES)),
            walk: index.and_then(SparseIndex::walk),
            readable,
            rewrites: state.suspects.rewrites,
        })
    }
}

impl RaftGroupCore {
    pub(crate) async fn read_entries(
        self: &Arc<Self>,
        range: Range<LogIndex>,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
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
            let read = self.scan_cold(cold, Seek::Index(range.start), collect);
            if let Some(entries) = read.await? {
                match entries.first() {
                    Some(first) if first.index == range.start => return Ok(entries),
                    _ => return Err(gap(&self.lock(), range.start)),
                }
            }
        }
    }

    pub(crate) async fn fetch(
        self: &Arc<Self>,
        from: Offset,
        max_bytes: usize,
        upto: Offset,
    ) -> Result<Vec<StampedBatch>, ReadError> {
        loop {
            let cold = {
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
            let (cold, upto) = cold;
            let mut taken = Batches::new(from, max_bytes, upto);
            let collect = move |out: &mut Vec<StampedBatch>, entry: Entry| {
                let flow = taken.take(&entry);
                // Stop if one more batch of the same size would not fit. Its entry would be read from disk twice: now,
                // and again by the next fetch.
                let is_full = |last: &StampedBatch| last.size_bytes() > taken.remaining_bytes;
                let is_full = taken.out.last().is_some_and(is_full);
                out.append(&mut taken.out);
                flow?;
                stop_when(is_full)
            };
            if let Some(batches) = self.scan_cold(cold, Seek::Offset(from), collect).await? {
                return Ok(out_of_chunk(batches));
            }
        }
    }

    pub(crate) async fn offset_for_timestamp(
        self: &Arc<Self>,
        timestamp_ms: i64,
    ) -> Result<Option<(Offset, i64)>, ReadError> {
        let mut from = LogIndex(0);
        loop {
            let cold = {
                let state = self.lock();
                let later = state.segments.list.iter().find(|segment| {
                    segment.max_timestamp_ms >= timestamp_ms && segment.end.next_index() > from
                });
                match later {
                    Some(segment) => ColdRead::of(&state, segment, Seek::Timestamp(timestamp_ms))?,
                    None => return Ok(timestamp_in_tail(&state, timestamp_ms)),
                }
            };
            let first_index = cold.first_index;
            let collect = move |out: &mut Option<(Offset, i64)>, entry: Entry| {
                *out = first_at(&entry, timestamp_ms);
                stop_when(out.is_some())
            };
            let seek = Seek::Timestamp(timestamp_ms);
            match self.scan_cold(cold, seek, collect).await? {
                Some(Some(found)) => return Ok(Some(found)),
                // The batch header claimed a timestamp that none of its records has. Continue with
                // the next segment.
                Some(None) => from = self.end_of_segment(first_index),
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
                max_timestamp_ms: segment.max_timestamp_ms,
                last_appended_at_ms: segment.end.appended_at_ms,
            })
            .collect()
    }

    /// Passes a segment's entries to `collect`, starting at the indexed position for `seek`.
    /// Returns `None` if the segment was removed or healed concurrently.
    async fn scan_cold<T: Default + Send + 'static>(
        self: &Arc<Self>,
        mut cold: ColdRead,
        seek: Seek,
        mut collect: impl FnMut(&mut T, Entry) -> ControlFlow<()> + Send + 'static,
    ) -> Result<Option<T>, ReadError> {
        let node = self.node().map_err(|_| stopped())?;
        let group = self.clone();
        let blocking = node.clone();
        let first_index = cold.first_index;
        let turn = node.cold_reads.turn().await;
        let read = move || {
            let (_turn, began) = (turn, blocking.clock.now());
            let _reading = group.segment_reads.read();
            let opened = group.open_cold(&blocking, &cold).map_err(ScanError::Io)?;
            let position = cold
                .position
                .unwrap_or_else(|| position_in_sealed(&blocking, &group, &opened, &cold, seek));
            let position = position.max(cold.readable.start);
            let mut out = T::default();
            let range = position..cold.readable.end;
            let mut walk = cold.walk.take();
            let mut appended_at_ms = i64::MAX;
            let scanned = scan(&*opened.file, range, |entry, at| {
                appended_at_ms = entry.appended_at_ms;
                if let Some(walk) = &mut walk {
                    walk.note(&entry, at);
                }
                collect(&mut out, entry)
            });
            let (ended, mut resume_at) = (blocking.clock.now(), None);
            let saturated_bytes_per_s = blocking.saturation.rounds.bytes_per_s(ended);
            if let Ok(end) = &scanned
                && ended >= began + SLOW_READ
            {
                let read_bytes = end.saturating_sub(position);
                Counters::add(&blocking.counters.slow_read_bytes, read_bytes);
                resume_at = saturated_bytes_per_s.map(|rate| {
                    blocking
                        .cold_reads
                        .resume_at(read_bytes, began..ended, rate)
                });
            }
            // Only Raft replication reads by log index, and it sends old entries just once, to a replica that is
            // catching up. Drop those entries from the page cache, because gigabytes of them would evict the
            // records that consumers read.
            let is_old = appended_at_ms.saturating_add(RECOVERED_AGE_MS) < blocking.clock.wall_ms();
            if is_old && matches!(seek, Seek::Index(_)) {
                let behind = position.saturating_sub(EVICTED_BEHIND_BYTES)..position;
                opened.file.evict_from_cache(behind);
            }
            if let (Seek::Offset(_), Ok(end)) = (seek, &scanned) {
                group.lock().cache_use.fetched_at = Some(blocking.clock.now());
                // Reading ahead would escape the pause.
                if saturated_bytes_per_s.is_none() {
                    read_ahead(&opened, position..*end, cold.len_bytes);
                }
            }
            if let Some(walk) = walk.filter(|walk| walk.passed_bytes() > 0) {
                group.lock().segments.fill_gap(cold.first_index, walk);
            }
            scanned.map(|_| (out, resume_at))
        };
        match node.cold_reads.run(read).await.map_err(|_| stopped())? {
            Ok((out, resume_at)) => {
                if let Some(pause) = resume_at.and_then(|at| at.checked_sub(node.clock.now())) {
                    tokio::time::sleep(pause).await;
                }
                Ok(Some(out))
            }
            Err(error) => self
                .failed_read(&node, first_index, error)
                .map_or(Ok(None), Err),
        }
    }

    /// Handles a failed read of the segment that starts at `first_index`. Returns the read's error, or `None` if the
    /// read must be planned again.
    fn failed_read(
        &self,
        node: &Node,
        first_index: LogIndex,
        error: ScanError,
    ) -> Option<ReadError> {
        let file = GroupFile::Segment(first_index);
        match error {
            ScanError::Io(error) if error.kind() != io::ErrorKind::NotFound => {
                let failed = ReadError::Io {
                    path: node.group_dir(self.id),
                    source: Arc::new(error),
                };
                Some(self.failed_to_read(file, failed))
            }
            ScanError::Damage(damage) if self.has_segment(first_index) => {
                Some(self.found_damage(file, damage))
            }
            // The segment was purged or healed. The file of a purged segment is truncated even while readers still
            // have it open, which looks like damage. If the whole Raft group was deleted, a retry would never end.
            ScanError::Io(_) | ScanError::Damage(_) => {
                let state = self.lock();
                state.deleted.then(|| gap(&state, first_index))
            }
        }
    }

    /// Whether the segment that begins at `first_index` still belongs to the log.
    fn has_segment(&self, first_index: LogIndex) -> bool {
        let state = self.lock();
        !state.deleted && state.segments.by_index(first_index).is_some()
    }

    fn open_cold(&self, node: &Node, cold: &ColdRead) -> io::Result<Arc<CachedSegment>> {
        let dir = node.group_dir(self.id);
        let key = (self.id, cold.first_index);
        if self.lock().suspects.rewrites != cold.rewrites {
            return Err(io::ErrorKind::NotFound.into());
        }
        let opened = node.cache.open(&*node.vfs, &dir, key, false);
        if self.lock().deleted {
            // Evict the file from the cache of open files. Otherwise, a new Raft group that reuses this id would
            // find the old group's file there.
            node.cache.forget_group(self.id);
            return Err(io::ErrorKind::NotFound.into());
        }
        let missing = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
        // The segment still belongs to the log, but its file is missing. The data is lost, so a retry cannot help.
        if opened.as_ref().is_err_and(missing) && self.has_segment(cold.first_index) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        opened
    }
}

/// Starts reading the records that follow a large fetch, so that the disk works while the consumer processes that fetch.
fn read_ahead(segment: &CachedSegment, fetched: Range<u64>, len_bytes: u64) {
    let fetched_bytes = fetched.end - fetched.start;
    if fetched_bytes >= CHUNK_BYTES {
        let end = len_bytes.min(fetched.end + fetched_bytes + CHUNK_BYTES);
        segment.file.read_ahead(fetched.end..end);
    }
}

fn position_in_sealed(
    node: &Node,
    group: &RaftGroupCore,
    segment: &CachedSegment,
    cold: &ColdRead,
    seek: Seek,
) -> u64 {
    let index = segment.index(&*node.vfs, group.id, cold.len_bytes);
    let position = index.and_then(|index| match seek {
        Seek::Index(at) => index.position_of_index(at),
        Seek::Offset(at) => index.position_of_offset(at),
        Seek::Timestamp(at) => index.position_of_timestamp(at),
    });
    position.unwrap_or(SEGMENT_HEADER_BYTES)
}

/// Collects whole batches with offsets in `from..upto`, up to a byte limit. The first batch is
/// exempt from the limit.
struct Batches {
    from: Offset,
    upto: Offset,
    remaining_bytes: usize,
    taken: bool,
    out: Vec<StampedBatch>,
}

impl Batches {
    fn new(from: Offset, max_bytes: usize, upto: Offset) -> Self {
        Self {
            from,
            upto,
            remaining_bytes: max_bytes,
            taken: false,
            out: Vec::new(),
        }
    }

    fn take(&mut self, entry: &Entry) -> ControlFlow<()> {
        for batch in entry.batches() {
            if batch.next_offset() <= self.from {
                continue;
            }
            let size_bytes = batch.size_bytes();
            if batch.next_offset() > self.upto || (self.taken && size_bytes > self.remaining_bytes)
            {
                return ControlFlow::Break(());
            }
            self.remaining_bytes = self.remaining_bytes.saturating_sub(size_bytes);
            self.taken = true;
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

fn timestamp_in_tail(state: &LogState, timestamp_ms: i64) -> Option<(Offset, i64)> {
    state
        .tail
        .from(LogIndex(0))
        .take_while(|slot| slot.entry.index < state.applied.next_index())
        .find_map(|slot| first_at(&slot.entry, timestamp_ms))
}

/// The first record of `entry` at or after `timestamp_ms`.
fn first_at(entry: &Entry, timestamp_ms: i64) -> Option<(Offset, i64)> {
    first_in_batches(entry.batches(), timestamp_ms)
}

/// The first record of `batches` at or after `timestamp_ms`.
pub(crate) fn first_in_batches(
    batches: &[StampedBatch],
    timestamp_ms: i64,
) -> Option<(Offset, i64)> {
    let limits = Limits {
        batch_bytes_max: limits::BATCH_BYTES_MAX,
        decompressed_bytes_max: 4 * limits::BATCH_BYTES_MAX,
    };
    let late = |batch: &&StampedBatch| batch.header().max_timestamp_ms >= timestamp_ms;
    batches.iter().filter(late).find_map(|batch| {
        match records(batch, &limits) {
            Ok(records) => records
                .into_iter()
                .map(|(offset, record)| (offset, record.timestamp_ms))
                .find(|(_, at)| *at >= timestamp_ms),
            // The records cannot be decoded, so fall back to the offset and timestamp in the batch
            // header.
            Err(_) => Some((batch.base_offset(), batch.header().max_timestamp_ms)),
        }
    })
}

fn stopped() -> ReadError {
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
