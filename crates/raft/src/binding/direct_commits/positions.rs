//! Tracks how far each replica has synced the entries of a run, and wakes the run's task when that commits one.
//!
//! The journal's thread and the tasks of the links report here, and they do nothing else for a run.
//!
//! Invariants:
//! - An entry is committed when a majority of the voters has reported it or a later one.
//! - No other lock is taken under this one.

use std::future::poll_fn;
use std::task::{Poll, Waker};

use floe_model::{LogId, ReplicaId, Term};
use parking_lot::Mutex;

/// How far one replica has synced the leader's log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) replica: ReplicaId,
    pub(super) votes: bool,
    pub(super) durable: Option<LogId>,
}

/// What a run's task has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The entries up to this one are committed.
    Committed(LogId),
    /// A replica has not stored an entry.
    Failed,
}

/// The positions of the replicas that take part in one run.
pub(crate) struct Positions {
    /// The majority of all voters, including those that take no part.
    majority: usize,
    tally: Mutex<Tally>,
}

struct Tally {
    positions: Vec<Position>,
    committed: LogId,
    has_failed: bool,
    task: Option<Waker>,
}

impl Positions {
    /// Returns `None` if the voters among `positions` are no majority of `voter_count`.
    pub(super) fn new(
        committed: LogId,
        positions: Vec<Position>,
        voter_count: usize,
    ) -> Option<Self> {
        let majority = voter_count / 2 + 1;
        if positions.iter().filter(|one| one.votes).count() < majority {
            return None;
        }

        let tally = Mutex::new(Tally {
            positions,
            committed,
            has_failed: false,
            task: None,
        });
        Some(Self { majority, tally })
    }

    /// The last entry that `replica` has synced, if it took part and the run belongs to `term`.
    pub(crate) fn durable(&self, replica: ReplicaId, term: Term) -> Option<LogId> {
        let tally = self.tally.lock();
        let position = tally.positions.iter().find(|one| one.replica == replica)?;
        position.durable.filter(|_| tally.committed.term == term)
    }

    pub(super) fn all(&self) -> Vec<Position> {
        self.tally.lock().positions.clone()
    }

    /// The last entry that all replicas in the run have synced.
    pub(super) fn slowest(&self) -> Option<LogId> {
        let tally = self.tally.lock();
        tally.positions.iter().map(|one| one.durable).min()?
    }

    /// Records that `replica` has synced the log up to `id`.
    pub(super) fn note_durable(&self, replica: ReplicaId, id: LogId) {
        let mut tally = self.tally.lock();
        debug_assert_eq!(id.term, tally.committed.term);

        let mut voters = 0;
        for position in &mut tally.positions {
            if position.replica == replica {
                position.durable = position.durable.max(Some(id));
            }
            voters += usize::from(position.votes && position.durable >= Some(id));
        }
        if voters < self.majority || id <= tally.committed {
            return;
        }

        tally.committed = id;
        let task = tally.task.take();
        drop(tally);
        task.into_iter().for_each(Waker::wake);
    }

    /// Records that a replica has refused an entry, or may not have received it.
    pub(super) fn note_failure(&self) {
        let mut tally = self.tally.lock();
        tally.has_failed = true;
        let task = tally.task.take();
        drop(tally);
        task.into_iter().for_each(Waker::wake);
    }

    /// Waits until an entry after `applied` is committed, or a replica has failed.
    pub(super) async fn next_event(&self, applied: LogId) -> Event {
        poll_fn(|context| {
            let mut tally = self.tally.lock();
            if tally.committed > applied {
                return Poll::Ready(Event::Committed(tally.committed));
            }
            if tally.has_failed {
                return Poll::Ready(Event::Failed);
            }

            tally.task = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Forgets the task, whose memory its waker would keep allocated.
    pub(super) fn forget_task(&self) {
        self.tally.lock().task = None;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_model::LogIndex;
    use futures::FutureExt as _;
    use proptest::prelude::*;

    use super::*;

    const START: u64 = 10;

    fn id(index: u64) -> LogId {
        LogId {
            term: Term(2),
            index: LogIndex(index),
        }
    }

    /// The replicas from `present_voters` on are learners.
    fn positions(voter_count: usize, present_voters: u64, learners: u64) -> Option<Positions> {
        let position = |replica| Position {
            replica: ReplicaId(replica),
            votes: replica < present_voters,
            durable: Some(id(START)),
        };
        let positions = (0..present_voters + learners).map(position).collect();
        Positions::new(id(START), positions, voter_count)
    }

    #[test]
    fn a_run_needs_a_majority_of_all_voters() {
        assert!(positions(3, 2, 0).is_some());
        assert!(positions(3, 1, 2).is_none());
        assert!(positions(4, 2, 0).is_none());
    }

    #[test]
    fn what_was_committed_before_a_failure_is_still_applied() {
        let positions = positions(1, 1, 0).unwrap();
        positions.note_durable(ReplicaId(0), id(11));
        positions.note_failure();

        let next = |applied| positions.next_event(id(applied)).now_or_never();
        assert_eq!(next(START), Some(Event::Committed(id(11))));
        assert_eq!(next(11), Some(Event::Failed));
    }

    proptest! {
        /// Five voters, of which one takes no part, and two learners each sync their entries in order.
        #[test]
        fn exactly_the_entries_of_a_majority_are_committed(order in prop::collection::vec(0..6_usize, 0..60)) {
            let positions = positions(5, 4, 2).unwrap();
            let mut synced = [START; 6];

            for replica in order {
                synced[replica] += 1;
                positions.note_durable(ReplicaId(replica as u64), id(synced[replica]));

                let mut voters = synced[..4].to_vec();
                voters.sort_unstable();
                let expected = (voters[1] > START).then(|| Event::Committed(id(voters[1])));
                prop_assert_eq!(positions.next_event(id(START)).now_or_never(), expected);
            }
        }
    }
}
