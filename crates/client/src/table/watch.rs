//! [`Watch`]: a stream of the current records of some keys, and then of their changes.
//!
//! A watch repeatedly asks each partition's leader what has changed since its position. No node keeps a queue for it.
//!
//! Invariants:
//! - A watch holds at most one page per partition, and asks for the next page only after the application has taken
//!   the changes of the previous one.
//! - Requests run in their own tasks, so a watch that is not polled does not block the shared connections.
//! - The public cursor never passes a change that has not been compared with every partition.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use floe_model::PartitionIndex;
use floe_rpc::{KeySelection, Latest, LatestPage, Payload};
use futures::stream::{FuturesUnordered, Stream, StreamExt as _};
use tokio::time::Sleep;
use tokio_util::task::AbortOnDropHandle;

use super::confirmations::Confirmations;
use super::locate::PlacedKey;
use super::resolver::{NO_PARTITION, Resolver, Winners, find_reachable_winners};
use super::tracker::{Question, Step, Tracker};
use super::unchecked::Unchecked;
use super::{Table, WatchCursor, check_key_count, copied};
use crate::client::warn_limited;
use crate::error::Cause;
use crate::{Error, Message};

/// How long a leader holds a request if nothing changes. It also bounds how long a frozen leader goes unnoticed.
const WAIT_MS: u32 = 5_000;
/// The pages of all partitions share this much memory, but each page may have [`PAGE_BYTES_MIN`].
const PAGES_BYTES_MAX: u32 = 8 << 20;
const PAGE_BYTES_MIN: u32 = 16 << 10;
/// The pause after a failed request, which has not paused by itself if the table's timeout is short.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What a [`Watch`] reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// The key has this record now.
    Record(Message),
    /// The key has no value now.
    Deleted(Bytes),
    /// Deletions may have been missed. Discard all keys: the current record of each key follows. Only a watch of a
    /// prefix reports this.
    Restart,
}

/// Selects what a [`Watch`] reports. Returned by [`Table::watch`].
#[derive(Debug)]
#[must_use = "call start() to watch the keys"]
pub struct WatchBuilder {
    table: Table,
    selection: KeySelection,
    resumed: Option<WatchCursor>,
    interval: Duration,
    pages_bytes_max: u32,
    confirmation_interval: Option<Duration>,
}

impl WatchBuilder {
    pub(super) fn new(table: Table) -> Self {
        Self {
            table,
            selection: KeySelection::Prefix(Payload::default()),
            resumed: None,
            interval: Duration::ZERO,
            pages_bytes_max: PAGES_BYTES_MAX,
            confirmation_interval: None,
        }
    }

    /// Watches these keys, at most [`Table::KEYS_MAX`], instead of all keys or a prefix.
    pub fn keys<K: AsRef<[u8]>>(mut self, keys: impl IntoIterator<Item = K>) -> Self {
        self.selection = KeySelection::Keys(copied(keys).into_iter().map(Payload).collect());
        self
    }

