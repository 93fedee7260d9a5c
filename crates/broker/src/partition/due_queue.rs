//! Schedules the retention checks of partitions, so that retention does not have to read every partition.
//!
//! A partition with records is queued for the time at which its oldest records expire. An empty partition is
//! not queued at all.
//!
//! Compacted partitions also have a time for their next compaction check. An event that requests a retention check
//! requests that check too, and wakes the compaction task.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::RaftGroupId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The time of a compaction check that is running, or that only an event can trigger.
const NEVER: i64 = i64::MAX;

/// The partitions that need a retention check now or later. Clones share the same queue.
#[derive(Clone, Default)]
pub(crate) struct DueQueue {
    /// For each queued partition, the wall time at which its next retention check is due.
    due_ms: Arc<Mutex<BTreeMap<RaftGroupId, i64>>>,
    compaction: Arc<CompactionChecks>,
}

#[derive(Default)]
struct CompactionChecks {
    /// Every compacted partition, with the wall time at which its next compaction check is due.
    due_ms: Mutex<BTreeMap<RaftGroupId, i64>>,
    woken: Notify,
}

impl DueQueue {
    /// Schedules an immediate retention check for a partition, after a change that may make its records expire earlier
    /// than expected.
    pub(crate) fn add(&self, group: RaftGroupId) {
        self.due_ms.lock().insert(group, i64::MIN);
        if let Some(at_ms) = self.compaction.due_ms.lock().get_mut(&group) {
            *at_ms = i64::MIN;
            self.compaction.woken.notify_one();
        }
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

    /// Registers a partition as compacted, and schedules an immediate compaction check for it.
    pub(crate) fn watch_compaction(&self, group: RaftGroupId) {
        self.compaction.due_ms.lock().insert(group, i64::MIN);
        self.compaction.woken.notify_one();
    }

    /// The partitions that are registered as compacted.
    pub(crate) fn compacted_groups(&self) -> Vec<RaftGroupId> {
        self.compaction.due_ms.lock().keys().copied().collect()
    }

    /// Waits until an event has requested a compaction check since the last such wait ended.
    pub(crate) async fn compaction_woken(&self) {
        self.compaction.woken.notified().await;
    }

    /// The time of the earliest scheduled compaction check.
    pub(crate) fn next_compaction_ms(&self) -> Option<i64> {
        let earliest_ms = self.compaction.due_ms.lock().values().copied().min();
        earliest_ms.filter(|at_ms| *at_ms != NEVER)
    }

    /// Returns the partitions whose compaction check is due. The caller must postpone each of them after its check.
    pub(crate) fn take_compactions(&self, now_ms: i64) -> Vec<RaftGroupId> {
        let mut taken = Vec::new();
        for (group, at_ms) in self.compaction.due_ms.lock().iter_mut() {
            if *at_ms <= now_ms {
                *at_ms = NEVER;
                taken.push(*group);
            }
        }
        taken
    }

    /// Schedules the partition's next compaction check for `at_ms`, or unregisters the partition if that is `None`. Has
    /// no effect if an event has requested another check in the meantime.
    pub(crate) fn postpone_compaction(&self, group: RaftGroupId, at_ms: Option<i64>) {
        let mut due_ms = self.compaction.due_ms.lock();
        if due_ms.get(&group) == Some(&NEVER) {
            match at_ms {
                Some(at_ms) => due_ms.insert(group, at_ms),
                None => due_ms.remove(&group),
            };
        }
    }
}
