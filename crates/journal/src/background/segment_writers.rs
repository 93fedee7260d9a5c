//! Spreads the segment writes of one step over several threads, so that one core does not limit a node.
//!
//! Invariant: the worker waits for these threads, and a group is in the write queue at most once. Nothing else that the
//! worker does can therefore overlap with a write, and no two writes concern the same group.

use std::sync::Arc;
use std::time::Duration;

use floe_env::Spawn;

use crate::background::direct_write::DirectWriter;
use crate::background::queue::DirtyRaftGroup;
use crate::background::segment_write::{WriteOutcome, next_chunk_bytes, write_chunk};
use crate::io_failure::IoFailure;
use crate::log::tail_budget::WRITE_CHUNK_BYTES_MAX;
use crate::shared::Node;

/// A step uses up to one thread per core, including the worker, within these bounds. With fewer cores, the threads still
/// overlap their waits for the disk.
const COPY_THREADS_MIN: usize = 8;
const COPY_THREADS_MAX: usize = 16;
/// The threads together keep the disk's queue this long. A journal write can take several operations in sequence, and
/// each of them waits for that queue.
const QUEUE_TIME: Duration = Duration::from_millis(100);

/// A group, and what became of its write.
pub(super) type Written = (DirtyRaftGroup, Result<WriteOutcome, IoFailure>);

/// The work of one thread.
#[derive(Default)]
struct ThreadWork {
    waiting: Vec<DirtyRaftGroup>,
    written: Vec<Written>,
    direct: DirectWriter,
}

/// The threads and their buffers.
pub(super) struct SegmentWriters {
    pool: Spawn,
    threads_max: usize,
    per_thread: Vec<ThreadWork>,
    /// The bytes that the last large step wrote per `QUEUE_TIME`.
    queue_bytes: u64,
}

impl SegmentWriters {
    pub(super) fn new(spawn: &Spawn) -> Self {
        let threads_max = spawn.cores().clamp(COPY_THREADS_MIN, COPY_THREADS_MAX);
        Self {
            pool: spawn
                .clone()
                .with_blocking_threads("floe-copy", threads_max - 1),
            threads_max,
            per_thread: Vec::new(),
            queue_bytes: u64::MAX,
        }
    }

    /// Writes the next chunk of each group.
    pub(super) fn write(&mut self, node: &Arc<Node>, groups: Vec<DirtyRaftGroup>) -> Vec<Written> {
        let count = self.threads_for(&groups);
        let mut per_thread = std::mem::take(&mut self.per_thread);
        // This also frees the buffers of the threads that have no work.
        per_thread.resize_with(count, ThreadWork::default);
        for (nth, dirty) in groups.into_iter().enumerate() {
            per_thread[nth % count].waiting.push(dirty);
        }

        // The threads divide the large chunk of a deep backlog, which bounds their buffers.
        let whole_bytes = node.budget.chunk_bytes().min(self.queue_bytes);
        let chunk_bytes =
            (whole_bytes / count.max(1) as u64).max(whole_bytes.min(WRITE_CHUNK_BYTES_MAX));

        let began_at = node.clock.now();
        let before_bytes = node.counters.segment_bytes();
        let shared = node.clone();
        self.per_thread = self.pool.for_each_blocking(per_thread, move |work| {
            for dirty in work.waiting.drain(..) {
                let outcome = write_chunk(&shared, &dirty.group, chunk_bytes, &mut work.direct);
                work.written.push((dirty, outcome));
            }
        });

        let written_bytes = node.counters.segment_bytes() - before_bytes;
        self.note_step(written_bytes, node.clock.now().saturating_sub(began_at));

        let per_thread = self.per_thread.iter_mut();
        per_thread.flat_map(|work| work.written.drain(..)).collect()
    }

    fn threads_for(&self, groups: &[DirtyRaftGroup]) -> usize {
        let count = groups.len().min(self.threads_max);
        let chunks = groups[..count]
            .iter()
            .map(|dirty| next_chunk_bytes(&dirty.group));
        match count {
            0 | 1 => count,
            _ => self.fitting(chunks),
        }
    }

    /// How many of the chunks may be in the disk's queue together.
    fn fitting(&self, chunks_bytes: impl Iterator<Item = u64>) -> usize {
        let mut queued_bytes = 0;
        let fits = |size_bytes: &u64| {
            queued_bytes += size_bytes;
            queued_bytes <= self.queue_bytes
        };
        chunks_bytes.take_while(fits).count().max(1)
    }

    fn note_step(&mut self, written_bytes: u64, took: Duration) {
        if written_bytes >= WRITE_CHUNK_BYTES_MAX {
            let queue_bytes = written_bytes as f64 * QUEUE_TIME.div_duration_f64(took);
            self.queue_bytes = (queue_bytes as u64).max(WRITE_CHUNK_BYTES_MAX);
        }
    }

    /// Frees the buffers.
    pub(super) fn release(&mut self) {
        self.per_thread.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_large_chunks_are_written_together_while_the_disk_is_slow() {
        let mut writers = SegmentWriters::new(&Spawn::real());
        let mut threads_after = |took_ms, chunk_bytes| {
            writers.note_step(8 << 20, Duration::from_millis(took_ms));
            writers.fitting([chunk_bytes; COPY_THREADS_MIN].into_iter())
        };
        assert_eq!(threads_after(800, 1 << 20), 1);
        assert_eq!(threads_after(800, 16 << 20), 1);
        assert_eq!(threads_after(800, 128 << 10), 8);
        assert_eq!(threads_after(250, 1 << 20), 3);
        assert_eq!(threads_after(10, 1 << 20), 8);
        assert_eq!(threads_after(0, 1 << 20), 8);
    }
}
