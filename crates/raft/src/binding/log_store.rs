//! Implements openraft's log storage on one group's log in the journal.
//!
//! Invariants:
//! - Appends complete in order, and only after they have been synced.
//! - A vote is durable before it is answered.
//! - Entries are purged only if a state file covers them. Otherwise the journal refuses the purge,
//!   and the replica stops with an error instead of losing data.
//! - A read starts exactly at the requested index, or fails.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use floe_journal::{AppendError, RaftGroupLog, ReadError, StoreError};
use floe_model::{LogId, LogIndex, Offset, Term};
use floe_record::Entry;
use futures::Stream;
use futures::stream;
use openraft::entry::RaftEntry as _;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::direct_appends::DirectAppends;
use super::direct_commits::DirectCommits;
use super::layout;
use super::type_config::{
    LogEntry, RaftLogId, RaftMembership, RaftVote, ReplicaLocation, Types, from_raft, invalid_data,
    to_raft,
};
use crate::{LocallyDurableEntry, RaftGroupSpec};

/// The maximum bytes of entries that one read loads into memory. Openraft asks for a number of entries, which says
/// nothing about their size.
const READ_BYTES_MAX: usize = 4 << 20;
/// The delay before an append is retried when the store is full. Returning an error instead would
/// stop the replica.
const FULL_RETRY: Duration = Duration::from_millis(10);

/// The log of one replica.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: RaftGroupLog,
    /// The disk error that occurred while reading entries for a follower, if any.
    unreadable: Arc<OnceLock<ReadError>>,
    direct: Arc<DirectAppends>,
    commits: Arc<DirectCommits>,
}

impl LogStore {
    pub(crate) fn new(log: RaftGroupLog) -> Self {
        Self {
            log,
            unreadable: Arc::default(),
            direct: Arc::default(),
            commits: Arc::default(),
        }
    }

    pub(crate) fn direct_appends(&self) -> Arc<DirectAppends> {
        Arc::clone(&self.direct)
    }

    pub(crate) fn direct_commits(&self) -> &Arc<DirectCommits> {
        &self.commits
    }

    /// The entries after `prev` up to `last`, if they are all in memory and fit into one append.
    pub(crate) fn cached(&self, prev: Option<LogId>, last: LogId) -> Option<Vec<Entry>> {
        let start = prev.map_or(LogIndex(0), |prev| prev.index.next());
        let range = start..last.index.next();
        let entries = self.log.entries_in_memory(range, READ_BYTES_MAX);
        (entries.last()?.log_id() == last).then_some(entries)
    }

    pub(crate) fn log(&self) -> &RaftGroupLog {
        &self.log
    }

    /// Reads the entries that a follower needs, starting exactly at `range.start`.
    ///
    /// If the read hits a disk error, the next call of `limited_get_log_entries` stops this replica, so that a replica
    /// with a healthy disk becomes leader. Entries that are being healed only fail this read, which is retried.
    ///
    /// # Errors
    /// See [`RaftGroupLog::read_entries`].
    pub(crate) async fn read_unread(
        self,
        range: Range<LogIndex>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        let read = self.log.read_entries(range, bytes_max).await;
        if let Err(error @ (ReadError::Damaged(_) | ReadError::Io { .. })) = &read {
            // The first reason stays.
            drop(self.unreadable.set(error.clone()));
        }
        read
    }

    /// Writes the Raft group's initial membership as the first entry of an empty log, and waits until the
    /// entry is durable.
    ///
    /// Each of the initial replicas writes an identical entry before it starts. Each replica therefore knows all
    /// members, and any majority can elect a leader.
    pub(crate) async fn found(&self, spec: &RaftGroupSpec) -> io::Result<()> {
        if self.last_log_id().is_some() {
            return Ok(());
        }

        // The vote precedes the entry, so that a crash cannot leave a founder below the base term.
        if spec.base_term > Term(0) && self.log.vote().is_none() {
            let vote = RaftVote::new(spec.base_term.0, spec.replica_id.0);
            self.clone().save_vote(&vote).await?;
        }

        let locations = spec.founders.iter().map(|founder| {
            let location = ReplicaLocation {
                node_id: founder.node_id,
                node_uuid: founder.node_uuid,
            };
            (founder.replica_id.0, location)
        });
        let locations: BTreeMap<u64, ReplicaLocation> = locations.collect();
        let voters = locations.keys().copied().collect();
        let membership = RaftMembership::new(vec![voters], locations).map_err(invalid_data)?;

        let first = LogId {
            term: Term(0),
            index: LogIndex(0),
        };
        let entry = LogEntry::new(to_raft(first), EntryPayload::Membership(membership));

        let (done, founded) = oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        self.append_all(vec![entry.into_entry()?], done).await?;
        let founded = founded.await.map_err(io::Error::other)?;
        founded.map_err(io::Error::other)
    }

    fn last_log_id(&self) -> Option<RaftLogId> {
        let last = self.log.last_log_id().or_else(|| self.log.log_start());
        last.map(to_raft)
    }

