//! Decides when a run of direct commits may begin.
//!
//! Openraft handles its messages in order. If the last message was a write, and that write is applied, then openraft
//! leads, accepts writes, and has nothing left to decide. This holds even if the sender of an earlier message has
//! stopped waiting for its answer.
//!
//! Invariant: the gate is open only after such a write, and closes with every later message.

use std::time::Duration;

use floe_model::{LogId, Term};

/// A partition is written steadily if its entries are less than this far apart. A run ends after such a pause, which
/// bounds how long the followers wait to learn of its last commit.
pub(super) const STEADY_GAP: Duration = Duration::from_secs(2);
/// The number of steady entries of records that precede a run. Ending a run costs about as much as one entry does in
/// openraft, so partitions that mix records and commands lose little.
const STREAK_ENTRIES: u32 = 3;

/// Identifies a message among those that a replica has sent to openraft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ticket(u64);

#[derive(Default)]
pub(super) struct Gate {
    /// That of the newest message.
    ticket: Ticket,
    /// The entry that the newest message has become, once it is applied.
    idle_at: Option<LogId>,
    pauses: u32,
    /// The newest term that another replica is known to have.
    newest_term: Term,
    streak_entries: u32,
    proposed_at: Duration,
}

impl Gate {
    /// The last entry of the log, if a run may follow it in `term`.
    pub(super) fn idle_at(&self, term: Term) -> Option<LogId> {
        let is_open = self.streak_entries > STREAK_ENTRIES && self.is_unpaused_in(term);
        self.idle_at.filter(|id| is_open && id.term == term)
    }

    pub(super) fn is_unpaused_in(&self, term: Term) -> bool {
        self.pauses == 0 && self.newest_term <= term
    }

    /// The time at which the partition stops being written steadily.
    pub(super) fn steady_until(&self) -> Duration {
        self.proposed_at + STEADY_GAP
    }

    pub(super) fn note_records(&mut self, now: Duration) {
        if now >= self.steady_until() {
            self.restart_streak();
        }

        self.streak_entries = self.streak_entries.saturating_add(1);
        self.proposed_at = now;
    }

    pub(super) fn restart_streak(&mut self) {
        self.streak_entries = 0;
    }

    pub(super) fn note_message(&mut self) -> Ticket {
        self.idle_at = None;
        self.ticket.0 += 1;
        self.ticket
    }

    pub(super) fn note_applied(&mut self, ticket: Ticket, id: LogId) {
        if ticket == self.ticket {
            self.idle_at = Some(id);
        }
    }

    pub(super) fn note_term(&mut self, term: Term) {
        self.newest_term = self.newest_term.max(term);
    }

    pub(super) fn begin_pause(&mut self) {
        self.pauses += 1;
    }

    /// The messages that were sent during the pause may still be queued.
    pub(super) fn end_pause(&mut self) {
        self.pauses -= 1;
        self.note_message();
    }
}

#[cfg(test)]
mod tests {
    use floe_model::LogIndex;

    use super::*;

    const TERM: Term = Term(3);
    const WRITE: LogId = LogId {
        term: TERM,
        index: LogIndex(40),
    };
    const WEEK: Duration = Duration::from_secs(7 * 86_400);

    /// A gate after steady writes, of which the last one is applied.
    fn open_gate() -> Gate {
        let mut gate = Gate::default();
        for _ in 0..=STREAK_ENTRIES {
            gate.note_records(WEEK);
        }

        let ticket = gate.note_message();
        gate.note_applied(ticket, WRITE);
        assert_eq!(gate.idle_at(TERM), Some(WRITE));
        gate
    }

    #[test]
    fn only_the_newest_write_opens_the_gate_and_only_in_its_term() {
        let mut gate = open_gate();
        assert_eq!(gate.idle_at(Term(4)), None);

        let earlier = gate.note_message();
        gate.note_message();
        gate.note_applied(earlier, WRITE);
        assert_eq!(gate.idle_at(TERM), None);
    }

    #[test]
    fn a_write_that_was_queued_during_a_pause_does_not_open_the_gate() {
        let mut gate = open_gate();
        gate.begin_pause();
        assert_eq!(gate.idle_at(TERM), None);

        let ticket = gate.note_message();
        gate.end_pause();
        gate.note_applied(ticket, WRITE);
        assert_eq!(gate.idle_at(TERM), None);
    }

    #[test]
    fn a_later_term_closes_the_gate_for_the_rest_of_this_one() {
        let mut gate = open_gate();
        gate.note_term(TERM);
        assert_eq!(gate.idle_at(TERM), Some(WRITE));

        gate.note_term(Term(4));
        let ticket = gate.note_message();
        gate.note_applied(ticket, WRITE);
        assert_eq!(gate.idle_at(TERM), None);
    }

    #[test]
    fn the_first_write_after_an_idle_week_goes_through_openraft() {
        let mut gate = open_gate();
        gate.note_records(2 * WEEK);
        assert_eq!(gate.idle_at(TERM), None);
    }
}
