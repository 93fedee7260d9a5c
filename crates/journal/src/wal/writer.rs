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

mod files;

use std::collections::BTreeMap;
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
use crate::wal::file_header::SegmentHeader;
use crate::wal::pace::Pace;
use crate::wal::position::JournalPosition;
use crate::wal::queue::{FrameBody, QueuedFrame};
use crate::wal::space::{FreeSegment, SealedSegment};
use crate::wal::write_through::round::Rounds;
use crate::wal::write_through::selection::{ROUND_BYTES_MIN, has_large_batches};
use crate::{StoreError, SyncReceipt};

/// Largest bundle, unless one frame is larger, or large batches could not be written through.
const BUNDLE_BYTES_MAX: u64 = ROUND_BYTES_MIN;
const BUNDLE_FRAMES_MAX: usize = 4096;
/// After this much idle time, the writer appends an empty bundle. Because valid
/// data then follows the last real write, crash recovery can tell corruption of that write from a torn write.
const CLOSING_BUNDLE_AFTER: Duration = Duration::from_millis(100);
/// The pause before a write is retried on a full disk.
const SPACE_RETRY: Duration = Duration::from_millis(200);

/// About twice the memory in which a restart keeps the location of one frame.
const REPLAY_BYTES_PER_FRAME: u64 = 256;
/// Fewer frames than this never cause a checkpoint.
const REPLAY_FRAMES_MIN: u64 = 1 << 16;
/// This many always do, because each also takes time at a restart, which may have less memory.
const REPLAY_FRAMES_MAX: u64 = 1 << 21;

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
    written: Option<WrittenSegment>,
    /// Where the latest write began.
    bundle_at: JournalPosition,
    /// The frames that were written since their number last caused a checkpoint.
    recent_frames: u64,
    /// The time of the last journal write that contained records. This becomes `None` once the writer has marked
    /// that write as complete by appending an empty write (see `CLOSING_BUNDLE_AFTER`).
    open_since: Option<Duration>,
}

/// A journal segment, and how far it is known to be durable.
#[derive(Clone, Copy)]
struct WrittenSegment {
    seg_seq: u64,
    extent: JournalExtent,
}

/// The journal segment that receives the next bundle.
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
                if !reappend {
                    size_bytes += entry.encoded_len() as u64;
                }
            } else if let FrameBody::Reference(id, _) = &frame.body {
                let highest = self.entries.entry(frame.group.id).or_default();
                *highest = id.index.max(*highest);
            }
        }
        size_bytes
    }

    /// Where the bundle after `end` goes. The first bundle of a segment is written together with the segment's header.
    fn next_location(&self, node: &Node, end: JournalEnd) -> BundleLocation {
        let segment_header = if self.used_bytes == 0 {
            Some(SegmentHeader {
                node_uuid: node.node_uuid,
                seg_seq: self.seg_seq,
                first_lsn: end.lsn,
                segment_bytes: u32::try_from(node.config.journal_segment_bytes)
                    .expect("checked at open"),
            })
        } else {
            None
        };

        BundleLocation {
            segment_header,
            seg_seq: self.seg_seq,
            first_lsn: end.lsn,
            prev_bundle_crc: end.prev_bundle_crc,
        }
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

    /// Reports the frames of the latest write as durable, to their groups and to their callers.
    fn acknowledge(&mut self, written: WrittenSegment) {
        let WrittenSegment { seg_seq, extent } = written;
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
        let frames_max = (self.node.config.tail_bytes / REPLAY_BYTES_PER_FRAME)
            .clamp(REPLAY_FRAMES_MIN, REPLAY_FRAMES_MAX);

        self.recent_frames += self.taken.len() as u64;
        if self.recent_frames >= frames_max {
            self.recent_frames = 0;
            self.node.work.want_checkpoint();
        }
    }

    /// Fails the taken frames and all queued ones.
    fn fail_all(&mut self, error: &StoreError) {
        loop {
            for done in self.taken.drain(..).filter_map(|frame| frame.done) {
                done(Err(error.clone()));
            }

            self.node.queue.take(&mut self.taken, |_| true);
            if self.taken.is_empty() {
                return;
            }
        }
    }

    /// Fills `self.taken` for the next round. Returns whether the queue is closing and is now empty.
    fn take_round(&mut self) -> bool {
        let config = &self.node.config;
        // If nothing can be written through, the whole round must fit into a journal file.
        let round_bytes_max = self.pace.round_bytes();
        let round_bytes_max = round_bytes_max.min(config.journal_segment_bytes / 2);

        let mut frame_count = 0;
        let mut round_bytes = 0;
        let mut bundle_bytes = 0;
        self.node.queue.take(&mut self.taken, |frame| {
            frame_count += 1;
            round_bytes += frame.size_bytes;
            if !has_large_batches(config, frame) {
                bundle_bytes += frame.size_bytes;
            }

            frame_count <= BUNDLE_FRAMES_MAX
                && round_bytes <= round_bytes_max
                && bundle_bytes <= BUNDLE_BYTES_MAX
        })
    }

    /// Writes the large entries in `self.taken` through to their segments. Returns whether there were any.
    fn begin_round(&mut self) -> bool {
        if !self.taken.is_empty() {
            self.pace.begin_round(&self.node, &self.taken);
        }

        let threshold = self.pace.threshold(&self.node);
        self.rounds
            .begin(&self.node, &self.taken, threshold, self.pace.is_busy())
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

        let location = current.next_location(&self.node, self.end);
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
        match write_synced(&current.segment, &path, bytes, current.used_bytes) {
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
        let extent = if self.taken.is_empty() {
            before
        } else {
            current.extent()
        };
        self.written = Some(WrittenSegment {
            seg_seq: current.seg_seq,
            extent,
        });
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
        if idle_for < CLOSING_BUNDLE_AFTER {
            return Step::IdleFor(CLOSING_BUNDLE_AFTER - idle_for);
        }

        self.open_since = None;
        self.write_taken()
    }

    /// Completes the write of the previous step, if there was one.
    fn finish_write(&mut self) {
        // This counts as a part of the write, so that peers notice if it hangs.
        if let Some(written) = self.written
            && !self.taken.is_empty()
        {
            self.end_mark
                .write(&self.node, written.seg_seq, written.extent);
        }
        self.node.counters.journal_time.stop(self.node.clock.now());

        if let Some(written) = self.written.take() {
            self.pace.end_round(&self.node);
            self.acknowledge(written);
        }
    }
}

impl IoMachine for JournalWriter {
    fn step(&mut self) -> Step {
        self.finish_write();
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

        // Frames that are left from the previous step are written before new ones are taken.
        let mut closing = false;
        if self.taken.is_empty() {
            let pause = self.pace.pause_left(self.node.clock.now());
            if !pause.is_zero() {
                return Step::IdleFor(pause);
            }

            closing = self.take_round();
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

        // An empty bundle follows the last write before the writer stops.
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

/// Writes `bytes` so that they are durable on success.
pub(super) fn write_synced(
    segment: &FreeSegment,
    path: &Path,
    bytes: &[u8],
    at: u64,
) -> Result<(), IoFailure> {
    segment
        .file
        .write_at(bytes, at)
        .map_err(|source| IoFailure::write(path, source))?;

    // Such a file was opened with `O_DIRECT | O_DSYNC`, so the write is already durable.
    if segment.direct {
        return Ok(());
    }

    segment
        .file
        .sync_data()
        .map_err(|source| IoFailure::sync(path, source))
}
