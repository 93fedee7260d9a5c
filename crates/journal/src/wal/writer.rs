//! The journal writer, which implements group commit across all Raft groups.
//!
//! It takes the queued frames, writes them as one bundle with one sync, and then runs their
//! callbacks. It never waits for more frames: the next bundle fills while the current one is
//! written. Large entries are first [written through](crate::wal::write_through) to their segments.
//!
//! Invariants:
//! - At most one bundle is in flight, and its callbacks run only after the write is durable.
//! - Votes, truncations and appends share one queue, so they reach the disk in the order in which
//!   they changed memory.
//! - A write that fails for lack of space is retried with the same bytes at the same position,
//!   which is safe because it was not acknowledged.
//! - Any other failed write or sync poisons the store and is never retried.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{IoMachine, Step};
use floe_model::{LogIndex, RaftGroupId};

use crate::io_failure::IoFailure;
use crate::metrics::Counters;
use crate::node_meta::JournalExtent;
use crate::shared::Node;
use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::bundle_encoder::{BundleLocation, encode_bundle, padded_bytes};
use crate::wal::end_mark::EndMarkFile;
use crate::wal::file::open_for_writing;
use crate::wal::file_header::{JOURNAL_BLOCK_BYTES, SegmentHeader};
use crate::wal::pace::Pace;
use crate::wal::position::JournalPosition;
use crate::wal::queue::{FrameBody, QueuedFrame};
use crate::wal::restoration::{create_folder, restore};
use crate::wal::space::{FreeSegment, SealedSegment};
use crate::wal::write_through::round::Rounds;
use crate::{StoreError, SyncReceipt};

/// Largest bundle, unless one frame is larger.
const BUNDLE_BYTES_MAX: u64 = 4 << 20;
const BUNDLE_FRAMES_MAX: usize = 4096;
/// After this much idle time, the writer appends an empty bundle. Because valid
/// data then follows the last real write, crash recovery can tell corruption of that write from a torn write.
const CLOSING_BUNDLE_AFTER: Duration = Duration::from_millis(100);
/// A safety margin for disk space that others may consume between the free space check and the
/// write.
const GROWTH_MARGIN_BYTES: u64 = 1 << 20;
/// The size of a short journal file, not counting its first bundle.
const SHORT_FILE_BYTES: u64 = 1 << 20;
/// A busy writer fills a file that is not preallocated within this time, after which the file can be reused.
const GROWING_TIME_MAX: Duration = Duration::from_secs(5);
/// The pause before a write is retried on a full disk.
const SPACE_RETRY: Duration = Duration::from_millis(200);

/// About twice the memory in which a restart keeps the location of one frame.
const REPLAY_BYTES_PER_FRAME: u64 = 256;
/// Fewer frames than this never cause a checkpoint.
const REPLAY_FRAMES_MIN: u64 = 1 << 16;

/// Where the next bundle goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct JournalEnd {
    /// Sequence number of the next segment to open.
    pub(crate) next_seg_seq: u64,
    pub(crate) lsn: u64,
    pub(crate) prev_bundle_crc: u32,
    /// Where the newest segment of the previous process ends, if more bundles may follow there.
    pub(crate) resumable_bytes: Option<u64>,
}

/// The state of the journal writer, which is the only code that appends to journal files.
pub(crate) struct JournalWriter {
    node: Arc<Node>,
    current: Option<CurrentSegment>,
    end: JournalEnd,
    end_mark: EndMarkFile,
    buffer: AlignedBuffer,
    rounds: Rounds,
    pace: Pace,
    /// Journal records that were taken from the queue and have not been written yet.
    taken: Vec<QueuedFrame>,
    /// The journal segment of the latest write, if that write is durable but its callbacks have not run yet.
    written: Option<(u64, JournalExtent)>,
    /// Where the latest write began.
    bundle_at: JournalPosition,
    /// The frames that were written since their number last caused a checkpoint.
    recent_frames: u64,
    /// The time of the last journal write that contained records. This becomes `None` once the writer has marked
    /// that write as complete by appending an empty write (see `CLOSING_BUNDLE_AFTER`).
    open_since: Option<Duration>,
}

struct CurrentSegment {
    seg_seq: u64,
    segment: FreeSegment,
    /// The number of bytes used in the segment file, which is 0 until the segment header is written.
    used_bytes: u64,
    /// The segment size, or more if the first bundle almost fills it. Without room after that bundle, the next write
    /// would seal the segment, and an uncommitted entry would be copied from segment to segment forever.
    limit_bytes: u64,
    opened_at: Duration,
    entries: BTreeMap<RaftGroupId, LogIndex>,
}

