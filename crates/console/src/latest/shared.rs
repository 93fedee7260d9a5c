//! Shares watches among the event streams of one user, so that thousands of browsers cost only a few requests.
//!
//! Each watched key has a cell with its newest event, which any number of streams read. One task per topic fills the
//! cells. It watches the keys in groups of up to 1,000. New keys form a new group, which absorbs the groups of a
//! similar size, so a key is read again only a few times while streams come and go.
//!
//! Invariants:
//! - A key belongs to one group at a time, and a new group starts with a linearizable read. A cell therefore never
//!   goes back to an older record.
//! - A new stream starts only after a group that was formed later has reported its key. The cell's previous event may
//!   be outdated, because a watch reports neither retention nor, at once, a revoked permission.
//! - A topic is in the map exactly as long as its task runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use floe_client::{Change, Error, PartitionIndex, Table, Watch, WatchCursor};
use floe_registry::DecodedRecord;
use floe_web::Event;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;

use super::TableTopic;
use super::stream::{INTERVAL, ended, event_of, open_with_retries};
use crate::snapshot::Poller;

/// The maximum number of distinct keys that the streams of one user watch.
const KEYS_MAX: usize = 100_000;
/// A request costs time for each of its keys, so a large group waits this long per key between two requests.
const INTERVAL_PER_KEY: Duration = Duration::from_micros(250);
/// Keys without a stream are looked for at every n-th tick.
const PRUNE_TICKS: u64 = 10;
/// The time between ticks while no key waits for a group. Each user has a timer, so short ticks would add up.
const REST: Duration = Duration::from_secs(1);

/// What is known about a key, and thereby what its streams send next.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum KeyState {
    Unknown,
    /// Any event but `end`.
    Known(Event),
    /// The `end` event of a watch that has failed.
    Ended(Event),
}

#[derive(Default)]
pub(super) struct SharedWatches {
    topics: Mutex<BTreeMap<TableTopic, Cells>>,
}

#[derive(Default)]
struct Cells {
    by_key: BTreeMap<Bytes, Cell>,
    /// The keys that wait for a new group.
    ungrouped: BTreeSet<Bytes>,
    /// Ends the rest of the topic's task.
    subscribed: Arc<Notify>,
    /// The number of the newest group. Numbers start at 1.
    newest_group: u64,
    /// The partitions that any group lacks, in ascending order.
    unavailable: watch::Sender<Vec<PartitionIndex>>,
}

struct Cell {
    state: watch::Sender<KeyState>,
    /// The number of the group that the key belongs to. An older group that still watches the key is ignored.
    group: u64,
    /// The number of the last group that has reported the key.
    reported_by: watch::Sender<u64>,
}

struct Group {
    number: u64,
    keys: Vec<Bytes>,
    watch: Watch,
}

/// One stream's access to a topic.
pub(super) struct Subscriptions {
    pub(super) keys: Vec<Subscription>,
    pub(super) unavailable: watch::Receiver<Vec<PartitionIndex>>,
}

/// One stream's access to one key.
pub(super) struct Subscription {
    state: watch::Receiver<KeyState>,
    reported_by: watch::Receiver<u64>,
    /// The newest group at the time of the subscription.
    older_group: u64,
}

impl Subscription {
    /// Waits until the key has been read anew, or its watch has ended.
    pub(super) async fn start(mut self) -> watch::Receiver<KeyState> {
        let older_group = self.older_group;
        // The cell is dropped only after it has received the `end` event.
        drop(
            self.reported_by
                .wait_for(|group| *group > older_group)
                .await,
        );
        self.state.mark_changed();
        self.state
    }
}

impl SharedWatches {
    /// Returns the cells of these keys, and whether the caller must start [`run`](Self::run) for the topic. Returns
    /// `None` if too many keys are watched.
    pub(super) fn subscribe(
        &self,
        topic: &TableTopic,
        keys: Vec<Bytes>,
    ) -> Option<(Subscriptions, bool)> {
        let mut topics = self.topics.lock();
        let watched: usize = topics.values().map(|cells| cells.by_key.len()).sum();
        if watched + keys.len() > KEYS_MAX {
            return None;
        }
        let is_first = !topics.contains_key(topic);
        let cells = topics.entry(topic.clone()).or_default();
        let subscribe = |key: Bytes| {
            cells.ungrouped.insert(key.clone());
            let cell = cells.by_key.entry(key).or_insert_with(|| Cell {
                state: watch::Sender::new(KeyState::Unknown),
                group: 0,
                reported_by: watch::Sender::new(0),
            });
            Subscription {
                state: cell.state.subscribe(),
                reported_by: cell.reported_by.subscribe(),
                older_group: cells.newest_group,
            }
        };
        let keys = keys.into_iter().map(subscribe).collect();
        cells.subscribed.notify_one();
        let mut unavailable = cells.unavailable.subscribe();
        if !unavailable.borrow().is_empty() {
            unavailable.mark_changed();
        }
        Some((Subscriptions { keys, unavailable }, is_first))
    }

