#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use floe_model::TransactionError::{
    Concurrent, CoordinatorUnavailable, InvalidState, NotInTransaction,
};
use floe_model::TransactionOutcome::{Abort, Commit};
use floe_model::{
    Acks, LeaderEpoch, Offset, ProducerId, Term, TransactionMarker, TransactionNumber,
};
use floe_record::{EntryBody, StampedBatch, read_marker};
use proptest::prelude::*;
use tokio::sync::Semaphore;

use super::Verification::{self, Failed, Impossible, Skipped};
use crate::error::{Error, RetryCause};
use crate::partition::missing::LeaderTerm;
use crate::partition::sequencer::{Answer, NewBatch, SequencedBatch, Sequencer};
use crate::partition::transactions::tests::{apply, batch, marker};
use crate::partition::{BatchIdentity, NodeLoad, PartitionState, ProducerAccount, snapshot};

const EPOCH: LeaderEpoch = LeaderEpoch(3);
const ID: i64 = 7;

fn passed(number: u64) -> Verification {
    Verification::Passed(TransactionNumber(number))
}

/// A transactional batch of the producer [`ID`].
fn write(epoch: i16, sequence: i32) -> StampedBatch {
    batch(ID, epoch, sequence, true)
}

/// A leader's sequencer, state and log.
#[derive(Default)]
struct Leader {
    sequencer: Sequencer,
    state: PartitionState,
    log: Vec<StampedBatch>,
    now: Duration,
    client: Arc<ProducerAccount>,
}

impl Leader {
    fn new() -> Self {
        let mut leader = Self::default();
        leader.sequencer.enter(EPOCH, leader.now).unwrap();
        leader
    }

    fn send(
        &mut self,
        batch: StampedBatch,
        verification: Verification,
    ) -> Result<SequencedBatch, Error> {
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let new = NewBatch {
            identity: BatchIdentity::of(&batch.header()),
            batch,
            acks: Acks::Quorum,
            admitted: Arc::new(
                self.client
                    .charge(permit, 1, NodeLoad::new(Default::default)),
            ),
        };
        self.sequencer
            .append_checked(new, verification, &self.state, self.now)
    }

    fn refusal(&mut self, batch: StampedBatch, verification: Verification) -> Error {
        self.send(batch, verification).unwrap_err()
    }

    fn needs_verification(&self, batch: &StampedBatch) -> bool {
        let identity = BatchIdentity::of(&batch.header()).unwrap();
        self.sequencer.needs_verification(&identity, &self.state)
    }

    fn mark(&mut self, marker: &TransactionMarker) -> Option<Answer> {
        self.sequencer
            .append_marker(marker, 0, &self.state)
            .unwrap()
    }

    /// Commits and applies everything that is queued.
    fn commit(&mut self) {
        while let Some(next) = self.sequencer.next_entry(Duration::ZERO) {
            let entry = apply(&mut self.state, 0, EntryBody::Data(next.batches));
            self.log.extend_from_slice(entry.batches());
            self.sequencer
                .committed(&next.ids, entry.base_offset, next.epoch);
        }
    }
}

#[test]
fn without_room_only_the_marker_of_a_new_producer_waits() {
    let mut leader = Leader::new();
    leader.send(write(0, 0), passed(1)).unwrap();
    leader.sequencer.room.marked_producers = 0;
    let mut end = |id| {
        let marker = marker(id, 0, 1, Abort);
        let queued = leader.sequencer.append_marker(&marker, 0, &leader.state);
        queued.err()
    };
    assert_eq!(
        (end(ID), end(ID + 1)),
        (None, Some(Error::Retry(RetryCause::TooManyProducers)))
    );
}

#[test]
fn only_the_first_batch_of_a_transaction_needs_verification_even_at_a_new_leader() {
    let mut leader = Leader::new();
    assert!(leader.needs_verification(&write(0, 0)));
    leader.send(write(0, 0), passed(1)).unwrap();
    assert!(!leader.needs_verification(&write(0, 1)));
    leader.commit();
    leader.sequencer = Leader::new().sequencer;
    assert!(!leader.needs_verification(&write(0, 1)));
    assert!(leader.needs_verification(&write(1, 0)));
    assert_eq!(
        leader.refusal(batch(ID, 0, 1, false), Impossible),
        Error::from(InvalidState)
    );
    leader.send(write(0, 1), Skipped).unwrap();
    leader.mark(&marker(ID, 0, 1, Commit)).unwrap();
    assert!(leader.needs_verification(&write(0, 2)));
}

