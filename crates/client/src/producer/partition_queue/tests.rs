use floe_model::{ProducerEpoch, ProducerId};
use floe_record::{BatchBuilder, StampedBatch};
use floe_rpc::{Excerpt, Failure, FailureDetail, RecordPlaces};
use proptest::prelude::*;

use super::*;
use crate::error::Cause;

const NOW: Duration = Duration::from_secs(1);

fn identity(id: i64) -> Option<ProducerIdentity> {
    Some(ProducerIdentity {
        producer_id: ProducerId(id),
        producer_epoch: ProducerEpoch(0),
    })
}

fn gathered(record_count: u32) -> OpenBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    for _ in 0..record_count {
        builder.push(&floe_record::Record::default());
    }
    OpenBatch {
        builder,
        slot: BatchSlot::new(PartitionIndex(0)),
        number: 0,
        opened_at: NOW,
        called_at: NOW,
        charged_bytes: 0,
        is_full: true,
    }
}

/// Returns the producer id, base sequence and record count of each batch sent.
fn send(queue: &mut PartitionQueue, request: u64) -> Vec<(i64, i32, i32)> {
    let sent = queue.send(request, LeaderEpoch(1), usize::MAX, usize::MAX);
    assert!(queue.arrived(request));
    let header = |batch: Payload| {
        let header = StampedBatch::split(batch.0).expect("a batch").header();
        (
            header.producer_id.0,
            header.base_sequence.0,
            header.record_count,
        )
    };
    sent.into_iter().map(header).collect()
}

fn fail(queue: &mut PartitionQueue, code: ErrorCode) -> (Vec<SettledBatch>, RefreshNeeds) {
    queue.failed(Error::code_error(code), NOW, &floe_env::Rng::from_seed(1))
}

/// A node refuses the batch at `place` for one of its records.
fn refuse(queue: &mut PartitionQueue, place: usize) -> (Vec<SettledBatch>, RefreshNeeds) {
    let detail = FailureDetail::Records {
        batch: u32::try_from(place).expect("a place"),
        places: RecordPlaces::new([0]),
        fault: Excerpt::new("no key"),
    };
    let failure = Failure::new(ErrorCode::InvalidRecord, detail);
    let rng = floe_env::Rng::from_seed(1);
    queue.failed(Error::refused(&failure, None), NOW, &rng)
}

/// Returns the record count of each batch, and whether its outcome is unknown.
fn ends(settled: Vec<SettledBatch>) -> Vec<(u32, bool)> {
    let end = |SettledBatch { sealed, outcome }| {
        let error = outcome.expect_err("given up");
        (sealed.record_count, error.is_outcome_unknown())
    };
    settled.into_iter().map(end).collect()
}

fn queue(batches: &[u32]) -> PartitionQueue {
    let mut queue = PartitionQueue::new(Compression::None);
    assert!(queue.identify(identity(7)));
    batches
        .iter()
        .for_each(|count| queue.seal(gathered(*count)));
    queue
}

#[test]
fn an_answer_that_matters_no_longer_is_told_apart() {
    let mut queue = queue(&[1]);
    queue.send(4, LeaderEpoch(1), usize::MAX, usize::MAX);
    queue.abandon(NOW);
    queue.send(5, LeaderEpoch(2), usize::MAX, usize::MAX);
    assert!(!queue.arrived(4));
    assert!(queue.arrived(5));
}

#[test]
fn another_leader_is_asked_at_once_and_with_short_pauses_again() {
    let mut queue = queue(&[1]);
    for request in 1..20 {
        send(&mut queue, request);
        fail(&mut queue, ErrorCode::NotLeader);
    }
    assert!(queue.not_before() >= NOW + PAUSE_LONGEST / 2);
    queue.leader_moved(NOW);
    assert_eq!(queue.not_before(), NOW);
    send(&mut queue, 20);
    fail(&mut queue, ErrorCode::NotLeader);
    assert!(queue.not_before() <= NOW + PAUSE_FIRST);
}

#[test]
fn a_first_refusal_costs_one_batch_and_the_next_takes_its_place() {
    let mut queue = queue(&[2]);
    assert_eq!(send(&mut queue, 1), [(7, 0, 2)]);
    queue.seal(gathered(4));
    let (settled, wants) = fail(&mut queue, ErrorCode::BatchTooLarge);
    assert_eq!((settled.len(), wants), (1, RefreshNeeds::default()));
    assert!(
        !settled[0]
            .outcome
            .as_ref()
            .expect_err("refused")
            .is_outcome_unknown()
    );
    assert_eq!(send(&mut queue, 2), [(7, 0, 4)]);
    queue.acknowledged(&[Offset(0)]);
    queue.seal(gathered(1));
    queue.seal(gathered(1));
    assert_eq!(send(&mut queue, 3), [(7, 4, 1), (7, 5, 1)]);
}

