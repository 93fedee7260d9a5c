//! Schedules the retention checks of partitions, so that retention does not have to read every partition.
//!
//! A partition with records is queued for the time at which its oldest records expire. An empty partition is
//! not queued at all.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::RaftGroupId;
use parking_lot::Mutex;

/// The partitions that need a retention check now or later. Clones share the same queue.
#[derive(Clone, Default)]
pub(crate) struct DueQueue {
    /// For each queued partition, the wall time at which its next retention check is due.
    due_ms: Arc<Mutex<BTreeMap<RaftGroupId, i64>>>,
}

impl DueQueue {
    /// Schedules an immediate retention check for a partition, after a change that may make its records expire earlier
    /// than expected.
    pub(crate) fn add(&self, group: RaftGroupId) {
        self.due_ms.lock().insert(group, i64::MIN);
    }

    /// Schedules the partition's next retention check for `at_ms`. If the partition has been queued again in the
    /// meantime, the existing entry is kept.
    pub(crate) fn postpone(&self, group: RaftGroupId, at_ms: i64) {
        self.due_ms.lock().entry(group).or_insert(at_ms);
    }

    /// Removes and returns the partitions whose retention check is due at `now_ms`.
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
