//! Tells a background task which partitions to visit next, so that it does not have to read all of them.
//!
//! Each feature has its own schedule, and chooses the clock that its times refer to.
//!
//! Invariant: a request is never lost or postponed. It stays until the task takes it, and the earlier of two wins.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::RaftGroupId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The time of the next visit for each partition that needs one.
#[derive(Default)]
pub(crate) struct Schedule {
    due_ms: Mutex<BTreeMap<RaftGroupId, i64>>,
    changed: Notify,
}

impl Schedule {
    /// Requests a visit as soon as possible.
    pub(crate) fn now(&self, group: RaftGroupId) {
        self.at(group, i64::MIN);
    }

    /// Requests a visit at `at_ms`, unless an earlier one is scheduled.
    pub(crate) fn at(&self, group: RaftGroupId, at_ms: i64) {
        let mut due_ms = self.due_ms.lock();
        let scheduled_ms = due_ms.entry(group).or_insert(at_ms);
        *scheduled_ms = at_ms.min(*scheduled_ms);
        drop(due_ms);
        self.changed.notify_waiters();
    }

    pub(crate) fn contains(&self, group: RaftGroupId) -> bool {
        self.due_ms.lock().contains_key(&group)
    }

    /// Removes and returns the partitions that are due at `now_ms`, in the order of their ids.
    pub(crate) fn take_due(&self, now_ms: i64) -> Vec<RaftGroupId> {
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

    /// Waits until a visit is due or another one is requested. Because a wall clock can jump, the wait ends after
    /// `limit` if any visit is scheduled.
    pub(crate) async fn wait(&self, now_ms: i64, limit: Duration) {
        let changed = self.changed.notified();
        let earliest_ms = self.due_ms.lock().values().copied().min();
        let Some(at_ms) = earliest_ms else {
            return changed.await;
        };
        if at_ms > now_ms {
            let wait = Duration::from_millis(at_ms.abs_diff(now_ms)).min(limit);
            drop(tokio::time::timeout(wait, changed).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    proptest! {
        /// The model is the list of all requests that no visit has served yet.
        #[test]
        fn a_schedule_agrees_with_a_list_of_requests(steps in any::<Vec<(u8, u8, i8)>>()) {
            let (schedule, mut model) = (Schedule::default(), Vec::new());
            for (kind, group, time_ms) in steps {
                let (group, time_ms) = (RaftGroupId((group % 5).into()), i64::from(time_ms));
                if kind < 40 {
                    schedule.now(group);
                    model.push((group, i64::MIN));
                } else if kind < 180 {
                    schedule.at(group, time_ms);
                    model.push((group, time_ms));
                } else {
                    let due = model.iter().filter(|request| request.1 <= time_ms);
                    let mut due: Vec<_> = due.map(|request| request.0).collect();
                    due.sort();
                    due.dedup();
                    model.retain(|request| !due.contains(&request.0));
                    prop_assert_eq!(schedule.take_due(time_ms), due);
                }
                let is_requested = model.iter().any(|request| request.0 == group);
                prop_assert_eq!(schedule.contains(group), is_requested);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_at_a_request_at_the_due_time_or_at_its_limit() {
        let schedule = Schedule::default();
        let mut idle = Box::pin(schedule.wait(0, LIMIT));
        assert!(tokio::time::timeout(10 * LIMIT, &mut idle).await.is_err());
        schedule.at(RaftGroupId(1), 100_000);
        assert!(idle.now_or_never().is_some());
        for (now_ms, waited_s) in [(0, 30), (95_000, 5), (100_000, 0)] {
            let begun = tokio::time::Instant::now();
            schedule.wait(now_ms, LIMIT).await;
            assert_eq!(begun.elapsed().as_secs(), waited_s);
        }
    }
}