impl CurrentSegment {
    /// Continues the segment of the previous process if files are scarce. On a full disk, entries cannot leave the
    /// journal, so a new file for each start would soon leave none for votes and deletions.
    fn resume(node: &Node, end: JournalEnd) -> Option<Self> {
        let used_bytes = end.resumable_bytes?;
        let limit_bytes = node.config.journal_segment_bytes;
        let free_bytes = node.vfs.available_bytes(node.space.dir());
        let is_disk_short =
            free_bytes.is_ok_and(|free| free < limit_bytes + node.config.disk_reserve_bytes);
        if !is_disk_short && node.space.usage().free > 0 {
            return None;
        }

        let SealedSegment {
            seg_seq,
            segment,
            entries,
        } = node.space.unseal_newest()?;
        debug_assert_eq!(seg_seq + 1, end.next_seg_seq);
        node.space.set_current(segment.slot);
        node.write_mode
            .note(&node.space.path(segment.slot), segment.direct);

        Some(Self {
            seg_seq,
            segment,
            used_bytes,
            limit_bytes,
            opened_at: node.clock.now(),
            entries: Arc::unwrap_or_clone(entries),
        })
    }

    /// Records that the segment holds the entries of `frames`, and returns the size of the new ones.
    fn note_entries(&mut self, frames: &[QueuedFrame]) -> u64 {
        let mut size_bytes = 0;
        for frame in frames {
            if let FrameBody::Append {
                entry, reappend, ..
            } = &frame.body
            {
                let highest = self.entries.entry(frame.group.id).or_default();
                *highest = entry.index.max(*highest);
                size_bytes += if *reappend {
                    0
                } else {
                    entry.encoded_len() as u64
                };
            }
        }
        size_bytes
    }

    fn extent(&self) -> JournalExtent {
        JournalExtent {
            used_bytes: u32::try_from(self.used_bytes).unwrap_or_default(),
            is_preallocated: self.segment.prewritten,
        }
    }
}

impl JournalWriter {
    pub(crate) fn new(node: Arc<Node>, end: JournalEnd) -> Self {
        Self {
            rounds: Rounds::new(&node.spawn),
            pace: Pace::default(),
            current: CurrentSegment::resume(&node, end),
            node,
            end,
            end_mark: EndMarkFile::default(),
            buffer: AlignedBuffer::default(),
            taken: Vec::new(),
            written: None,
            bundle_at: JournalPosition::default(),
            recent_frames: 0,
            open_since: None,
        }
    }

    fn answer(&mut self, seg_seq: u64, extent: JournalExtent) {
        if self.node.space.set_begun(seg_seq, extent) {
            // Wake the background worker, which records the new segment in `node.meta`.
            self.node.work.wake();
        }
        self.limit_replay();

        let durable = SyncReceipt::synced_to(self.end.lsn);
        for frame in self.taken.drain(..) {
            frame
                .group
                .frame_durable(&self.node, &frame.body, self.bundle_at);
            if let Some(done) = frame.done {
                done(Ok(durable));
            }
        }

        let end = JournalPosition::new(seg_seq, extent.used_bytes.into());
        self.node.space.set_answered(end);
    }

    /// Requests a checkpoint before the locations of very many small entries could fill the memory of a restart.
    fn limit_replay(&mut self) {
        let frames_max =
            REPLAY_FRAMES_MIN.max(self.node.config.tail_bytes / REPLAY_BYTES_PER_FRAME);

        self.recent_frames += self.taken.len() as u64;
        if self.recent_frames >= frames_max {
            self.recent_frames = 0;
            self.node.work.want_checkpoint();
        }
    }

    fn fail_all(&mut self, error: &StoreError) {
        loop {
            for done in self.taken.drain(..).filter_map(|frame| frame.done) {
                done(Err(error.clone()));
            }
            self.node.queue.take(&mut self.taken, u64::MAX, usize::MAX);
            if self.taken.is_empty() {
                return;
            }
        }
    }

    /// Writes the large entries in `self.taken` through to their segments. Returns whether there were any.
    fn begin_round(&mut self) -> bool {
        if !self.taken.is_empty() {
            self.pace.begin_round(self.node.clock.now());
        }
        let bytes_min = self.pace.write_through_bytes(&self.node);
        self.rounds
            .begin(&self.node, &self.taken, bytes_min, self.pace.is_busy())
    }

