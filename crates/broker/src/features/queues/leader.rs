//! The share partitions of one partition during one leader epoch.
//!
//! Invariant: from the decision to begin again until that step is committed, a share partition has no [`Delivery`].

mod lease;
mod writer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{GroupName, LeaderEpoch, Offset, SubscriptionId};
use floe_queue::{Counts, Delivery, Now, Rules, Step};
use floe_raft::RoleState;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{Queues, dead_letters};
use crate::error::Error;
use crate::partition::Partition;
use crate::partition::budget::Charge;
use crate::partition::news::Watchers;

/// How long a request waits for its steps to be committed.
const COMMIT_LIMIT: Duration = Duration::from_secs(10);
/// Each tick examines all locks and backoffs of the partition.
const TICK_INTERVAL_MIN_MS: i64 = 20;

/// The leader's side of one share partition.
struct LoadedSharePartition {
    group: GroupName,
    /// The number of the newest `Begin`, which may not be committed yet.
    number: u64,
    delivery: Option<Delivery>,
    /// Held while a fetch reads, so that two fetches do not read the same records.
    reading: Arc<tokio::sync::Mutex<()>>,
    /// The memory of an ordered queue's keys.
    key_bytes: Charge,
}

impl LoadedSharePartition {
    fn new(queues: &Queues, group: &GroupName, number: u64, delivery: Option<Delivery>) -> Self {
        Self {
            group: group.clone(),
            number,
            delivery,
            reading: Arc::default(),
            key_bytes: queues.core.state_budgets.share_charge(),
        }
    }
}

/// A share partition that can deliver, and the number of its records in each state.
pub(super) struct SharePartitionSummary {
    pub(super) id: SubscriptionId,
    pub(super) group: GroupName,
    pub(super) counts: Counts,
}

/// The steps of one decision.
struct Write {
    id: SubscriptionId,
    steps: Vec<Step>,
    done: Option<oneshot::Sender<Result<(), Error>>>,
}

impl Write {
    /// Reports the outcome to the request that waits, unless an earlier attempt has reported an error.
    fn report(&mut self, outcome: Result<(), &Error>) {
        if let Some(done) = self.done.take() {
            drop(done.send(outcome.map_err(Error::clone)));
        }
    }
}

#[derive(Default)]
struct Inner {
    share_partitions: BTreeMap<SubscriptionId, LoadedSharePartition>,
    /// The subscriptions whose [`Step::Drop`] is being committed.
    dropping: BTreeSet<SubscriptionId>,
    /// Every step that consumers cause holds an open record, so the limit on those bounds this queue.
    writes: VecDeque<Write>,
    has_writer: bool,
    has_dead_letter_task: bool,
    timer_at_ms: Option<i64>,
    /// Until then, by the monotonic clock, a fetch need not ask whether the epoch lasts.
    leased_until: Duration,
}

impl Inner {
    /// A share partition, if it has begun with `number` or a later one.
    fn begun_with(&self, id: SubscriptionId, number: u64) -> Option<&LoadedSharePartition> {
        self.share_partitions
            .get(&id)
            .filter(|loaded| loaded.number >= number)
    }

    /// Asserts, in debug builds, that a task or a timer exists for everything that a share partition waits for.
    fn check_invariants(&self, id: SubscriptionId) {
        if !cfg!(debug_assertions) {
            return;
        }

        assert!(
            self.writes.is_empty() || self.has_writer,
            "no task commits the {} pending decisions",
            self.writes.len()
        );

        if let Some(loaded) = self.share_partitions.get(&id)
            && let Some(delivery) = &loaded.delivery
        {
            let dead_count = delivery.counts().dead;
            assert!(
                dead_count == 0 || self.has_dead_letter_task,
                "no task writes the {dead_count} dead letters of {id:?}"
            );

            if let Some(deadline_ms) = delivery.deadline_ms() {
                assert!(
                    self.timer_at_ms.is_some_and(|at_ms| at_ms <= deadline_ms),
                    "the timer {:?} misses the deadline {deadline_ms} of {id:?}",
                    self.timer_at_ms
                );
            }
        }
    }
}

/// The commit of a decision.
#[must_use = "drop it only if nobody waits for the outcome"]
pub(super) struct Commit(Option<oneshot::Receiver<Result<(), Error>>>);

impl Commit {
    /// After an error, the steps may still be committed.
    pub(super) async fn wait(self) -> Result<(), Error> {
        let Some(done) = self.0 else { return Ok(()) };

        match tokio::time::timeout(COMMIT_LIMIT, done).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) | Err(_) => Err(Error::Timeout),
        }
    }
}

/// The queue state of a partition that this node leads.
pub(super) struct LeaderState {
    pub(super) partition: Arc<Partition>,
    pub(super) epoch: LeaderEpoch,
    inner: Mutex<Inner>,
    /// Signals that records may have become deliverable, other than by being appended.
    pub(super) changed: Arc<Watchers>,
    pub(super) dead_letter_failures: Mutex<BTreeMap<SubscriptionId, dead_letters::OngoingFailure>>,
}