    /// Watches the keys that start with `prefix`, instead of all keys or named keys.
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.selection = KeySelection::Prefix(prefix.as_ref().to_vec().into());
        self
    }

    /// Reports only what has changed since an earlier watch of the same keys had this [`cursor`](Watch::cursor).
    /// Some changes may be reported again, and each named key that does not exist is reported as deleted.
    pub fn resume(mut self, cursor: WatchCursor) -> Self {
        self.resumed = Some(cursor);
        self
    }

    /// Waits this long after each response that had changes, so that a key is reported at most once per interval.
    pub fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Sets the memory for the pages of all partitions, for a server that runs many watches.
    #[doc(hidden)]
    pub fn pages_bytes_max(mut self, bytes_max: u32) -> Self {
        self.pages_bytes_max = bytes_max;
        self
    }

    /// Also reads the changes linearizably at this interval, which finds those behind an open transaction. A partition
    /// counts as unavailable while that read is more than an interval late.
    #[doc(hidden)]
    pub fn confirm_every(mut self, interval: Duration) -> Self {
        self.confirmation_interval = Some(interval);
        self
    }

    /// Returns the stream of changes. The watch begins when the stream is first polled.
    pub fn start(self) -> Watch {
        let table = self.table;
        let failure = match &self.selection {
            KeySelection::Keys(keys) => check_key_count(keys.len()).err(),
            KeySelection::Prefix(_) => None,
        };
        let count = table.partition_count;
        let mut tracker = Tracker::new(self.selection, count, table.has_default_partitioner);
        let mut cursor = WatchCursor {
            topic_id: Some(table.topic_id),
            ..WatchCursor::default()
        };
        if let Some(resumed) = self.resumed {
            if resumed.topic_id == cursor.topic_id {
                cursor = resumed;
            }
            tracker.resume(&cursor.offsets);
        }

        let now = table.client.core.env.clock.now();
        let confirmations = self
            .confirmation_interval
            .map(|interval| Confirmations::new(interval, count, now));

        Watch {
            confirmations,
            due: (0..count).map(|one| (one, Duration::ZERO)).collect(),
            resolver: Resolver::default(),
            lookup: None,
            unchecked: Unchecked::default(),
            failing: BTreeSet::new(),
            checked_cursor: None,
            start_timer: None,
            unconfirmed: (0..count).collect(),
            resolved: VecDeque::new(),
            requests: FuturesUnordered::new(),
            interval: self.interval,
            pages_bytes_max: self.pages_bytes_max,
            is_ended: failure.is_some(),
            failure,
            table,
            tracker,
            histories: cursor.histories.clone(),
            cursor,
        }
    }
}

type Response = (u32, Result<(LatestPage, u32), Error>);
/// The winners of a lookup, and the partitions that it has lacked.
type LookupOutcome = Result<(Winners, BTreeSet<u32>), Error>;

/// The current record of each watched key, followed by changes as they are committed.
///
/// A key's offsets in one partition never decrease, and its newest record arrives in the end. Records in between are
/// skipped if the key changes faster than the application reads. Different keys have no order. A record that retention
/// removes is not reported as deleted.
///
/// The watch follows leader changes. If a partition stays unavailable for the table's timeout, the stream yields an
/// error for which [`Error::is_retriable`] is true, and continues. Any other error ends the stream.
///
/// The changes of the other partitions continue after about 3 seconds. If the unavailable partition has a newer record
/// of one of their keys, that record follows when the partition returns. The cursor does not advance until then,
/// and [`unavailable_partitions`](Self::unavailable_partitions) names the partition.
#[must_use = "streams do nothing unless polled"]
pub struct Watch {
    table: Table,
    tracker: Tracker,
    resolver: Resolver,
    /// The lookup of the tracker's steps in the other partitions. No response is accepted while it runs.
    lookup: Option<AbortOnDropHandle<LookupOutcome>>,
    unchecked: Unchecked,
    /// The partitions whose last request has failed.
    failing: BTreeSet<u32>,
    /// The cursor before the first unchecked key, while there is one.
    checked_cursor: Option<WatchCursor>,
    /// Limits how long a lookup waits for the first response of every partition.
    start_timer: Option<Pin<Box<Sleep>>>,
    /// The partitions that have not responded yet. A deposed leader could lack records reported after a resumed cursor.
    unconfirmed: BTreeSet<u32>,
    confirmations: Option<Confirmations>,
    /// The steps that can be reported.
    resolved: VecDeque<Step>,
    cursor: WatchCursor,
    /// The history of each partition to which the tracker's offsets belong, unless it is 0.
    histories: BTreeMap<u32, u32>,
    interval: Duration,
    pages_bytes_max: u32,
    /// The partitions that have no request in progress, each with the delay before its next request.
    due: Vec<(u32, Duration)>,
    requests: FuturesUnordered<AbortOnDropHandle<Response>>,
    /// The error that the stream yields next.
    failure: Option<Error>,
    is_ended: bool,
}