#[test]
fn a_batch_that_was_verified_before_its_marker_is_not_appended_after_it() {
    let mut leader = Leader::new();
    leader.mark(&marker(ID, 0, 1, Abort)).unwrap();
    for _pending_and_then_applied in 0..2 {
        assert_eq!(
            leader.refusal(write(0, 0), passed(1)),
            Error::from(CoordinatorUnavailable)
        );
        leader.commit();
    }
    assert!(!leader.state.transactions.has_open());
    leader.send(write(0, 0), passed(2)).unwrap();
}

#[test]
fn a_repeated_marker_is_written_once_and_does_not_end_the_next_transaction() {
    let (mut leader, first) = (Leader::new(), marker(ID, 0, 1, Abort));
    let mut answers = [leader.mark(&first).unwrap(), leader.mark(&first).unwrap()];
    assert!(answers.iter_mut().all(|answer| answer.try_recv().is_err()));
    leader.commit();
    assert!(
        answers
            .iter_mut()
            .all(|answer| answer.try_recv().unwrap().is_ok())
    );
    leader.send(write(0, 0), passed(2)).unwrap();
    assert!(leader.mark(&first).is_none());
    leader.commit();
    assert_eq!(leader.log.len(), 2);
    assert_eq!(
        leader.state.transactions.first_open_offset(),
        Some(Offset(1))
    );
}

#[test]
fn a_marker_that_failed_with_its_leader_is_queued_again() {
    let (mut leader, end) = (Leader::new(), marker(ID, 0, 1, Commit));
    let mut lost = leader.mark(&end).unwrap();
    leader.sequencer.next_entry(Duration::ZERO).unwrap();
    leader.sequencer.fail_pending(leader.now);
    assert_eq!(lost.try_recv().unwrap(), Err(Error::Timeout));
    leader.sequencer.enter(LeaderEpoch(4), leader.now).unwrap();
    let mut again = leader.mark(&end).unwrap();
    leader.commit();
    assert!(again.try_recv().unwrap().is_ok());
}

#[test]
fn an_old_epoch_is_reported_before_any_other_fault() {
    let mut leader = Leader::new();
    leader.mark(&marker(ID, 1, 1, Abort)).unwrap();
    for _pending_and_then_applied in 0..2 {
        for verification in [
            Impossible,
            Skipped,
            passed(1),
            passed(2),
            Failed(NotInTransaction),
        ] {
            for old in [write(0, 0), write(0, 5), batch(ID, 0, 0, false)] {
                assert!(!leader.needs_verification(&old));
                assert_eq!(leader.refusal(old, verification), Error::ProducerFenced);
            }
        }
        leader.commit();
    }
    assert_eq!(
        leader.refusal(write(1, 0), Impossible),
        Error::from(InvalidState)
    );
    assert_eq!(
        leader.refusal(write(1, 0), Failed(NotInTransaction)),
        Error::from(NotInTransaction)
    );
}

#[test]
fn sequences_restart_after_a_marker_only_if_it_has_a_new_epoch() {
    let mut leader = Leader::new();
    leader.send(write(0, 0), passed(1)).unwrap();
    leader.mark(&marker(ID, 0, 1, Commit)).unwrap();
    leader.commit();
    assert!(!leader.needs_verification(&write(0, 0)));
    let retry = leader.send(write(0, 0), Skipped).unwrap();
    assert!(matches!(retry, SequencedBatch::Duplicate(at) if at.base_offset == Offset(0)));
    leader.send(write(0, 1), passed(2)).unwrap();
    leader.mark(&marker(ID, 1, 2, Commit)).unwrap();
    leader.commit();
    let first = leader.send(write(1, 0), passed(3)).unwrap();
    assert!(matches!(first, SequencedBatch::Pending(_)));
}

#[test]
fn later_batches_wait_for_one_whose_verification_can_be_retried() {
    let mut leader = Leader::new();
    leader.send(write(0, 0), passed(1)).unwrap();
    leader.mark(&marker(ID, 0, 1, Commit)).unwrap();
    leader.commit();
    assert_eq!(
        leader.refusal(write(0, 1), Failed(Concurrent)),
        Error::from(Concurrent)
    );
    assert_eq!(
        leader.refusal(write(0, 2), passed(2)),
        Error::Retry(RetryCause::EarlierBatchMissing)
    );
    leader.send(write(0, 1), passed(2)).unwrap();
    leader.send(write(0, 2), Skipped).unwrap();
}

