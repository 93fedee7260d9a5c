//! Lets a partition's leader append, replicate and commit records without waking openraft (ADR 46).
//!
//! While a partition is written steadily, its leader has nothing to decide. It then makes a *run* of direct commits: it
//! appends each entry to the journal, sends it to the followers, and applies it once a majority of the replicas has synced it.
//! Any other event ends the run. Openraft then receives a *report*, which is one write with a placeholder for each of
//! the run's entries. It commits them again, and takes over those that were still uncommitted.
//!
//! Invariants:
//! - A run begins only if the [`Gate`] shows that openraft leads and is idle, and the membership is committed and uniform.
//! - A run commits an entry only when a majority of the voters has synced it in the run's term.
//! - The report precedes every message that can change openraft's vote, membership or log. Openraft therefore knows the
//!   whole log whenever it decides anything.
//! - As a second line of defense, the log store changes nothing while entries are unreported. The replica then stops,
//!   and reopens from its log.
//! - Each entry is applied once, by the run or by openraft.

mod audit;
mod gate;
mod positions;
mod report;
mod run;
mod task;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{LogId, LogIndex, Offset, Term};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use self::gate::Gate;
pub(crate) use self::gate::Ticket;
pub(crate) use self::positions::Positions;
use self::run::Run;
use super::responder::Proposer;
use super::type_config::{Command, LogEntry};
use crate::node::core::NodeCore;
use crate::replica::Replica;
use crate::{Proposal, ProposeError};

/// Larger entries are left to openraft. Its share of their cost is small, and it sends them again if a run ends early.
const ENTRY_BYTES_MAX: usize = 256 << 10;

/// The state of one replica's direct commits.
#[derive(Default)]
pub(crate) struct DirectCommits {
    state: Mutex<CommitState>,
    /// Wakes its waiters when openraft has stored a report, or the replica has stopped.
    reported: Notify,
}

#[derive(Default)]
pub(crate) struct CommitState {
    gate: Gate,
    run: Option<Box<Run>>,
    /// The entries of the newest run, which may have ended.
    span: Option<Box<Span>>,
    is_closed: bool,
    /// Whether the second line of defense has refused a change before the replica was closed.
    was_bypassed: bool,
}

/// The entries of one run. They all have the term of `prev`.
struct Span {
    /// The entry before the first one.
    prev: LogId,
    base_offset: Offset,
    last: LogId,
    /// The last entry that the run has taken in order to apply it.
    taken: LogId,
    /// The end of the log in openraft's view. It is `prev` until the report is stored, and then `last`.
    known: LogId,
    positions: Arc<Positions>,
}

impl DirectCommits {
    /// Locks the state. A caller that queues a write in openraft holds the lock until the write is queued.
    pub(crate) fn lock(&self) -> MutexGuard<'_, CommitState> {
        self.state.lock()
    }

    /// Ends the run, and waits until openraft knows its entries. No run begins until the guard is dropped.
    pub(crate) async fn pause(self: &Arc<Self>) -> CommitPause {
        let pause = {
            let mut state = self.lock();
            state.gate.begin_pause();
            state.end_run();
            CommitPause(Arc::clone(self))
        };

        self.until_reported().await;
        pause
    }

    /// Ends direct commits in all terms before `term`, and waits until openraft knows their entries. This is for a
    /// message that does not reach openraft through the queue of the report.
    pub(crate) async fn yield_to(&self, term: Term) {
        let has_yielded = self.lock().note_term(term);
        if has_yielded {
            self.until_reported().await;
        }
    }

    /// Ends direct commits for good, without a report. The entries stay in the log.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        let run = state.run.take();
        drop(state);

        drop(run);
        self.reported.notify_waiters();
    }

    /// Removes from `entries`, which openraft wants to store, the placeholders of a report.
    ///
    /// # Errors
    /// Entries are unreported, and `entries` does not begin with their report.
    pub(crate) fn take_report(&self, entries: &mut Vec<LogEntry>) -> io::Result<()> {
        let mut state = self.lock();
        let is_running = state.run.is_some();
        let Some(span) = state.span.as_mut().filter(|span| span.known < span.last) else {
            return state.check(!is_running);
        };

        let count = entries.partition_point(|entry| entry.id() <= span.last);
        let placeholders = &entries[..count];
        let is_whole = count as u64 == span.last.index.0 - span.prev.index.0;
        if is_running || !is_whole || !placeholders.iter().all(LogEntry::is_unread) {
            return state.check(false);
        }

        entries.drain(..count);
        span.known = span.last;
        drop(state);

        self.reported.notify_waiters();
        Ok(())
    }

    /// Checks that openraft may save a vote or truncate the log.
    ///
    /// # Errors
    /// Openraft has decided without knowing the whole log.
    pub(crate) fn check_reported(&self) -> io::Result<()> {
        let mut state = self.lock();
        let knows_log = state.run.is_none() && !state.has_unreported();
        state.check(knows_log)
    }

    /// Whether openraft has tried to change the log or the vote without a report.
    pub(crate) fn was_bypassed(&self) -> bool {
        self.lock().was_bypassed
    }

    /// If the newest run has applied the entry `index`, returns the last entry that it has applied.
    pub(crate) fn applied_from(&self, index: LogIndex) -> Option<LogId> {
        let state = self.lock();
        let span = state.span.as_ref()?;
        (span.prev.index < index && index <= span.taken.index).then_some(span.taken)
    }

    /// How far each replica has synced the newest run.
    pub(crate) fn positions(&self) -> Option<Arc<Positions>> {
        let state = self.lock();
        state.span.as_ref().map(|span| Arc::clone(&span.positions))
    }

    async fn until_reported(&self) {
        loop {
            let reported = self.reported.notified();
            let is_pending = {
                let state = self.lock();
                state.has_unreported() && !state.is_closed
            };
            if !is_pending {
                return;
            }

            reported.await;
        }
    }
}