impl Watch {
    /// Waits for the next change. Returns `None` after an error that is not retriable. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<Change, Error>> {
        std::future::poll_fn(|context| self.poll_change(context)).await
    }

    /// The position after the changes that were returned so far, for [`WatchBuilder::resume`].
    #[must_use]
    pub fn cursor(&self) -> &WatchCursor {
        self.checked_cursor.as_ref().unwrap_or(&self.cursor)
    }

    /// The partitions that may have newer records than those reported, because they are or were unavailable. A partition
    /// is named until it has responded and the watch has corrected the keys that it reported meanwhile.
    #[must_use]
    pub fn unavailable_partitions(&self) -> Vec<PartitionIndex> {
        let mut partitions = &self.failing | &self.unchecked.uncompared;
        if let Some(confirmations) = &self.confirmations {
            partitions.extend(confirmations.overdue(self.table.client.core.env.clock.now()));
        }
        partitions.into_iter().map(PartitionIndex).collect()
    }

    /// Whether a watch with [`WatchBuilder::confirm_every`] has yet to report the current state of a partition.
    #[doc(hidden)]
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        let confirmations = self.confirmations.as_ref();
        confirmations.is_some_and(|confirmations| !confirmations.has_all())
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Change, Error>>> {
        ready!(self.table.client.poll_proceed(context));

        loop {
            if self.failure.is_some() || self.is_ended {
                return Poll::Ready(self.failure.take().map(Err));
            }
            if let Some(change) = self.take_change() {
                return Poll::Ready(Some(Ok(change)));
            }
            if let Some(lookup) = &mut self.lookup {
                let outcome = ready!(Pin::new(lookup).poll(context));
                self.lookup = None;
                match outcome.unwrap_or_else(|_| Err(Cause::Closed.into())) {
                    Ok((winners, missing)) => {
                        self.note_missing(missing);
                        self.release(winners);
                    }
                    Err(error) if error.is_retriable() => self.failure = Some(error),
                    Err(error) => self.end(error),
                }
                continue;
            }
            self.recheck();
            let has_steps = !self.tracker.steps.is_empty();
            if has_steps && self.doubtful_keys().next().is_none() {
                self.release(Winners::new());
                continue;
            }
            for (partition, delay) in std::mem::take(&mut self.due) {
                match has_steps && self.tracker.is_following(partition) {
                    true => self.due.push((partition, delay)),
                    false => self.ask(partition, delay),
                }
            }
            let response = self.requests.poll_next_unpin(context);
            // All responses that have arrived share one lookup.
            if has_steps && !matches!(response, Poll::Ready(Some(_))) && self.may_look_up(context) {
                // The watch's own request notices when a missing partition returns, so no lookup waits for it again.
                let (keys, missing) = (
                    self.doubtful_keys().collect(),
                    self.unchecked.missing.clone(),
                );
                let lookup = find_reachable_winners(self.table.clone(), keys, missing);
                let task = self.table.client.core.env.spawn.task(lookup);
                self.lookup = Some(AbortOnDropHandle::new(task));
                continue;
            }
            match ready!(response) {
                Some(Ok((partition, Ok((page, history))))) => self.accept(partition, page, history),
                Some(Ok((partition, Err(error)))) if error.is_retriable() => {
                    self.failing.insert(partition);
                    self.due.push((partition, RETRY_PAUSE));
                    self.failure = Some(error);
                }
                Some(Ok((_, Err(error)))) => self.end(error),
                // The runtime is shutting down.
                Some(Err(_)) | None => self.end(Cause::Closed.into()),
            }
        }
    }

    fn unfollowed(&self) -> impl Iterator<Item = u32> {
        (0..self.table.partition_count).filter(|&one| !self.tracker.is_following(one))
    }

    /// Whether every partition has responded, or the wait for that is over.
    fn may_look_up(&mut self, context: &mut Context<'_>) -> bool {
        if self.unfollowed().next().is_none() {
            self.start_timer = None;
            return true;
        }
        let start = || Box::pin(tokio::time::sleep(self.table.outage_after()));
        let timer = self.start_timer.get_or_insert_with(start);
        timer.as_mut().poll(context).is_ready()
    }

    /// Remembers the keys of a lookup if it has lacked partitions, or the watch does not follow all of them yet.
    fn note_missing(&mut self, mut partitions: BTreeSet<u32>) {
        partitions.extend(self.unfollowed());
        if partitions.is_empty() {
            return;
        }
        if !partitions.is_subset(&self.unchecked.missing) {
            let topic = &self.table.topic;
            warn_limited!(self.table.client, "a watch continues without unavailable partitions", %topic, ?partitions);
        }
        self.checked_cursor
            .get_or_insert_with(|| self.cursor.clone());
        self.unchecked.uncompared.extend(&partitions);
        self.unchecked.missing.extend(partitions);
        let keys = self.doubtful_keys().collect();
        self.unchecked.extend(keys);
    }

    /// Queues unchecked keys for another lookup once the missing partitions have responded.
    fn recheck(&mut self) {
        if !self.tracker.steps.is_empty() || !self.unchecked.missing.is_empty() {
            return;
        }
        if self.unchecked.is_empty() {
            self.unchecked.uncompared.clear();
            self.checked_cursor = None;
        } else if self.unchecked.has_overflowed {
            self.tracker.restart();
            self.start_again();
        } else {
            let page = self.unchecked.take_page();
            self.tracker
                .steps
                .extend(page.map(|(partition, key)| Step::Recheck(partition, key)));
        }
    }

    /// The keys of the tracker's steps that may have a record in another partition.
    fn doubtful_keys(&self) -> impl Iterator<Item = PlacedKey> {
        let is_unique = self.tracker.unique_keys();
        let changes = self.tracker.steps.iter().filter_map(Step::change);
        let doubtful = changes.filter(move |(_, key)| {
            self.table.searches_partitions()
                && (!is_unique(key) || self.resolver.is_duplicated(key))
        });
        // An earlier lookup may have reported a later record than the step has, so a duplicated key is always read again.
        doubtful.map(|(partition, key)| match self.resolver.is_duplicated(key) {
            true => (NO_PARTITION, key.clone()),
            false => (partition, key.clone()),
        })
    }

    fn release(&mut self, winners: Winners) {
        self.resolver.winners = winners;
        self.resolved.append(&mut self.tracker.steps);
    }

    /// Takes the next change, and moves the cursor as far as that change allows.
    fn take_change(&mut self) -> Option<Change> {
        let mut change = None;
        loop {
            let steps = &mut self.resolved;
            if change.is_some() && !matches!(steps.front(), Some(Step::Advance(..))) {
                return change;
            }
            match steps.pop_front()? {
                Step::Record(partition, record) => {
                    let is_initial = !self.cursor.offsets.contains_key(&partition);
                    let key = record.key.0.clone();
                    let found = Change::Record(self.table.message(partition, record));
                    change = self.resolver.resolve(key, found, is_initial);
                }
                Step::Recheck(_, key) if !self.resolver.winners.contains_key(&key) => {}
                Step::Deleted(_, key) | Step::Recheck(_, key) => {
                    change = self
                        .resolver
                        .resolve(key.clone(), Change::Deleted(key), false);
                }
                Step::Restart => {
                    if let Some(confirmations) = &mut self.confirmations {
                        confirmations.restart(self.table.client.core.env.clock.now());
                    }
                    self.checked_cursor = None;
                    self.cursor.offsets.clear();
                    self.cursor.histories.clear();
                    change = Some(Change::Restart);
                }
                Step::Advance(partition, offset) => {
                    if let Some(confirmations) = &mut self.confirmations {
                        confirmations.finish_pass(partition);
                    }
                    self.cursor.offsets.insert(partition, offset);
                    match self.history(partition) {
                        0 => self.cursor.histories.remove(&partition),
                        history => self.cursor.histories.insert(partition, history),
                    };
                }
            }
        }
    }

    fn history(&self, partition: u32) -> u32 {
        self.histories.get(&partition).copied().unwrap_or(0)
    }

    fn request_for(&mut self, partition: u32, question: Question) -> Latest {
        // The current state is read linearizably. Changes are committed records in any case.
        let mut is_linearizable = question.from.is_none();
        let mut wait_ms = WAIT_MS;

        if let Some(confirmations) = &mut self.confirmations {
            let now = self.table.client.core.env.clock.now();
            if let Some(wait) = confirmations.plan(partition, &question, now) {
                wait_ms = wait.as_millis().clamp(1, WAIT_MS.into()) as u32;
            } else {
                is_linearizable = true;
                // A wait tells the leader that this is no list, for which an incomplete page of a prefix would do.
                wait_ms = matches!(question.selection, KeySelection::Prefix(_)).into();
            }
        }

        Latest {
            from: question.from,
            after: question.after,
            is_linearizable,
            wait_ms_max: question.from.map_or(0, |_| wait_ms),
            bytes_max: (self.pages_bytes_max / self.table.partition_count).max(PAGE_BYTES_MIN),
            ..self.table.request(partition, question.selection)
        }
    }

    fn ask(&mut self, partition: u32, delay: Duration) {
        let Some(question) = self.tracker.question(partition) else {
            if let Some(confirmations) = &mut self.confirmations {
                confirmations.exclude(partition);
            }
            return;
        };
        let (table, history) = (self.table.clone(), self.history(partition));
        let request = self.request_for(partition, question);
        let is_resumed = request.from.is_some() && self.unconfirmed.contains(&partition);
        let task = self.table.client.core.env.spawn.task(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            if is_resumed {
                let confirmation = Latest {
                    is_linearizable: true,
                    ..table.request(partition, KeySelection::Keys(Vec::new()))
                };
                if let Err(error) = table.ask(&confirmation).await {
                    return (partition, Err(error));
                }
            }
            (
                partition,
                table.ask_in_history(&request, Some(history)).await,
            )
        });
        self.requests.push(AbortOnDropHandle::new(task));
    }

    fn accept(&mut self, partition: u32, page: LatestPage, history: u32) {
        self.unchecked.missing.remove(&partition);
        self.failing.remove(&partition);
        self.unconfirmed.remove(&partition);
        let ends_changes = page.resume_after.is_none() && !page.records.is_empty();
        let delay = if ends_changes {
            self.interval
        } else {
            Duration::ZERO
        };
        let starts_again = match history == self.history(partition) {
            true => self.tracker.accept(partition, page),
            false => {
                self.histories.insert(partition, history);
                self.resolver = Resolver::default();
                self.tracker.forget(partition)
            }
        };
        if starts_again {
            self.start_again();
        } else {
            self.due.push((partition, delay));
        }
    }

    fn start_again(&mut self) {
        (self.unchecked, self.start_timer) = (Unchecked::default(), None);
        self.resolver = Resolver::default();
        self.requests.clear();
        let all = 0..self.table.partition_count;
        self.due = all.map(|one| (one, self.interval)).collect();
    }

    fn end(&mut self, error: Error) {
        self.requests.clear();
        (self.failure, self.is_ended) = (Some(error), true);
    }
}

impl Stream for Watch {
    type Item = Result<Change, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_change(context)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch")
            .field("topic", &self.table.topic)
            .field("cursor", &self.cursor)
            .finish_non_exhaustive()
    }
}