impl LeaderState {
    pub(super) fn new(partition: Arc<Partition>, epoch: LeaderEpoch) -> Arc<Self> {
        Arc::new(Self {
            partition,
            epoch,
            inner: Mutex::default(),
            changed: Arc::default(),
            dead_letter_failures: Mutex::default(),
        })
    }

    /// Whether the epoch lasts. A fenced leader may serve again in the same epoch, so it keeps its locks.
    pub(super) fn is_current(&self) -> bool {
        let role = self.partition.role();
        role.epoch == self.epoch
            && matches!(role.state, RoleState::Leader { .. } | RoleState::Fenced)
    }

    /// Creates a share partition's [`Delivery`] from its replicated state. Also returns the number that it has begun with.
    fn resume(&self, id: SubscriptionId, now: Now) -> Option<(u64, Delivery)> {
        let state = self.partition.state().lock();
        let stored = state.shares.get(id)?;
        Some((stored.number(), Delivery::resume(stored, now)))
    }

    /// Takes over a subscription's replicated state, unless that has been done. Returns the number that it has begun with.
    pub(super) fn load(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        id: SubscriptionId,
        group: &GroupName,
    ) -> Option<u64> {
        let mut inner = self.inner.lock();
        if let Some(loaded) = inner.share_partitions.get(&id) {
            return Some(loaded.number);
        }

        let (number, mut delivery) = self.resume(id, queues.now())?;
        if inner.dropping.contains(&id) {
            return None;
        }
        delivery.take_over(self.partition.log().high_watermark(), queues.now());

        let loaded = LoadedSharePartition::new(queues, group, number, Some(delivery));
        inner.share_partitions.insert(id, loaded);
        self.start_tasks(queues, &mut inner, id);

        inner.check_invariants(id);
        Some(number)
    }

    /// The lock for reading a share partition, if that has begun with `number` or a later one.
    pub(super) fn read_lock(
        &self,
        id: SubscriptionId,
        number: u64,
    ) -> Option<Arc<tokio::sync::Mutex<()>>> {
        let inner = self.inner.lock();
        let loaded = inner.begun_with(id, number)?;
        Some(Arc::clone(&loaded.reading))
    }

    /// Whether a share partition has begun with `number` or a later one, and has handed out all of its records.
    pub(super) fn is_drained(&self, id: SubscriptionId, number: u64) -> bool {
        let end = self.partition.log().high_watermark();
        let inner = self.inner.lock();

        inner
            .begun_with(id, number)
            .and_then(|loaded| loaded.delivery.as_ref())
            .is_some_and(|delivery| delivery.is_drained(end))
    }

    /// Starts a group again at an offset. Its locks end without any effect.
    pub(super) fn begin(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        id: SubscriptionId,
        group: &GroupName,
        number: u64,
        at: Offset,
    ) {
        let mut inner = self.inner.lock();
        let loaded = LoadedSharePartition::new(queues, group, number, None);
        inner.share_partitions.insert(id, loaded);

        // In a later entry, the delay would count the backlog as having arrived with this one.
        let mut steps = vec![Step::Begin { number, at }];
        let metadata = &queues.core.metadata;
        let length_ms = metadata.state().shares().settings(group).delay_ms;
        if length_ms > 0 {
            steps.push(Step::Delay { length_ms });
        }
        drop(self.submit(queues, &mut inner, id, steps));
    }

    /// Removes the state of the subscriptions that are deleted.
    pub(super) fn drop_deleted(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        is_deleted: impl Fn(SubscriptionId) -> bool,
    ) {
        let mut inner = self.inner.lock();
        let mut ids: BTreeSet<_> = self.partition.state().lock().shares.ids().collect();
        ids.extend(inner.share_partitions.keys().copied());

        for id in ids.into_iter().filter(|id| is_deleted(*id)) {
            inner.share_partitions.remove(&id);
            if inner.dropping.insert(id) {
                drop(self.submit(queues, &mut inner, id, vec![Step::Drop]));
            }
        }
    }

    pub(super) fn is_unused(&self) -> bool {
        let inner = self.inner.lock();
        inner.share_partitions.is_empty() && !inner.has_writer
    }

    /// The share partitions that can deliver.
    pub(super) fn share_partitions(&self) -> Vec<SharePartitionSummary> {
        let inner = self.inner.lock();

        let mut summaries = Vec::new();
        for (&id, loaded) in &inner.share_partitions {
            if let Some(delivery) = &loaded.delivery {
                summaries.push(SharePartitionSummary {
                    id,
                    group: loaded.group.clone(),
                    counts: delivery.counts(),
                });
            }
        }
        summaries
    }

    /// Asks a share partition something that depends on neither the time nor the settings.
    pub(super) fn query<T>(
        &self,
        id: SubscriptionId,
        query: impl FnOnce(&Delivery) -> Option<T>,
    ) -> Option<T> {
        let inner = self.inner.lock();
        query(inner.share_partitions.get(&id)?.delivery.as_ref()?)
    }

