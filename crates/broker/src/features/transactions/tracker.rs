//! What a transaction coordinator must do next for each unfinished transaction: abort it at its timeout, wait for its
//! markers, or record that it is complete.
//!
//! Invariants:
//! - Everything here can be derived from the replicated state, so the next coordinator starts with an empty tracker.
//! - A timeout runs from when this coordinator first sees the transaction. After a failover a transaction can therefore
//!   stay open for longer than its timeout, but it is never aborted early.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_model::{TransactionNumber, TransactionalId};
use floe_transaction::{Action, Phase, Record};

/// The delay before the abort of a timed-out transaction is proposed again.
const ABORT_RETRY: Duration = Duration::from_millis(500);
/// How long a completion waits for a log entry that it can share.
const COMPLETION_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Open { deadline: Duration },
    WritingMarkers,
    MarkersWritten,
}

/// The unfinished transaction of one transactional id.
struct Tracked {
    number: TransactionNumber,
    progress: Progress,
}

/// The unfinished transactions of one coordinator. All times are readings of the monotonic clock.
#[derive(Default)]
pub(super) struct Tracker {
    tracked: BTreeMap<TransactionalId, Tracked>,
    deadlines: BTreeSet<(Duration, TransactionalId)>,
    /// The ids whose completion has yet to be proposed.
    completions: BTreeSet<TransactionalId>,
    completions_due: Option<Duration>,
}

impl Tracker {
    /// Takes note of the current record of an id. Returns whether the caller must start to write its markers.
    pub(super) fn follow(
        &mut self,
        id: &TransactionalId,
        record: Option<&Record>,
        now: Duration,
    ) -> bool {
        let Some(record) = record.filter(|record| record.is_unfinished()) else {
            self.forget(id);
            return false;
        };

        let number = record.number();
        let is_open = record.phase() == Phase::Ongoing;
        if let Some(tracked) = self.tracked.get(id) {
            let was_open = matches!(tracked.progress, Progress::Open { .. });
            if tracked.number == number && was_open == is_open {
                return false;
            }
        }

        self.forget(id);
        if is_open {
            let timeout = Duration::from_millis(record.timeout_ms().into());
            self.set_deadline(id.clone(), number, now + timeout);
            return false;
        }

        let progress = Progress::WritingMarkers;
        self.tracked
            .insert(id.clone(), Tracked { number, progress });
        true
    }

    /// The ids of all tracked transactions.
    pub(super) fn ids(&self) -> impl Iterator<Item = &TransactionalId> {
        self.tracked.keys()
    }

    /// Notes that every participant has confirmed the marker of a transaction.
    pub(super) fn markers_written(
        &mut self,
        id: &TransactionalId,
        number: TransactionNumber,
        now: Duration,
    ) {
        if let Some(tracked) = self.tracked.get_mut(id)
            && tracked.number == number
            && tracked.progress == Progress::WritingMarkers
        {
            tracked.progress = Progress::MarkersWritten;
            self.schedule_completion(id, now);
        }
    }

    /// The action that completes the id's transaction, if all its markers are written.
    pub(super) fn completion(&self, id: &TransactionalId) -> Option<Action> {
        let &Tracked { number, progress } = self.tracked.get(id)?;
        match progress {
            Progress::MarkersWritten => Some(Action::Complete { number }),
            Progress::Open { .. } | Progress::WritingMarkers => None,
        }
    }

    /// Schedules the completion of the id's transaction if all its markers are written, for example again after a
    /// failed proposal.
    pub(super) fn schedule_completion(&mut self, id: &TransactionalId, now: Duration) {
        if self.completion(id).is_some() {
            self.completions.insert(id.clone());
            self.completions_due.get_or_insert(now + COMPLETION_DELAY);
        }
    }

    /// When the tracker needs a log entry of its own.
    pub(super) fn next_due(&self) -> Option<Duration> {
        let timeout = self.deadlines.first().map(|(deadline, _)| *deadline);
        [timeout, self.completions_due].into_iter().flatten().min()
    }

