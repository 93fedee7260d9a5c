//! When retention looks at which partition.
//!
//! A partition whose records are too young stands here with the time at which that ends; one without
//! records stands here not at all. So what is idle costs no more than its place.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::RaftGroupId;
use parking_lot::Mutex;

/// Partitions that have something to remove now or later. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct DueQueue {
    /// The wall time at which each is due. Held to add or take.
    due_ms: Arc<Mutex<BTreeMap<RaftGroupId, i64>>>,
}

impl DueQueue {
    /// Makes a partition due, because something happened there that retention could not foresee.
    pub(crate) fn add(&self, group: RaftGroupId) {
        self.due_ms.lock().insert(group, i64::MIN);
    }

    /// Schedules the partition for `at_ms`, unless it was queued again meanwhile.
    pub(crate) fn postpone(&self, group: RaftGroupId, at_ms: i64) {
        self.due_ms.lock().entry(group).or_insert(at_ms);
    }

    /// Takes what is due at `now_ms`.
    pub(crate) fn take(&self, now_ms: i64) -> Vec<RaftGroupId> {
        let mut taken = Vec::new();
        self.due_ms.lock().retain(|&group, at_ms| {
            let is_due = *at_ms <= now_ms;
            if is_due {
                taken.push(group);
            }
            !is_due
        });
        taken
    }
}