#[test]
fn an_expired_producer_is_accepted_long_before_its_transaction_times_out() {
    let mut leader = Leader::new();
    assert_eq!(
        leader.refusal(write(0, 40), passed(9)),
        Error::Retry(RetryCause::EarlierBatchMissing)
    );
    leader.now += Duration::from_secs(4);
    leader.send(write(0, 40), passed(9)).unwrap();
}

#[test]
fn a_transaction_with_its_own_epoch_must_begin_at_sequence_zero() {
    let mut leader = Leader::new();
    let passed = Verification::PassedInOwnEpoch(TransactionNumber(1));
    assert_eq!(
        leader.refusal(write(0, 1), passed),
        Error::Retry(RetryCause::EarlierBatchMissing)
    );
    leader.now += Duration::from_secs(4);
    assert_eq!(
        leader.refusal(write(0, 1), passed),
        Error::OutOfOrderSequence
    );
    leader.send(write(0, 0), passed).unwrap();
    leader.send(write(0, 1), Skipped).unwrap();
}

#[test]
fn after_an_idle_week_and_a_restart_only_the_next_batch_is_accepted_at_once() {
    for (is_transactional, verification) in [(false, Impossible), (true, passed(2))] {
        let write = |sequence| batch(ID, 0, sequence, is_transactional);
        let mut leader = Leader::new();
        leader.send(write(0), verification).unwrap();
        if is_transactional {
            leader.mark(&marker(ID, 0, 1, Commit)).unwrap();
        }
        leader.commit();
        for hour in 1..=7 * 24 {
            apply(&mut leader.state, hour * 3_600_000, EntryBody::Blank);
        }
        assert_eq!(leader.state.producers.len(), 0);
        let saved = snapshot::encode_with_forgotten(&leader.state, Offset::ZERO);
        let mut leader = Leader::new();
        leader.state = snapshot::decode(&saved).unwrap();
        assert_eq!(
            leader.refusal(write(2), verification),
            Error::Retry(RetryCause::EarlierBatchMissing)
        );
        leader.send(write(1), verification).unwrap();
        leader.send(write(2), verification).unwrap();
    }
}

#[test]
fn a_resend_in_order_ends_the_wait_for_a_batch_that_a_repair_has_lost() {
    let write = |sequence| batch(ID, 0, sequence, false);
    // After a week, the partition has only an outdated entry in its list of forgotten producers.
    for idle_hours in [0, 7 * 24] {
        let mut leader = Leader::new();
        leader.client.set_resends_in_order(true);
        leader.send(write(0), Impossible).unwrap();
        leader.commit();
        for hour in 1..=idle_hours {
            apply(&mut leader.state, hour * 3_600_000, EntryBody::Blank);
        }
        let saved = snapshot::encode_with_forgotten(&leader.state, Offset::ZERO);
        leader.state = snapshot::decode(&saved).unwrap();
        leader
            .sequencer
            .enter(LeaderEpoch(100_004), leader.now)
            .unwrap();
        for sequence in [3, 2, 3] {
            assert_eq!(
                leader.refusal(write(sequence), Impossible),
                Error::Retry(RetryCause::EarlierBatchMissing)
            );
        }
        leader.send(write(2), Impossible).unwrap();
        leader.send(write(3), Impossible).unwrap();
    }
}

#[test]
fn only_a_repair_after_the_base_term_lets_a_producer_skip_sequence_numbers() {
    let write = |sequence| batch(ID, 0, sequence, false);
    for (epoch, may_skip) in [(1_000_021, false), (1_100_021, true)] {
        let mut leader = Leader::new();
        leader.client.set_resends_in_order(true);
        leader.send(write(0), Impossible).unwrap();
        leader.commit();
        leader.sequencer = Sequencer::default().with_base_term(Term(1_000_019));
        leader
            .sequencer
            .enter(LeaderEpoch(epoch), leader.now)
            .unwrap();
        let refusal = leader.refusal(write(2), Impossible);
        assert_eq!(refusal != Error::OutOfOrderSequence, may_skip);
        assert_eq!(leader.send(write(2), Impossible).is_ok(), may_skip);
    }
}

