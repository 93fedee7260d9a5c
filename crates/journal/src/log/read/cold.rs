//! Plans and runs cold reads, which take entries from a partition segment on the blocking pool.
//!
//! Invariants:
//! - A cold read is planned under the group's lock and never goes beyond the bytes that were written at that time.
//! - A read by index never pauses for producers, because their commits may wait for the replica that it feeds.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{LogIndex, Offset};
use floe_record::Entry;

use super::{gap, stopped};
use crate::ReadError;
use crate::log::core::RaftGroupCore;
use crate::log::healing::suspects::GroupFile;
use crate::log::state::LogState;
use crate::segment::cache::CachedSegment;
use crate::segment::cold_reads::SlowRead;
use crate::segment::file_access::FileAccess;
use crate::segment::format::SEGMENT_HEADER_BYTES;
use crate::segment::list::SegmentMeta;
use crate::segment::reader::{CHUNK_BYTES, Scan, ScanError};
use crate::segment::sparse_index::{IndexWalk, SparseIndex};
use crate::shared::Node;

/// An entry that is older than this is assumed to be read for a lagging replica only.
const RECOVERED_AGE_MS: i64 = 10_000;
/// When old entries are read for a lagging replica, this many bytes before the read position are evicted from the
/// page cache. The range is large because the kernel drops only whole folios (groups of pages) of up to 2 MiB.
const EVICTED_BEHIND_BYTES: u64 = 8 << 20;

/// A read of one segment, planned under the group's lock.
pub(super) struct ColdRead {
    pub(super) first_index: LogIndex,
    pub(super) len_bytes: u64,
    /// The byte position at which the read starts, taken from the active segment's in-memory index. For a closed
    /// segment this is `None`, and the position is looked up in the segment's index file.
    position: Option<u64>,
    /// Collects the missing sparse index entries during the read, if part of the segment is not indexed yet.
    walk: Option<IndexWalk>,
    /// The bytes between the known holes before and after the wanted entry.
    readable: Range<u64>,
    seek: Seek,
    /// How many segments had been healed when the read was planned.
    rewrites: u64,
}

/// What a cold read looks for.
#[derive(Clone, Copy)]
pub(super) enum Seek {
    Index(LogIndex),
    Offset(Offset),
    Timestamp(i64),
}

impl Seek {
    /// Where the read starts in a segment with this index.
    fn position_in(self, index: &SparseIndex) -> u64 {
        let position = match self {
            Self::Index(at) => index.position_of_index(at),
            Self::Offset(at) => index.position_of_offset(at),
            Self::Timestamp(at) => index.position_of_timestamp(at),
        };
        position.unwrap_or(SEGMENT_HEADER_BYTES)
    }

    /// The size of the segment's synced part, if the wanted entry follows it. The replay after a crash then needs only the
    /// pages that recovery has just written.
    fn skipped_synced_bytes(self, state: &LogState, first_index: LogIndex) -> u64 {
        let is_unsynced = matches!(self, Self::Index(at) if at >= state.synced.next_index());
        let synced = state.synced_growing.as_ref();
        let skipped = synced.filter(|synced| is_unsynced && synced.first_index == first_index);
        skipped.map_or(0, |synced| synced.len_bytes)
    }
}

impl ColdRead {
    /// Plans a read. Fails if it would start in a known hole.
    pub(super) fn of(
        state: &LogState,
        segment: &SegmentMeta,
        seek: Seek,
    ) -> Result<Self, ReadError> {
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
        let position = index.map(|index| seek.position_in(index));
        let position = position.map(|at| at.max(seek.skipped_synced_bytes(state, first_index)));
        let walk = index
            .zip(position)
            .and_then(|(index, position)| index.walk_from(position));
        Ok(Self {
            first_index,
            len_bytes: segment.len_bytes,
            position,
            walk,
            readable,
            seek,
            rewrites: state.suspects.rewrites,
        })
    }

    /// The indexed position at which the read starts.
    ///
    /// # Errors
    /// `access` has interrupted the step.
    pub(super) fn start(
        &self,
        node: &Node,
        segment: &CachedSegment,
        access: &mut FileAccess,
    ) -> io::Result<u64> {
        if let Some(position) = self.position {
            return Ok(position);
        }

        let index = node
            .cache
            .index(&*node.vfs, segment, self.len_bytes, access)?;
        Ok(index.map_or(SEGMENT_HEADER_BYTES, |index| self.seek.position_in(index)))
    }
}

