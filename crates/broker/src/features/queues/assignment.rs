//! Tracks which partitions of a share consumer have records to deliver, so that a fetch does not visit the others.
//!
//! The sessions of a group that name the same partitions share one [`ShareAssignment`]. A new record is therefore examined
//! once, and wakes one fetch, however many members there are. A *slot* is a position in the sorted list of partitions.
//!
//! Invariants:
//! - A slot is left out of fetches only while it is watched, and had nothing to deliver after that watch began.
//! - Slots are examined under one lock and without waiting, so a cancelled or concurrent fetch loses no change.
//! - An assignment keeps no replica open, and ends with its last session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use floe_model::{GroupName, TopicId};
use floe_rpc::PartitionKey;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Queues;
use super::fetch::Source;
use crate::error::{Error, RetryCause};
use crate::partition::news::{News, Watch};

/// The limit on the partitions of all assignments together.
pub(super) const ASSIGNED_PARTITIONS_MAX: usize = 500_000;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    group: GroupName,
    keys: Arc<[PartitionKey]>,
}

/// The assignments that are in use on this node.
#[derive(Default)]
pub(super) struct Assignments {
    by_identity: Mutex<BTreeMap<Identity, Weak<ShareAssignment>>>,
    pub(super) partitions: AtomicUsize,
}

impl Assignments {
    /// Finds or creates an assignment. `turn` selects the partition with which the first fetch of a new one begins.
    pub(super) fn get(
        self: &Arc<Self>,
        group: &GroupName,
        mut keys: Vec<PartitionKey>,
        turn: usize,
    ) -> Result<Arc<ShareAssignment>, Error> {
        keys.sort_unstable();
        keys.dedup();
        let count = keys.len();
        let identity = Identity {
            group: group.clone(),
            keys: keys.into(),
        };

        let mut all = self.by_identity.lock();
        if let Some(known) = all.get(&identity).and_then(Weak::upgrade) {
            return Ok(known);
        }
        if self.partitions.load(Ordering::Relaxed) + count > ASSIGNED_PARTITIONS_MAX {
            return Err(Error::Retry(RetryCause::TooManyShareSessions));
        }
        self.partitions.fetch_add(count, Ordering::Relaxed);

        let mut topics: Vec<_> = identity.keys.iter().map(|key| key.topic_id).collect();
        topics.dedup();
        let assignment = Arc::new(ShareAssignment {
            all: Arc::clone(self),
            identity: identity.clone(),
            topics: topics.into(),
            news: Arc::default(),
            news_taken: Notify::new(),
            slots: Mutex::new(Slots {
                watches: (0..count).map(|_| Watches::default()).collect(),
                unresolved: (0..count).collect(),
                pending: BTreeSet::new(),
                next_start: turn % count.max(1),
            }),
            waiter: tokio::sync::Mutex::new(()),
        });
        all.insert(identity, Arc::downgrade(&assignment));
        Ok(assignment)
    }
}

/// The partitions from which members of a share group fetch on this node.
pub struct ShareAssignment {
    all: Arc<Assignments>,
    identity: Identity,
    topics: Box<[TopicId]>,
    news: Arc<News>,
    /// Tells the waiting fetch that another one has taken the news, and may leave records behind.
    news_taken: Notify,
    slots: Mutex<Slots>,
    /// Held by the one fetch that waits for changes. The others wait for this lock.
    pub(super) waiter: tokio::sync::Mutex<()>,
}

struct Slots {
    watches: Vec<Watches>,
    /// The slots that this node is not known to lead. Every fetch examines them.
    unresolved: BTreeSet<usize>,
    /// The slots that may have records to deliver.
    pending: BTreeSet<usize>,
    next_start: usize,
}

#[derive(Default)]
struct Watches {
    partition: Option<Watch>,
    deliveries: Option<Watch>,
}

/// The result of examining a slot.
pub(super) enum SlotState {
    /// This node does not serve the partition.
    Unresolved,
    /// The group has not subscribed to the topic. No watch reports a new subscription.
    Unsubscribed,
    Drained,
    Pending(Source),
}

impl ShareAssignment {
    /// The partitions, in ascending order.
    #[must_use]
    pub fn keys(&self) -> &[PartitionKey] {
        &self.identity.keys
    }

    /// The topics of the partitions.
    #[must_use]
    pub fn topics(&self) -> &[TopicId] {
        &self.topics
    }

    /// The partitions of one topic.
    #[must_use]
    pub fn keys_of(&self, topic_id: TopicId) -> &[PartitionKey] {
        let keys = self.keys();
        let start = keys.partition_point(|key| key.topic_id < topic_id);
        let end = keys.partition_point(|key| key.topic_id <= topic_id);
        &keys[start..end]
    }

    pub(super) fn contains(&self, key: &PartitionKey) -> bool {
        self.keys().binary_search(key).is_ok()
    }

    /// Examines the slots that have changed.
    pub(super) fn refresh(&self, queues: &Arc<Queues>) {
        let mut slots = self.slots.lock();
        let mut changed = self.news.take();
        if !changed.is_empty() {
            self.news_taken.notify_waiters();
        }

        changed.append(&mut slots.unresolved);
        for slot in changed {
            self.update(queues, &mut slots, slot);
        }
    }

