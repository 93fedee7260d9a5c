//! Consumer groups, their coordinators, and producer ids.

use floe_model::Level;

use super::*;

#[test]
fn producer_ids_are_handed_out_once() {
    let mut state = formed(1);
    let mut allocate = |count| apply(&mut state, Command::AllocateProducerIds { count });
    assert_eq!(
        allocate(1000),
        Ok(MetadataEffect::ProducerIds {
            first: ProducerId(0),
            count: 1000
        })
    );
    assert_eq!(
        allocate(5),
        Ok(MetadataEffect::ProducerIds {
            first: ProducerId(1000),
            count: 5
        })
    );
    for count in [0, 1_000_001] {
        assert_eq!(
            allocate(count),
            Err(MetadataRefusal::InvalidCount {
                given: count,
                max: 1_000_000
            })
        );
    }
}

#[test]
fn a_rebalance_needs_the_newest_coordinator_and_the_generation() {
    let mut state = formed(3);
    create(&mut state, 1, 3).unwrap();
    let complete = |state: &mut State, r| apply(state, Command::CompleteRebalance(r));
    let owners = [
        (partition(1, 0), "a"),
        (partition(1, 1), "b"),
        (partition(9, 0), "a"),
    ];
    let fenced = |current, given| MetadataRefusal::CoordinatorFenced {
        current: LeaderEpoch(current),
        given: LeaderEpoch(given),
    };
    assert_eq!(
        complete(&mut state, rebalance(0, 3, &owners)),
        Err(fenced(0, 3))
    );
    coordinate(&mut state, 3).unwrap();
    coordinate(&mut state, 3).unwrap();
    // The partition of an unknown topic is left out.
    assert_eq!(
        tokens(complete(&mut state, rebalance(0, 3, &owners))),
        [1, 2]
    );
    let mismatch = MetadataRefusal::GenerationMismatch {
        group: group(),
        current: Generation(1),
        given: Generation(0),
    };
    assert_eq!(
        complete(&mut state, rebalance(0, 3, &owners)),
        Err(mismatch)
    );
    coordinate(&mut state, 4).unwrap();
    assert_eq!(coordinate(&mut state, 3), Err(fenced(4, 3)));
    assert_eq!(
        complete(&mut state, rebalance(1, 3, &owners)),
        Err(fenced(4, 3))
    );
    // Partition 0 stays with its owner and keeps its token.
    let moved = [
        (partition(1, 0), "a"),
        (partition(1, 1), "a"),
        (partition(1, 2), "b"),
    ];
    assert_eq!(
        tokens(complete(&mut state, rebalance(1, 4, &moved))),
        [1, 3, 4]
    );
    assert_eq!(
        state.token(&group(), &partition(1, 1)),
        Some(FencingToken(3))
    );
    let mut without_member = rebalance(2, 4, &moved);
    without_member.members.remove(&member("b"));
    let unknown = MetadataRefusal::UnknownMember {
        member_id: member("b"),
    };
    assert_eq!(complete(&mut state, without_member), Err(unknown));
    let classic = Rebalance {
        kind: MembershipKind::Classic,
        ..rebalance(2, 4, &moved)
    };
    assert_eq!(
        complete(&mut state, classic),
        Err(MetadataRefusal::WrongKind)
    );
}

#[test]
fn a_deleted_group_never_starts_over() {
    let mut state = formed(1);
    create(&mut state, 1, 1).unwrap();
    coordinate(&mut state, 1).unwrap();
    let complete = |state: &mut State, r| apply(state, Command::CompleteRebalance(r));
    let delete = || Command::DeleteGroup {
        group: group(),
        coordinator_epoch: LeaderEpoch(1),
    };
    // Only standalone consumers committed, in generation 0. The deletion must fence those commits
    // too.
    apply(&mut state, delete()).unwrap();
    assert_eq!(state.generation_of(&group()), Generation(1));
    assert_eq!(
        tokens(complete(
            &mut state,
            rebalance(1, 1, &[(partition(1, 0), "a")])
        )),
        [1]
    );
    let not_empty = MetadataRefusal::GroupNotEmpty {
        group: group(),
        members: 1,
    };
    assert_eq!(apply(&mut state, delete()), Err(not_empty));
    complete(&mut state, rebalance(2, 1, &[])).unwrap();
    apply(&mut state, delete()).unwrap();
    assert_eq!(
        (state.group(&group()), state.generation_of(&group())),
        (None, Generation(4))
    );
    for former in [0, 3] {
        let late = rebalance(former, 1, &[(partition(1, 0), "a")]);
        assert!(complete(&mut state, late).is_err());
    }
    assert_eq!(
        tokens(complete(
            &mut state,
            rebalance(4, 1, &[(partition(1, 0), "a")])
        )),
        [2]
    );
    assert_eq!(state.generation_of(&group()), Generation(5));
}