    /// Writes the records in `self.taken` to the journal together, with one sync.
    fn write_taken(&mut self) -> Step {
        let padded = padded_bytes(&self.taken) as u64;
        if let Err(wait) = self.reserve_space(padded) {
            return self.wait_for_space(wait);
        }
        let Some(current) = &mut self.current else {
            return Step::IdleFor(SPACE_RETRY);
        };
        let opens = current.used_bytes == 0;
        let location = BundleLocation {
            segment_header: opens.then(|| SegmentHeader {
                node_uuid: self.node.node_uuid,
                seg_seq: current.seg_seq,
                first_lsn: self.end.lsn,
                segment_bytes: u32::try_from(self.node.config.journal_segment_bytes)
                    .expect("checked at open"),
            }),
            seg_seq: current.seg_seq,
            first_lsn: self.end.lsn,
            prev_bundle_crc: self.end.prev_bundle_crc,
        };
        let crc = encode_bundle(
            self.rounds.pool(),
            &mut self.taken,
            &location,
            &mut self.buffer,
        );
        let bytes = self.buffer.as_slice();
        let began = self.node.clock.now();
        self.node.counters.journal_time.start(began);
        let path = self.node.space.path(current.segment.slot);
        let written = write_synced(&current.segment, &path, bytes, current.used_bytes);
        match written {
            Ok(()) => {}
            // On a copy-on-write file system, even overwriting a preallocated file can run out of
            // space.
            Err(IoFailure::Space) => {
                self.node.counters.journal_time.stop(began);
                self.node.health.refuse_write();
                self.node.work.wake();
                return self.wait_for_space(Step::IdleFor(SPACE_RETRY));
            }
            Err(IoFailure::Unopened { path, source } | IoFailure::Fatal { path, source }) => {
                let cause = self.node.health.poison(&path, source);
                self.fail_all(&StoreError::Poisoned(cause));
                return Step::Again;
            }
        }
        let counters = &self.node.counters;
        let took = self.node.clock.now().saturating_sub(began);
        counters.record_sync(took);
        if !self.taken.is_empty() {
            self.pace.note_bundle(padded, began);
        }
        count_bundle(counters, self.taken.len(), bytes.len());
        let before = current.extent();
        self.bundle_at = JournalPosition::new(current.seg_seq, current.used_bytes);
        current.used_bytes += bytes.len() as u64;
        // The loss of an empty bundle is no damage.
        let extent = match self.taken.is_empty() {
            true => before,
            false => current.extent(),
        };
        self.written = Some((current.seg_seq, extent));
        Counters::add(&counters.appended_bytes, current.note_entries(&self.taken));
        self.end.lsn += padded;
        self.end.prev_bundle_crc = crc;
        Step::Again
    }

    /// Handles a lack of space by keeping the frames for a retry after `wait`.
    fn wait_for_space(&mut self, wait: Step) -> Step {
        self.rounds.rest(&self.node);
        // The disk has no space for a new journal file, but a checkpoint may free an existing one.
        if self.node.space.usage().sealed > 0 {
            self.node.work.want_checkpoint();
        }
        if self.node.queue.is_closed() && matches!(wait, Step::IdleFor(_)) {
            // During shutdown, fail the frames rather than wait for space.
            self.fail_all(&StoreError::Full);
            self.open_since = None;
        }
        wait
    }

