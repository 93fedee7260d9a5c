//! The share partitions of one partition during one leader epoch, and the task that commits their steps.
//!
//! Invariants:
//! - Steps are committed in the order in which they were decided, one entry at a time.
//! - An entry is repeated until it is committed or the epoch ends, so its records stay reserved after a timeout.
//! - From the decision to begin again until that step is committed, a share partition has no [`Delivery`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_env::yield_to_ready_tasks;
use floe_model::{GroupName, LeaderEpoch, Offset, SubscriptionId};
use floe_queue::{Counts, Delivery, Now, Rules, Step};
use floe_raft::RoleState;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{Queues, dead_letters};
use crate::error::Error;
use crate::partition::news::Watchers;
use crate::partition::{Control, Partition};

/// An entry takes no further decision once it has this many steps.
const ENTRY_STEPS: usize = 2048;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a request waits for its steps to be committed.
const COMMIT_LIMIT: Duration = Duration::from_secs(10);
/// Each tick examines all locks and backoffs of the partition.
const TICK_INTERVAL_MIN_MS: i64 = 20;

struct Share {
    group: GroupName,
    /// The number of the newest `Begin`, which may not be committed yet.
    number: u64,
    delivery: Option<Delivery>,
    /// Held while a fetch reads, so that two fetches do not read the same records.
    reading: Arc<tokio::sync::Mutex<()>>,
}

/// The steps of one decision.
struct Write {
    id: SubscriptionId,
    steps: Vec<Step>,
    done: Option<oneshot::Sender<Result<(), Error>>>,
}

#[derive(Default)]
struct Inner {
    shares: BTreeMap<SubscriptionId, Share>,
    dropping: BTreeSet<SubscriptionId>,
    /// Every step that consumers cause holds an open record, so the limit on those bounds this queue.
    writes: VecDeque<Write>,
    has_writer: bool,
    has_dead_letter_task: bool,
    timer_at_ms: Option<i64>,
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

/// A partition that this node leads.
pub(super) struct Led {
    pub(super) partition: Arc<Partition>,
    pub(super) epoch: LeaderEpoch,
    inner: Mutex<Inner>,
    /// Signals that records may have become deliverable, other than by being appended.
    pub(super) changed: Arc<Watchers>,
    /// Why dead letters cannot be written, and since when.
    pub(super) dead_letter_failures: Mutex<BTreeMap<SubscriptionId, (String, Duration)>>,
}

impl Led {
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

    fn resume(&self, id: SubscriptionId, now: Now) -> Option<(u64, Delivery)> {
        let state = self.partition.state().lock();
        let share = state.shares.get(id)?;
        Some((share.number(), Delivery::resume(share, now)))
    }

    /// Takes over a subscription's replicated state, unless that has been done. Returns the number that it has begun with.
    pub(super) fn load(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        id: SubscriptionId,
        group: &GroupName,
    ) -> Option<u64> {
        let mut inner = self.inner.lock();
        if let Some(share) = inner.shares.get(&id) {
            return Some(share.number);
        }
        let (number, delivery) = self
            .resume(id, queues.now())
            .filter(|_| !inner.dropping.contains(&id))?;
        let share = Share {
            group: group.clone(),
            number,
            delivery: Some(delivery),
            reading: Arc::default(),
        };
        inner.shares.insert(id, share);
        self.start_tasks(queues, &mut inner, id);
        Some(number)
    }

    /// The lock for reading a share partition, if that has begun with `number` or a later one.
    pub(super) fn reading(
        &self,
        id: SubscriptionId,
        number: u64,
    ) -> Option<Arc<tokio::sync::Mutex<()>>> {
        let inner = self.inner.lock();
        let share = inner.shares.get(&id).filter(|it| it.number >= number)?;
        Some(Arc::clone(&share.reading))
    }

    /// Whether a share partition has begun with `number` or a later one, and has handed out all of its records.
    pub(super) fn is_drained(&self, id: SubscriptionId, number: u64) -> bool {
        let end = self.partition.log().high_watermark();
        let inner = self.inner.lock();
        let share = inner.shares.get(&id).filter(|it| it.number >= number);
        let delivery = share.and_then(|it| it.delivery.as_ref());
        delivery.is_some_and(|it| it.is_drained(end))
    }