/// A cold read with its progress, which moves from thread to thread.
struct ColdScan<T, C> {
    node: Arc<Node>,
    group: Arc<RaftGroupCore>,
    cold: ColdRead,
    collect: C,
    out: T,
    began: Option<Duration>,
    /// Set once the first position is known.
    started: Option<Started>,
    /// The append time of the last entry that was read.
    appended_at_ms: i64,
}

struct Started {
    position: u64,
    scan: Scan,
}

impl<T: Default, C: FnMut(&mut T, Entry) -> ControlFlow<()>> ColdScan<T, C> {
    fn step(&mut self, access: &mut FileAccess) -> Result<(T, Option<SlowRead>), ScanError> {
        let (node, group, cold) = (&*self.node, &*self.group, &mut self.cold);
        let began = *self.began.get_or_insert_with(|| node.clock.now());
        let _reading = group.segment_reads.read();
        let opened = group.open_cold(node, cold).map_err(ScanError::Io)?;

        let started = match &mut self.started {
            Some(started) => started,
            unset @ None => {
                let position = cold.start(node, &opened, access).map_err(ScanError::Io)?;
                let position = position.max(cold.readable.start);
                let scan = Scan::of(position..cold.readable.end);
                unset.insert(Started { position, scan })
            }
        };

        let scanned = started.scan.run(opened.file(), access, |entry, at| {
            self.appended_at_ms = entry.appended_at_ms;
            if let Some(walk) = &mut cold.walk {
                walk.note(&entry, at);
            }
            (self.collect)(&mut self.out, entry)
        });
        if let Some(walk) = cold.walk.as_mut().filter(|walk| walk.passed_bytes() > 0) {
            group
                .lock()
                .segments
                .fill_gap(cold.first_index, &walk.take());
        }

        let read = started.position..scanned?;
        let slow_read = node.note_read(read.end - read.start, began);
        self.advise_page_cache(&opened, read);
        Ok((std::mem::take(&mut self.out), slow_read))
    }

    /// Tells the page cache what follows from a read of these bytes.
    fn advise_page_cache(&self, segment: &CachedSegment, read: Range<u64>) {
        let clock = &self.node.clock;
        match self.cold.seek {
            // Only Raft replication reads by log index, and it sends old entries just once, to a replica that is
            // catching up. Drop those entries from the page cache, because gigabytes of them would evict the
            // records that consumers read.
            Seek::Index(_) => {
                if self.appended_at_ms.saturating_add(RECOVERED_AGE_MS) < clock.wall_ms() {
                    let behind = read.start.saturating_sub(EVICTED_BEHIND_BYTES)..read.start;
                    segment.file().evict_from_cache(behind);
                }
            }
            Seek::Offset(_) => {
                let now = clock.now();
                self.group.lock().cache_use.fetched_at = Some(now);
                // Reading ahead would escape the pause.
                if self.node.saturation.lasting.bytes_per_s(now).is_none() {
                    read_ahead(segment, read, self.cold.len_bytes);
                }
            }
            Seek::Timestamp(_) => {}
        }
    }
}

impl RaftGroupCore {
    /// Passes a segment's entries to `collect`, starting at the indexed position for the read.
    /// Returns `None` if the segment was removed or healed concurrently.
    pub(super) async fn scan_cold<T: Default + Send + 'static>(
        self: &Arc<Self>,
        cold: ColdRead,
        collect: impl FnMut(&mut T, Entry) -> ControlFlow<()> + Send + 'static,
    ) -> Result<Option<T>, ReadError> {
        let node = self.node().map_err(|_| stopped())?;
        let (first_index, seek) = (cold.first_index, cold.seek);
        let mut scan = Box::new(ColdScan {
            node: node.clone(),
            group: self.clone(),
            cold,
            collect,
            out: T::default(),
            began: None,
            started: None,
            appended_at_ms: i64::MAX,
        });

        let read = node.read_in_steps(move |access: &mut FileAccess| scan.step(access));
        match read.await.map_err(|_| stopped())? {
            Ok((out, slow_read)) => {
                if !matches!(seek, Seek::Index(_)) {
                    node.yield_to_producers(slow_read).await;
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

    pub(super) fn open_cold(&self, node: &Node, cold: &ColdRead) -> io::Result<Arc<CachedSegment>> {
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
        segment.file().read_ahead(fetched.end..end);
    }
}