#[test]
fn classic_assignments_belong_to_one_generation() {
    let mut state = formed(1);
    coordinate(&mut state, 1).unwrap();
    let store = |generation, name: &str| Command::StoreAssignment {
        group: group(),
        generation: Generation(generation),
        coordinator_epoch: LeaderEpoch(1),
        assignments: BTreeMap::from([(member(name), vec![7])]),
    };
    assert_eq!(
        apply(&mut state, store(1, "a")),
        Err(MetadataRefusal::UnknownGroup { group: group() })
    );
    let members = BTreeMap::from([(member("a"), record())]);
    let classic = |expected| Rebalance {
        kind: MembershipKind::Classic,
        members: members.clone(),
        ..rebalance(expected, 1, &[])
    };
    apply(&mut state, Command::CompleteRebalance(classic(0))).unwrap();
    let unknown = Err(MetadataRefusal::UnknownMember {
        member_id: member("b"),
    });
    assert_eq!(apply(&mut state, store(1, "b")), unknown);
    apply(&mut state, store(1, "a")).unwrap();
    assert_eq!(
        state.group(&group()).unwrap().assignments[&member("a")],
        [7]
    );
    apply(&mut state, Command::CompleteRebalance(classic(1))).unwrap();
    assert!(state.group(&group()).unwrap().assignments.is_empty());
    assert!(apply(&mut state, store(1, "a")).is_err());
}

#[test]
fn a_static_member_takes_its_place_over_within_the_generation() {
    let mut state = formed(1);
    coordinate(&mut state, 1).unwrap();
    let classic = Rebalance {
        kind: MembershipKind::Classic,
        members: BTreeMap::from([(member("a"), record()), (member("b"), record())]),
        ..rebalance(0, 1, &[])
    };
    apply(&mut state, Command::CompleteRebalance(classic)).unwrap();
    let store = Command::StoreAssignment {
        group: group(),
        generation: Generation(1),
        coordinator_epoch: LeaderEpoch(1),
        assignments: BTreeMap::from([(member("a"), vec![7]), (member("b"), vec![8])]),
    };
    apply(&mut state, store).unwrap();
    let replace = |generation, epoch, former: &str| Command::ReplaceMember {
        group: group(),
        generation: Generation(generation),
        coordinator_epoch: LeaderEpoch(epoch),
        former: member(former),
        heir: member("c"),
        record: record(),
    };
    assert!(matches!(
        apply(&mut state, replace(1, 0, "a")),
        Err(MetadataRefusal::CoordinatorFenced { .. })
    ));
    assert!(matches!(
        apply(&mut state, replace(2, 1, "a")),
        Err(MetadataRefusal::GenerationMismatch { .. })
    ));
    apply(&mut state, replace(1, 1, "a")).unwrap();
    let known = state.group(&group()).unwrap();
    assert_eq!(known.generation, Generation(1));
    assert!(known.members.keys().eq(known.assignments.keys()));
    assert_eq!(known.assignments[&member("c")], [7]);
    let unknown = Err(MetadataRefusal::UnknownMember {
        member_id: member("a"),
    });
    assert_eq!(apply(&mut state, replace(1, 1, "a")), unknown);
}

#[test]
fn the_hash_of_a_group_is_pinned() {
    let of = |name: &str| offsets_partition_of(&GroupName::new(name).unwrap());
    assert_eq!(
        ["a", "customer-ui", "analytics", "notifications"].map(of),
        [4, 6, 3, 7]
    );
}

/// A cluster at `level` with a group of `kind` in generation 1, and a rebalance in which one of its members leaves.
fn before_a_departure(level: Level, kind: MembershipKind) -> (State, Rebalance) {
    let mut state = formed(3);
    apply(&mut state, Command::RaiseLevel { level, at_ms: 9 }).unwrap();
    create(&mut state, 1, 2).unwrap();

    let [first, second] = [(0, "b"), (1, "a")].map(|(expected, owner)| {
        let owners = [(partition(1, 0), "a"), (partition(1, 1), owner)];
        let mut next = rebalance(expected, 0, &owners);
        next.kind = kind;
        next.owners.retain(|_, _| kind == MembershipKind::Native);
        next
    });
    apply(&mut state, Command::CompleteRebalance(first)).unwrap();
    (state, second)
}

#[test]
fn a_delta_has_these_bytes_and_the_effect_of_the_whole_rebalance_once() {
    let (mut state, next) = before_a_departure(Level::LARGE_GROUPS, MembershipKind::Native);
    let delta = next.clone().into_command(&state);
    let topic = "01".repeat(16);
    let golden =
        format!("01 2f 0772656164657273 02 00 0572616e6765 01 0162 00 01 {topic} 01 01 0161");
    assert_eq!(
        floe_model::to_hex(&crate::encode(&delta)),
        golden.replace(' ', "")
    );

    let mut expected = state.clone();
    let effect = apply(&mut expected, Command::CompleteRebalance(next)).unwrap();
    assert_eq!(apply(&mut state, delta.clone()), Ok(effect));

    let repeated = apply(&mut state, delta);
    assert!(matches!(
        repeated,
        Err(MetadataRefusal::GenerationMismatch { .. })
    ));
    assert_eq!(state, expected);
}

#[test]
fn a_delta_needs_its_feature_level_and_a_base_that_cannot_change() {
    use MembershipKind::{Classic, Consumer};

    for (level, stored, proposed, generation, is_delta) in [
        (Level::LARGE_GROUPS, Consumer, Consumer, 1, true),
        (Level::LARGE_GROUPS.previous(), Consumer, Consumer, 1, false),
        (Level::LARGE_GROUPS, Consumer, Consumer, 2, false),
        (Level::LARGE_GROUPS, Classic, Consumer, 1, false),
        (Level::LARGE_GROUPS, Classic, Classic, 1, false),
    ] {
        let (state, mut next) = before_a_departure(level, stored);
        next.kind = proposed;
        next.expected_generation = Generation(generation);

        let command = next.into_command(&state);
        assert_eq!(
            matches!(command, Command::AmendGroup(_)),
            is_delta,
            "{command:?}"
        );
    }
}
