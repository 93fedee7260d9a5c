//! Rebuilds the part of an active segment's sparse index that a restart has lost, which closing the segment requires.
//!
//! No entry is copied to the next segment until the index is complete. Partitions fill up at similar times, so reading
//! their segments only then would stop a slow disk's writes for many seconds. The scan therefore keeps pace with the writes.
//!
//! Invariant: nothing is read early while the segment has room for more bytes than the index lacks.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use floe_model::LogIndex;

use crate::Damage;
use crate::io_failure::is_read_fault;
use crate::log::core::RaftGroupCore;
use crate::log::healing::suspects::GroupFile;
use crate::log::state::LogState;
use crate::log::tail_budget::WRITE_CHUNK_BYTES_MAX;
use crate::segment::reader::{ScanError, scan};
use crate::segment::sparse_index::IndexWalk;
use crate::shared::Node;

/// One write causes reads of at most this multiple of its size.
const READ_FACTOR_MAX: u64 = 8;

/// One step of the scan.
pub(super) struct Fill {
    /// The index of the segment's first entry.
    first_index: LogIndex,
    walk: IndexWalk,
    gap: Range<u64>,
    size_bytes: u64,
}

impl Fill {
    /// The next step for a segment that is about to be closed, or `None` if its index is complete.
    pub(super) fn before_roll(state: &LogState) -> Option<Self> {
        let last = state.segments.list.last().filter(|last| !last.sealed)?;
        let index = last.index.as_ref()?;
        Some(Self {
            first_index: last.first.next_index(),
            walk: index.walk()?,
            gap: index.gap()?,
            size_bytes: WRITE_CHUNK_BYTES_MAX,
        })
    }

    /// The share of the scan that belongs to the last `written_bytes` of the segment.
    fn after_write(node: &Node, state: &LogState, written_bytes: u64) -> Option<Self> {
        let fill = Self::before_roll(state)?;
        let (limit_bytes, _) = state.segments.limits(&node.config);
        let segment = state.active_segment()?;
        let room_bytes = limit_bytes.saturating_sub(segment.len_bytes);
        let gap_bytes = segment.index.as_ref()?.unindexed_bytes();
        let factor = gap_bytes.div_ceil(room_bytes.max(1)).min(READ_FACTOR_MAX);
        let size_bytes = (factor * written_bytes).min(gap_bytes.saturating_sub(room_bytes));
        (size_bytes > 0).then_some(Self { size_bytes, ..fill })
    }

    pub(super) fn carry_out(mut self, node: &Node, group: &Arc<RaftGroupCore>) -> io::Result<()> {
        let (dir, key) = (node.group_dir(group.id), (group.id, self.first_index));
        let opened = node.cache.open(&*node.vfs, &dir, key, false);
        let scanned = opened.map_err(ScanError::Io).and_then(|segment| {
            scan(segment.file(), self.gap, |entry, at| {
                self.walk.note(&entry, at);
                match self.walk.passed_bytes() < self.size_bytes {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            })
        });
        let damage = match scanned {
            Ok(_) => None,
            Err(ScanError::Damage(damage)) => Some(damage),
            Err(ScanError::Io(error)) if is_read_fault(&error) && node.heals() => {
                Some(Damage::Unreadable)
            }
            Err(ScanError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
                Some(Damage::Missing)
            }
            Err(ScanError::Io(error)) => return Err(error),
        };
        if let Some(damage) = damage {
            group.found_damage(GroupFile::Segment(self.first_index), damage);
        }
        let mut state = group.lock();
        if damage.is_some()
            && let Some(last) = state.segments.list.last_mut()
            && let Some(index) = &mut last.index
        {
            index.give_up_gaps();
        }
        state.segments.fill_gap(self.first_index, &self.walk);
        Ok(())
    }
}

/// Continues the scan after `written_bytes` were added to the active segment.
pub(super) fn keep_pace(node: &Node, group: &Arc<RaftGroupCore>, written_bytes: u64) {
    let fill = Fill::after_write(node, &group.lock(), written_bytes);
    // An error must not hide the write from the checkpoint. The scan is repeated before the segment is closed.
    if let Some(fill) = fill
        && let Err(error) = fill.carry_out(node, group)
    {
        tracing::debug!(group = %group.id, %error, "failed to complete the index of a segment");
    }
}