    /// Returns up to `count_max` actions for the next log entry: aborts of timed-out transactions, and completions.
    pub(super) fn take_actions(
        &mut self,
        now: Duration,
        count_max: usize,
    ) -> Vec<(TransactionalId, Action)> {
        let mut actions = Vec::new();
        while actions.len() < count_max
            && self.deadlines.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, id)) = self.deadlines.pop_first()
        {
            if let Some(&Tracked { number, .. }) = self.tracked.get(&id) {
                // The proposal may fail, so the abort is repeated until the state shows it.
                self.set_deadline(id.clone(), number, now + ABORT_RETRY);
                actions.push((id, Action::Abort { number }));
            }
        }

        while actions.len() < count_max
            && let Some(id) = self.completions.pop_first()
        {
            if let Some(action) = self.completion(&id) {
                actions.push((id, action));
            }
        }
        if self.completions.is_empty() {
            self.completions_due = None;
        }

        actions
    }

    fn set_deadline(&mut self, id: TransactionalId, number: TransactionNumber, deadline: Duration) {
        let progress = Progress::Open { deadline };
        self.deadlines.insert((deadline, id.clone()));
        self.tracked.insert(id, Tracked { number, progress });
    }

    fn forget(&mut self, id: &TransactionalId) {
        if let Some(tracked) = self.tracked.remove(id)
            && let Progress::Open { deadline } = tracked.progress
        {
            self.deadlines.remove(&(deadline, id.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_model::{Participant, ProducerId, TransactionOutcome};
    use floe_transaction::{Command, Transactions};

    use super::*;

    const FIRST: TransactionNumber = TransactionNumber(1);

    fn id() -> TransactionalId {
        TransactionalId::new("t").unwrap()
    }

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn apply(state: &mut Transactions, action: Action) {
        state.apply(0, Command::Change(id(), action)).unwrap();
    }

    /// A state with an open transaction whose timeout is one second.
    fn open() -> Transactions {
        let mut state = Transactions::default();
        let init = Action::Init {
            current: None,
            timeout_ms: 1000,
            spare: Some(ProducerId(7)),
        };
        apply(&mut state, init);
        let add = Action::Add {
            producer: state.get(&id()).unwrap().producer(),
            participants: vec![Participant::Offsets(0)],
        };
        apply(&mut state, add);
        state
    }

    #[test]
    fn an_abort_is_proposed_at_the_timeout_and_again_until_it_is_applied() {
        let (mut state, mut tracker) = (open(), Tracker::default());
        assert!(!tracker.follow(&id(), state.get(&id()), ms(50)));
        assert!(!tracker.follow(&id(), state.get(&id()), ms(900)));
        assert_eq!(tracker.next_due(), Some(ms(1050)));
        assert!(tracker.take_actions(ms(1049), 9).is_empty());
        let abort = Action::Abort { number: FIRST };
        assert_eq!(tracker.take_actions(ms(1050), 9), [(id(), abort.clone())]);
        assert_eq!(tracker.take_actions(ms(1550), 9), [(id(), abort.clone())]);
        apply(&mut state, abort);
        assert!(tracker.follow(&id(), state.get(&id()), ms(1551)));
        assert_eq!(tracker.next_due(), None);
    }

    #[test]
    fn markers_start_once_and_the_completion_follows_the_last_of_them() {
        let (mut state, mut tracker) = (open(), Tracker::default());
        let end = Action::End {
            producer: state.get(&id()).unwrap().producer(),
            outcome: TransactionOutcome::Commit,
            bumps_epoch: true,
            spare: None,
        };
        apply(&mut state, end);
        assert!(tracker.follow(&id(), state.get(&id()), ms(0)));
        assert!(!tracker.follow(&id(), state.get(&id()), ms(0)));
        tracker.markers_written(&id(), TransactionNumber(0), ms(1));
        assert_eq!(tracker.completion(&id()), None);

        tracker.markers_written(&id(), FIRST, ms(2));
        assert_eq!(tracker.next_due(), Some(ms(102)));
        let complete = Action::Complete { number: FIRST };
        assert_eq!(tracker.take_actions(ms(3), 9), [(id(), complete.clone())]);
        assert_eq!(tracker.next_due(), None);
        // The proposal may fail, so the completion stays available until the state shows it.
        assert_eq!(tracker.completion(&id()), Some(complete.clone()));
        apply(&mut state, complete);
        assert!(!tracker.follow(&id(), state.get(&id()), ms(4)));
        assert_eq!(tracker.ids().count(), 0);
    }
}
