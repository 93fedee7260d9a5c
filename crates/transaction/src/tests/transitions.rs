//! Each request in each state, including retries and requests of fenced producers.

use super::*;

#[test]
fn an_unknown_id_needs_a_producer_id_and_refuses_everything_else() {
    let mut state = Transactions::default();
    let mut apply = |action| state.apply(5, Command::Change(id(), action));
    assert_eq!(apply(init(None)), Ok(Effect::NeedsProducerId));
    assert_eq!(apply(add(epoch(0), 0)), Err(UnknownProducer));
    assert_eq!(apply(end(epoch(0), Abort, V2)), Err(UnknownProducer));
    assert!(state.is_empty());
}

#[test]
fn version_1_keeps_the_epoch_and_numbers_its_transactions() {
    let mut coordinator = Coordinator::open();
    assert_eq!(coordinator.apply(add(epoch(0), 1)), added(1));
    assert_eq!(coordinator.record().participants().len(), 2);
    assert_eq!(
        coordinator.apply(end(epoch(0), Commit, V1)),
        ended(epoch(0))
    );
    let expected = TransactionMarker {
        producer_id: FIRST_ID,
        producer_epoch: ProducerEpoch(0),
        number: TransactionNumber(1),
        outcome: Commit,
        coordinator_epoch: LeaderEpoch(3),
    };
    assert_eq!(coordinator.marker(), expected);
    assert_eq!(coordinator.apply(add(epoch(0), 0)), Err(Concurrent));
    assert_eq!(coordinator.apply(init(None)), Err(Concurrent));
    coordinator.complete();
    assert_eq!(coordinator.record().phase(), Phase::Complete(Commit));
    assert_eq!(coordinator.state.unfinished().count(), 0);
    assert_eq!(coordinator.apply(add(epoch(0), 2)), added(2));
    assert_eq!(coordinator.record().participants().len(), 1);
}

#[test]
fn version_2_fences_a_delayed_request_of_the_previous_transaction() {
    let mut coordinator = Coordinator::open();
    assert_eq!(
        coordinator.apply(end(epoch(0), Commit, V2)),
        ended(epoch(1))
    );
    assert_eq!(coordinator.marker().producer_epoch, ProducerEpoch(1));
    assert_eq!(coordinator.apply(add(epoch(0), 0)), Err(Fenced));
    coordinator.complete();
    assert_eq!(coordinator.apply(add(epoch(1), 0)), added(2));
    let delayed = coordinator.apply(end(epoch(0), Commit, V2));
    assert_eq!(delayed, Ok(Effect::Ended(None)));
    assert_eq!(coordinator.apply(end(epoch(0), Abort, V2)), Err(Fenced));
    assert_eq!(coordinator.record().phase(), Phase::Ongoing);
}

#[test]
fn a_retried_end_gets_the_same_answer_from_any_leader_in_any_later_phase() {
    for (version, next) in [(V1, epoch(0)), (V2, epoch(1))] {
        let mut coordinator = Coordinator::open();
        let commit = end(epoch(0), Commit, version);
        assert_eq!(coordinator.apply(commit.clone()), ended(next));
        for is_complete in [false, true] {
            if is_complete {
                coordinator.complete();
            }
            coordinator.fail_over();
            assert_eq!(coordinator.apply(commit.clone()), ended(next));
            let other = coordinator.apply(end(epoch(0), Abort, version));
            assert_eq!(other, Err(InvalidState));
        }
    }
}

/// Flink does this when it restores from a checkpoint.
#[test]
fn a_commit_can_be_repeated_after_a_newer_instance_has_started() {
    let mut coordinator = Coordinator::open();
    coordinator.apply(end(epoch(0), Commit, V1)).unwrap();
    coordinator.complete();
    assert_eq!(coordinator.apply(init(None)), initialized(epoch(1)));
    let again = coordinator.apply(end(epoch(0), Commit, V1));
    assert_eq!(again, Ok(Effect::Ended(None)));
    assert_eq!(coordinator.apply(end(epoch(0), Abort, V1)), Err(Fenced));
}

#[test]
fn without_an_open_transaction_only_an_abort_of_version_2_is_valid() {
    let mut coordinator = Coordinator::new();
    for (outcome, version) in [(Commit, V1), (Abort, V1), (Commit, V2)] {
        let refused = coordinator.apply(end(epoch(0), outcome, version));
        assert_eq!(refused, Err(InvalidState));
    }
    for _ in 0..2 {
        assert_eq!(coordinator.apply(end(epoch(0), Abort, V2)), ended(epoch(1)));
        assert_eq!(coordinator.record().phase(), Phase::Complete(Abort));
    }
}

#[test]
fn an_empty_abort_waits_for_the_commit_before_it_and_does_not_fence_its_sender() {
    let mut coordinator = Coordinator::open();
    coordinator.apply(end(epoch(0), Commit, V2)).unwrap();
    assert_eq!(coordinator.apply(end(epoch(1), Abort, V2)), Err(Concurrent));
    assert_eq!(coordinator.marker().outcome, Commit);
    coordinator.complete();
    assert_eq!(coordinator.apply(end(epoch(1), Abort, V2)), ended(epoch(2)));
    assert_eq!(coordinator.apply(add(epoch(2), 0)), added(2));
}

