//! Closing a topic before its deletion or replacement.

use floe_model::{Level, Offset, Term, versioned};

use super::*;
use crate::{ClosingPurpose, ClosingStep, FinalOffsets, NewRestore, RestoreStep};

const GROUP: RaftGroupId = RaftGroupId::PARTITIONS_FIRST;
const NOW_MS: i64 = 20;

fn command(step: ClosingStep) -> Command {
    Command::CloseTopic {
        topic_id: topic_id(1),
        step,
        at_ms: NOW_MS,
    }
}

fn step(state: &mut State, step: ClosingStep) -> Outcome {
    let outcome = apply(state, command(step));
    assert_eq!(State::from_snapshot(&state.snapshot()).unwrap(), *state);
    outcome
}

/// Three nodes with the closed topic 1.
fn closed(purpose: ClosingPurpose) -> State {
    let mut state = formed(3);
    let level = Level::LIVE_RESTORES;
    apply(&mut state, Command::RaiseLevel { level, at_ms: 1 }).unwrap();
    create(&mut state, 1, 1).unwrap();

    step(&mut state, ClosingStep::Begin(purpose)).unwrap();
    assert_eq!(closing_version(&state), Some(state.version()));
    state
}

fn closing_version(state: &State) -> Option<u64> {
    let closing = state.deletions().closing(&topic_id(1));
    closing.map(|closing| closing.version)
}

fn settlement(version: u64, end: i64) -> ClosingStep {
    let offsets = FinalOffsets {
        partitions: [(GROUP, Offset(0)..Offset(end))].into(),
        is_backed_up: true,
    };
    ClosingStep::Settle { version, offsets }
}

fn replacement(version: u64, backup_at_ms: i64) -> ClosingStep {
    let new = NewRestore {
        name: new_topic(1, 1).name,
        configs: BTreeMap::new(),
        raft_groups: vec![GROUP],
        nodes: vec![[1, 2, 3].map(NodeId).into()],
        base_term: Term(16),
        epoch: LeaderEpoch(100_016),
        backup_at_ms,
        plan: vec![7],
        offsets_partitions: BTreeSet::new(),
        queues: BTreeMap::new(),
        unreadable: BTreeMap::new(),
    };
    ClosingStep::Replace {
        version,
        restored_id: topic_id(2),
        restore: Box::new(RestoreStep::Begin(Box::new(new))),
    }
}

#[test]
fn a_settled_deletion_is_remembered_until_its_backups_expire() {
    let mut state = closed(ClosingPurpose::Deletion);
    let version = state.version();
    step(&mut state, ClosingStep::Begin(ClosingPurpose::Deletion)).unwrap();
    step(&mut state, ClosingStep::Begin(ClosingPurpose::Replacement)).unwrap_err();

    step(&mut state, settlement(version, 5)).unwrap();
    assert!(state.topic(&topic_id(1)).is_none());
    assert_eq!(closing_version(&state), None);

    apply(&mut state, Command::ExpireBackups { before_ms: NOW_MS }).unwrap();
    let deleted = state.deletions().deleted().next().unwrap();
    assert_eq!(deleted.partitions[0].end, Some(Offset(5)));

    let before_ms = NOW_MS + 1;
    apply(&mut state, Command::ExpireBackups { before_ms }).unwrap();
    assert_eq!(state.deletions().deleted().count(), 0);
}

#[test]
fn a_new_partition_starts_the_closing_over() {
    let mut state = closed(ClosingPurpose::Deletion);
    let version = state.version();
    let growth = Command::AlterTopic {
        topic_id: topic_id(1),
        configs: BTreeMap::new(),
        partitions: Some(2),
    };
    apply(&mut state, growth).unwrap();

    step(&mut state, settlement(version, 5)).unwrap();

    assert_eq!(closing_version(&state), Some(state.version()));
    assert!(state.topic(&topic_id(1)).is_some());
}

#[test]
fn a_topic_with_records_reopens_if_only_an_empty_one_may_be_replaced() {
    let mut state = closed(ClosingPurpose::ReplacementIfEmpty);
    let version = state.version();
    step(&mut state, replacement(version, 10)).unwrap_err();

    step(&mut state, settlement(version, 1)).unwrap();

    assert_eq!(closing_version(&state), None);
    step(&mut state, replacement(version, 10)).unwrap_err();
    assert!(state.topic(&topic_id(1)).is_some());
}

#[test]
fn a_replacement_reserves_the_name_or_leaves_the_topic() {
    let mut state = closed(ClosingPurpose::Replacement);
    let version = state.version();
    step(&mut state, settlement(version, 5)).unwrap();
    apply(&mut state, Command::ExpireBackups { before_ms: 10 }).unwrap();

    let before = state.clone();
    step(&mut state, replacement(version, 9)).unwrap_err();
    assert_eq!(state, before);

    step(&mut state, replacement(version, 10)).unwrap();
    assert!(state.topic(&topic_id(1)).is_none());
    assert!(state.restores().is_running(&topic_id(2)));
    assert!(create(&mut state, 1, 1).is_err());
}

#[test]
fn a_disaster_recovery_reopens_a_closed_topic() {
    let mut state = closed(ClosingPurpose::Deletion);

    state.skip_lost_ids();

    assert_eq!(closing_version(&state), None);
    assert!(state.topic(&topic_id(1)).is_some());
}

#[test]
fn the_steps_and_the_deleted_topics_have_these_bytes() {
    let group = versioned::encode(&GROUP)[1..].to_vec();
    let bytes = |step: ClosingStep| versioned::encode(&step);
    assert_eq!(
        bytes(ClosingStep::Begin(ClosingPurpose::ReplacementIfEmpty)),
        [1, 0, 2]
    );
    assert_eq!(
        bytes(settlement(9, 5)),
        [&[1, 1, 9, 1][..], &group, &[0, 10, 1]].concat()
    );
    assert_eq!(bytes(replacement(9, 10))[..4], [1, 2, 9, 2]);
    assert_eq!(bytes(ClosingStep::Reopen { version: 9 }), [1, 3, 9]);

    let mut state = closed(ClosingPurpose::Deletion);
    let version = state.version();
    assert_eq!(
        versioned::encode(state.deletions()),
        [&[1, 1][..], &[1; 16], &[0, version as u8, 0, 0]].concat()
    );

    step(&mut state, settlement(version, 5)).unwrap();
    let head = [&[1, 0, 1][..], &[1; 16], b"\x07topic-1", &[40, 0, 1, 1]].concat();
    assert_eq!(
        versioned::encode(state.deletions()),
        [&head[..], &group, &[1, 10]].concat()
    );
}