    /// Lets `decide` change a share partition, and commits the steps that it returns. Returns `None` if the share partition
    /// cannot deliver.
    pub(super) fn decide<T>(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        id: SubscriptionId,
        decide: impl FnOnce(&mut Delivery, &Rules, Now) -> (T, Vec<Step>),
    ) -> Option<(T, Commit)> {
        let state = queues.core.metadata.state();
        let now = queues.now();
        let topic = &self.partition.topic;
        let counters = &queues.counters;

        let mut inner = self.inner.lock();
        let loaded = inner.share_partitions.get_mut(&id)?;
        let delivery = loaded.delivery.as_mut()?;
        let rules = queues.rules(state.shares().settings(&loaded.group));

        let removed_count = delivery.trim_before(self.partition.log_start_offset());
        if removed_count > 0 {
            counters.note_removed(&loaded.group, topic, removed_count, now);
        }

        delivery.follow_order(&rules, now);
        let changed_delay = self.follow_delay(id, delivery, &rules, now);
        let (decided, mut steps) = decide(delivery, &rules, now);
        steps.extend(changed_delay);
        loaded.key_bytes.set(delivery.key_bytes());

        let discarded_count = delivery.take_discarded();
        if discarded_count > 0 {
            counters.note_discarded(&loaded.group, topic, discarded_count, now);
        }

        self.start_tasks(queues, &mut inner, id);
        let commit = self.submit(queues, &mut inner, id, steps);

        inner.check_invariants(id);
        Some((decided, commit))
    }

    /// Like [`Self::decide`], for a change that has no other result than its steps.
    pub(super) fn change(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        id: SubscriptionId,
        change: impl FnOnce(&mut Delivery, &Rules, Now) -> Vec<Step>,
    ) -> Option<Commit> {
        let ((), commit) = self.decide(queues, id, |delivery, rules, now| {
            ((), change(delivery, rules, now))
        })?;
        Some(commit)
    }

    /// Like [`Self::decide`], for a query or a change that has nothing to commit.
    pub(super) fn with_delivery<T>(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        id: SubscriptionId,
        visit: impl FnOnce(&mut Delivery, &Rules, Now) -> T,
    ) -> Option<T> {
        let (result, _) = self.decide(queues, id, |delivery, rules, now| {
            (visit(delivery, rules, now), Vec::new())
        })?;
        Some(result)
    }

    fn follow_delay(
        &self,
        id: SubscriptionId,
        delivery: &mut Delivery,
        rules: &Rules,
        now: Now,
    ) -> Option<Step> {
        if !delivery.has_delay(rules) {
            return None;
        }

        let state = self.partition.state().lock();
        delivery.follow_delay(state.shares.get(id)?, state.next_offset, rules, now)
    }

    /// Sets the timer, and starts writing dead letters, if a share partition needs that.
    fn start_tasks(self: &Arc<Self>, queues: &Arc<Queues>, inner: &mut Inner, id: SubscriptionId) {
        let loaded = inner.share_partitions.get(&id);
        let Some(delivery) = loaded.and_then(|loaded| loaded.delivery.as_ref()) else {
            return;
        };

        if let Some(at_ms) = delivery.deadline_ms()
            && inner.timer_at_ms.is_none_or(|timer_ms| at_ms < timer_ms)
        {
            inner.timer_at_ms = Some(at_ms);
            let earliest_ms = queues.now().monotonic_ms + TICK_INTERVAL_MIN_MS;
            queues
                .timers
                .at(self.partition.group(), at_ms.max(earliest_ms));
        }

        if delivery.counts().dead > 0 && !inner.has_dead_letter_task {
            inner.has_dead_letter_task = true;
            queues
                .core
                .spawn_until_stop(dead_letters::run(Arc::clone(queues), Arc::clone(self)));
        }
    }

    /// The subscriptions with dead records. If there are none, the task that writes dead letters must end.
    pub(super) fn with_dead_records(&self) -> BTreeMap<SubscriptionId, GroupName> {
        let mut inner = self.inner.lock();

        let mut found = BTreeMap::new();
        for (&id, loaded) in &inner.share_partitions {
            if let Some(delivery) = &loaded.delivery
                && delivery.counts().dead > 0
            {
                found.insert(id, loaded.group.clone());
            }
        }

        inner.has_dead_letter_task = !found.is_empty();
        found
    }

    /// Applies trims, and ends the locks, backoffs and delays that are over.
    pub(super) fn tick(self: &Arc<Self>, queues: &Arc<Queues>) {
        self.inner.lock().timer_at_ms = None;

        for summary in self.share_partitions() {
            drop(self.change(queues, summary.id, Delivery::tick));
        }
        self.changed.announce();
    }
}

impl Drop for LeaderState {
    /// An unused value can be replaced within its epoch, and its watchers must then watch the replacement.
    fn drop(&mut self) {
        self.changed.announce();
    }
}

#[cfg(test)]
#[cfg(debug_assertions)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "no task commits")]
    fn a_pending_decision_must_have_a_writer() {
        let id = SubscriptionId(1);
        let mut inner = Inner::default();
        inner.writes.push_back(Write {
            id,
            steps: vec![Step::Drop],
            done: None,
        });

        inner.check_invariants(id);
    }
}
