//! Restores of deleted topics.

use floe_model::{Level, Offset, Term};

use super::*;
use crate::{NewRestore, RestoreStep};

const GROUP: RaftGroupId = RaftGroupId::PARTITIONS_FIRST;
const BACKUP_AT_MS: i64 = 10;
const NOW_MS: i64 = 20;

/// Three nodes that have not confirmed the deletion of topic 1.
fn after_deletion() -> State {
    let mut state = formed(3);
    apply(
        &mut state,
        Command::RaiseLevel {
            level: Level::TOPIC_RESTORES,
            at_ms: 1,
        },
    )
    .unwrap();
    create(&mut state, 1, 1).unwrap();
    apply(
        &mut state,
        Command::DeleteTopic {
            topic_id: topic_id(1),
            at_ms: 15,
        },
    )
    .unwrap();
    state
}

fn step(state: &mut State, step: RestoreStep) -> Outcome {
    let outcome = apply(
        state,
        Command::RestoreTopic {
            topic_id: topic_id(2),
            step,
            at_ms: NOW_MS,
        },
    );
    assert_eq!(State::from_snapshot(&state.snapshot()).unwrap(), *state);
    outcome
}

fn new_restore() -> NewRestore {
    NewRestore {
        unreadable: [].into(),
        name: new_topic(1, 1).name,
        configs: BTreeMap::new(),
        raft_groups: vec![GROUP],
        nodes: vec![[1, 2, 3].map(NodeId).into()],
        base_term: Term(16),
        epoch: LeaderEpoch(100_016),
        backup_at_ms: BACKUP_AT_MS,
        plan: vec![7],
        offsets_partitions: [4].into(),
        queues: BTreeMap::new(),
    }
}

fn begin(state: &mut State) -> Outcome {
    step(state, RestoreStep::Begin(Box::new(new_restore())))
}

fn needed_steps() -> [RestoreStep; 3] {
    let loaded = |disk| RestoreStep::Loaded(NodeUuid([disk; 16]));
    [loaded(1), loaded(3), RestoreStep::OffsetsStored(4)]
}

#[test]
fn the_topic_appears_only_with_a_majority_and_its_offsets() {
    for first in 0..3 {
        let mut state = after_deletion();
        begin(&mut state).unwrap();
        assert!(!state.must_delete(NodeId(2), GROUP));

        for next in needed_steps().into_iter().cycle().skip(first).take(3) {
            assert!(matches!(
                create(&mut state, 1, 1),
                Err(MetadataRefusal::TopicExists { .. })
            ));
            assert_eq!(state.topics().count(), 0);
            step(&mut state, next).unwrap();
        }

        step(&mut state, RestoreStep::Fail("too late".to_owned())).unwrap();
        assert_eq!(state.partition_of(GROUP).unwrap().0.topic_id, topic_id(2));
        assert_eq!(state.restores().failure(&topic_id(2)), None);
    }
}

#[test]
fn a_replaced_disk_fails_the_restore_and_frees_its_name_and_replicas() {
    let mut state = after_deletion();
    begin(&mut state).unwrap();
    let replica = state.restores().replica_set(GROUP).unwrap().replicas[0].replica_id;
    assert!(!state.has_left(GROUP, replica));

    register(&mut state, node(3, 33)).unwrap();
    for next in needed_steps() {
        step(&mut state, next).unwrap();
    }

    assert!(state.restores().failure(&topic_id(2)).is_some());
    assert!(state.has_left(GROUP, replica));
    create(&mut state, 1, 1).unwrap();
}

#[test]
fn a_sweep_either_precedes_and_refuses_a_restore_or_sees_its_plan() {
    let plans_after = |state: &mut State, before_ms| {
        apply(state, Command::ExpireBackups { before_ms }).unwrap();
        state.restores().plans().count()
    };

    let mut state = after_deletion();
    plans_after(&mut state, BACKUP_AT_MS + 1);
    assert!(matches!(
        begin(&mut state),
        Err(MetadataRefusal::Restore { .. })
    ));

    let mut state = after_deletion();
    plans_after(&mut state, BACKUP_AT_MS);
    begin(&mut state).unwrap();
    assert_eq!(plans_after(&mut state, NOW_MS + 1), 1);

    for next in needed_steps() {
        step(&mut state, next).unwrap();
    }
    assert_eq!(plans_after(&mut state, NOW_MS), 1);
    assert_eq!(plans_after(&mut state, NOW_MS + 1), 0);
}