/// The error does not identify the rejected batch.
#[test]
fn a_refusal_of_several_is_narrowed_down_and_no_sequence_is_used_twice() {
    let mut queue = queue(&[2, 3, 4]);
    assert_eq!(send(&mut queue, 1), [(7, 0, 2), (7, 2, 3), (7, 5, 4)]);
    assert!(fail(&mut queue, ErrorCode::BatchTooLarge).0.is_empty());
    assert_eq!(send(&mut queue, 2), [(7, 0, 2)]);
    assert_eq!(queue.acknowledged(&[Offset(0)]).len(), 1);
    assert_eq!(send(&mut queue, 3), [(7, 2, 3)]);
    let (settled, wants) = fail(&mut queue, ErrorCode::BatchTooLarge);
    assert!(wants.identity);
    assert_eq!(settled.len(), 2);
    for settled in settled {
        assert!(settled.outcome.expect_err("given up").is_outcome_unknown());
    }
    assert!(!queue.identify(identity(7)), "the sequence is lost");
}

#[test]
fn a_refused_batch_among_others_fails_alone_when_the_node_names_it() {
    let mut queue = queue(&[2, 3, 4]);
    assert_eq!(send(&mut queue, 1).len(), 3);
    assert!(refuse(&mut queue, 1).0.is_empty());
    assert_eq!(send(&mut queue, 2), [(7, 0, 2)]);
    assert_eq!(queue.acknowledged(&[Offset(0)]).len(), 1);
    assert_eq!(send(&mut queue, 3), [(7, 2, 3)]);
    let (settled, wants) = refuse(&mut queue, 0);
    assert_eq!(
        (ends(settled), wants),
        (vec![(3, false)], RefreshNeeds::default())
    );
    assert_eq!(send(&mut queue, 4), [(7, 2, 4)]);
}

#[test]
fn a_batch_above_a_limit_that_was_lowered_fails_alone() {
    let mut queue = queue(&[1, 100, 2]);
    let limit_bytes = queue.unacked[2].batch.len() as u64;
    let detail = FailureDetail::BatchSize {
        size_bytes: queue.unacked[1].batch.len() as u64,
        limit_bytes,
    };
    let error = Error::refused(&Failure::new(ErrorCode::BatchTooLarge, detail), None);
    let rng = floe_env::Rng::from_seed(1);
    assert_eq!(send(&mut queue, 1).len(), 3);
    assert!(queue.failed(error.clone(), NOW, &rng).0.is_empty());
    send(&mut queue, 2);
    queue.acknowledged(&[Offset(0)]);
    send(&mut queue, 3);
    let (settled, _) = queue.failed(error, NOW, &rng);
    assert_eq!(ends(settled), [(100, false)]);
    assert_eq!(send(&mut queue, 4), [(7, 1, 2)]);
}

#[test]
fn a_refusal_after_an_unknown_outcome_costs_only_what_may_be_appended() {
    let mut queue = queue(&[2, 3]);
    send(&mut queue, 1);
    refuse(&mut queue, 0);
    send(&mut queue, 2);
    fail(&mut queue, ErrorCode::Timeout);
    send(&mut queue, 3);
    let (settled, wants) = refuse(&mut queue, 0);
    assert_eq!(ends(settled), [(2, true)]);
    assert!(wants.identity && !queue.identify(identity(7)));
    assert!(queue.identify(identity(8)));
    assert_eq!(send(&mut queue, 4), [(8, 0, 3)]);
}

#[test]
fn at_the_end_only_what_was_sent_is_unknown() {
    let mut queue = queue(&[1]);
    queue.send(1, LeaderEpoch(1), usize::MAX, usize::MAX);
    queue.seal(gathered(2));
    let settled = queue.end(&Cause::Closed.into());
    assert_eq!(ends(settled), [(1, true), (2, false)]);
}

