//! The journal writer's part of write-through. In each *round*, which produces one bundle, it selects the groups with
//! enough new bytes, writes their entries to their segments, and replaces their frames with references.
//!
//! Invariant: no frame becomes durable during a round, so nothing that waits for a frame can remove or replace its files.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_env::Spawn;
use floe_model::{Level, LogIndex, RaftGroupId};

use crate::LogKind;
use crate::background::checkpointer::CheckpointNeed;
use crate::log::core::{RaftGroupCore, frame_bytes};
use crate::log::state::LogState;
use crate::metrics::Counters;
use crate::segment::format::{FileKind, file_name};
use crate::shared::Node;
use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::frame::{REFERENCE_BYTES, SegmentPosition};
use crate::wal::queue::{FrameBody, QueuedFrame};
use crate::wal::write_through::selection::{ROUND_BYTES_MIN, Threshold};
use crate::wal::write_through::state::{Cursor, Excess, Journaled};
use crate::wal::write_through::write::{SegmentWrite, write_all};

/// The most threads that write in one round, including the journal writer.
const THREADS_USUAL: usize = 8;
/// The larger rounds of a fast disk get more threads, so that they take no more syncs in sequence.
const THREADS_MAX: usize = 64;
/// The largest direct write of the usual threads, and of the further ones. All their buffers take at most 22 MiB.
const BUFFER_BYTES: usize = 1 << 20;
const FURTHER_BUFFER_BYTES: usize = 256 << 10;
/// Fewer files per thread would cause more transactions of the file system.
const FILES_PER_THREAD: usize = 2;
/// A write also covers the earlier entries that the file lacks, up to this multiple of the new bytes in all.
const CATCH_UP_FACTOR: u64 = 3;

/// The new entries of one group in a round.
struct Run<'a> {
    group: &'a Arc<RaftGroupCore>,
    first: LogIndex,
    last: LogIndex,
    size_bytes: u64,
    batch_count: usize,
}

/// The write of one group in a round.
struct Job {
    segment: LogIndex,
    first: LogIndex,
    /// The position of each entry, and then their end.
    positions: Vec<u64>,
    write: SegmentWrite,
}

/// The work of one thread in a round.
struct Share {
    nth: usize,
    jobs: Vec<Job>,
    buffer: AlignedBuffer,
}

impl Share {
    fn write(&mut self, node: &Node) {
        let buffer_bytes = if self.nth < THREADS_USUAL {
            BUFFER_BYTES
        } else {
            FURTHER_BUFFER_BYTES
        };

        let writes = self.jobs.iter_mut().map(|job| &mut job.write);
        write_all(node, writes, &mut self.buffer, buffer_bytes);
    }
}

/// The state that the journal writer keeps for write-through.
pub(crate) struct Rounds {
    pool: Spawn,
    buffers: Vec<AlignedBuffer>,
    claimed: Vec<Arc<RaftGroupCore>>,
    jobs: BTreeMap<RaftGroupId, Job>,
    /// The bytes written since the last request for a checkpoint. A restart has to verify them.
    unverified_bytes: u64,
}

impl Rounds {
    pub(crate) fn new(spawn: &Spawn) -> Self {
        Self {
            pool: spawn
                .clone()
                .with_blocking_threads("floe-write", THREADS_MAX - 1),
            buffers: Vec::new(),
            claimed: Vec::new(),
            jobs: BTreeMap::new(),
            unverified_bytes: 0,
        }
    }

    /// The threads that help the journal writer.
    pub(crate) fn pool(&self) -> &Spawn {
        &self.pool
    }