    /// Starts a group again at an offset. Its locks end without any effect.
    pub(super) fn begin(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        id: SubscriptionId,
        group: &GroupName,
        (number, at): (u64, Offset),
    ) {
        let mut inner = self.inner.lock();
        let share = Share {
            group: group.clone(),
            number,
            delivery: None,
            reading: Arc::default(),
        };
        inner.shares.insert(id, share);

        // In a later entry, the delay would count the backlog as having arrived with this one.
        let mut steps = vec![Step::Begin { number, at }];
        if let length_ms @ 1.. = queues
            .core
            .metadata
            .state()
            .shares()
            .settings(group)
            .delay_ms
        {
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
        let stored: Vec<_> = self.partition.state().lock().shares.ids().collect();
        let ids: BTreeSet<_> = inner.shares.keys().copied().chain(stored).collect();
        for id in ids.into_iter().filter(|id| is_deleted(*id)) {
            inner.shares.remove(&id);
            if inner.dropping.insert(id) {
                drop(self.submit(queues, &mut inner, id, vec![Step::Drop]));
            }
        }
    }

    pub(super) fn is_unused(&self) -> bool {
        let inner = self.inner.lock();
        inner.shares.is_empty() && !inner.has_writer
    }

    /// The share partitions that can deliver.
    pub(super) fn shares(&self) -> Vec<(SubscriptionId, GroupName, Counts)> {
        let inner = self.inner.lock();
        let of_one =
            |(id, it): (&_, &Share)| Some((*id, it.group.clone(), it.delivery.as_ref()?.counts()));
        inner.shares.iter().filter_map(of_one).collect()
    }

    /// Lets `decide` change a share partition, and commits the steps that it returns. Returns `None` if the share partition
    /// cannot deliver.
    pub(super) fn decide<T>(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        id: SubscriptionId,
        decide: impl FnOnce(&mut Delivery, &Rules, Now) -> (T, Vec<Step>),
    ) -> Option<(T, Commit)> {
        let (state, now) = (queues.core.metadata.state(), queues.now());
        let mut inner = self.inner.lock();
        let share = inner.shares.get_mut(&id)?;
        let (delivery, rules) = (
            share.delivery.as_mut()?,
            queues.rules(state.shares().settings(&share.group)),
        );
        if let count @ 1.. = delivery.trim_before(self.partition.log_start_offset()) {
            queues
                .counters
                .note_removed(&share.group, &self.partition.topic, count, now);
        }

        let changed_delay = self.follow_delay(id, delivery, &rules, now);
        let (decided, mut steps) = decide(delivery, &rules, now);
        steps.extend(changed_delay);

        if let count @ 1.. = delivery.take_discarded() {
            queues
                .counters
                .note_discarded(&share.group, &self.partition.topic, count, now);
        }
        self.start_tasks(queues, &mut inner, id);
        Some((decided, self.submit(queues, &mut inner, id, steps)))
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
        let Some(delivery) = inner.shares.get(&id).and_then(|it| it.delivery.as_ref()) else {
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
        if delivery.counts().dead > 0 && !std::mem::replace(&mut inner.has_dead_letter_task, true) {
            queues
                .core
                .spawn_until_stop(dead_letters::run(Arc::clone(queues), Arc::clone(self)));
        }
    }

    /// The subscriptions with dead records. If there are none, the task that writes dead letters must end.
    pub(super) fn with_dead_records(&self) -> Vec<(SubscriptionId, GroupName)> {
        let mut inner = self.inner.lock();
        let has_dead = |it: &Share| it.delivery.as_ref().is_some_and(|it| it.counts().dead > 0);
        let found = inner.shares.iter().filter(|(_, it)| has_dead(it));
        let found: Vec<_> = found.map(|(id, it)| (*id, it.group.clone())).collect();
        inner.has_dead_letter_task = !found.is_empty();
        found
    }

    /// Applies trims, and ends the locks, backoffs and delays that are over.
    pub(super) fn tick(self: &Arc<Self>, queues: &Arc<Queues>) {
        self.inner.lock().timer_at_ms = None;
        for (id, ..) in self.shares() {
            drop(self.decide(queues, id, |it, rules, now| ((), it.tick(rules, now))));
        }
        self.changed.announce();
    }

    fn submit(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        inner: &mut Inner,
        id: SubscriptionId,
        steps: Vec<Step>,
    ) -> Commit {
        if steps.is_empty() {
            return Commit(None);
        }
        let (done, commit) = oneshot::channel();
        inner.writes.push_back(Write {
            id,
            steps,
            done: Some(done),
        });
        if !std::mem::replace(&mut inner.has_writer, true) {
            queues
                .core
                .spawn_until_stop(Arc::clone(self).write_all(Arc::clone(queues)));
        }
        Commit(Some(commit))
    }

    fn next_entry(&self) -> Option<Vec<Write>> {
        let (mut inner, mut writes, mut count) = (self.inner.lock(), Vec::new(), 0);
        while count < ENTRY_STEPS
            && let Some(write) = inner.writes.pop_front()
        {
            count += write.steps.len();
            writes.push(write);
        }
        inner.has_writer = count > 0;
        inner.has_writer.then_some(writes)
    }

    async fn write_all(self: Arc<Self>, queues: Arc<Queues>) {
        // The requests that have already arrived on other connections can share the first entry.
        yield_to_ready_tasks().await;
        while let Some(mut writes) = self.next_entry() {
            let steps = writes
                .iter()
                .flat_map(|it| it.steps.iter().map(|step| (it.id, step.clone())));
            let command = Control::Share(steps.collect());
            while let Err(error) = self.partition.control_in(self.epoch, command.clone()).await {
                for write in writes.iter_mut().chain(&mut self.inner.lock().writes) {
                    drop(write.done.take().map(|done| done.send(Err(error.clone()))));
                }
                if !self.is_current() {
                    return;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            self.committed(&queues, writes);
        }
    }

    fn committed(self: &Arc<Self>, queues: &Arc<Queues>, writes: Vec<Write>) {
        let (now, mut inner) = (queues.now(), self.inner.lock());
        for Write { id, steps, done } in writes {
            for step in &steps {
                match (step, inner.shares.get_mut(&id)) {
                    (Step::Drop, _) => {
                        inner.dropping.remove(&id);
                        queues.changed.now(self.partition.group());
                    }
                    (Step::Begin { number, .. }, Some(share)) if *number == share.number => {
                        share.delivery = self.resume(id, now).map(|(_, delivery)| delivery);
                    }
                    (
                        _,
                        Some(Share {
                            delivery: Some(delivery),
                            ..
                        }),
                    ) => delivery.committed(step, now),
                    (_, _) => {}
                }
            }
            self.start_tasks(queues, &mut inner, id);
            drop(done.map(|done| done.send(Ok(()))));
        }
        self.changed.announce();
    }
}

impl Drop for Led {
    /// An unused value can be replaced within its epoch, and its watchers must then watch the replacement.
    fn drop(&mut self) {
        self.changed.announce();
    }
}
