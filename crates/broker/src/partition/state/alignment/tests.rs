#![allow(clippy::unwrap_used)]

use floe_model::TransactionOutcome::Abort;
use floe_model::{LeaderEpoch, ProducerId, to_hex};
use floe_record::{EntryBody, LostMarkers, StampedBatch, gap_batches, marker_batch};

use super::*;
use crate::partition::transactions::tests::{apply, batch, marker};
use crate::partition::{Control, MirrorStep};

const TERM: Term = Term(100_001);
/// The index of the last entry before the parts.
const APPLIED: LogIndex = LogIndex(9);

fn state_after(batches: Vec<StampedBatch>) -> PartitionState {
    let mut state = PartitionState::default();
    for batch in batches {
        apply(&mut state, 9, EntryBody::Data(vec![batch]));
    }
    state
}

/// A replica that has applied an aborted transaction of producer 7.
fn informed() -> PartitionState {
    let abort = marker_batch(&marker(7, 1, 1, Abort), 0);
    state_after(vec![batch(7, 0, 0, true), abort, batch(8, 0, 0, false)])
}

/// A replica that has applied a gap instead of that transaction.
fn uninformed() -> PartitionState {
    let mut batches = gap_batches(Offset(0)..Offset(2), LeaderEpoch(1), &LostMarkers::Unknown);
    batches.push(batch(8, 0, 0, false));
    state_after(batches)
}

fn apply_at(state: &mut PartitionState, index: LogIndex, part: &StatePart) {
    state.apply(&Entry {
        term: TERM,
        index,
        base_offset: state.next_offset,
        appended_at_ms: 10,
        body: EntryBody::Control(Control::Align(part.clone()).encode()),
    });
}

fn aligned(mut state: PartitionState, leader: &PartitionState) -> PartitionState {
    for part in leader.clone().into_parts(APPLIED, 16) {
        apply_at(&mut state, part.index, &part);
        // The replica may restart between two parts.
        state = snapshot::decode(&snapshot::encode(&state)).unwrap();
    }
    state
}

#[test]
fn replicas_take_the_state_of_either_leader() {
    assert_ne!(informed(), uninformed());

    for leader in [informed(), uninformed()] {
        let state = aligned(informed(), &leader);
        assert_eq!(state, aligned(uninformed(), &leader));
        assert_eq!(state.producers, leader.producers);
        assert_eq!(state.transactions, leader.transactions);
        assert_eq!(state.aligned_term(), TERM);
    }
}

#[test]
fn a_displaced_or_incomplete_state_has_no_effect_and_can_be_repeated() {
    let parts = informed().into_parts(APPLIED, 16);

    let mut displaced = uninformed();
    let mut incomplete = uninformed();
    for (nth, part) in parts.iter().enumerate() {
        let index = if nth < 2 {
            part.index
        } else {
            part.index.next()
        };
        apply_at(&mut displaced, index, part);
        if nth != 2 {
            apply_at(&mut incomplete, part.index, part);
        }
    }
    let mut interrupted = uninformed();
    apply_at(&mut interrupted, parts[0].index, &parts[0]);

    for state in [displaced, incomplete, interrupted] {
        assert_eq!(state.aligned_term(), Term(0));
        assert!(state.producers.get(ProducerId(7)).is_none());
        assert_eq!(aligned(state, &informed()).aligned_term(), TERM);
    }
}

#[test]
fn interrupted_attempts_keep_at_most_one_state_and_a_finished_one_none() {
    let received_bytes = |state: &PartitionState| state.alignment.as_ref().unwrap().received.len();
    let parts = informed().into_parts(APPLIED, 16);
    let unfinished = &parts[..parts.len() - 1];

    let mut state = uninformed();
    for _ in 0..3 {
        for part in unfinished {
            apply_at(&mut state, part.index, part);
        }
        assert_eq!(received_bytes(&state), 16 * unfinished.len());
    }

    // The next leader's state does not contain the previous alignment either.
    let state = aligned(state, &informed());
    assert_eq!(received_bytes(&state), 0);
    assert_eq!(aligned(uninformed(), &state), state);
}

#[test]
fn an_alignment_outlasts_an_idle_week() {
    const WEEK_MS: i64 = 7 * 24 * 3_600_000;

    let mut states = [informed(), uninformed()].map(|state| aligned(state, &informed()));
    for state in &mut states {
        apply(state, WEEK_MS, EntryBody::Data(vec![batch(9, 0, 0, false)]));
        assert_eq!(state.aligned_term(), TERM);
    }
    assert_eq!(states[0], states[1]);
}

#[test]
fn a_replica_that_has_lost_the_failover_of_a_mirror_learns_of_it() {
    let step = |step| EntryBody::Control(Control::Mirror(1, step).encode());
    let mut follower = informed();
    apply(&mut follower, 9, step(MirrorStep::Begin));
    let mut leader = follower.clone();
    apply(&mut leader, 9, step(MirrorStep::End));

    let mirror = aligned(follower, &leader).mirror.unwrap();
    assert_eq!(mirror.cutover, Some(Offset(3)));
}

#[test]
fn aborted_records_that_only_the_leader_has_compacted_stay_hidden() {
    let mut leader = informed();
    leader.compaction.before = Offset(3);
    leader.forget_compacted_aborts(Offset(3));
    assert!(leader.transactions.aborted.is_empty());

    let follower = aligned(informed(), &leader);
    assert_eq!(follower.transactions, informed().transactions);
    assert_eq!(
        snapshot::encode_replicated(&follower),
        snapshot::encode_replicated(&aligned(leader.clone(), &leader))
    );
}

#[test]
fn a_replica_does_not_go_back_to_records_that_it_may_have_deleted() {
    let mut follower = informed();
    follower.trim_before(Offset(2));
    follower.compaction = CompactionMarks {
        before: Offset(3),
        tombstones_before: Offset(1),
    };

    let state = aligned(follower.clone(), &informed());
    assert_eq!(state.log_start_offset, Offset(2));
    assert_eq!(state.compaction, follower.compaction);
    assert!(state.transactions.aborted.is_empty());
}

#[test]
fn a_state_file_leaves_nothing_to_one_from_before_the_alignment() {
    let state = aligned(uninformed(), &informed());

    let whole = state.aborted_to_save(Offset(3));
    assert_eq!((whole.len(), whole.omitted_before), (1, None));

    let partial = state.aborted_to_save(Offset(5));
    assert_eq!(
        (partial.len(), partial.omitted_before),
        (0, Some(Offset(4)))
    );
}

#[test]
fn the_command_and_the_section_have_these_bytes() {
    let command = Control::Align(StatePart {
        index: LogIndex(258),
        position_bytes: 7,
        is_last: true,
        bytes: Bytes::from_static(&[0xab]),
    });
    let bytes = command.encode();
    assert_eq!(to_hex(&bytes), "010a0201000000000000070000000000000001ab");
    assert_eq!(Control::decode(&bytes), Some(command));
    assert_eq!(Control::decode(&bytes[..18]), None);

    let state = PartitionState {
        alignment: Some(Box::new(Alignment {
            term: Term(258),
            next_offset: Offset(7),
            received: vec![0xab],
        })),
        ..PartitionState::default()
    };
    let bytes = snapshot::encode(&state);
    assert!(to_hex(&bytes).ends_with("0a001100000002010000000000000700000000000000ab"));
    assert_eq!(snapshot::decode(&bytes), Ok(state));
}