    /// Begins the round of `frames` by writing through each group that meets `threshold`. Returns whether
    /// anything was written. A leader's entries pass through the page cache unless the writer `is_busy`.
    pub(crate) fn begin(
        &mut self,
        node: &Arc<Node>,
        frames: &[QueuedFrame],
        threshold: Threshold,
        is_busy: bool,
    ) -> bool {
        let former = std::mem::take(&mut self.claimed);
        let runs = large_runs(node, frames, threshold);
        let large_bytes = runs.values().map(|run| run.size_bytes).sum();
        Counters::add(&node.counters.large_append_bytes, large_bytes);
        let jobs: Vec<Job> = runs
            .values()
            .filter_map(|run| self.claim(node, run, is_busy))
            .collect();
        for group in former {
            if !self.claimed.iter().any(|kept| Arc::ptr_eq(kept, &group)) {
                release(node, &group);
            }
        }
        if jobs.is_empty() {
            return false;
        }
        node.counters.journal_time.start(node.clock.now());
        self.write(node, jobs, large_bytes);
        true
    }

    fn claim(&mut self, node: &Node, run: &Run<'_>, is_busy: bool) -> Option<Job> {
        let mut state = run.group.lock();
        // During a truncation or a reset, the frames may not be those of the entries in memory.
        if state.check_writable().is_err() || state.structural_in_flight > 0 {
            return None;
        }
        if state.prepared_segment().is_none() {
            if !std::mem::replace(&mut state.through.is_preparing, true) {
                node.work.push_unprepared(run.group.clone());
            }
            return None;
        }
        // If the worker is copying now, the claim keeps it from starting again before the next round.
        let job = match state.through.is_copying {
            true => None,
            false => Some(plan(node, &mut state, run, is_busy)?),
        };
        state.through.is_claimed = true;
        self.claimed.push(run.group.clone());
        job
    }

    fn write(&mut self, node: &Arc<Node>, jobs: Vec<Job>, size_bytes: u64) {
        let threads_max = if size_bytes > ROUND_BYTES_MIN {
            THREADS_MAX
        } else {
            THREADS_USUAL
        };
        let count = jobs.len().div_ceil(FILES_PER_THREAD).min(threads_max);

        self.buffers
            .resize_with(count.max(self.buffers.len()), AlignedBuffer::default);
        let share = |nth| Share {
            nth,
            jobs: Vec::new(),
            buffer: std::mem::take(&mut self.buffers[nth]),
        };
        let mut shares: Vec<Share> = (0..count).map(share).collect();
        for (nth, job) in jobs.into_iter().enumerate() {
            shares[nth % count].jobs.push(job);
        }

        let node = node.clone();
        let write = move |share: &mut Share| share.write(&node);
        for Share { nth, jobs, buffer } in self.pool.for_each_blocking(shares, write) {
            self.buffers[nth] = buffer;
            self.jobs
                .extend(jobs.into_iter().map(|job| (job.write.group.id, job)));
        }
    }

    /// Replaces the entries that are now synced in their segments with references.
    pub(crate) fn finish(&mut self, node: &Node, frames: &mut [QueuedFrame]) {
        if self.jobs.is_empty() {
            return;
        }
        for frame in frames {
            if let FrameBody::Append {
                entry,
                reappend: false,
                stored_at,
                ..
            } = &mut frame.body
                && let Some(job) = self.jobs.get(&frame.group.id)
                && let Some(at) = job.position_of(entry.index)
            {
                Counters::add(
                    &node.counters.bytes_written_once,
                    entry.encoded_len() as u64,
                );
                *stored_at = Some(at);
                frame.size_bytes = frame_bytes(REFERENCE_BYTES);
            }
        }
        for job in std::mem::take(&mut self.jobs).into_values() {
            let size_bytes = job.finish();
            Counters::add(&node.counters.bytes_written_through, size_bytes);
            self.unverified_bytes += size_bytes;
        }
        if self.unverified_bytes >= node.config.journal_bytes / 8 {
            self.unverified_bytes = 0;
            node.work
                .want_checkpoint_for(CheckpointNeed::WrittenThrough);
        }
    }

    /// Leaves all files to the background worker, and frees the buffers.
    pub(crate) fn rest(&mut self, node: &Node) {
        self.buffers.clear();
        self.claimed
            .drain(..)
            .for_each(|group| release(node, &group));
    }
}

