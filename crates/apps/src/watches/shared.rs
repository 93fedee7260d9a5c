//! Shares watches among streams of named keys, so that thousands of them cost only a few requests.
//!
//! One task per topic watches the keys in groups of up to 1,000, and puts their events into the streams' mailboxes.
//!
//! Invariants:
//! - A topic is in the map exactly as long as its task runs.
//! - The task never waits for a stream. If too many events wait, the streams that are furthest behind are ended.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use floe_client::{Change, Error, Table, Watch, WatchCursor};
use floe_web::Event;
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use super::cells::{Cells, Group};
use super::mailbox::{Mailbox, QueuedEvent};
use super::{
    INTERVAL, OPENING_MAX, REST, Source, Update, Updates, open_with_retries, ready_changes,
};
use crate::budget::Budget;
use crate::refusal::Refusal;

/// A request costs time for each of its keys, so a large group waits this long per key between two requests.
const INTERVAL_PER_KEY: Duration = Duration::from_micros(250);
/// Keys without a stream are looked for at every n-th tick.
const PRUNE_TICKS: u64 = 10;

/// A key of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicKey<T> {
    /// Streams share their watches if this is equal.
    pub topic: T,
    /// The key.
    pub key: Bytes,
}

/// A new stream.
pub struct Subscription<T> {
    /// The current state of each key, and then its changes.
    pub updates: Updates,
    /// The topics for which the caller must start [`SharedWatches::run`].
    pub new_topics: Vec<T>,
}

/// The watches of all streams that use one client of the cluster.
pub struct SharedWatches<T> {
    topics: Mutex<BTreeMap<T, Cells>>,
    keys_max: usize,
    pub(crate) backlog_bytes: Budget,
    queued_events: AtomicU64,
}

/// The changes of one group.
struct Batch {
    group: u64,
    changes: Vec<Change>,
}

impl<T: Clone + Ord> SharedWatches<T> {
    /// Limits the distinct keys, and the size of the events that wait for their streams.
    #[must_use]
    pub fn new(keys_max: usize, backlog_bytes_max: usize) -> Self {
        Self {
            topics: Mutex::default(),
            keys_max,
            backlog_bytes: Budget::new(backlog_bytes_max),
            queued_events: AtomicU64::new(0),
        }
    }

    /// Returns `None` if too many keys are watched.
    pub fn subscribe(&self, mut keys: Vec<TopicKey<T>>) -> Option<Subscription<T>> {
        keys.sort();
        keys.dedup();

        let mut topics = self.topics.lock();
        let watched: usize = topics.values().map(Cells::key_count).sum();
        if watched + keys.len() > self.keys_max {
            return None;
        }

        let mailbox = Arc::new(Mailbox::default());
        let mut new_topics = Vec::new();
        for of_topic in keys.chunk_by(|one, other| one.topic == other.topic) {
            let topic = &of_topic[0].topic;
            if !topics.contains_key(topic) {
                new_topics.push(topic.clone());
            }

            let cells = topics.entry(topic.clone()).or_default();
            cells.add_stream(mailbox.add_slot());
            for named in of_topic {
                cells.add_reader(&named.key, mailbox.add_slot());
            }
        }

        let updates = stream::poll_fn(move |context| mailbox.poll(context).map(Some)).boxed();
        Some(Subscription {
            updates,
            new_topics,
        })
    }

    /// Serves the streams of a topic until there are none, or until the source ends them.
    pub async fn run(&self, topic: &T, source: &dyn Source) {
        while let Err(error) = self.open_and_follow(topic, source).await {
            let outage = match source.failure(error.clone()) {
                Update::Event(outage) => outage,
                Update::End(end) => return self.end_streams(topic, &end),
            };
            if self.publish_outage(topic, outage) {
                tracing::warn!(%error, "cannot watch a topic; retrying");
            }

            self.with_cells(topic, Cells::ungroup);
            sleep(REST).await;
            if !self.prune(topic, &mut Vec::new()) {
                return;
            }
        }
    }

    fn end_streams(&self, topic: &T, end: &Event) {
        let cells = self.topics.lock().remove(topic).unwrap_or_default();
        for mailbox in cells
            .streams
            .iter()
            .filter_map(|slot| slot.mailbox.upgrade())
        {
            mailbox.end(end);
        }
    }

    async fn open_and_follow(&self, topic: &T, source: &dyn Source) -> Result<(), Error> {
        let mut waited = Duration::ZERO;
        let mut opening = pin!(open_with_retries(source));
        loop {
            if let Ok(opened) = timeout(REST, &mut opening).await {
                let table = opened?;
                return self.follow(topic, source, &table).await;
            }

            waited += REST;
            if waited >= OPENING_MAX
                && let Some(outage) = source.slow_to_open()
            {
                self.publish_outage(topic, outage);
            }

            // Streams also come and go while the cluster is down.
            if !self.prune(topic, &mut Vec::new()) {
                return Ok(());
            }
        }
    }