#[test]
fn a_batch_larger_than_the_topic_accepts_goes_alone() {
    let mut queue = queue(&[1, 100, 1]);
    let small = queue.unacked[0].batch.len();
    let mut send = |request| {
        let sent = queue.send(request, LeaderEpoch(1), usize::MAX, small);
        assert!(queue.arrived(request));
        drop(queue.acknowledged(&vec![Offset(0); sent.len()]));
        sent.len()
    };
    assert_eq!([send(1), send(2), send(3)], [1, 1, 1]);
}

#[test]
fn a_stale_leader_that_forgot_the_producer_is_not_believed() {
    let mut queue = queue(&[2]);
    send(&mut queue, 1);
    queue.acknowledged(&[Offset(0)]);
    queue.seal(gathered(3));
    send(&mut queue, 2);
    fail(&mut queue, ErrorCode::Timeout);
    assert_eq!(send(&mut queue, 3), [(7, 2, 3)]);
    assert!(!fail(&mut queue, ErrorCode::UnknownProducer).1.identity);
    assert_eq!(send(&mut queue, 4), [(7, 2, 3)]);
}

#[test]
fn an_expired_transactional_id_ends_the_transaction_despite_an_unknown_outcome() {
    let current = identity(7).expect("an identity");
    let mut queue = queue(&[]);
    assert!(queue.join_transaction(current));
    queue.seal(gathered(1));
    send(&mut queue, 1);
    fail(&mut queue, ErrorCode::Timeout);
    send(&mut queue, 2);
    assert!(fail(&mut queue, ErrorCode::UnknownProducer).1.identity);
    assert!(!queue.join_transaction(current), "nothing is resent");
}

#[test]
fn a_forgotten_producer_starts_at_zero_under_another_identity() {
    let mut queue = queue(&[2]);
    send(&mut queue, 1);
    queue.acknowledged(&[Offset(0)]);
    queue.seal(gathered(3));
    queue.seal(gathered(1));
    assert_eq!(send(&mut queue, 2), [(7, 2, 3), (7, 5, 1)]);
    assert!(fail(&mut queue, ErrorCode::UnknownProducer).1.identity);
    assert!(
        !queue.identify(identity(7)),
        "the lost identity is not taken again"
    );
    assert!(queue.identify(identity(8)));
    assert_eq!(send(&mut queue, 3), [(8, 0, 3), (8, 3, 1)]);
}

#[test]
fn what_expires_after_an_unknown_outcome_is_said_to_be_unknown() {
    for (code, is_unknown) in [(ErrorCode::Timeout, true), (ErrorCode::NotLeader, false)] {
        let mut queue = queue(&[1]);
        send(&mut queue, 1);
        queue.seal(gathered(1));
        fail(&mut queue, code);
        assert!(queue.expire(NOW - Duration::from_millis(1), NOW).is_empty());
        let settled = queue.expire(NOW, NOW);
        assert_eq!(settled.len(), 2);
        let error = settled[0].outcome.as_ref().expect_err("expired");
        assert_eq!(error.is_outcome_unknown(), is_unknown, "{code}");
        assert!(!queue.identify(identity(7)));
    }
}

#[test]
fn a_batch_with_time_left_outlives_one_that_expired_and_was_not_appended() {
    let mut queue = queue(&[1, 2]);
    queue.unacked[1].called_at = NOW * 2;
    send(&mut queue, 1);
    refuse(&mut queue, 0);
    assert_eq!(ends(queue.expire(NOW, NOW)), [(1, false)]);
    assert!(queue.identify(identity(8)));
    assert_eq!(send(&mut queue, 2), [(8, 0, 2)]);
}

#[test]
fn a_sequence_wraps_to_zero() {
    assert_eq!(after(Sequence(i32::MAX), 1), Sequence(0));
    assert_eq!(after(Sequence(i32::MAX - 1), 1), Sequence(i32::MAX));
    assert_eq!(after(Sequence(i32::MAX - 1), 5), Sequence(3));
}

