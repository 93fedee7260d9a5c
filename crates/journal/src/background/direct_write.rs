//! Appends to a partition segment without filling the page cache.
//!
//! [`CacheUse`](crate::segment::cache_use::CacheUse) decides which segments are written this way.
//!
//! Invariant: the file's content is the same as after a buffered write. Direct I/O needs whole blocks, so the partial
//! blocks at both ends go through the page cache, and no block is written both ways.

use std::io::{self, IoSlice};

use floe_env::{OpenMode, Vfs};

use crate::segment::cache::CachedSegment;
use crate::shared::Node;
use crate::wal::aligned_buffer::AlignedBuffer;
use crate::wal::file_header::JOURNAL_BLOCK_BYTES;

/// The usual latency of a write to a cloud volume.
const OPERATION_S: f64 = 0.001;
/// Below this size, the partial blocks at both ends would cost too much on any disk.
const SATURATED_BYTES_MIN: u64 = 32 << 10;

/// The smallest segment write that bypasses the page cache.
///
/// The kernel writes dirty pages back in bursts, behind which the journal of a saturated disk waits for seconds. There, a
/// write is direct as soon as its bytes take longer than the operation itself. With very many groups, however, operations
/// are the limit: a direct write takes three with its two ends, while the page cache merges a group's writes until its sync.
pub(crate) fn direct_bytes_min(node: &Node) -> u64 {
    let usual_bytes = node.budget.direct_write_bytes_min();
    if node.budget.allowance_bytes() > 0 {
        return usual_bytes;
    }

    let rate = node.saturation.bundles.bytes_per_s(node.clock.now());
    let worthwhile_bytes = rate.map_or(u64::MAX, |rate| (rate * OPERATION_S) as u64);
    usual_bytes.min(worthwhile_bytes.max(SATURATED_BYTES_MIN))
}

/// The buffer for direct writes. It remembers if the file system does not support them.
#[derive(Default)]
pub(crate) struct DirectWriter {
    buffer: AlignedBuffer,
    is_unsupported: bool,
}

impl DirectWriter {
    /// A writer that leaves every write to the page cache.
    pub(crate) fn disabled() -> Self {
        Self {
            is_unsupported: true,
            ..Self::default()
        }
    }

    /// Writes `slices`, which cover at least two blocks, at byte `at` of a segment. Returns `false`, and writes
    /// nothing, if the file system does not support direct I/O. The bytes are durable only after a sync.
    pub(crate) fn write(
        &mut self,
        vfs: &dyn Vfs,
        segment: &CachedSegment,
        slices: &[IoSlice<'_>],
        at: u64,
    ) -> io::Result<bool> {
        if self.is_unsupported {
            return Ok(false);
        }
        let mode = OpenMode {
            direct: true,
            ..OpenMode::WRITE
        };
        let direct = match vfs.open(&segment.path, mode) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                self.is_unsupported = true;
                return Ok(false);
            }
            opened => opened?,
        };
        if direct.len_bytes()? < at {
            // Another program has put a new file in the place of the open one.
            return Err(io::ErrorKind::NotFound.into());
        }
        // The buffer starts at the block that contains `at`, so positions in it are aligned like those in the file.
        let start = (at % JOURNAL_BLOCK_BYTES as u64) as usize;
        let end = start + slices.iter().map(|slice| slice.len()).sum::<usize>();
        self.buffer.prepare(end);
        self.buffer.pad_to(start);
        for slice in slices {
            self.buffer.tail().extend_from_slice(slice);
        }
        let (bytes, base) = (self.buffer.as_slice(), at - start as u64);
        let from = start.next_multiple_of(JOURNAL_BLOCK_BYTES);
        let to = end - end % JOURNAL_BLOCK_BYTES;
        if start < from {
            segment.file().write_at(&bytes[start..from], at)?;
        }
        direct.write_at(&bytes[from..to], base + from as u64)?;
        if to < end {
            segment.file().write_at(&bytes[to..], base + to as u64)?;
        }
        Ok(true)
    }
}
