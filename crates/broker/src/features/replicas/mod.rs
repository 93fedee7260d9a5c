//! Keeps this node's replicas, and the Raft membership of the groups that it leads, consistent with the metadata.

pub(crate) mod reconciler;
pub(crate) mod reconfiguration;
mod relocations;
mod stops;
mod throttle;

use std::collections::BTreeSet;
use std::sync::Arc;

use floe_model::RaftGroupId;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};

use self::relocations::Relocations;
use self::stops::RecentStops;
use crate::core::{Core, Feature};

/// The memory of one read and its decoded entries, while a replica restores its state.
const REPLAY_BYTES: usize = 4 << 20;

/// How many replicas restore their state at the same time on a node without a memory bound.
const REPLAYS_MAX: usize = 128;

/// The state of the reconciler, which opens and deletes the replicas on this node.
pub(crate) struct Replicas {
    core: Arc<Core>,
    /// How many replicas are assigned to this node but not open yet, apart from those in `awaiting_healing`. `None`
    /// while the reconciler of a starting node has yet to count them.
    pub(crate) unopened: watch::Sender<Option<usize>>,
    /// The Raft groups whose replica cannot be opened until it is healed. A group is added before it leaves `unopened`,
    /// so read that first.
    pub(crate) awaiting_healing: Mutex<BTreeSet<RaftGroupId>>,
    /// The Raft groups whose replica on this node stays closed, because the group is being recovered.
    pub(crate) suspended: watch::Sender<BTreeSet<RaftGroupId>>,
    /// Wakes the task that opens and deletes replicas (the reconciler). Notified when a replica is damaged or must be
    /// reopened, or when a peer has changed its address.
    pub(crate) changed: Notify,
    /// Limits how many replicas replay their logs at the same time, so that a restart stays within the memory bound.
    replays: Semaphore,
    /// Held while the list of peers is computed and applied, so that an older list never replaces a newer one.
    peers_turn: Mutex<()>,
    /// Held during each pass of the reconciler.
    pass_turn: tokio::sync::Mutex<()>,
    /// The Raft groups that the reconciler neither opens nor deletes, because another task writes their logs.
    withheld: Mutex<BTreeSet<RaftGroupId>>,
    pub(crate) relocations: Relocations,
    pub(crate) stops: RecentStops,
}

impl Replicas {
    pub(crate) fn new(core: &Arc<Core>) -> Arc<Self> {
        let replay_bytes = core
            .config
            .memory
            .share_bytes(32, REPLAYS_MAX * REPLAY_BYTES);
        Arc::new(Self {
            core: Arc::clone(core),
            unopened: watch::Sender::new(None),
            awaiting_healing: Mutex::default(),
            suspended: watch::Sender::default(),
            changed: Notify::default(),
            replays: Semaphore::new(replay_bytes / REPLAY_BYTES),
            peers_turn: Mutex::default(),
            pass_turn: tokio::sync::Mutex::default(),
            withheld: Mutex::default(),
            relocations: Relocations::default(),
            stops: RecentStops::default(),
        })
    }

    /// Keeps the reconciler away from these Raft groups until the result is dropped. Only one task may call this.
    pub(crate) async fn withhold(&self, groups: BTreeSet<RaftGroupId>) -> Withheld<'_> {
        let _between_passes = self.pass_turn.lock().await;
        let former = std::mem::replace(&mut *self.withheld.lock(), groups);
        debug_assert!(former.is_empty());
        Withheld(self)
    }
}

/// Returns the withheld Raft groups to the reconciler when it is dropped.
pub(crate) struct Withheld<'a>(&'a Replicas);

impl Drop for Withheld<'_> {
    fn drop(&mut self) {
        self.0.withheld.lock().clear();
        self.0.changed.notify_one();
    }
}

impl Feature for Replicas {
    fn on_joined(self: Arc<Self>) {
        let core = &self.core;
        core.spawn_until_stop(reconciler::run(Arc::clone(&self)));
        core.spawn_until_stop(reconfiguration::run(Arc::clone(core)));
    }
}