    /// Ensures that the current segment has space for `padded` bytes, switching to a new segment if
    /// necessary.
    fn reserve_space(&mut self, padded: u64) -> Result<(), Step> {
        let segment_bytes = self.node.config.journal_segment_bytes;
        if let Some(current) = &self.current
            && current.used_bytes.max(JOURNAL_BLOCK_BYTES as u64) + padded <= current.limit_bytes
            && !self.should_leave(current)
        {
            if self.can_grow(current, padded) {
                return Ok(());
            }
            // The current file cannot grow. Switch to a preallocated file if one is free, so that
            // votes can still be written.
            if self.node.space.usage().free == 0 {
                self.node.health.refuse_write();
                self.node.work.wake();
                return Err(Step::IdleFor(SPACE_RETRY));
            }
        }
        let mut limit_bytes = segment_bytes.max(padded + segment_bytes / 16);
        let segment = match self.node.space.take() {
            Ok(segment) => segment,
            Err(slot) if self.needs_short_file() => {
                limit_bytes = padded + SHORT_FILE_BYTES;
                self.make_segment(slot, limit_bytes + GROWTH_MARGIN_BYTES)?
            }
            Err(slot) => self.make_segment(slot, segment_bytes)?,
        };
        let path = self.node.space.path(segment.slot);
        self.node.write_mode.note(&path, segment.direct);
        self.node.space.set_current(segment.slot);
        let seg_seq = self.end.next_seg_seq;
        self.end.next_seg_seq += 1;
        let next = CurrentSegment {
            seg_seq,
            segment,
            used_bytes: 0,
            limit_bytes,
            opened_at: self.node.clock.now(),
            entries: BTreeMap::new(),
        };
        if let Some(full) = self.current.replace(next) {
            self.node.space.seal(SealedSegment {
                seg_seq: full.seg_seq,
                segment: full.segment,
                entries: Arc::new(full.entries),
            });
        }
        let usage = self.node.space.usage();
        self.node.health.set_journal_full(usage.is_full);
        if usage.used * 4 >= usage.max {
            self.node.work.want_journal_space();
        }
        Ok(())
    }

    /// Whether to leave a growing file early for a preallocated one, in which a write needs one disk operation instead of
    /// several. Large entries bypass the journal, so a node could otherwise stay in its first file for days. On a saturated
    /// disk, the file is filled so that it can be reused.
    fn should_leave(&self, current: &CurrentSegment) -> bool {
        let (node, now) = (&self.node, self.node.clock.now());
        !current.segment.prewritten
            && now >= current.opened_at + GROWING_TIME_MAX
            && current.used_bytes > 0
            && node.space.has_files_to_spare()
            && !node.saturation.is_saturated(now)
    }

    /// Whether the disk has space for the next journal write, of `padded` bytes. A preallocated file needs no
    /// additional space up to the segment size.
    fn can_grow(&self, current: &CurrentSegment, padded: u64) -> bool {
        // The first write is always attempted, because a segment must not be sealed without its header.
        let fits = current.used_bytes + padded <= self.node.config.journal_segment_bytes;
        if current.segment.prewritten && (fits || current.used_bytes == 0) {
            return true;
        }
        // Continue if the free space cannot be determined.
        let free = self.node.vfs.available_bytes(self.node.space.dir());
        free.map_or(true, |free| free >= padded + GROWTH_MARGIN_BYTES)
    }

    /// Whether a whole journal file does not fit on the disk, and a checkpoint cannot free one either. The changes that
    /// free disk space must still be written, also after a restart, which continues only a preallocated file.
    fn needs_short_file(&self) -> bool {
        let node = &self.node;
        let free = node.vfs.available_bytes(node.space.dir());
        free.is_ok_and(|free| free < node.config.journal_segment_bytes)
            && node.health.is_disk_full()
            && !can_checkpoint_free_file(node)
    }