    fn first_index(&self) -> u64 {
        self.log.log_start().map_or(0, |id| id.index.0 + 1)
    }

    fn next_index(&self) -> u64 {
        let last = self.log.last_log_id();
        last.map_or_else(|| self.first_index(), |id| id.index.0 + 1)
    }

    /// Reads consecutive entries from `start`, up to `end` or the read size limit.
    async fn read(&self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        let range = LogIndex(start)..LogIndex(end);
        let entries = self.log.read_entries(range, READ_BYTES_MAX).await;
        convert(entries.map_err(invalid_data)?)
    }

    /// Like [`read`](Self::read), but returns placeholders for entries that are already applied.
    async fn read_unapplied(&self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        let Some(LogId { term, index }) = self.commits.applied_from(LogIndex(start)) else {
            return self.read(start, end).await;
        };

        let indexes = (start..end.min(index.next().0)).map(LogIndex);
        let unread = indexes.map(|index| LogEntry::unread(LogId { term, index }));
        Ok(unread.collect())
    }

    /// Placeholders for the first and the last entry from `start` to `end`, or nothing if the log lacks one of them.
    fn unread_ends(&self, start: u64, end: u64) -> Vec<LogEntry> {
        let ends = BTreeSet::from([start, end - 1]).into_iter();
        let ids = ends.map(|index| self.log.log_id_at(LogIndex(index)));
        let unread: Option<_> = ids.map(|id| id.map(LogEntry::unread)).collect();
        unread.unwrap_or_default()
    }

    /// Appends entries, retrying while the store is full. `durable` receives the result of the
    /// sync.
    async fn append_all(&self, entries: Vec<Entry>, durable: OnDurable) -> io::Result<()> {
        // All attempts share the callback. The journal calls it only for the attempt that it
        // accepts.
        let durable = Arc::new(Mutex::new(Some(durable)));
        loop {
            let durable = durable.clone();
            let done = Box::new(move |result: Result<_, StoreError>| {
                let durable = durable.lock().take();
                if let Some(durable) = durable {
                    durable(result.map(|_| ()));
                }
            });
            match self.log.append(entries.clone(), done) {
                Err(AppendError::Full) => tokio::time::sleep(FULL_RETRY).await,
                result => return result.map_err(io::Error::other),
            }
        }
    }
}

/// A callback that receives the result of an append's sync.
type OnDurable = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// The callers that wait for an append to become durable.
struct AppendWaiters {
    callback: IOFlushed<Types>,
    /// The proposers that asked to be notified when their entries are on the local disk.
    local: Vec<(oneshot::Sender<LocallyDurableEntry>, LocallyDurableEntry)>,
}

impl AppendWaiters {
    fn complete(self, result: Result<(), StoreError>) {
        if result.is_ok() {
            for (waiting, durable) in self.local {
                // The send fails if the proposer has stopped waiting, which is harmless.
                drop(waiting.send(durable));
            }
        }
        self.callback.io_completed(result.map_err(io::Error::other));
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<LogEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        // Clamp the range to the entries that the log has. In contrast, the reads for replication and for applying
        // entries fail if an entry is missing.
        let start = self.start_of(&range).max(self.first_index());
        let end = self.end_of(&range);

        // At every start, openraft reads the first entry for its id alone, which would cost each partition a disk read.
        let is_first_alone = start == self.first_index() && end == start + 1;
        let applied = self.log.applied_floor();
        if is_first_alone && applied.is_some_and(|id| id.index.0 >= start) {
            return Ok(self.unread_ends(start, end));
        }

        let mut entries = Vec::new();
        let mut next = start;
        while next < end {
            let run = self.read(next, end).await?;
            next += run.len() as u64;
            entries.extend(run);
        }
        Ok(entries)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<LogEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = (self.start_of(&range), self.end_of(&range));
        let runs = stream::unfold((self.clone(), start), move |(store, next)| async move {
            if next >= end {
                return None;
            }
            match store.read_unapplied(next, end).await {
                Ok(run) => {
                    let next = next + run.len() as u64;
                    Some((run.into_iter().map(Ok).collect(), (store, next)))
                }
                Err(error) => Some((vec![Err(error)], (store, end))),
            }
        });
        Box::pin(futures::StreamExt::flat_map(runs, stream::iter))
    }