proptest! {
    /// Whatever happens to requests, a partition that checks sequences accepts every batch, once
    /// and in order. (It forgets producers after days, so never while an outcome is unknown.)
    #[test]
    fn a_partition_gets_each_batch_once_and_in_order(
        steps in proptest::collection::vec((1_u32..4, 0_u8..5), 1..60)
    ) {
        let mut queue = queue(&[]);
        let mut next_id = 8;
        let (mut accepted, mut sealed) = (Vec::new(), Vec::new());
        // What the partition knows: producer, next sequence.
        let mut known: Option<(i64, i32)> = None;
        for (request, (count, fate)) in (0..).zip(steps) {
            if queue.unacked.len() < limits::PRODUCER_BATCHES_KEPT && queue.last_error.is_none() {
                queue.seal(gathered(count));
                sealed.push(count);
            }
            let sent = send(&mut queue, request);
            let mut refused = None;
            if fate == 4 && !queue.has_doubt() {
                known = None;
            }
            for (producer, sequence, records) in &sent {
                let expected = known.filter(|(id, _)| id == producer);
                match expected {
                    Some((_, next)) if *sequence < next => continue,
                    Some((_, next)) if *sequence == next => {}
                    None if *sequence == 0 => {}
                    None => refused = Some(ErrorCode::UnknownProducer),
                    Some(_) => refused = Some(ErrorCode::OutOfOrderSequence),
                }
                if refused.is_some() || fate == 1 {
                    break;
                }
                accepted.push(records.unsigned_abs());
                known = Some((*producer, sequence + records));
            }
            let code = match (refused, fate) {
                (Some(code), _) => Some(code),
                (None, 1) => Some(ErrorCode::Busy),
                (None, 2) => Some(ErrorCode::Timeout),
                (None, _) => None,
            };
            match code {
                None => drop(queue.acknowledged(&vec![Offset(0); sent.len()])),
                Some(code) => {
                    prop_assert_ne!(code, ErrorCode::OutOfOrderSequence);
                    let (settled, wants) = fail(&mut queue, code);
                    prop_assert!(settled.is_empty());
                    if wants.identity {
                        prop_assert!(queue.identify(identity(next_id)));
                        next_id += 1;
                    }
                }
            }
        }
        let left = queue.unacked.len();
        prop_assert!(accepted.len() + left >= sealed.len());
        prop_assert_eq!(&accepted[..], &sealed[..accepted.len()]);
    }

    /// Some batches are invalid, and are rejected while they share a request with valid ones.
    #[test]
    fn invalid_batches_cost_no_other_its_place(
        steps in proptest::collection::vec(
            (proptest::collection::vec(any::<bool>(), 1..5), 0_u8..4), 1..40)
    ) {
        let mut queue = queue(&[]);
        // Each batch has a different record count, which identifies it.
        let (mut next_id, mut sealed) = (8, 0);
        let mut invalid = std::collections::BTreeSet::new();
        let (mut accepted, mut unknown) = (Vec::new(), Vec::new());
        // The partition's state: the next sequence number of each producer.
        let mut known = std::collections::BTreeMap::new();
        for (request, (batches, fate)) in (0..).zip(steps) {
            let takes_more = queue.is_empty();
            for is_invalid in batches.into_iter().filter(|_| takes_more) {
                sealed += 1;
                queue.seal(gathered(sealed));
                if is_invalid {
                    invalid.insert(sealed);
                }
            }
            let sent = send(&mut queue, request);
            let mut refused = None;
            for (place, (producer, sequence, records)) in sent.iter().enumerate() {
                let count = records.unsigned_abs();
                if fate == 1 || invalid.contains(&count) {
                    refused = Some(place);
                    break;
                }
                let next = known.entry(*producer).or_insert(0);
                prop_assert!(sequence <= next, "a gap before {count}");
                if sequence == next {
                    accepted.push(count);
                    *next += records;
                }
            }
            let (settled, wants) = match (fate, refused) {
                (1, _) => fail(&mut queue, ErrorCode::Busy),
                (2, _) => fail(&mut queue, ErrorCode::Timeout),
                (_, Some(place)) => refuse(&mut queue, place),
                (_, None) => {
                    drop(queue.acknowledged(&vec![Offset(0); sent.len()]));
                    continue;
                }
            };
            for (count, is_unknown) in ends(settled) {
                prop_assert!(is_unknown || invalid.contains(&count), "{count} is valid");
                prop_assert!(is_unknown || !accepted.contains(&count));
                unknown.extend(is_unknown.then_some(count));
            }
            if wants.identity {
                prop_assert!(queue.identify(identity(next_id)));
                next_id += 1;
            }
        }
        prop_assert!(accepted.is_sorted_by(|one, next| one < next), "{accepted:?}");
        let left: Vec<u32> = queue.unacked.iter().map(|sealed| sealed.record_count).collect();
        for count in (1..=sealed).filter(|count| !invalid.contains(count)) {
            let is_reported = accepted.contains(&count) || unknown.contains(&count);
            prop_assert!(is_reported || left.contains(&count), "{count} is lost");
        }
    }
}