    /// Fills the cells of a topic until no stream reads them, or until watching fails permanently.
    pub(super) async fn run(&self, poller: &Poller, topic: &TableTopic) {
        let Err(error) = self.follow(poller, topic).await else {
            return;
        };
        let ended = ended(&error.into());
        let cells = self.topics.lock().remove(topic).unwrap_or_default();
        for cell in cells.by_key.values() {
            cell.state.send_replace(ended.clone());
        }
    }

    async fn follow(&self, poller: &Poller, topic: &TableTopic) -> Result<(), Error> {
        let table = open_with_retries(poller, topic).await?;
        let decoding = topic.decoding(poller).await?;
        let (mut groups, mut ticks) = (Vec::new(), 0_u64);
        let mut timer = tokio::time::interval(INTERVAL);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let subscribed = self
            .topics
            .lock()
            .get(topic)
            .map(|it| Arc::clone(&it.subscribed));
        let subscribed = subscribed.unwrap_or_default();
        let mut is_resting = false;
        loop {
            let next = std::future::poll_fn(|context| poll_groups(&mut groups, context));
            let change = tokio::select! {
                biased;
                _ = timer.tick() => None,
                () = subscribed.notified(), if is_resting => {
                    // Streams that arrive together still form one group.
                    timer.reset();
                    is_resting = false;
                    continue;
                }
                change = next => Some(change),
            };
            if let Some(cells) = self.topics.lock().get(topic) {
                cells.publish_unavailable(&groups, change.is_none());
            }
            match change {
                Some((group, Ok(change))) => {
                    let decoded = match &change {
                        Change::Record(message) => decoding.one(message).await,
                        _ => DecodedRecord::default(),
                    };
                    self.publish(topic, group, &change, &decoded);
                }
                Some((_, Err(error))) if error.is_retriable() => {
                    tracing::warn!(%error, "event streams continue without a partition");
                }
                Some((_, Err(error))) => return Err(error),
                None => {
                    ticks += 1;
                    if !self.regroup(
                        topic,
                        &table,
                        &mut groups,
                        is_resting || ticks.is_multiple_of(PRUNE_TICKS),
                    ) {
                        return Ok(());
                    }

                    is_resting = self
                        .topics
                        .lock()
                        .get(topic)
                        .is_some_and(|it| it.ungrouped.is_empty());
                    if is_resting {
                        timer.reset_after(REST);
                    }
                }
            }
        }
    }

    fn publish(&self, topic: &TableTopic, group: u64, change: &Change, decoded: &DecodedRecord) {
        let key = match change {
            Change::Record(message) => message.key.as_deref().unwrap_or_default(),
            Change::Deleted(key) => key,
            _ => return,
        };
        let known = KeyState::Known(event_of(change, decoded));
        let topics = self.topics.lock();
        let cell = topics.get(topic).and_then(|cells| cells.by_key.get(key));
        if let Some(cell) = cell.filter(|cell| cell.group == group) {
            // A new group reports the records again that the cell already has.
            cell.state
                .send_if_modified(|state| std::mem::replace(state, known.clone()) != known);
            cell.reported_by
                .send_if_modified(|last| std::mem::replace(last, group) != group);
        }
    }