impl Job {
    fn position_of(&self, index: LogIndex) -> Option<SegmentPosition> {
        let nth = usize::try_from(index.0.checked_sub(self.first.0)?).ok()?;
        (self.write.is_synced && nth < self.write.entries.len()).then(|| SegmentPosition {
            first_index: self.segment,
            position: self.positions[nth],
        })
    }

    /// Records the outcome in the group's state, and returns the bytes that were written.
    fn finish(self) -> u64 {
        let through = &mut self.write.group.lock().through;
        if !self.write.is_synced {
            through.invalidate_from(self.first);
            return 0;
        }
        let count = self.write.entries.len();
        // Otherwise the log was truncated or reset during the write.
        if through.excess == Excess::Valid {
            through.cursor = Some(Cursor {
                next_index: LogIndex(self.first.0 + count as u64),
                position: self.positions[count],
                last_block: self.write.last_block,
            });
        }
        self.positions[count] - self.write.position
    }
}

fn release(node: &Node, group: &Arc<RaftGroupCore>) {
    let mut state = group.lock();
    state.through.is_claimed = false;
    if state.enter_write_queue() {
        node.work.push_dirty(group.clone(), node.clock.now());
    }
}

/// The partitions whose appends in `frames` meet `threshold`.
fn large_runs<'a>(
    node: &Node,
    frames: &'a [QueuedFrame],
    threshold: Threshold,
) -> BTreeMap<RaftGroupId, Run<'a>> {
    let bytes_min = threshold.run_bytes.min(threshold.batch_bytes);
    let mut runs = BTreeMap::new();
    // Only the journal is preallocated, so only it can take entries on a full disk.
    if frames.iter().map(|frame| frame.size_bytes).sum::<u64>() < bytes_min
        || node.meta.now().level < Level::WRITE_ONCE
        || node.health.is_disk_full()
    {
        return runs;
    }
    for frame in frames
        .iter()
        .filter(|frame| frame.group.kind == LogKind::Data)
    {
        if let FrameBody::Append {
            entry,
            reappend: false,
            ..
        } = &frame.body
        {
            let run = runs.entry(frame.group.id).or_insert(Run {
                group: &frame.group,
                first: entry.index,
                last: entry.index,
                size_bytes: 0,
                batch_count: 0,
            });
            run.last = entry.index;
            run.size_bytes += frame.size_bytes;
            run.batch_count += entry.batches().len();
        }
    }
    runs.retain(|_, run| threshold.is_met(run.size_bytes, run.batch_count));
    runs
}

fn plan(node: &Node, state: &mut LogState, run: &Run<'_>, is_busy: bool) -> Option<Job> {
    let active = state.prepared_segment()?;
    let segment = active.first.next_index();
    let from = state.through.cursor.clone().unwrap_or(Cursor {
        next_index: state.written.next_index(),
        position: active.len_bytes,
        last_block: None,
    });
    // Entries beyond the size limit will belong to the next segment.
    let (segment_bytes, _) = state.segments.limits(&node.config);
    let limit = segment_bytes.min(from.position + CATCH_UP_FACTOR * run.size_bytes);
    let (mut entries, mut positions, mut end) = (Vec::new(), vec![from.position], from.position);
    for slot in state.tail.slots_mut(from.next_index) {
        if slot.entry.index > run.last || end >= limit {
            break;
        }
        if slot.entry.index >= run.first {
            slot.journaled = Journaled::Referenced;
        }
        end += slot.entry.encoded_len() as u64;
        positions.push(end);
        entries.push(slot.entry.clone());
    }
    if entries.is_empty() {
        return None;
    }
    state.through.excess = Excess::Valid;
    Some(Job {
        segment,
        first: from.next_index,
        positions,
        write: SegmentWrite {
            group: run.group.clone(),
            path: node
                .group_dir(run.group.id)
                .join(file_name(segment, FileKind::Log)),
            position: from.position,
            entries,
            is_direct: !state.cache_use.is_worthwhile_if(node, is_busy),
            last_block: from.last_block,
            is_synced: false,
        },
    })
}
