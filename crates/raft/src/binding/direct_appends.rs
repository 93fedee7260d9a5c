//! Lets a partition's follower store its leader's records without waking openraft for each append.
//!
//! While a follower keeps up with one leader, openraft has nothing to decide: each append has the vote that openraft
//! has already accepted, and continues the log. Such a *direct append* goes straight to the journal and is
//! acknowledged when it is durable. Openraft later receives a *report*, which is one append with placeholders for many
//! entries, and applies those that are committed.
//!
//! Invariants:
//! - An append is direct only if openraft has durably accepted its vote, and has received no message since then that
//!   could change the vote or the log in any other way.
//! - Every other message that openraft receives is preceded by a report of all direct appends. Openraft therefore
//!   knows the whole log whenever it votes, campaigns or resolves a conflict.
//! - As a second line of defense, the log store refuses to save a vote while entries are unreported.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use floe_journal::{OnDurable, RaftGroupLog};
use floe_model::{LogId, LogIndex};
use floe_record::{Entry, EntryKind};
use openraft::raft::AppendEntriesRequest;
use parking_lot::{Mutex, MutexGuard};

use super::type_config::{LogEntry, RaftVote, Types, to_raft};

/// Committed entries are reported with the first append that arrives this long after the previous report. No timer is
/// needed, because a leader without new entries sends its commit index in an append that is not direct.
const REPORT_AFTER: Duration = Duration::from_secs(1);
/// Committed entries are reported when there are this many, which bounds the work that an election waits for.
const REPORT_ENTRIES: u64 = 64;

/// An append that tells openraft about entries that are already in the journal.
pub(crate) type Report = AppendEntriesRequest<Types>;

/// The state of one replica's direct appends.
#[derive(Default)]
pub(crate) struct DirectAppends(Mutex<DirectState>);

#[derive(Default)]
pub(crate) struct DirectState {
    /// The vote of the newest append that was queued in openraft, unless another message has followed.
    vote: Option<RaftVote>,
    /// Whether openraft has accepted `vote`.
    is_accepted: bool,
    /// Changes whenever an answer of openraft that is still on its way may no longer hold.
    generation: u64,
    /// The number of [`Pause`] guards.
    pauses: u32,
    /// Whether openraft is appending to the journal.
    is_storing: bool,
    unreported: Option<Unreported>,
    reported_at: Duration,
    /// Whether the second line of defense has refused a change.
    was_bypassed: bool,
}

/// Entries of one term that are in the journal, but not in openraft's view of the log.
#[derive(Clone, Copy)]
struct Unreported {
    vote: RaftVote,
    prev: LogId,
    last: LogId,
    commit: Option<LogId>,
}

impl Unreported {
    fn report(&self, upto: LogIndex) -> Report {
        let term = self.last.term;
        let indexes = (self.prev.index.0 + 1..=upto.0).map(LogIndex);
        let entries = indexes.map(|index| LogEntry::unread(LogId { term, index }));
        Report {
            vote: self.vote,
            prev_log_id: Some(to_raft(self.prev)),
            leader_commit: self.commit.map(to_raft),
            entries: entries.collect(),
        }
    }
}

/// The position of an append in its leader's log.
#[derive(Clone, Copy)]
pub(crate) struct AppendHeader {
    pub(crate) vote: RaftVote,
    pub(crate) prev: Option<LogId>,
    pub(crate) commit: Option<LogId>,
}

impl DirectAppends {
    /// Locks the state. A caller that queues an append in openraft holds the lock until the append is queued.
    pub(crate) fn lock(&self) -> MutexGuard<'_, DirectState> {
        self.0.lock()
    }

    /// Stops direct appends until the guard is dropped and openraft has accepted another append. The caller must
    /// send the returned report before its own message.
    pub(crate) fn pause(self: &Arc<Self>) -> (Pause, Option<Report>) {
        let mut state = self.lock();
        state.pauses += 1;
        state.forget_vote();
        (Pause(Some(Arc::clone(self))), state.full_report())
    }

    /// Removes from `entries`, which openraft wants to store, those that the journal already has. No append is direct
    /// until the returned guard is dropped.
    ///
    /// # Errors
    /// The journal has a different entry at one of the indexes.
    pub(crate) fn begin_storing(&self, entries: &mut Vec<LogEntry>) -> io::Result<Storing<'_>> {
        let mut state = self.lock();
        if let Some(unreported) = &mut state.unreported {
            let count = entries.partition_point(|entry| entry.id().index <= unreported.last.index);
            for id in entries.drain(..count).map(|entry| entry.id()) {
                if id.term != unreported.last.term {
                    state.was_bypassed = true;
                    return Err(io::Error::other("an entry conflicts with a direct append"));
                }
                unreported.prev = id;
            }
            state.unreported.take_if(|rest| rest.prev == rest.last);
        }
        state.is_storing = true;
        Ok(Storing(self))
    }

    /// Stops direct appends, because openraft is about to save a new vote.
    ///
    /// # Errors
    /// Openraft chose the vote without knowing the whole log.
    pub(crate) fn before_vote(&self) -> io::Result<()> {
        let mut state = self.lock();
        if state.unreported.is_some() {
            state.was_bypassed = true;
            return Err(io::Error::other("a vote ignores unreported entries"));
        }
        state.is_accepted = false;
        Ok(())
    }

    /// Whether openraft has tried to change the log or the vote without a report.
    pub(crate) fn was_bypassed(&self) -> bool {
        self.lock().was_bypassed
    }
}

