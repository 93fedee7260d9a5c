//! Reassignments: the desired replicas, the leaving replicas, and completion.

use super::*;
use crate::{AssignmentFault, ConfigError, ReplicaSet};

fn ids(nodes: &[u32]) -> Vec<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

fn order(state: &mut State, nodes: Option<&[u32]>) -> Outcome {
    let command = Command::MoveReplicas {
        partition: partition(1, 0),
        nodes: nodes.map(ids),
    };
    apply(state, command)
}

/// A topic with one partition on nodes 1, 2 and 3 of five.
fn placed() -> State {
    let mut state = formed(5);
    let command = Command::CreateTopicAt {
        topic: new_topic(1, 1),
        nodes: vec![ids(&[1, 2, 3])],
    };
    apply(&mut state, command).unwrap();
    state
}

fn set(state: &State) -> &ReplicaSet {
    &state.partition(&partition(1, 0)).unwrap().replica_set
}

fn replica(state: &State, node: u32) -> ReplicaId {
    set(state).kept_on(NodeId(node)).unwrap().replica_id
}

fn wanted(state: &State) -> Vec<NodeId> {
    set(state).replicas.iter().map(|one| one.node_id).collect()
}

fn leaving(state: &State) -> Vec<NodeId> {
    let moving = set(state).moving.iter();
    let leaving = moving.flat_map(|moving| &moving.leaving);
    leaving.map(|one| one.node_id).collect()
}

/// Reports the current reassignment as complete, with these voters.
fn end(state: &mut State, index: u64, voters: &[ReplicaId]) -> Outcome {
    let set = set(state);
    let command = Command::ReportMoved {
        raft_group: set.raft_group,
        number: set.moving.as_ref().unwrap().number,
        membership: MembershipReport {
            epoch: LeaderEpoch(1),
            log_index: LogIndex(index),
            voters: voters.to_vec(),
            learners: vec![],
        },
    };
    apply(state, command)
}

fn end_as_wanted(state: &mut State, index: u64) {
    let voters: Vec<_> = set(state).replicas.iter().map(|r| r.replica_id).collect();
    assert_eq!(end(state, index, &voters), Ok(MetadataEffect::Done));
}

#[test]
fn a_replica_that_leaves_is_kept_until_its_group_goes_on_without_it() {
    let mut state = placed();
    let before = set(&state).clone();
    order(&mut state, Some(&[4, 1, 2])).unwrap();
    assert_eq!(wanted(&state), ids(&[4, 1, 2]));
    assert_eq!(leaving(&state), ids(&[3]));
    assert_eq!(set(&state).founding, before.founding);
    for node in [1, 2, 3] {
        let kept = before.replica_on(NodeId(node)).unwrap().replica_id;
        assert_eq!(replica(&state, node), kept);
    }
    let fresh = replica(&state, 4);
    assert!(before.replicas.iter().all(|one| one.replica_id < fresh));
    assert!(set(&state).is_adding(NodeId(4)) && !set(&state).is_adding(NodeId(1)));
    let (group, gone) = (before.raft_group, replica(&state, 3));
    assert!(
        state
            .hosted_by(NodeId(3))
            .any(|set| set.raft_group == group)
    );
    let all: Vec<_> = set(&state).kept().map(|one| one.replica_id).collect();
    let stale = Err(MetadataRefusal::StaleReport { raft_group: group });
    assert_eq!(end(&mut state, 5, &all), stale);
    assert!(!state.has_left(group, gone));
    end_as_wanted(&mut state, 6);
    assert_eq!(set(&state).moving, None);
    assert!(state.has_left(group, gone) && !state.has_left(group, fresh));
    assert!(
        !state
            .hosted_by(NodeId(3))
            .any(|set| set.raft_group == group)
    );
    // Moving back to the node creates a new replica.
    order(&mut state, Some(&[1, 2, 3])).unwrap();
    assert!(replica(&state, 3) > fresh);
}