#[test]
fn a_disaster_recovery_drops_a_running_restore() {
    let mut state = after_deletion();
    begin(&mut state).unwrap();

    state.skip_lost_ids();
    create(&mut state, 1, 1).unwrap();
}

#[test]
fn a_kafka_id_lasts_as_long_as_its_topic_or_the_restore_of_it() {
    let with_id = || RestoreStep::BeginWithKafkaId {
        new: Box::new(new_restore()),
        kafka_id: topic_id(1),
    };
    let mut state = after_deletion();
    assert!(step(&mut state, with_id()).is_err());
    let level = Level::KAFKA_TOPIC_IDS;
    apply(&mut state, Command::RaiseLevel { level, at_ms: 2 }).unwrap();

    step(&mut state, with_id()).unwrap();
    assert_eq!(state.kafka_ids().topic_id(topic_id(1)), topic_id(2));

    let mut failed = state.clone();
    step(&mut failed, RestoreStep::Fail("no bucket".to_owned())).unwrap();
    assert!(failed.kafka_ids().is_empty());

    let mut survivor = state.clone();
    survivor.skip_lost_ids();
    assert!(survivor.kafka_ids().is_empty());

    for next in needed_steps() {
        step(&mut state, next).unwrap();
    }
    state.skip_lost_ids();
    assert_eq!(state.kafka_ids().kafka_id(topic_id(2)), topic_id(1));
    assert_eq!(state.kafka_ids().returns(), 1);

    let deletion = Command::DeleteTopic {
        topic_id: topic_id(2),
        at_ms: 30,
    };
    apply(&mut state, deletion).unwrap();
    assert!(state.kafka_ids().is_empty());
    assert_eq!(state.kafka_ids().topic_id(topic_id(1)), topic_id(1));
}

#[test]
fn a_check_of_unreadable_offsets_clears_nothing_that_was_marked_meanwhile() {
    let mut state = after_deletion();
    let group = RaftGroupId(7);
    state.mark_unreadable(group, Offset(10)..Offset(20));
    state.mark_unreadable(group, Offset(30)..Offset(40));

    state.mark_readable(group, Offset(30)..Offset(40));
    state.mark_readable(group, Offset(10)..Offset(20));
    let mut state = State::from_snapshot(&state.snapshot()).unwrap();
    assert_eq!(state.unreadable(group), Some(Offset(20)..Offset(40)));

    state.mark_readable(group, Offset(20)..Offset(40));
    assert_eq!(state.all_unreadable().count(), 0);
}

#[test]
fn a_copy_gets_new_raft_groups_and_takes_only_the_first_second_plan() {
    let mut state = formed(3);
    let raise = Command::RaiseLevel {
        level: Level::LIVE_RESTORES,
        at_ms: 1,
    };
    apply(&mut state, raise).unwrap();
    create(&mut state, 1, 1).unwrap();

    let copy = RestoreStep::Begin(Box::new(NewRestore {
        name: new_topic(2, 1).name,
        raft_groups: Vec::new(),
        ..new_restore()
    }));
    assert_eq!(copy.level(), Level::LIVE_RESTORES);
    step(&mut state, copy).unwrap();
    create(&mut state, 3, 1).unwrap();

    for location in [8, 9] {
        let copied = RestoreStep::ObjectsCopied {
            former_plan: vec![7],
            plan: vec![location],
        };
        step(&mut state, copied).unwrap();
    }
    assert_eq!(state.restores().plans().next().unwrap().1, [8]);

    for next in needed_steps() {
        step(&mut state, next).unwrap();
    }
    for (number, group) in (1..=3).zip(GROUP.0..) {
        let (topic, _) = state.partition_of(RaftGroupId(group)).unwrap();
        assert_eq!(topic.topic_id, topic_id(number));
    }
}
