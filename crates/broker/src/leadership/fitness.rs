//! Whether this node can do the work of a leader.
//!
//! A node with a full disk still replicates from other leaders, because the entries that free the disk come
//! later in the log. It accepts no new records, so other nodes should lead. A disk that was full counts as
//! full until it has had room for a while.

use std::time::Duration;

use floe_journal::StoreStatus;
use floe_metadata::NodeWish;

use crate::core::Core;

/// A journal write that takes longer hangs.
const WRITE_HANGS_AFTER: Duration = Duration::from_secs(5);
/// What this node can do for the groups that it leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fitness {
    /// It leads what belongs here.
    Fit,
    /// It still leads as well as others, and is to give all away.
    Leaving,
    /// Whoever waits for it waits in vain.
    Unfit,
}

/// Whether others should take this node for fit to lead.
pub(crate) fn is_fit(core: &Core) -> bool {
    fitness(core) == Fitness::Fit
}

/// What this node can do now.
pub(crate) fn fitness(core: &Core) -> Fitness {
    let full = match &*core.journal.status().borrow() {
        StoreStatus::Healthy => false,
        StoreStatus::Full { disk, .. } => *disk,
        StoreStatus::Poisoned { .. } => return Fitness::Unfit,
    };
    let free = core.env.vfs.available_bytes(&core.config.data_dir);
    let ample = free.map_or(!full, |free| {
        free >= 2 * core.config.journal.disk_reserve_bytes
    });
    let now = core.env.clock.now();
    let can_write = !core.leadership.full_disk.is_recent(full, ample, now)
        && core.journal.writing_for() < WRITE_HANGS_AFTER;
    if !can_write || core.draining.is_cancelled() {
        return Fitness::Unfit;
    }
    match core.metadata.state().wish(core.config.node_id) {
        NodeWish::Stay => Fitness::Fit,
        NodeWish::Drain | NodeWish::Remove => Fitness::Leaving,
    }
}