    /// Resolves when there is a change that no [`Self::refresh`] before this call has seen.
    pub(super) fn changed(&self) -> impl Future<Output = ()> {
        let taken = self.news_taken.notified();
        async move {
            tokio::select! {
                biased;
                () = self.news.wait() => {}
                () = taken => {}
            }
        }
    }

    pub(super) fn unresolved(&self) -> BTreeSet<usize> {
        self.slots.lock().unresolved.clone()
    }

    /// Yields each pending slot at most once. Every call begins with another one, so that none of them starves.
    pub(super) fn pending(&self) -> impl Iterator<Item = usize> {
        let mut slots = self.slots.lock();
        let later = slots.pending.range(slots.next_start..).next();
        let start = later.or(slots.pending.first()).copied().unwrap_or(0);
        slots.next_start = start + 1;

        // The lock is taken anew for each slot, because the caller awaits in between.
        let mut ranges = [start..self.keys().len(), 0..start];
        std::iter::from_fn(move || {
            let slots = self.slots.lock();
            ranges.iter_mut().find_map(|range| {
                let slot = *slots.pending.range(range.clone()).next()?;
                range.start = slot + 1;
                Some(slot)
            })
        })
    }

    /// Returns the current state of a slot, and watches it from now on.
    pub(super) fn examine(&self, queues: &Arc<Queues>, slot: usize) -> SlotState {
        self.update(queues, &mut self.slots.lock(), slot)
    }

    fn update(&self, queues: &Arc<Queues>, slots: &mut Slots, slot: usize) -> SlotState {
        queues.core.count_examined(1);
        let state = self.watch_and_read(queues, &mut slots.watches[slot], slot);

        match state {
            SlotState::Unsubscribed | SlotState::Pending(_) => slots.pending.insert(slot),
            SlotState::Unresolved | SlotState::Drained => slots.pending.remove(&slot),
        };
        if matches!(state, SlotState::Unresolved) {
            slots.unresolved.insert(slot);
        }
        state
    }

    fn watch_and_read(
        &self,
        queues: &Arc<Queues>,
        watches: &mut Watches,
        slot: usize,
    ) -> SlotState {
        let Some(partition) = queues.core.partitions.get(&self.keys()[slot]) else {
            return SlotState::Unresolved;
        };
        watches.partition = Some(partition.watch(&self.news, slot));

        let source = match queues.source_in(&self.identity.group, &partition) {
            Ok(Some(source)) => source,
            Ok(None) => return SlotState::Unsubscribed,
            Err(_) => return SlotState::Unresolved,
        };
        watches.deliveries = Some(source.leader.changed.watch(&self.news, slot));

        if source.leader.is_drained(source.id, source.number) {
            return SlotState::Drained;
        }
        SlotState::Pending(source)
    }
}

impl Drop for ShareAssignment {
    fn drop(&mut self) {
        let mut all = self.all.by_identity.lock();
        self.all
            .partitions
            .fetch_sub(self.keys().len(), Ordering::Relaxed);

        // A new assignment may have taken the entry already.
        if all
            .get(&self.identity)
            .is_some_and(|assignment| assignment.strong_count() == 0)
        {
            all.remove(&self.identity);
        }
    }
}

impl std::fmt::Debug for ShareAssignment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use floe_model::PartitionIndex;

    use super::*;

    fn get(
        all: &Arc<Assignments>,
        group: &str,
        indexes: impl IntoIterator<Item = u32>,
    ) -> Result<Arc<ShareAssignment>, Error> {
        let key = |index| PartitionKey {
            topic_id: TopicId([1; 16]),
            partition: PartitionIndex(index),
        };
        let keys = indexes.into_iter().map(key).collect();
        all.get(&GroupName::new(group).unwrap(), keys, 0)
    }

    #[test]
    fn equal_assignments_of_a_group_count_once_and_end_with_their_last_user() {
        let all = Arc::default();
        let first = get(&all, "a", [0, 1]).unwrap();
        let equal = get(&all, "a", [1, 0, 1]).unwrap();
        let other = get(&all, "b", [0, 1]).unwrap();
        assert!(Arc::ptr_eq(&first, &equal));
        assert_eq!(all.partitions.load(Ordering::Relaxed), 4);
        assert!(get(&all, "c", (0..).take(ASSIGNED_PARTITIONS_MAX - 3)).is_err());

        drop([first, equal, other]);
        assert_eq!(all.partitions.load(Ordering::Relaxed), 0);
        assert!(all.by_identity.lock().is_empty());
    }

    #[test]
    fn pending_partitions_take_turns_at_being_first() {
        let assignment = get(&Arc::default(), "a", 0..10).unwrap();
        assignment.slots.lock().pending = [2, 3, 9].into();

        for expected in [[2, 3, 9], [3, 9, 2], [9, 2, 3], [2, 3, 9]] {
            assert_eq!(Vec::from_iter(assignment.pending()), expected);
        }
    }
}
