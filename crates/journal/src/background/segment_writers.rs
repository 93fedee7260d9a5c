//! Spreads the segment writes of one step over several threads, so that one core does not limit a node.
//!
//! Invariant: the worker waits for these threads, and a group is in the write queue at most once. Nothing else that the
//! worker does can therefore overlap with a write, and no two writes concern the same group.

use std::sync::Arc;

use floe_env::Spawn;

use crate::background::direct_write::DirectWriter;
use crate::background::queue::DirtyRaftGroup;
use crate::background::segment_write::{WriteOutcome, write_chunk};
use crate::io_failure::IoFailure;
use crate::log::tail_budget::WRITE_CHUNK_BYTES_MAX;
use crate::shared::Node;

/// The most threads that write in one step, including the worker.
const COPY_THREADS_MAX: usize = 8;

/// A group, and what became of its write.
pub(super) type Written = (DirtyRaftGroup, Result<WriteOutcome, IoFailure>);

/// The work of one thread.
#[derive(Default)]
struct Share {
    waiting: Vec<DirtyRaftGroup>,
    written: Vec<Written>,
    direct: DirectWriter,
}

/// The threads and their buffers.
pub(super) struct SegmentWriters {
    pool: Spawn,
    shares: Vec<Share>,
}

impl SegmentWriters {
    pub(super) fn new(spawn: &Spawn) -> Self {
        Self {
            pool: spawn
                .clone()
                .with_blocking_threads("floe-copy", COPY_THREADS_MAX - 1),
            shares: Vec::new(),
        }
    }

    /// Writes the next chunk of each group.
    pub(super) fn write(&mut self, node: &Arc<Node>, groups: Vec<DirtyRaftGroup>) -> Vec<Written> {
        let count = groups.len().min(COPY_THREADS_MAX);
        let mut shares = std::mem::take(&mut self.shares);
        // This also frees the buffers of the threads that have no work.
        shares.resize_with(count, Share::default);
        for (nth, dirty) in groups.into_iter().enumerate() {
            shares[nth % count].waiting.push(dirty);
        }
        // The threads divide the large chunk of a deep backlog, which bounds their buffers.
        let whole_bytes = node.budget.chunk_bytes();
        let chunk_bytes =
            (whole_bytes / count.max(1) as u64).max(whole_bytes.min(WRITE_CHUNK_BYTES_MAX));
        let node = node.clone();
        self.shares = self.pool.for_each_blocking(shares, move |share| {
            for dirty in share.waiting.drain(..) {
                let outcome = write_chunk(&node, &dirty.group, chunk_bytes, &mut share.direct);
                share.written.push((dirty, outcome));
            }
        });
        let shares = self.shares.iter_mut();
        shares.flat_map(|share| share.written.drain(..)).collect()
    }

    /// Frees the buffers.
    pub(super) fn release(&mut self) {
        self.shares.clear();
    }
}
