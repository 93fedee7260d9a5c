//! Tells a reader of several partitions which of its fetches are worth running at the same time.
//!
//! Invariant: the answer affects only speed, and may be outdated when the fetch begins.

use floe_model::Offset;

use crate::RaftGroupLog;
use crate::log::core::RaftGroupCore;

/// How a fetch will find its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchKind {
    /// They are in memory.
    InMemory,
    /// They are in a file, and the fetch should overlap with others.
    Concurrent,
    /// The fetch should run alone, because the journal needs the disk, or because its first batch may well exceed its
    /// size limit and leave no room for the others.
    Sequential,
}

impl RaftGroupLog {
    /// Predicts a [`fetch`](Self::fetch) of `max_bytes` at `from`, without I/O.
    #[must_use]
    pub fn fetch_kind(&self, from: Offset, max_bytes: usize) -> FetchKind {
        let core = self.core();
        let unit_bytes = if core.compacted_end().is_some_and(|end| from < end) {
            core.compacted_block_bytes(from)
        } else if from >= core.lock().tail.front().next_offset {
            return FetchKind::InMemory;
        } else {
            mean_entry_bytes(core, from)
        };

        let fits = unit_bytes.is_some_and(|unit_bytes| unit_bytes <= max_bytes as u64);
        if fits && core.node().is_ok_and(|node| !node.is_disk_congested()) {
            FetchKind::Concurrent
        } else {
            FetchKind::Sequential
        }
    }
}

/// The mean size of the entries in the segment that holds `offset`.
fn mean_entry_bytes(core: &RaftGroupCore, offset: Offset) -> Option<u64> {
    let state = core.lock();
    let segment = state.segments.by_offset(offset)?;
    let count = segment.end.next_index().0 - segment.first.next_index().0;
    segment.len_bytes.checked_div(count)
}