#[test]
fn a_cancelled_move_goes_back_with_the_replicas_that_were_there() {
    let mut state = placed();
    let not_moving = Err(MetadataRefusal::NotMoving {
        partition: partition(1, 0),
    });
    assert_eq!(order(&mut state, None), not_moving);
    let before = set(&state).replicas.clone();
    order(&mut state, Some(&[4, 5])).unwrap();
    // A second reassignment replaces the one in progress.
    order(&mut state, Some(&[5, 2])).unwrap();
    assert_eq!(leaving(&state), ids(&[4, 1, 3]));
    let added = (replica(&state, 4), replica(&state, 5));
    order(&mut state, None).unwrap();
    assert_eq!(set(&state).replicas, before);
    assert_eq!(leaving(&state), ids(&[5, 4]));
    assert_eq!((replica(&state, 4), replica(&state, 5)), added);
    assert_eq!(order(&mut state, None), not_moving);
    end_as_wanted(&mut state, 5);
    assert_eq!(set(&state).moving, None);
}

#[test]
fn a_move_that_is_taken_back_is_over_only_when_the_leader_says_so() {
    let mut state = placed();
    let before = set(&state).replicas.clone();
    order(&mut state, Some(&[1, 2])).unwrap();
    // The leader may have removed the third replica by now.
    order(&mut state, None).unwrap();
    assert_eq!((&set(&state).replicas, leaving(&state)), (&before, vec![]));
    assert!(set(&state).moving.is_some());
    end_as_wanted(&mut state, 5);
    assert_eq!(set(&state).moving, None);
}

#[test]
fn a_report_on_an_earlier_move_ends_nothing() {
    let mut state = placed();
    order(&mut state, Some(&[1, 2, 4])).unwrap();
    let voters: Vec<_> = [1, 2, 4].map(|node| replica(&state, node)).into();
    let set = set(&state);
    let late = Command::ReportMoved {
        raft_group: set.raft_group,
        number: set.moving.as_ref().unwrap().number,
        membership: MembershipReport {
            epoch: LeaderEpoch(1),
            log_index: LogIndex(5),
            voters,
            learners: vec![],
        },
    };
    let raft_group = set.raft_group;
    order(&mut state, None).unwrap();
    order(&mut state, Some(&[1, 2, 4])).unwrap();
    let before = state.clone();
    assert_eq!(
        apply(&mut state, late),
        Err(MetadataRefusal::StaleReport { raft_group })
    );
    assert_eq!(state, before);
}

#[test]
fn a_new_replica_list_starts_a_move_only_if_replicas_are_added_or_removed() {
    let mut state = placed();
    order(&mut state, Some(&[3, 2, 1])).unwrap();
    assert_eq!((wanted(&state), leaving(&state)), (ids(&[3, 2, 1]), vec![]));
    assert_eq!(set(&state).moving, None);
    assert_eq!(set(&state).preferred_leader(), Some(NodeId(3)));
    let version = state.version();
    order(&mut state, Some(&[3, 2, 1])).unwrap();
    assert_eq!(state.version(), version);
    order(&mut state, Some(&[3, 2, 1, 4, 5])).unwrap();
    assert!(set(&state).moving.is_some());
    end_as_wanted(&mut state, 5);
    order(&mut state, Some(&[2])).unwrap();
    assert_eq!(leaving(&state), ids(&[3, 1, 4, 5]));
    // New partitions have as many replicas as the first.
    let grow = Command::AlterTopic {
        topic_id: topic_id(1),
        configs: BTreeMap::new(),
        partitions: Some(2),
    };
    apply(&mut state, grow).unwrap();
    let second = state.partition(&partition(1, 1)).unwrap();
    assert_eq!(second.replica_set.replicas.len(), 1);
}