impl DirectState {
    /// Whether an append may go straight to the journal.
    pub(crate) fn allows<'a>(
        &self,
        log: &RaftGroupLog,
        header: &AppendHeader,
        mut entries: impl ExactSizeIterator<Item = &'a Entry>,
    ) -> bool {
        let is_following = self.is_accepted && self.vote == Some(header.vote);
        let Some(prev) = header.prev.filter(|_| is_following && !self.is_storing) else {
            return false;
        };
        let (count, mut size_bytes) = (entries.len() as u64, 0);
        // If the leader has committed all of the entries, no later append is certain to follow and cause a report.
        let is_committed = |commit: LogId| commit.index.0 >= prev.index.0 + count;
        count > 0
            && prev.term.0 == header.vote.leader_id.term
            && !header.commit.is_some_and(is_committed)
            && entries.all(|entry| {
                size_bytes += entry.encoded_len() as u64;
                entry.kind() == EntryKind::Data && entry.term == prev.term
            })
            && log.accepts_after(prev, size_bytes)
    }

    /// Appends entries that [`allows`](Self::allows) has accepted. `done` is dropped if the journal refuses them.
    /// Returns a report if one is due.
    pub(crate) fn append(
        &mut self,
        log: &RaftGroupLog,
        header: &AppendHeader,
        entries: Vec<Entry>,
        done: OnDurable,
        now: Duration,
    ) -> Option<Report> {
        let prev = header.prev?;
        let last = entries.last()?.log_id();
        log.append(entries, done).ok()?;
        let unreported = self.unreported.insert(Unreported {
            vote: header.vote,
            prev: self.unreported.map_or(prev, |earlier| earlier.prev),
            last,
            commit: header.commit,
        });

        let committed = header.commit?.index.0;
        let is_due = now >= self.reported_at + REPORT_AFTER
            || committed >= unreported.prev.index.0 + REPORT_ENTRIES
            || log.needs_applying();
        if !is_due {
            return None;
        }

        // Reporting an entry that is not durable yet would cost an additional journal write.
        let upto = LogIndex(committed).min(log.durable_log_id()?.index);
        self.reported_at = now;
        Some(unreported.report(upto))
    }

    /// Records that an append with `vote` is about to be queued in openraft, after the returned report. If openraft
    /// accepts the append, the caller passes the returned number to [`accept`](Self::accept).
    pub(crate) fn begin_queued(&mut self, vote: RaftVote) -> (u64, Option<Report>) {
        if self.vote != Some(vote) {
            self.forget_vote();
            self.vote = Some(vote);
        }
        (self.generation, self.full_report())
    }

    /// Allows direct appends, unless another vote or message has reached openraft since `generation`.
    pub(crate) fn accept(&mut self, generation: u64) {
        self.is_accepted |= self.generation == generation && self.pauses == 0;
    }

    fn forget_vote(&mut self) {
        self.vote = None;
        self.is_accepted = false;
        self.generation += 1;
    }

    fn full_report(&self) -> Option<Report> {
        let unreported = self.unreported.as_ref()?;
        Some(unreported.report(unreported.last.index))
    }
}

/// Prevents direct appends while a message is on its way to openraft.
pub(crate) struct Pause(Option<Arc<DirectAppends>>);

impl Pause {
    /// Prevents direct appends for as long as the replica is open.
    pub(crate) fn keep(mut self) {
        self.0 = None;
    }

    /// Runs `call`, and ends the pause only if `call` completes. This is for a message that later appends can overtake
    /// inside openraft.
    pub(crate) async fn until<T>(mut self, call: impl Future<Output = T>) -> T {
        let direct = self.0.take();
        let answer = call.await;
        self.0 = direct;
        answer
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        if let Some(direct) = &self.0 {
            let mut state = direct.lock();
            state.pauses -= 1;
            state.forget_vote();
        }
    }
}

/// Prevents direct appends while openraft appends to the journal.
pub(crate) struct Storing<'a>(&'a DirectAppends);

impl Drop for Storing<'_> {
    fn drop(&mut self) {
        self.0.lock().is_storing = false;
    }
}

#[cfg(test)]
mod tests;
