//! Shares watches among the event streams of one user, so that thousands of browsers cost only a few requests.
//!
//! Each watched key has a cell with its newest event, which any number of streams read. One task per topic fills the
//! cells. It watches the keys in groups of up to 1,000. New keys form a new group, which absorbs the groups of a
//! similar size, so a key is read again only a few times while streams come and go.
//!
//! Invariants:
//! - A key belongs to one group at a time, and a new group starts with a linearizable read. A cell therefore never
//!   goes back to an older record.
//! - A topic is in the map exactly as long as its task runs.

use std::collections::BTreeMap;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use floe_client::{Change, Error, Table, Watch, WatchCursor};
use floe_web::Event;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::stream::{INTERVAL, ended, event_of, open_patiently};
use crate::snapshot::Poller;

/// The maximum number of distinct keys that the streams of one user watch.
const KEYS_MAX: usize = 100_000;
/// A request costs time for each of its keys, so a large group waits this long per key between two requests.
const INTERVAL_PER_KEY: Duration = Duration::from_micros(250);
/// Keys without a stream are looked for at every n-th tick.
const PRUNE_TICKS: u64 = 10;

/// What is known about a key, and thereby what its streams send next.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum KeyState {
    Unknown,
    /// A `record` or `deleted` event.
    Known(Event),
    /// The `end` event of a watch that has failed.
    Ended(Event),
}

#[derive(Default)]
pub(super) struct SharedWatches {
    topics: Mutex<BTreeMap<String, Cells>>,
}

#[derive(Default)]
struct Cells {
    by_key: BTreeMap<Bytes, watch::Sender<KeyState>>,
    /// The keys that belong to no group yet.
    ungrouped: Vec<Bytes>,
}

struct Group {
    keys: Vec<Bytes>,
    watch: Watch,
}

impl SharedWatches {
    /// Returns the cells of these keys, and whether the caller must start [`run`](Self::run) for the topic. Returns
    /// `None` if too many keys are watched.
    pub(super) fn subscribe(
        &self,
        topic: &str,
        keys: Vec<Bytes>,
    ) -> Option<(Vec<watch::Receiver<KeyState>>, bool)> {
        let mut topics = self.topics.lock();
        let watched: usize = topics.values().map(|cells| cells.by_key.len()).sum();
        if watched + keys.len() > KEYS_MAX {
            return None;
        }
        let is_first = !topics.contains_key(topic);
        let Cells { by_key, ungrouped } = topics.entry(topic.to_owned()).or_default();
        let subscribe = |key: Bytes| {
            let cell = by_key.entry(key).or_insert_with_key(|key| {
                ungrouped.push(key.clone());
                watch::Sender::new(KeyState::Unknown)
            });
            cell.subscribe()
        };
        Some((keys.into_iter().map(subscribe).collect(), is_first))
    }

    /// Fills the cells of a topic until no stream reads them, or until watching fails permanently.
    pub(super) async fn run(&self, poller: &Poller, topic: &str) {
        let Err(error) = self.follow(poller, topic).await else {
            return;
        };
        let ended = ended(&error.into());
        let cells = self.topics.lock().remove(topic).unwrap_or_default();
        for cell in cells.by_key.values() {
            cell.send_replace(ended.clone());
        }
    }

    async fn follow(&self, poller: &Poller, topic: &str) -> Result<(), Error> {
        let table = open_patiently(poller, topic).await?;
        let (mut groups, mut ticks) = (Vec::new(), 0_u64);
        let mut timer = tokio::time::interval(INTERVAL);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let next = std::future::poll_fn(|context| poll_groups(&mut groups, context));
            let change = tokio::select! {
                biased;
                _ = timer.tick() => None,
                change = next => Some(change),
            };
            match change {
                Some(Ok(change)) => self.publish(topic, &change),
                Some(Err(error)) if error.is_retriable() => {}
                Some(Err(error)) => return Err(error),
                None => {
                    ticks += 1;
                    if !self.regroup(
                        topic,
                        &table,
                        &mut groups,
                        ticks.is_multiple_of(PRUNE_TICKS),
                    ) {
                        return Ok(());
                    }
                }
            }
        }
    }

    fn publish(&self, topic: &str, change: &Change) {
        let key = match change {
            Change::Record(message) => message.key.as_deref().unwrap_or_default(),
            Change::Deleted(key) => key,
            _ => return,
        };
        let known = KeyState::Known(event_of(change));
        let topics = self.topics.lock();
        if let Some(cell) = topics.get(topic).and_then(|cells| cells.by_key.get(key)) {
            // A new group reports the records again that the cell already has.
            cell.send_if_modified(|state| std::mem::replace(state, known.clone()) != known);
        }
    }

    /// Starts watching the new keys. Returns false, and removes the topic, if no key is left.
    fn regroup(&self, topic: &str, table: &Table, groups: &mut Vec<Group>, prunes: bool) -> bool {
        let mut topics = self.topics.lock();
        let Some(cells) = topics.get_mut(topic) else {
            return false;
        };
        if prunes {
            groups.retain(|group| !cells.dissolve_if_mostly_unread(&group.keys));
        }
        let mut keys = std::mem::take(&mut cells.ungrouped);
        if cells.by_key.is_empty() {
            topics.remove(topic);
            return false;
        }
        drop(topics);
        while let Some(similar) = groups.iter().position(|group| {
            let (size, new) = (group.keys.len(), keys.len());
            size <= 2 * new && size + new <= Table::KEYS_MAX
        }) {
            keys.append(&mut groups.swap_remove(similar).keys);
        }
        for keys in keys.chunks(Table::KEYS_MAX) {
            // Resuming from no position also reports the keys that are absent.
            let builder = table.watch().keys(keys).resume(WatchCursor::default());
            let interval = INTERVAL.max(INTERVAL_PER_KEY * keys.len() as u32);
            groups.push(Group {
                keys: keys.to_vec(),
                watch: builder.interval(interval).start(),
            });
        }
        true
    }
}

impl Cells {
    /// If at least half of a group's keys have no stream, drops their cells, ungroups the others and returns true.
    fn dissolve_if_mostly_unread(&mut self, keys: &[Bytes]) -> bool {
        let is_read = |key: &&Bytes| {
            self.by_key
                .get(*key)
                .is_some_and(|cell| cell.receiver_count() > 0)
        };
        let (read, unread): (Vec<&Bytes>, Vec<&Bytes>) = keys.iter().partition(is_read);
        if read.len() > unread.len() {
            return false;
        }
        self.ungrouped.extend(read.into_iter().cloned());
        for key in unread {
            self.by_key.remove(key);
        }
        true
    }
}

/// Polls all groups. A group has a bounded number of changes per interval, so none can starve the others.
fn poll_groups(groups: &mut [Group], context: &mut Context<'_>) -> Poll<Result<Change, Error>> {
    for group in groups {
        if let Poll::Ready(Some(change)) = group.watch.poll_next_unpin(context) {
            return Poll::Ready(change);
        }
    }
    Poll::Pending
}
