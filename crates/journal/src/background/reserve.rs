//! Keeps followers from spending the whole disk reserve on their backlog.
//!
//! A leader stops accepting records when its own disk is full, but a follower keeps receiving them. Without free space
//! it could neither compact nor install a snapshot, which are the ways out of a full disk.
//!
//! Invariant: the entries that are held back are durable in the journal, whose size bounds them.

use std::time::Duration;

use crate::LogKind;
use crate::background::queue::DirtyRaftGroup;
use crate::shared::Node;

/// How often the groups that are held back are checked again.
const RETRY: Duration = Duration::from_millis(500);
/// A backlog below this fraction of the reserve is always written, because it may hold a command that frees space.
const SMALL_BACKLOG_DIVISOR: u64 = 4096;

/// The groups that have left the write queue until there is space for them.
#[derive(Default)]
pub(crate) struct HeldBack {
    groups: Vec<DirtyRaftGroup>,
    retry_at: Duration,
}

impl HeldBack {
    /// Takes the next group from the write queue, unless it has to be held back.
    pub(crate) fn pop_dirty(&mut self, node: &Node) -> Option<DirtyRaftGroup> {
        let dirty = node.work.pop_dirty()?;
        if !would_exhaust_reserve(node, &dirty) {
            return Some(dirty);
        }
        self.groups.push(dirty);
        None
    }

    /// Returns the groups to the write queue if that is due.
    pub(crate) fn retry(&mut self, node: &Node, now: Duration) {
        if !self.groups.is_empty() && (now >= self.retry_at || !node.health.is_disk_full()) {
            self.retry_at = now + RETRY;
            self.groups
                .drain(..)
                .for_each(|dirty| node.work.return_dirty(dirty));
        }
    }
}

fn would_exhaust_reserve(node: &Node, dirty: &DirtyRaftGroup) -> bool {
    let reserve_bytes = node.config.disk_reserve_bytes;
    let is_low = || {
        node.vfs
            .available_bytes(&node.config.dir)
            .is_ok_and(|free| {
                free < reserve_bytes / 2 + node.budget.chunk_bytes().min(reserve_bytes / 2)
            })
    };
    if dirty.group.kind != LogKind::Data || !node.health.is_disk_full() || !is_low() {
        return false;
    }
    let state = dirty.group.lock();
    let copies = state.is_dirty() && state.prerequisite().is_none() && !state.is_roll_reached();
    copies
        && !state.cache_use.is_leader
        && state.unwritten_bytes() > reserve_bytes / SMALL_BACKLOG_DIVISOR
}
