//! Decides what a follower still accepts from its leader while its disk is full.
//!
//! Invariants:
//! - Records that cannot be copied to their segments leave the last journal file to votes, metadata and commands.
//! - A snapshot may use the disk reserve, because installing it deletes the replica's log.
//! - Neither records nor compacted segments take the space that the journal needs to record that deletion.

use crate::RaftGroupLog;
use crate::background::checkpointer::awaits_writes;
use crate::shared::Node;

/// The space that a snapshot leaves free for checkpoints and other small files.
const SNAPSHOT_MARGIN_BYTES: u64 = 512 << 10;
/// The space in which the journal can begin a short file.
const JOURNAL_MARGIN_BYTES: u64 = 3 << 20;

impl RaftGroupLog {
    /// Like [`has_space_for_replicated`](Self::has_space_for_replicated), for entries that contain records.
    #[must_use]
    pub fn has_space_for_replicated_records(&self, bytes: u64) -> bool {
        let Ok(node) = self.core().node() else {
            return false;
        };
        self.has_space_for_replicated(bytes)
            && (!node.health.is_disk_full()
                || has_spare_files(&node, bytes)
                || (!awaits_writes(&node) && self.leaves_journal_margin(bytes)))
    }

    /// Whether the disk can store `bytes` of a snapshot or of the compacted segments that precede it.
    #[must_use]
    pub fn has_space_for_snapshot(&self, bytes: u64) -> bool {
        let Ok(node) = self.core().node() else {
            return false;
        };
        let needed_bytes = bytes.saturating_add(SNAPSHOT_MARGIN_BYTES);
        !node.health.is_disk_full()
            || (!node.health.is_refusing() && free_bytes(&node) >= needed_bytes)
    }

    /// Whether to begin receiving `bytes` of compacted segments. On a full disk, they must be smaller than the log that
    /// they replace.
    pub(crate) fn has_space_for_compacted(&self, bytes: u64) -> bool {
        let is_full = self
            .core()
            .node()
            .is_ok_and(|node| node.health.is_disk_full());
        self.leaves_journal_margin(bytes)
            && (!is_full
                || (self.has_space_for_snapshot(bytes)
                    && bytes <= self.size_with_unwritten_bytes()))
    }

    /// Whether the journal can still grow after its queued frames and `bytes` more have been written to the disk.
    pub(crate) fn leaves_journal_margin(&self, bytes: u64) -> bool {
        self.core().node().is_ok_and(|node| {
            let margin_bytes = JOURNAL_MARGIN_BYTES.min(node.config.disk_reserve_bytes / 4);
            let needed_bytes = bytes.saturating_add(node.queue.bytes() + margin_bytes);
            let free = node.vfs.available_bytes(&node.config.dir);
            !free.is_ok_and(|free| free < needed_bytes)
        })
    }
}

/// Whether the queued frames and `bytes` more fill at most half of the journal files that are free or can be created.
fn has_spare_files(node: &Node, bytes: u64) -> bool {
    let file_bytes = node.config.journal_segment_bytes;
    let needed = (2 * (node.queue.bytes() + bytes)).div_ceil(file_bytes);
    let free = node.space.usage().free as u64;
    needed <= free || needed <= free + free_bytes(node) / file_bytes
}

fn free_bytes(node: &Node) -> u64 {
    node.vfs.available_bytes(&node.config.dir).unwrap_or(0)
}
