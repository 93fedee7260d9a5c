//! The Raft groups whose role on this node changed recently.
//!
//! Tasks and requests that depend on leadership use these sets instead of a scan of all replicas.
//!
//! Invariant: each set holds a group at most once, so its size is bounded by the number of open replicas.

use std::collections::BTreeSet;

use floe_model::RaftGroupId;
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct RoleChanges {
    /// The groups that this node began to lead, until the reconfiguration task takes them.
    newly_led: Mutex<BTreeSet<RaftGroupId>>,
    led: Notify,
    /// The groups whose local replica may know a newer leader than the metadata.
    unconfirmed: Mutex<BTreeSet<RaftGroupId>>,
}

impl RoleChanges {
    /// Records that the role of an open replica changed.
    pub(crate) fn note(&self, group: RaftGroupId, is_leader: bool) {
        self.unconfirmed.lock().insert(group);
        if is_leader {
            self.newly_led.lock().insert(group);
            self.led.notify_one();
        }
    }

    /// Records that a replica was closed.
    pub(crate) fn forget(&self, group: RaftGroupId) {
        self.unconfirmed.lock().remove(&group);
    }

    /// Resolves when this node has begun to lead a group. Only one task may wait.
    pub(crate) async fn led(&self) {
        self.led.notified().await;
    }

    pub(crate) fn take_newly_led(&self) -> BTreeSet<RaftGroupId> {
        std::mem::take(&mut *self.newly_led.lock())
    }

    /// Drops the groups that `is_confirmed` accepts and returns the others. The lock is held meanwhile, so that a
    /// concurrent role change is not lost.
    pub(crate) fn unconfirmed(
        &self,
        is_confirmed: impl Fn(RaftGroupId) -> bool,
    ) -> Vec<RaftGroupId> {
        let mut groups = self.unconfirmed.lock();
        groups.retain(|&group| !is_confirmed(group));
        groups.iter().copied().collect()
    }
}