    async fn follow(&self, topic: &T, source: &dyn Source, table: &Table) -> Result<(), Error> {
        let subscribed = self.with_cells(topic, |cells| Arc::clone(&cells.subscribed));
        let mut timer = tokio::time::interval(INTERVAL);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut groups = Vec::new();
        let mut ticks = 0_u64;
        let mut is_resting = false;
        loop {
            let next = std::future::poll_fn(|context| poll_groups(&mut groups, context));
            let batch = tokio::select! {
                biased;
                _ = timer.tick() => None,
                () = subscribed.notified(), if is_resting => {
                    // Streams that arrive together still form one group.
                    timer.reset();
                    is_resting = false;
                    continue;
                }
                batch = next => Some(batch?),
            };

            self.with_cells(topic, |cells| {
                cells.publish_unavailable(&groups, batch.is_none(), |partitions| {
                    // A recovery must not overtake the records that make it true.
                    self.queue(source.unavailable(partitions), !partitions.is_empty())
                });
            });

            if let Some(batch) = batch {
                let events = source.events(&batch.changes).await;
                self.publish(topic, &batch, events);

                // Prompt streams take their events now, and so do not count as behind.
                floe_env::yield_to_ready_tasks().await;
                self.shed_backlog();
                continue;
            }

            ticks += 1;
            if (is_resting || ticks.is_multiple_of(PRUNE_TICKS)) && !self.prune(topic, &mut groups)
            {
                return Ok(());
            }

            is_resting = self.with_cells(topic, |cells| {
                cells.regroup(&mut groups, |keys| start_watch(source, table, keys));
                !cells.has_ungrouped()
            });
            if is_resting {
                timer.reset_after(REST);
            }
        }
    }

    fn with_cells<R>(&self, topic: &T, action: impl FnOnce(&mut Cells) -> R) -> R {
        let mut topics = self.topics.lock();
        action(
            topics
                .get_mut(topic)
                .expect("only its own task removes a topic"),
        )
    }

    /// Returns false, and removes the topic, if no key is left.
    fn prune(&self, topic: &T, groups: &mut Vec<Group>) -> bool {
        let mut topics = self.topics.lock();
        if let Some(cells) = topics.get_mut(topic) {
            cells.prune(groups);
            if cells.key_count() > 0 {
                return true;
            }
        }

        topics.remove(topic);
        false
    }

    /// Returns false if the streams already know.
    fn publish_outage(&self, topic: &T, outage: Event) -> bool {
        self.with_cells(topic, |cells| {
            cells.publish_outage(self.queue(outage, true))
        })
    }

    fn publish(&self, topic: &T, batch: &Batch, events: Vec<Event>) {
        self.with_cells(topic, |cells| {
            for (change, event) in batch.changes.iter().zip(events) {
                let key = match change {
                    Change::Record(message) => message.key.as_deref().unwrap_or_default(),
                    Change::Deleted(key) => key,
                    _ => continue,
                };
                cells.publish(batch.group, key, &self.queue(event, false));
            }
        });
    }

    fn queue(&self, event: Event, is_urgent: bool) -> Arc<QueuedEvent> {
        Arc::new(QueuedEvent {
            _backlog: self.backlog_bytes.overdraw(event.as_bytes().len()),
            number: self.queued_events.fetch_add(1, Ordering::Relaxed),
            event,
            is_urgent,
        })
    }

    /// Frees a quarter of the limit once it is exceeded, so that the search is rare.
    fn shed_backlog(&self) {
        let backlog = &self.backlog_bytes;
        if backlog.used() <= backlog.limit() {
            return;
        }

        let topics = self.topics.lock();
        let mut behind: Vec<_> = topics
            .values()
            .flat_map(|cells| &cells.streams)
            .filter_map(|slot| slot.mailbox.upgrade())
            .filter_map(|mailbox| Some((mailbox.behind_since()?, mailbox)))
            .collect();
        behind.sort_unstable_by_key(|(since, _)| *since);

        let end = Refusal::busy("events that wait for slow clients").end_event();
        for (_, mailbox) in behind {
            if backlog.used() <= backlog.limit() / 4 * 3 {
                break;
            }
            mailbox.end(&end);
        }
    }
}

fn start_watch(source: &dyn Source, table: &Table, keys: &[Bytes]) -> Watch {
    let mut interval = INTERVAL;
    if source.slows_large_groups() {
        interval = interval.max(INTERVAL_PER_KEY * keys.len() as u32);
    }

    // Resuming from no position also reports the keys that are absent.
    source
        .watch(table)
        .keys(keys)
        .resume(WatchCursor::default())
        .interval(interval)
        .start()
}

/// Returns the changes of one group, which is then polled last.
fn poll_groups(groups: &mut [Group], context: &mut Context<'_>) -> Poll<Result<Batch, Error>> {
    for index in 0..groups.len() {
        let changes = ready_changes(&mut groups[index].watch, context, |_| {})?;
        if !changes.is_empty() {
            let group = groups[index].number;
            groups.rotate_left(index + 1);
            return Poll::Ready(Ok(Batch { group, changes }));
        }
    }

    Poll::Pending
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn the_stream_that_is_furthest_behind_is_ended_and_closed_streams_are_forgotten() {
        let watches = SharedWatches::new(10, 3000);
        let subscribe = |topic| {
            watches
                .subscribe(vec![TopicKey {
                    topic,
                    key: Bytes::new(),
                }])
                .unwrap()
                .updates
        };
        let mut streams = [0, 1, 2].map(subscribe);

        // The second event of stream 1 replaces its first.
        for topic in [1, 0, 2, 1] {
            let queued = watches.queue(Event::new("record", &"x".repeat(1000)), false);
            watches.with_cells(&topic, |cells| cells.streams[0].put(&queued));
        }
        watches.shed_backlog();

        let is_ended = |stream: &mut Updates| {
            matches!(stream.next().now_or_never().unwrap(), Some(Update::End(_)))
        };
        assert_eq!(streams.each_mut().map(is_ended), [false, true, false]);
        assert_eq!(watches.backlog_bytes.used(), 0);

        drop(streams);
        assert!((0..3).all(|topic| !watches.prune(&topic, &mut Vec::new())));
        assert!(watches.topics.lock().is_empty());
    }
}