#[test]
fn after_a_timeout_a_commit_is_refused_and_the_producer_can_recover() {
    let mut coordinator = Coordinator::open();
    coordinator.time_out();
    let marker = coordinator.marker();
    assert_eq!((marker.outcome, marker.producer_epoch.0), (Abort, 1));
    for (outcome, version) in [(Commit, V1), (Commit, V2), (Abort, V1)] {
        let refused = coordinator.apply(end(epoch(0), outcome, version));
        assert_eq!(refused, Err(Fenced));
    }
    assert_eq!(coordinator.apply(end(epoch(0), Abort, V2)), ended(epoch(1)));
    coordinator.complete();
    let recovered = coordinator.apply(init(Some(epoch(0))));
    assert_eq!(recovered, initialized(epoch(1)));
}

#[test]
fn a_late_timeout_or_completion_changes_nothing() {
    let mut coordinator = Coordinator::open();
    let number = TransactionNumber(1);
    let unchanged = Ok(Effect::Unchanged);
    assert_eq!(coordinator.apply(Action::Complete { number }), unchanged);
    coordinator.apply(end(epoch(0), Commit, V1)).unwrap();
    assert_eq!(coordinator.apply(Action::Abort { number }), unchanged);
    coordinator.complete();
    coordinator.apply(add(epoch(0), 0)).unwrap();
    assert_eq!(coordinator.apply(Action::Abort { number }), unchanged);
    coordinator.apply(end(epoch(0), Commit, V1)).unwrap();
    assert_eq!(coordinator.apply(Action::Complete { number }), unchanged);
    assert_eq!(coordinator.record().phase(), Phase::Prepare(Commit));
}

#[test]
fn a_newer_instance_aborts_the_open_transaction_and_fences_the_old_one_for_good() {
    let mut coordinator = Coordinator::open();
    assert_eq!(coordinator.apply(init(None)), Ok(Effect::Aborting));
    assert_eq!(coordinator.marker().outcome, Abort);
    let old = [
        init(Some(epoch(0))),
        add(epoch(0), 0),
        end(epoch(0), Commit, V2),
        end(epoch(0), Abort, V2),
    ];
    for action in old.clone() {
        assert_eq!(coordinator.apply(action), Err(Fenced));
    }
    coordinator.complete();
    assert_eq!(coordinator.apply(init(None)), initialized(epoch(2)));
    for action in old {
        assert_eq!(coordinator.apply(action), Err(Fenced));
    }
}

#[test]
fn a_running_producer_gets_one_new_epoch_however_often_it_asks() {
    let mut coordinator = Coordinator::open();
    let again = init(Some(epoch(0)));
    assert_eq!(coordinator.apply(again.clone()), Ok(Effect::Aborting));
    assert_eq!(coordinator.apply(again.clone()), Err(Concurrent));
    coordinator.complete();
    for _ in 0..3 {
        assert_eq!(coordinator.apply(again.clone()), initialized(epoch(1)));
        coordinator.fail_over();
    }
    assert_eq!(coordinator.apply(init(None)), initialized(epoch(2)));
    assert_eq!(coordinator.apply(again), Err(Fenced));
    assert_eq!(coordinator.apply(init(Some(epoch(1)))), Err(Fenced));
}

#[test]
fn verification_checks_the_producer_before_the_participant() {
    let mut coordinator = Coordinator::open();
    let (inside, outside) = (Participant::Offsets(0), Participant::Offsets(1));
    let unknown = ProducerIdentity {
        producer_id: ProducerId(99),
        ..epoch(0)
    };
    let record = coordinator.record();
    assert_eq!(record.verify(epoch(0), &inside), Ok(TransactionNumber(1)));
    let missing = Err(TransactionError::NotInTransaction);
    assert_eq!(record.verify(epoch(0), &outside), missing);
    assert_eq!(record.verify(epoch(1), &outside), Err(Fenced));
    assert_eq!(record.verify(unknown, &inside), Err(UnknownProducer));
    coordinator.apply(end(epoch(0), Abort, V1)).unwrap();
    assert_eq!(coordinator.record().verify(epoch(0), &inside), missing);
}

#[test]
fn a_disaster_recovery_keeps_a_decided_commit_and_aborts_an_open_transaction() {
    let mut decided = Coordinator::open();
    decided.apply(end(epoch(0), Commit, V1)).unwrap();
    for (mut coordinator, outcome) in [(decided, Commit), (Coordinator::open(), Abort)] {
        coordinator.state.retire_producers();
        coordinator.fail_over();
        let marker = coordinator.marker();
        assert_eq!((marker.producer_id, marker.outcome), (FIRST_ID, outcome));
        assert_eq!(
            coordinator.record().committed().is_some(),
            outcome == Commit
        );
        coordinator.complete();
        assert_eq!(coordinator.apply(end(epoch(0), Commit, V1)), Err(Fenced));
        assert_eq!(coordinator.apply(init(None)), Ok(Effect::NeedsProducerId));
    }
}

#[test]
fn a_late_extension_begins_no_transaction() {
    let mut coordinator = Coordinator::open();
    let number = TransactionNumber(1);
    let extend = |number| Action::Extend {
        producer: epoch(0),
        number,
        participant: Participant::Offsets(9),
    };
    let refusal = Err(floe_model::TransactionError::NotInTransaction);
    assert_eq!(coordinator.apply(extend(TransactionNumber(0))), refusal);
    assert_eq!(coordinator.apply(extend(number)), Ok(Effect::Added(number)));
    coordinator.apply(end(epoch(0), Commit, V1)).unwrap();
    coordinator.apply(Action::Complete { number }).unwrap();
    assert_eq!(coordinator.apply(extend(number)), refusal);
}