impl CommitState {
    /// Whether `proposal`, which was validated in `term`, can be committed directly. This may begin or end a run.
    pub(crate) fn allows(
        &mut self,
        core: &Arc<NodeCore>,
        replica: &Arc<Replica>,
        term: Term,
        proposal: &Proposal,
        now: Duration,
    ) -> bool {
        let is_eligible = matches!(proposal, Proposal::Data(_))
            && proposal.size_bytes() <= ENTRY_BYTES_MAX
            && core.config.direct_commit_entries > 0
            && replica.may_append_directly()
            && !self.is_closed;
        if !is_eligible {
            self.gate.restart_streak();
            return false;
        }

        self.gate.note_records(now);
        if let (Some(run), Some(span)) = (&self.run, &self.span) {
            debug_assert!(self.gate.is_unpaused_in(span.prev.term));
            return span.prev.term == term && run.may_continue(core, span);
        }

        let Some(prev) = self.gate.idle_at(term) else {
            return false;
        };
        debug_assert!(!self.has_unreported());
        let Some((run, span)) = Run::begin(core, replica, prev) else {
            return false;
        };

        self.gate.note_message();
        self.run = Some(Box::new(run));
        self.span = Some(Box::new(span));
        true
    }

    /// Appends and replicates an entry that [`allows`](Self::allows) has accepted.
    ///
    /// # Errors
    /// The journal has refused the entry, and nothing has changed.
    pub(crate) fn append(
        &mut self,
        replica: &Replica,
        command: Command,
        proposer: Proposer,
    ) -> Result<(), ProposeError> {
        let (Some(run), Some(span)) = (&mut self.run, &mut self.span) else {
            return Err(ProposeError::Busy);
        };
        run.append(replica, span, command, proposer)
    }

    /// Records that a write is about to be queued in openraft, after the report. Once the write is applied, the caller
    /// passes the ticket to [`note_applied`](Self::note_applied).
    pub(crate) fn begin_queued(&mut self) -> Ticket {
        self.end_run();
        self.gate.note_message()
    }

    /// Records that openraft has applied the write with this ticket as the entry `id`.
    pub(crate) fn note_applied(&mut self, ticket: Ticket, id: LogId) {
        self.gate.note_applied(ticket, id);
    }

    /// Records that a message of `term` is about to reach openraft. Returns whether that term is later than the newest
    /// run's. If so, the run has ended, and its report is queued.
    pub(crate) fn note_term(&mut self, term: Term) -> bool {
        self.gate.note_term(term);

        let is_later = self.span.as_ref().is_some_and(|span| span.prev.term < term);
        if is_later {
            self.end_run();
        }
        is_later
    }

    /// The offset from which on openraft may not have applied the records.
    pub(crate) fn unreported_offset(&self) -> Option<Offset> {
        let span = self.span.as_ref().filter(|span| span.known < span.last)?;
        Some(span.base_offset)
    }

    /// Ends the run, if there is one, and queues its report in openraft.
    fn end_run(&mut self) {
        if let (Some(run), Some(span)) = (self.run.take(), &self.span) {
            run.end(span);
        }
    }

    fn has_unreported(&self) -> bool {
        self.unreported_offset().is_some()
    }

    fn check(&mut self, knows_log: bool) -> io::Result<()> {
        if knows_log {
            return Ok(());
        }

        // A closed replica sends no report, so a refusal is expected there.
        self.was_bypassed |= !self.is_closed;
        Err(io::Error::other(
            "a change of the log or the vote ignores direct commits",
        ))
    }
}

/// Prevents direct commits while a message is on its way to openraft.
pub(crate) struct CommitPause(Arc<DirectCommits>);

impl Drop for CommitPause {
    fn drop(&mut self) {
        self.0.lock().gate.end_pause();
    }
}

#[cfg(test)]
mod tests;
