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
    /// The groups whose local replica may know a newer leader than the metadata.
    unconfirmed: Mutex<BTreeSet<RaftGroupId>>,
}

impl RoleChanges {
    /// Records that the role of an open replica changed.
    pub(crate) fn note(&self, group: RaftGroupId, is_leader: bool) {
        self.unconfirmed.lock().insert(group);
        if is_leader {
            self.newly_led.lock().insert(group);
            self.elected.notify_one();
        }
    }

    /// Records that a replica was closed.
    pub(crate) fn forget(&self, group: RaftGroupId) {
        self.unconfirmed.lock().remove(&group);
    }

    /// Resolves when this node has begun to lead a group. Only one task may wait.
    pub(crate) async fn elected(&self) {
        self.elected.notified().await;
    }

    pub(crate) fn take_newly_led(&self) -> BTreeSet<RaftGroupId> {
        std::mem::take(&mut *self.newly_led.lock())
    }

    /// Returns the Raft groups whose local replica may know a newer leader than the metadata. Groups for which
    /// `is_confirmed` returns true are first removed from that set. The set stays locked during the call, so that a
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