    /// Returns the entries to send to a follower. If the entries are no longer cached in memory, or were committed
    /// directly, returns only placeholders for the first and the last entry. The real entries are read later, and only
    /// if the follower needs them.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        if start >= end {
            return Ok(Vec::new());
        }
        if let Some(error) = self.unreadable.get() {
            return Err(invalid_data(error.clone()));
        }
        if let Some(applied) = self.commits.applied_from(LogIndex(start)) {
            return Ok(self.unread_ends(start, end.min(applied.index.next().0)));
        }
        if !self.log.is_in_memory(LogIndex(start)) {
            return Ok(self.unread_ends(start, end));
        }
        let range = LogIndex(start)..LogIndex(end);
        match self.log.read_entries(range, READ_BYTES_MAX).await {
            Ok(entries) => convert(entries),
            // The range was truncated by a new leader, or purged, after openraft chose it. An error
            // would stop this replica. An empty result makes openraft check its leadership and
            // choose a new range.
            Err(ReadError::Gap { .. } | ReadError::Purged { .. }) => Ok(Vec::new()),
            Err(error) => Err(invalid_data(error)),
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        let vote = self.log.vote();
        vote.map(|bytes| layout::decode_vote(&bytes).map_err(invalid_data))
            .transpose()
    }

    /// The last log id of each term in the range, from the journal's term index.
    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<RaftLogId>,
    ) -> io::Result<Vec<RaftLogId>> {
        let first = from_raft(range.start());
        let last = from_raft(range.end());
        let mut keys = Vec::new();
        let mut low = first;
        while low.term < last.term {
            // Binary-search between `low` and `last` for the last index whose term is `low.term`.
            let mut here = low;
            let mut beyond = last;
            while here.index.next() < beyond.index {
                let middle = LogIndex(here.index.0.midpoint(beyond.index.0));
                let id = self.log.log_id_at(middle).ok_or_else(|| missing(middle))?;
                if id.term == low.term {
                    here = id;
                } else {
                    beyond = id;
                }
            }

            keys.push(to_raft(here));
            low = beyond;
        }

        keys.push(to_raft(last));
        Ok(keys)
    }
}

impl LogStore {
    fn start_of(&self, range: &impl RangeBounds<u64>) -> u64 {
        match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => self.first_index(),
        }
    }

    /// The exclusive end of `range`, clamped to the end of the log, because openraft may ask for
    /// more.
    fn end_of(&self, range: &impl RangeBounds<u64>) -> u64 {
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        end.min(self.next_index())
    }
}

fn convert(entries: Vec<Entry>) -> io::Result<Vec<LogEntry>> {
    let entries = entries.into_iter();
    entries
        .map(|entry| LogEntry::from_entry(entry).map_err(invalid_data))
        .collect()
}

fn missing(index: LogIndex) -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        format!("entry {index} is missing from the term index"),
    )
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(LogState {
            last_purged_log_id: self.log.log_start().map(to_raft),
            last_log_id: self.last_log_id(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        self.commits.check_reported()?;
        self.direct.before_vote()?;
        let (done, saved) = oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        let vote = layout::encode_vote(vote);
        self.log.save_vote(vote, done).map_err(io::Error::other)?;
        let saved = saved.await.map_err(io::Error::other)?;
        saved.map(|_| ()).map_err(io::Error::other)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut entries: Vec<_> = entries.into_iter().collect();
        let last = entries.last().map(LogEntry::id);
        self.commits.take_report(&mut entries)?;
        let _storing = self.direct.begin_storing(&mut entries)?;

        let mut next_offset = self.log.next_offset();
        let mut local = Vec::new();
        let entries = entries.into_iter().map(|mut entry| {
            let waiting = entry.take_local();
            let entry = entry.into_entry()?;
            let durable = LocallyDurableEntry {
                log_id: entry.log_id(),
                base_offset: next_offset,
                offset_count: entry.offset_count(),
            };
            next_offset = Offset(next_offset.0.saturating_add_unsigned(durable.offset_count));
            local.extend(waiting.map(|waiting| (waiting, durable)));
            Ok(entry)
        });
        let entries: Vec<_> = entries.collect::<io::Result<_>>()?;

        let waiting = AppendWaiters { callback, local };
        // Without entries, the append below only waits for the entries that openraft has just learned of.
        if entries.is_empty() && self.log.durable_log_id() >= last {
            waiting.complete(Ok(()));
            return Ok(());
        }

        let durable = Box::new(move |result| waiting.complete(result));
        self.append_all(entries, durable).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> io::Result<()> {
        self.commits.check_reported()?;
        let from = last_log_id.map_or(self.first_index(), |id| id.index() + 1);
        if from >= self.next_index() {
            return Ok(());
        }
        let truncated = self.log.truncate_from(LogIndex(from));
        truncated.map_err(io::Error::other)
    }

    async fn purge(&mut self, log_id: RaftLogId) -> io::Result<()> {
        let upto = from_raft(&log_id);
        if self.log.log_start().is_some_and(|start| start >= upto) {
            return Ok(());
        }
        let purged = self.log.purge(upto);
        if purged.is_err() && self.log.log_id_at(upto.index) == Some(upto) {
            // No saved snapshot covers the entries to purge yet, so skip the purge. The entries are all still present,
            // and keeping them is harmless.
            return Ok(());
        }
        purged.map_err(|error| {
            let group = self.log.id();
            tracing::error!(%group, ?upto, %error, "refused to purge entries that no snapshot covers");
            io::Error::other(error)
        })
    }
}