    /// Creates a journal file without preallocating it. This happens at the first startup and when
    /// the free pool is empty.
    fn make_segment(&self, slot: u32, needed_bytes: u64) -> Result<FreeSegment, Step> {
        let node = &self.node;
        let path = node.space.path(slot);
        // Peers must also see a disk that stalls here.
        node.counters.journal_time.start(node.clock.now());
        let made = node.vfs.available_bytes(node.space.dir()).and_then(|free| {
            if free < needed_bytes {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let (file, direct) = open_for_writing(&*node.vfs, &path)?;
            node.vfs.sync_dir(node.space.dir())?;
            Ok((file, direct))
        });
        node.counters.journal_time.stop(node.clock.now());
        match made {
            Ok((file, direct)) => Ok(FreeSegment {
                slot,
                file,
                direct,
                prewritten: false,
            }),
            Err(source) => {
                node.space.abandon();
                let failure = match source.kind() {
                    io::ErrorKind::NotFound => match create_folder(node) {
                        Ok(()) => return Err(Step::Again),
                        Err(failure) => failure,
                    },
                    _ => IoFailure::write(&path, source),
                };
                // No data was written yet, so it is safe to wait for space and retry.
                match node.fail(failure) {
                    StoreError::Full => Err(Step::IdleFor(SPACE_RETRY)),
                    _ => Err(Step::Again),
                }
            }
        }
    }

    /// Restores the current file if it was deleted. If the disk lacks the space, the next check of the files asks again.
    fn restore_if_deleted(&mut self) {
        let node = &self.node;
        if let Some(current) = &mut self.current
            && node.space.take_current_missing()
            && node.is_missing(&node.space.path(current.segment.slot))
        {
            match restore(node, &current.segment) {
                Ok(Some(restored)) => current.segment = restored,
                Ok(None) => {}
                Err(failure) => drop(node.fail(failure)),
            }
        }
    }

    /// Handles an empty queue. After a delay, appends one empty write that shows crash recovery that the preceding
    /// write was complete, and then sleeps.
    fn idle(&mut self) -> Step {
        if self.node.queue.take_probe() {
            self.open_since = None;
            return self.write_taken();
        }
        let Some(since) = self.open_since else {
            self.rounds.rest(&self.node);
            return Step::Idle;
        };
        let idle_for = self.node.clock.now().saturating_sub(since);
        match CLOSING_BUNDLE_AFTER.checked_sub(idle_for) {
            Some(left) if !left.is_zero() => Step::IdleFor(left),
            _ => {
                self.open_since = None;
                self.write_taken()
            }
        }
    }
}

impl IoMachine for JournalWriter {
    fn step(&mut self) -> Step {
        // This counts as a part of the write, so that peers notice if it hangs.
        if let Some((seg_seq, extent)) = self.written.filter(|_| !self.taken.is_empty()) {
            self.end_mark.write(&self.node, seg_seq, extent);
        }
        self.node.counters.journal_time.stop(self.node.clock.now());
        if let Some((seg_seq, extent)) = self.written.take() {
            self.pace.end_round(&self.node);
            self.answer(seg_seq, extent);
        }
        self.restore_if_deleted();
        if let Some(cause) = self.node.health.poisoned() {
            self.fail_all(&StoreError::Poisoned(cause));
            if self.node.queue.is_closed() {
                self.node.queue.set_closed();
                self.fail_all(&self.node.stopped());
                return Step::Done;
            }
            return Step::Idle;
        }
        let bundle_bytes = BUNDLE_BYTES_MAX.min(self.node.config.journal_segment_bytes / 2);
        let mut closing = false;
        if self.taken.is_empty() {
            let pause = self.pace.pause_left(self.node.clock.now());
            if !pause.is_zero() {
                return Step::IdleFor(pause);
            }
            let queue = &self.node.queue;
            closing = queue.take(&mut self.taken, bundle_bytes, BUNDLE_FRAMES_MAX);
            if self.begin_round() {
                return Step::Again;
            }
        }
        if !self.taken.is_empty() {
            self.rounds.finish(&self.node, &mut self.taken);
            self.open_since = Some(self.node.clock.now());
            return self.write_taken();
        }
        if !closing {
            return self.idle();
        }
        if self.open_since.take().is_some() {
            return self.write_taken();
        }
        self.node.queue.set_closed();
        self.fail_all(&StoreError::Closed);
        Step::Done
    }
}

fn count_bundle(counters: &Counters, frame_count: usize, size_bytes: usize) {
    Counters::add(&counters.syncs, 1);
    Counters::add(&counters.bundles_written, 1);
    Counters::add(&counters.frames_written, frame_count as u64);
    Counters::add(&counters.journal_bytes_written, size_bytes as u64);
}

/// Whether a checkpoint alone frees the oldest journal file. The writer must not wait for anything else, because that
/// may need disk space or one of the frames that it has yet to write.
fn can_checkpoint_free_file(node: &Node) -> bool {
    let Some((seg_seq, entries)) = node.space.sealed().into_iter().next() else {
        return false;
    };
    let groups = node.groups.lock();
    entries.iter().all(|(id, &highest)| {
        groups.live.get(id).is_none_or(|group| {
            let state = group.lock();
            let needs_only_sync =
                state.structural_in_flight == 0 && highest < state.written.next_index();
            needs_only_sync || !state.pins(seg_seq, highest)
        })
    })
}

/// Writes `bytes` so that they are durable on success.
pub(super) fn write_synced(
    segment: &FreeSegment,
    path: &Path,
    bytes: &[u8],
    at: u64,
) -> Result<(), IoFailure> {
    let written = segment.file.write_at(bytes, at);
    written.map_err(|source| IoFailure::write(path, source))?;
    if segment.direct {
        return Ok(());
    }
    let synced = segment.file.sync_data();
    synced.map_err(|source| IoFailure::sync(path, source))
}
