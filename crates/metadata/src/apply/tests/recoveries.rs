//! The recovery of single Raft groups, whose steps can arrive late, twice or from two commands.

use floe_model::{Level, Term};

use super::*;
use crate::{LostDisk, NewRecovery, RecoverySource, RecoveryStep, ReplicaSet, Takeover, encode};

const GROUP: RaftGroupId = RaftGroupId::PARTITIONS_FIRST;
const TERM: Term = Term(1_000_007);

/// Five nodes, and a partition on the nodes 1, 2 and 3.
fn cluster() -> State {
    let mut state = formed(5);
    let level = Level::GROUP_RECOVERY;
    apply(&mut state, Command::RaiseLevel { level, at_ms: 1 }).unwrap();

    let create = Command::CreateTopicAt {
        topic: new_topic(1, 1),
        nodes: vec![[1, 2, 3].map(NodeId).into()],
    };
    apply(&mut state, create).unwrap();
    state
}

fn set(state: &State) -> &ReplicaSet {
    state.replica_set(GROUP).unwrap()
}

fn ids(state: &State) -> Vec<ReplicaId> {
    set(state).kept().map(|it| it.replica_id).collect()
}

fn give_up(nodes: &[u8]) -> Command {
    let disks = nodes.iter().map(|&node| LostDisk {
        node_id: NodeId(node.into()),
        node_uuid: NodeUuid([node; 16]),
        incarnation: Incarnation(1),
    });
    Command::Recover(RecoveryStep::GiveUp(disks.collect()))
}

/// Chooses the replica on `node`, or an empty one if it has none.
fn begin(state: &State, node: u32, term: Term) -> Command {
    let survivor = set(state).kept_on(NodeId(node));
    Command::Recover(RecoveryStep::Begin(vec![NewRecovery {
        group: GROUP,
        basis: state.recovery_basis(set(state)),
        node_id: NodeId(node),
        source: survivor.map_or(RecoverySource::Empty, |it| {
            RecoverySource::Replica(it.replica_id)
        }),
        term,
    }]))
}

fn complete(state: &State) -> Command {
    let recovery = *state.recovery(GROUP).unwrap();
    Command::Recover(RecoveryStep::Complete(vec![Takeover {
        group: GROUP,
        recovery,
        epoch: LeaderEpoch::from_term(recovery.term).unwrap(),
        log_index: LogIndex(9),
    }]))
}

fn assert_ignored(state: &mut State, command: Command) {
    let before = state.clone();
    apply(state, command).unwrap();
    assert_eq!(*state, before);
}

#[test]
fn only_one_of_two_commands_chooses_the_first_voter() {
    let mut state = cluster();
    let premature = begin(&state, 1, TERM);
    assert_ignored(&mut state, premature);

    apply(&mut state, give_up(&[3])).unwrap();
    let founders = ids(&state);
    let first = begin(&state, 1, TERM);
    let rival = begin(&state, 2, Term(TERM.0 + 1));
    apply(&mut state, first.clone()).unwrap();
    assert_ignored(&mut state, rival.clone());
    assert_eq!(ids(&state), founders, "the other survivor keeps its log");
    assert_eq!(State::from_snapshot(&state.snapshot()).unwrap(), state);

    let completion = complete(&state);
    apply(&mut state, completion.clone()).unwrap();
    assert_eq!(state.recovery(GROUP), None);
    assert_eq!(set(&state).voters(), founders[..1]);
    assert!(founders[1..].iter().all(|&id| state.has_left(GROUP, id)));

    for late in [first, rival, completion, give_up(&[3])] {
        assert_ignored(&mut state, late);
    }
}

#[test]
fn a_first_voter_that_is_lost_too_is_replaced_by_another_survivor() {
    let mut state = cluster();
    apply(&mut state, give_up(&[3])).unwrap();
    let first = begin(&state, 1, TERM);
    apply(&mut state, first).unwrap();
    let late_completion = complete(&state);

    apply(&mut state, give_up(&[1])).unwrap();
    assert_eq!(state.viable_recovery(set(&state)), None);
    assert_ignored(&mut state, late_completion.clone());

    let survivor = ids(&state)[1];
    let second = begin(&state, 2, Term(2 * TERM.0));
    apply(&mut state, second).unwrap();
    assert_ignored(&mut state, late_completion);

    let completion = complete(&state);
    apply(&mut state, completion).unwrap();
    assert_eq!(set(&state).voters(), [survivor]);
}

#[test]
fn a_group_without_any_node_moves_to_another_and_accepts_no_old_report() {
    let mut state = cluster();
    apply(&mut state, give_up(&[1, 2, 3])).unwrap();
    let old_report = Command::ReportMembership {
        raft_group: GROUP,
        membership: MembershipReport {
            epoch: LeaderEpoch(7),
            log_index: LogIndex(5),
            voters: ids(&state),
            learners: Vec::new(),
        },
    };

    let plan = begin(&state, 5, TERM);
    apply(&mut state, plan).unwrap();
    assert_eq!(set(&state).preferred_leader(), Some(NodeId(5)));
    apply(&mut state, old_report.clone()).unwrap_err();

    let completion = complete(&state);
    apply(&mut state, completion).unwrap();
    apply(&mut state, old_report).unwrap_err();
}

