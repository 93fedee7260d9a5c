//! Tests of the checks on zones. Zone 1 has the nodes 1, 4 and 7, zone 2 has 2, 5 and 8, and zone 3 has the others.

use super::GroupKind::{Coordinator, Metadata, Partition};
use super::*;

fn assignment(kind: GroupKind, nodes: &[u32]) -> Assignment {
    Assignment {
        kind,
        nodes: nodes.to_vec(),
        is_moving: false,
    }
}

fn moving_to(nodes: &[u32]) -> Assignment {
    Assignment {
        is_moving: true,
        ..assignment(Partition, nodes)
    }
}

fn groups<const N: usize>(assignments: [Assignment; N]) -> Assignments {
    (1..).map(RaftGroupId).zip(assignments).collect()
}

/// The violations in the successive assignments of one group.
fn violations<const N: usize>(history: [Assignment; N]) -> Vec<String> {
    let mut zones = Zones::default();
    let steps = history.into_iter();
    steps.flat_map(|it| zones.update(groups([it]))).collect()
}

#[test]
fn a_zone_is_essential_if_it_has_half_of_the_voters() {
    assert_eq!(essential_zone(&[1, 5, 9]), None);
    assert_eq!(essential_zone(&[1, 4, 2, 5, 3]), None);

    assert_eq!(essential_zone(&[3]), Some(3));
    assert_eq!(essential_zone(&[1, 2, 5]), Some(2));
    assert_eq!(essential_zone(&[1, 2, 3, 6]), Some(3));
    assert_eq!(essential_zone(&[1, 4, 7, 2, 3]), Some(1));
}

#[test]
fn a_lost_spread_is_reported_once_even_if_it_is_restored() {
    let found = violations([
        assignment(Partition, &[1, 2, 3]),
        moving_to(&[1, 2, 4]),
        assignment(Partition, &[1, 2, 4]),
        assignment(Partition, &[1, 2, 3]),
    ]);

    assert_eq!(found.len(), 1);
    assert!(found[0].ends_with("from [1, 2, 3] to [1, 2, 4], and then needs zone 1"));
}

#[test]
fn a_redirected_move_must_keep_only_a_spread_that_the_partition_had() {
    let redirected = |from: &[u32]| {
        violations([
            assignment(Partition, from),
            moving_to(&[1, 2, 6]),
            moving_to(&[1, 2, 7]),
        ])
    };

    assert_eq!(redirected(&[1, 2, 3]).len(), 1);
    assert!(redirected(&[1, 2, 4]).is_empty());
}

#[test]
fn voters_and_coordinators_may_leave_a_zone_but_must_return() {
    for kind in [Metadata, Coordinator] {
        let mut zones = Zones::default();
        zones.update(groups([assignment(kind, &[1, 2, 3, 4, 5])]));

        let found = zones.update(groups([assignment(kind, &[1, 2, 7, 4, 5])]));
        assert!(found.is_empty());
        assert!(zones.unspread(kind).unwrap().ends_with("without zone 1"));
        assert_eq!(zones.unspread(Partition), None);

        zones.update(groups([assignment(kind, &[1, 2, 9, 4, 5])]));
        assert_eq!(zones.unspread(kind), None);
    }
}

#[test]
fn a_new_preferred_leader_is_a_move_and_a_new_partition_is_not() {
    let mut zones = Zones::default();
    zones.update(groups([assignment(Partition, &[1, 2, 3])]));
    zones.update(groups([assignment(Partition, &[1, 2, 3])]));
    assert!(zones.moves.is_empty());

    zones.update(groups([assignment(Partition, &[2, 1, 3])]));
    assert_eq!(zones.moves, BTreeMap::from([(Partition, 1)]));
}

#[test]
fn coordinators_must_not_all_share_a_node() {
    let crowded_with = |nodes: &[u32]| {
        let mut zones = Zones::default();
        zones.update(groups([
            assignment(Coordinator, &[1, 2, 3]),
            assignment(Coordinator, nodes),
            assignment(Partition, &[7, 8, 9]),
        ]));
        zones.crowded_node()
    };

    assert!(crowded_with(&[4, 5, 3]).unwrap().ends_with("node 3"));
    assert_eq!(crowded_with(&[4, 5, 6]), None);
}

#[test]
fn an_assignment_is_in_effect_only_if_exactly_its_nodes_vote() {
    let joint = [BTreeSet::from([1, 2, 4]), BTreeSet::from([1, 2, 3])];
    let (old, new) = joint.split_at(1);
    let settled = assignment(Metadata, &[3, 1, 2]);

    assert!(settled.is_in_effect(new));
    assert!(!settled.is_in_effect(old));
    assert!(!settled.is_in_effect(&joint));
    assert!(!settled.is_in_effect(&[]));
    assert!(!moving_to(&[3, 1, 2]).is_in_effect(new));
}