#[test]
fn after_a_repair_no_batch_overtakes_one_that_waits_at_a_failed_leader() {
    let write = |sequence| batch(ID, 0, sequence, false);
    // The producer is unknown in the first round, and known in the second.
    for hanging in [0, 1] {
        let (mut leader, later) = (Leader::new(), LeaderEpoch(100_009));
        if hanging == 1 {
            leader.send(write(0), Impossible).unwrap();
            leader.commit();
        }
        leader.sequencer.enter(later, leader.now).unwrap();
        leader.sequencer.leader_term = LeaderTerm::begun(later, leader.now, false);
        for _ in 0..3 {
            let refusal = leader.refusal(write(hanging + 1), Impossible);
            assert_eq!(refusal, Error::Retry(RetryCause::EarlierBatchMissing));
            leader.now += Duration::from_secs(20);
        }
        leader.send(write(hanging), Impossible).unwrap();
        leader.send(write(hanging + 1), Impossible).unwrap();
    }
}

#[test]
fn an_orphan_joins_no_other_transaction_and_can_be_aborted_by_force() {
    let mut leader = Leader::new();
    leader.send(write(0, 0), passed(1)).unwrap();
    leader.commit();
    assert_eq!(
        leader.refusal(write(1, 0), passed(2)),
        Error::from(InvalidState)
    );
    let mut force = |id, first_offset| {
        let sequencer = &mut leader.sequencer;
        let queued = sequencer.append_forced_abort(ProducerId(id), first_offset, 0, &leader.state);
        queued.map(|answer| answer.is_some())
    };
    assert_eq!(force(ID + 1, None), Ok(false));
    assert_eq!(force(ID, Some(Offset(1))), Ok(false));
    assert_eq!(force(ID, Some(Offset(0))), Ok(true));
    assert_eq!(
        force(ID, None),
        Err(Error::Retry(RetryCause::MarkerPending))
    );
    leader.commit();
    assert!(!leader.state.transactions.has_open());
    assert_eq!(leader.state.transactions.aborted.len(), 1);
}

#[test]
fn a_full_disk_refuses_the_records_around_a_marker_but_not_the_marker() {
    let mut leader = Leader::new();
    let before = leader.send(write(0, 0), passed(1)).unwrap();
    let mut ended = leader.mark(&marker(ID, 0, 1, Abort)).unwrap();
    let mixed = leader.sequencer.next_entry(Duration::ZERO).unwrap();
    let after = leader.send(batch(8, 0, 0, false), Impossible).unwrap();
    assert!(leader.sequencer.blocks_marker(&mixed));
    leader.sequencer.refuse_all_but_markers(mixed, leader.now);
    for sequenced in [before, after] {
        let SequencedBatch::Pending(mut answer) = sequenced else {
            panic!("a duplicate");
        };
        assert_eq!(answer.try_recv().unwrap(), Err(Error::DiskFull));
    }
    let alone = leader.sequencer.next_entry(Duration::ZERO).unwrap();
    assert!(!leader.sequencer.blocks_marker(&alone));
    leader.sequencer.put_back(alone);
    leader.commit();
    assert!(ended.try_recv().unwrap().is_ok());
    assert_eq!(
        (leader.log.len(), leader.sequencer.batches_waiting()),
        (1, 0)
    );
}

proptest! {
    /// The producer keeps its epoch, and verifications and markers arrive late and more than once. Each transaction
    /// still gets one marker, and none stays open once the coordinator has ended them all.
    #[test]
    fn late_and_repeated_messages_leave_nothing_open(
        events in prop::collection::vec((0..3_u8, 0..3_u64), 1..60),
    ) {
        let (mut leader, mut current, mut sequence) = (Leader::new(), 1_u64, 0);
        for (kind, age) in events {
            let number = current.saturating_sub(age).max(1);
            match kind {
                0 => sequence += i32::from(leader.send(write(0, sequence), passed(number)).is_ok()),
                1 => drop(leader.mark(&marker(ID, 0, number, Abort))),
                _ => leader.commit(),
            }
            // The next transaction begins only after the marker of this one is applied.
            current = leader.state.transactions.last_ended(ProducerId(ID)).0 + 1;
        }
        leader.commit();
        drop(leader.mark(&marker(ID, 0, current, Abort)));
        leader.commit();
        prop_assert!(!leader.state.transactions.has_open());
        let numbers: Vec<_> = leader.log.iter().filter_map(read_marker).map(|one| one.number).collect();
        prop_assert_eq!(numbers.iter().collect::<BTreeSet<_>>().len(), numbers.len());
    }
}
