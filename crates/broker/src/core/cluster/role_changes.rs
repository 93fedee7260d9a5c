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
    /// The Raft groups in which this node has recently become the leader. The task that changes Raft memberships takes
    /// the groups out of this set.
    newly_led: Mutex<BTreeSet<RaftGroupId>>,
    elected: Notify,
    /// The groups that this node served as their leader after their last change.
    led: Mutex<BTreeSet<RaftGroupId>>,
    /// The groups whose local replica may know a newer leader than the metadata.
    unconfirmed: Mutex<BTreeSet<RaftGroupId>>,
}

impl RoleChanges {
    /// Records that the role of an open replica changed.
    pub(crate) fn note(&self, group: RaftGroupId, is_leader: bool) {
        self.unconfirmed.lock().insert(group);
        if is_leader {
            self.led.lock().insert(group);
            self.newly_led.lock().insert(group);
            self.elected.notify_one();
        } else {
            self.led.lock().remove(&group);
        }
    }

    /// Records that a replica was closed.
    pub(crate) fn forget(&self, group: RaftGroupId) {
        self.unconfirmed.lock().remove(&group);
        self.led.lock().remove(&group);
    }

    /// Whether `is_wanted` holds for a group that this node led after its last change.
    pub(crate) fn leads_any(&self, is_wanted: impl Fn(RaftGroupId) -> bool) -> bool {
        self.led.lock().iter().copied().any(is_wanted)
    }

    /// Resolves when this node has begun to lead a group. Only one task may wait.
    pub(crate) async fn elected(&self) {
        self.elected.notified().await;
    }

    pub(crate) fn take_newly_led(&self) -> BTreeSet<RaftGroupId> {
        std::mem::take(&mut *self.newly_led.lock())
    }

    /// The Raft groups whose local replica may know a newer leader than the metadata.
    pub(crate) fn unconfirmed(&self) -> Vec<RaftGroupId> {
        self.unconfirmed.lock().iter().copied().collect()
    }

    /// Removes `group` from the unconfirmed groups if `agrees` holds, and returns whether it does. The set stays locked
    /// during the call, so that a concurrent role change is not lost.
    pub(crate) fn confirm_if(&self, group: RaftGroupId, agrees: impl FnOnce() -> bool) -> bool {
        let mut groups = self.unconfirmed.lock();
        let is_confirmed = agrees();
        if is_confirmed {
            groups.remove(&group);
        }
        is_confirmed
    }
}