#[test]
fn a_recovery_ends_with_its_topic_or_with_a_disaster_recovery() {
    let mut state = cluster();
    apply(&mut state, give_up(&[2, 3])).unwrap();
    let plan = begin(&state, 1, TERM);
    apply(&mut state, plan).unwrap();

    let mut survived = state.clone();
    survived.skip_lost_ids();
    assert_eq!(survived.recoveries().count(), 0);

    let topic_id = topic_id(1);
    apply(&mut state, Command::DeleteTopic { topic_id, at_ms: 5 }).unwrap();
    assert_eq!(state.recoveries().count(), 0);
}

#[test]
fn a_recovery_can_end_after_a_week_and_leaves_no_record() {
    const WEEK_MS: i64 = 7 * 24 * 3_600_000;

    let mut state = cluster();
    apply(&mut state, give_up(&[2, 3])).unwrap();
    for attempt in 1..=3 {
        let plan = begin(&state, 1, Term(attempt * TERM.0));
        apply(&mut state, plan).unwrap();
        assert_eq!(state.recoveries().count(), 1);
    }

    let completion = complete(&state);
    let replacement = Command::RegisterNode {
        node: node(2, 22),
        at_ms: WEEK_MS,
    };
    apply(&mut state, replacement).unwrap();
    apply(&mut state, completion).unwrap();
    assert_eq!(state.recoveries().count(), 0);
    assert_eq!(set(&state).voters(), ids(&state)[..1]);
}

#[test]
fn a_backup_from_during_a_recovery_is_restored_without_it() {
    let mut state = cluster();
    apply(&mut state, give_up(&[2, 3])).unwrap();
    let plan = begin(&state, 1, TERM);
    apply(&mut state, plan).unwrap();

    // The restore runs on a node whose disk was given up.
    let mut restored = State::from_snapshot(&state.snapshot()).unwrap();
    let disk = (NodeId(2), NodeUuid([99; 16]));
    restored.skip_lost_ids();
    restored
        .move_to_new_cluster(ClusterId([99; 16]), disk, Incarnation(1), 10)
        .unwrap();

    assert_eq!(restored.recoveries().count(), 0);
    let voter = set(&restored).kept_on(NodeId(2)).unwrap();
    assert_eq!(voter.node_uuid, disk.1);
    assert_eq!(set(&restored).voters(), [voter.replica_id]);
}

#[test]
fn a_disk_is_not_given_up_after_it_has_returned_and_never_returns_after_that() {
    let mut state = cluster();
    let restarted = |id: u8| NodeRegistration {
        incarnation: Incarnation(2),
        ..node(id.into(), id)
    };
    register(&mut state, restarted(3)).unwrap();

    apply(&mut state, give_up(&[2, 3])).unwrap_err();
    assert!(!state.is_retired(&NodeUuid([2; 16])));

    apply(&mut state, give_up(&[2])).unwrap();
    let refusal = register(&mut state, restarted(2)).unwrap_err();
    assert!(matches!(refusal, MetadataRefusal::DiskGivenUp { .. }));
    register(&mut state, node(2, 22)).unwrap();
}

#[test]
fn golden_bytes_of_the_steps() {
    let mut state = cluster();
    apply(&mut state, give_up(&[3])).unwrap();
    let plan = begin(&state, 1, TERM);
    apply(&mut state, plan.clone()).unwrap();

    let steps = [give_up(&[3]), plan, complete(&state)];
    let encoded = steps.map(|step| floe_model::to_hex(&encode(&step)));
    assert_eq!(
        encoded,
        [
            "01310001030303030303030303030303030303030301",
            "01310101fbe80303fb0004fb0104fb020400000100fb0004fc47420f00",
            "01310201fbe803fb0004010101010101010101010101010101010100fb0004fc47420f00fc8e841e0009"
        ]
    );
}

#[test]
fn a_replacement_that_costs_a_majority_waits_until_the_old_disk_is_given_up() {
    let mut state = cluster();
    register(&mut state, node(2, 22)).unwrap();

    // The second disk is needed for a majority, and the third has the last replica.
    for (id, new_disk) in [(3, 33), (1, 11)] {
        let before = state.clone();
        let refusal = register(&mut state, node(id.into(), new_disk)).unwrap_err();
        assert!(matches!(refusal, MetadataRefusal::OldDiskNeeded { .. }));
        assert_eq!(state, before);

        apply(&mut state, give_up(&[id])).unwrap();
        register(&mut state, node(id.into(), new_disk)).unwrap();
    }
}

#[test]
fn replacements_do_not_wait_below_the_level_or_after_a_disaster_recovery() {
    let mut older = formed(3);
    let level = Level::GUARDED_REPLACEMENTS.previous();
    apply(&mut older, Command::RaiseLevel { level, at_ms: 1 }).unwrap();

    let mut survived = formed(3);
    let level = Level::GUARDED_REPLACEMENTS;
    apply(&mut survived, Command::RaiseLevel { level, at_ms: 1 }).unwrap();
    for set in Vec::from_iter(survived.replica_sets().cloned()) {
        let stored = set.kept_on(NodeId(1)).map(|it| it.replica_id);
        survived.assign_to_survivor(set.raft_group, (NodeId(1), NodeUuid([1; 16])), stored);
    }

    for mut state in [older, survived] {
        register(&mut state, node(2, 22)).unwrap();
        register(&mut state, node(3, 33)).unwrap();
    }
}