    /// Starts watching the new keys. Returns false, and removes the topic, if no key is left.
    fn regroup(
        &self,
        topic: &TableTopic,
        table: &Table,
        groups: &mut Vec<Group>,
        prunes: bool,
    ) -> bool {
        let mut topics = self.topics.lock();
        let Some(cells) = topics.get_mut(topic) else {
            return false;
        };
        if prunes {
            groups.retain(|group| !cells.dissolve_if_mostly_unread(group));
        }
        if cells.by_key.is_empty() {
            topics.remove(topic);
            return false;
        }
        let mut keys = cells.take_ungrouped();
        while let Some(similar) = groups.iter().position(|group| {
            let (size, new) = (group.keys.len(), keys.len());
            size <= 2 * new && size + new <= Table::KEYS_MAX && cells.has_reported(group)
        }) {
            let similar = groups.swap_remove(similar);
            keys.extend(cells.members(&similar).map(|(key, _)| key.clone()));
        }
        for keys in Vec::from_iter(keys).chunks(Table::KEYS_MAX) {
            // Resuming from no position also reports the keys that are absent.
            let builder = table.watch().keys(keys).resume(WatchCursor::default());
            let interval = INTERVAL.max(INTERVAL_PER_KEY * keys.len() as u32);
            groups.push(Group {
                number: cells.assign_to_new_group(keys),
                keys: keys.to_vec(),
                watch: builder.interval(interval).start(),
            });
        }
        true
    }
}

impl Cell {
    /// Whether the key's group has reported it. Until then the key stays in that group, because a steady arrival of
    /// new streams could otherwise abandon every read before it ends.
    fn is_reported(&self) -> bool {
        *self.reported_by.borrow() == self.group
    }
}

impl Cells {
    /// The keys that still belong to `group`, with their cells.
    fn members<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = (&'a Bytes, &'a Cell)> {
        let cells = group
            .keys
            .iter()
            .filter_map(|key| self.by_key.get_key_value(key));
        cells.filter(|(_, cell)| cell.group == group.number)
    }

    fn has_reported(&self, group: &Group) -> bool {
        self.members(group).all(|(_, cell)| cell.is_reported())
    }

    /// Tells the streams which partitions the groups lack. A partition is withdrawn only if `may_withdraw` is set and
    /// all groups have reported, because a new group needs time to notice an outage.
    fn publish_unavailable(&self, groups: &[Group], may_withdraw: bool) {
        let mut lacked: BTreeSet<_> = groups
            .iter()
            .flat_map(|group| group.watch.unavailable_partitions())
            .collect();
        self.unavailable.send_if_modified(|published| {
            if lacked.iter().eq(published.iter()) {
                return false;
            }
            if !may_withdraw || !groups.iter().all(|group| self.has_reported(group)) {
                lacked.extend(published.iter().copied());
            }
            let former = std::mem::replace(published, Vec::from_iter(lacked));
            former != *published
        });
    }

    /// Removes and returns the keys that wait for a new group and may move now.
    fn take_ungrouped(&mut self) -> BTreeSet<Bytes> {
        let waiting = std::mem::take(&mut self.ungrouped).into_iter();
        let known = waiting.filter(|key| self.by_key.contains_key(key));
        let (ready, later) =
            known.partition(|key| self.by_key.get(key).is_some_and(Cell::is_reported));
        self.ungrouped = later;
        ready
    }

    /// Returns the number of the new group.
    fn assign_to_new_group(&mut self, keys: &[Bytes]) -> u64 {
        self.newest_group += 1;
        for key in keys {
            if let Some(cell) = self.by_key.get_mut(key) {
                cell.group = self.newest_group;
            }
        }
        self.newest_group
    }

    /// If at least half of a group's keys have left it or have no stream, drops the cells without a stream, ungroups the
    /// others and returns true.
    fn dissolve_if_mostly_unread(&mut self, group: &Group) -> bool {
        let is_read = |cell: &Cell| cell.state.receiver_count() > 0;
        if 2 * self
            .members(group)
            .filter(|(_, cell)| is_read(cell))
            .count()
            > group.keys.len()
        {
            return false;
        }
        let members: Vec<Bytes> = self.members(group).map(|(key, _)| key.clone()).collect();
        for key in members {
            match self.by_key.get_mut(&key).filter(|cell| is_read(cell)) {
                Some(cell) => {
                    cell.group = *cell.reported_by.borrow();
                    self.ungrouped.insert(key);
                }
                None => drop(self.by_key.remove(&key)),
            }
        }
        true
    }
}

/// Polls all groups. A group has a bounded number of changes per interval, so none can starve the others.
fn poll_groups(
    groups: &mut [Group],
    context: &mut Context<'_>,
) -> Poll<(u64, Result<Change, Error>)> {
    for group in groups {
        if let Poll::Ready(Some(change)) = group.watch.poll_next_unpin(context) {
            return Poll::Ready((group.number, change));
        }
    }
    Poll::Pending
}