#[test]
fn an_impossible_move_is_refused_and_changes_nothing() {
    let mut state = placed();
    let in_sync = BTreeMap::from([("min.insync.replicas".to_owned(), Some("2".to_owned()))]);
    let alter = Command::AlterTopic {
        topic_id: topic_id(1),
        configs: in_sync,
        partitions: None,
    };
    apply(&mut state, alter).unwrap();
    let before = state.clone();
    let fault = |fault| {
        Err(MetadataRefusal::InvalidAssignment {
            partition: 0,
            fault,
        })
    };
    let (unknown_node, twice) = (NodeId(9), NodeId(2));
    for (nodes, refused) in [
        (&[][..], fault(AssignmentFault::NoNode)),
        (
            &[1, 9],
            fault(AssignmentFault::UnknownNode {
                node_id: unknown_node,
            }),
        ),
        (
            &[2, 1, 2],
            fault(AssignmentFault::NodeTwice { node_id: twice }),
        ),
        (
            &[1],
            Err(MetadataRefusal::InvalidConfig(ConfigError::AboveMajority {
                value: 2,
                replication: 1,
                majority: 1,
            })),
        ),
    ] {
        assert_eq!(order(&mut state, Some(nodes)), refused);
    }
    for (partition, code) in [
        (partition(1, 7), ErrorCode::UnknownTopicOrPartition),
        (partition(7, 0), ErrorCode::UnknownTopicOrPartition),
    ] {
        let nodes = Some(ids(&[1]));
        let refused = apply(&mut state, Command::MoveReplicas { partition, nodes });
        assert_eq!(refused.unwrap_err().code(), code);
    }
    assert_eq!(state, before);
}

#[test]
fn disks_that_are_replaced_or_rot_during_a_move_end_as_without_it() {
    let mut state = placed();
    order(&mut state, Some(&[1, 2, 4])).unwrap();
    let (group, on_third) = (set(&state).raft_group, replica(&state, 3));
    // A leaving replica on a replaced disk gets no replacement.
    register(&mut state, node(3, 33)).unwrap();
    assert_eq!(leaving(&state), []);
    assert!(state.dead_replicas().any(|(id, _)| id == on_third));
    assert!(set(&state).moving.is_some());
    order(&mut state, Some(&[1, 4])).unwrap();
    let damaged = replica(&state, 2);
    let report = Command::ReportDamaged {
        node_id: NodeId(2),
        node_uuid: NodeUuid([2; 16]),
        incarnation: Incarnation(1),
        replicas: vec![(group, damaged)],
    };
    apply(&mut state, report).unwrap();
    assert!(state.is_damaged(damaged));
    // The damaged replica is assigned again but has left the membership, so it is replaced at once.
    let without = MembershipReport {
        epoch: LeaderEpoch(1),
        log_index: LogIndex(5),
        voters: vec![replica(&state, 1), replica(&state, 4)],
        learners: vec![],
    };
    let report = Command::ReportMembership {
        raft_group: group,
        membership: without,
    };
    apply(&mut state, report).unwrap();
    assert_eq!(replica(&state, 2), damaged);
    let mut ended = state.clone();
    end_as_wanted(&mut ended, 6);
    assert_eq!(ended.damaged_replicas().count(), 0);
    order(&mut state, Some(&[1, 2, 4])).unwrap();
    assert!(replica(&state, 2) > damaged);
    assert_eq!(state.damaged_replicas().count(), 0);
}

#[test]
fn every_node_that_may_hold_bytes_is_to_delete_them_with_the_topic() {
    let mut state = placed();
    order(&mut state, Some(&[1, 4])).unwrap();
    order(&mut state, Some(&[1, 5])).unwrap();
    let (topic_id, at_ms) = (topic_id(1), 9);
    apply(&mut state, Command::DeleteTopic { topic_id, at_ms }).unwrap();
    for node in 1..=5 {
        assert_eq!(state.to_delete_on(NodeId(node)).count(), 1, "node {node}");
    }
}
