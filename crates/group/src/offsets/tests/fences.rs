//! Tests of which fences may replace each other, and of how deleting a group affects its fence.

use floe_model::Level;

use super::*;

#[test]
fn a_repeated_fence_is_no_change_and_a_different_one_a_conflict() {
    let mut state = OffsetsState::new();
    apply(
        &mut state,
        fence(1, MembershipKind::Native, &[("a", 0)], &[(0, 1)]),
    )
    .unwrap();
    let before = state.clone();
    apply(
        &mut state,
        fence(1, MembershipKind::Native, &[("a", 0)], &[(0, 1)]),
    )
    .unwrap();
    let conflict = Err(OffsetsRefusal::FenceConflict {
        generation: Generation(1),
    });
    assert_eq!(
        apply(
            &mut state,
            fence(1, MembershipKind::Native, &[("b", 0)], &[(0, 2)])
        ),
        conflict
    );
    assert_eq!(state, before);
}

#[test]
fn a_returned_static_member_commits_in_its_generation_and_its_former_id_does_not() {
    let mut state = OffsetsState::new();
    let by = |name: &str| Committer::Classic {
        member_id: MemberId::new(name).unwrap(),
        generation: Generation(4),
    };
    apply(
        &mut state,
        fence(4, MembershipKind::Classic, &[("a", 0)], &[]),
    )
    .unwrap();
    assert_eq!(apply(&mut state, commit(by("a"), &[(0, 3, None)])), PASSED);
    apply(
        &mut state,
        fence(4, MembershipKind::Classic, &[("b", 0)], &[]),
    )
    .unwrap();
    assert_eq!(apply(&mut state, commit(by("b"), &[(0, 4, None)])), PASSED);
    let stale = apply(&mut state, commit(by("a"), &[(0, 3, None)]));
    assert!(matches!(stale, Err(OffsetsRefusal::UnknownMember { .. })));
}

#[test]
fn an_empty_group_may_change_its_kind_within_a_generation() {
    let mut state = OffsetsState::new();
    apply(&mut state, fence(4, MembershipKind::Native, &[], &[])).unwrap();
    apply(&mut state, fence(4, MembershipKind::Classic, &[], &[])).unwrap();
    assert!(
        apply(
            &mut state,
            fence(4, MembershipKind::Consumer, &[("a", 1)], &[])
        )
        .is_err()
    );
}

#[test]
fn a_deleted_group_keeps_its_generation() {
    let mut state = OffsetsState::new();
    let delete = |generation| Command::DeleteGroup {
        group: group(),
        generation: Generation(generation),
    };
    apply(
        &mut state,
        fence(7, MembershipKind::Native, &[("a", 0)], &[]),
    )
    .unwrap();
    assert_eq!(
        apply(&mut state, delete(7)),
        Err(OffsetsRefusal::HasMembers)
    );
    apply(&mut state, fence(8, MembershipKind::Native, &[], &[])).unwrap();
    apply(&mut state, commit(Committer::Standalone, &[(0, 3, None)])).unwrap();
    apply(&mut state, delete(8)).unwrap();
    assert_eq!(
        (state.committed_by(&group()).count(), state.groups().count()),
        (0, 0)
    );
    let outside = commit(Committer::Standalone, &[(0, 3, None)]);
    assert_eq!(apply(&mut state, outside), Err(OffsetsRefusal::NotFenced));
    assert!(apply(&mut state, fence(7, MembershipKind::Native, &[], &[])).is_err());
    apply(&mut state, fence(9, MembershipKind::Native, &[], &[])).unwrap();
}

#[test]
fn a_repeated_fence_does_not_bring_a_deleted_group_back() {
    let mut state = OffsetsState::new();
    let empty = |generation| fence(generation, MembershipKind::Native, &[], &[]);
    apply(&mut state, empty(8)).unwrap();
    let delete = Command::DeleteGroup {
        group: group(),
        generation: Generation(9),
    };
    apply(&mut state, delete.clone()).unwrap();
    let stale = OffsetsRefusal::StaleGeneration {
        current: Generation(9),
        given: Generation(8),
    };
    assert_eq!(apply(&mut state, empty(8)), Err(stale));
    assert_eq!(state.fenced(&group()), None);
    // Non-members can use the group again, and a repeated deletion does not affect a later
    // generation.
    apply(&mut state, empty(9)).unwrap();
    apply(&mut state, commit(Committer::Standalone, &[(0, 3, None)])).unwrap();
    apply(
        &mut state,
        fence(10, MembershipKind::Native, &[("a", 0)], &[]),
    )
    .unwrap();
    assert!(apply(&mut state, delete).is_err());
    assert_eq!(state.committed_by(&group()).count(), 1);
}

#[test]
fn a_delta_has_these_bytes_and_applies_only_to_its_base_or_its_result() {
    let fence_at = |generation| {
        let members = [("a", 1), ("b", generation)];
        fence(generation, MembershipKind::Consumer, &members, &[])
    };
    let state_at = |generation| {
        let mut state = OffsetsState::new();
        apply(&mut state, fence_at(generation)).unwrap();
        state
    };
    let third = state_at(3).fenced(&group()).unwrap().clone();
    let command = |base, level| third.clone().into_command(&state_at(base), level);

    assert_eq!(command(2, Level::LARGE_GROUPS.previous()), fence_at(3));
    assert_eq!(command(1, Level::LARGE_GROUPS), fence_at(3));
    let delta = command(2, Level::LARGE_GROUPS);
    assert_eq!(
        floe_model::to_hex(&encode(&delta)),
        "010f016706010162010600"
    );

    for (before, after) in [(1, 1), (2, 3), (3, 3), (4, 4)] {
        let mut state = state_at(before);
        assert_eq!(apply(&mut state, delta.clone()).is_ok(), after == 3);
        assert_eq!(state, state_at(after));
    }
}
