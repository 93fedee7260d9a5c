//! Decides whether this node is fit to lead partitions.
//!
//! A node with a full disk accepts no new records, so other nodes should lead. It still replicates as a follower,
//! because the entries that free disk space come later in the log. A disk counts as full until it has had free
//! space for a while, so that leadership does not flap.

use std::sync::atomic::Ordering;

use floe_journal::StoreStatus;
use floe_metadata::DesiredNodeState;
use floe_raft::disk;

use crate::core::Core;

/// Whether this node should keep its leaderships.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fitness {
    /// The node is healthy and can lead.
    Fit,
    /// The node is being drained or cannot use the bucket, so it transfers its leaderships gradually.
    Leaving,
    /// The node's disk is much slower than its peers', so it immediately transfers the leaderships of the groups that
    /// can commit without that disk.
    DiskSlow,
    /// The node's disk is full or was full recently, so it transfers its leaderships immediately.
    DiskFull,
    /// The node's disk hangs, so it immediately transfers the leaderships of the groups whose other voters can write.
    DiskHangs,
    /// The node's disk has failed, or the node is stopping, so it transfers its leaderships immediately.
    Unfit,
}

impl Fitness {
    /// Whether a node that should not lead can still be the controller, if no other node reaches as many peers.
    pub(crate) fn is_fallback_controller(self) -> bool {
        matches!(self, Self::Leaving | Self::DiskFull)
    }
}

/// The current fitness of this node.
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
    let was_full = core.cluster.full_disk.is_recent(full, ample, now);
    if core.draining.is_cancelled() {
        return Fitness::Unfit;
    }
    if disk::is_about_to_hang(core.journal.writing_for()) {
        return Fitness::DiskHangs;
    }
    if was_full {
        return Fitness::DiskFull;
    }
    if core.has_slow_disk(core.config.node_id) {
        return Fitness::DiskSlow;
    }
    if core.cluster.lacks_bucket.load(Ordering::Relaxed) {
        return Fitness::Leaving;
    }
    match core.metadata.state().desired_state(core.config.node_id) {
        DesiredNodeState::Stay => Fitness::Fit,
        DesiredNodeState::Drain | DesiredNodeState::Remove | DesiredNodeState::RemoveLostRack => {
            Fitness::Leaving
        }
    }
}
