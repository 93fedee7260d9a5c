//! The estimated memory of the state, and the forgetting of deleted groups.

use super::*;

fn growth_of(state: &OffsetsState, command: &Command) -> usize {
    let Command::Commit { offsets, .. } = command else {
        panic!("not a commit: {command:?}");
    };
    state.growth_bytes(&group(), offsets)
}

fn with_metadata(bytes: usize) -> Command {
    let mut command = commit(Committer::Standalone, &[(0, 1, None), (1, 1, None)]);
    if let Command::Commit { offsets, .. } = &mut command {
        offsets[0].committed.metadata = "m".repeat(bytes);
    }
    command
}

#[test]
fn the_predicted_growth_is_what_a_commit_adds() {
    let mut state = OffsetsState::new();
    apply(&mut state, fence(1, MembershipKind::Classic, &[], &[])).unwrap();
    for (bytes, grows) in [
        (0, true),
        (20, false),
        (4000, true),
        (4000, false),
        (9, false),
    ] {
        let (before, command) = (state.offsets_bytes(), with_metadata(bytes));
        let growth = growth_of(&state, &command);
        apply(&mut state, command).unwrap();
        assert_eq!(growth, state.offsets_bytes().saturating_sub(before));
        assert_eq!(growth > 0, grows, "{bytes} bytes");
    }
}

#[test]
fn a_deleted_group_takes_nothing_once_it_is_forgotten() {
    let mut state = OffsetsState::new();
    apply(&mut state, fence(1, MembershipKind::Classic, &[], &[])).unwrap();
    apply(&mut state, with_metadata(100)).unwrap();
    let live = state.clone();
    apply(&mut state, Command::ForgetDeleted).unwrap();
    assert_eq!(state, live);
    let (group, generation) = (group(), Generation(2));
    apply(&mut state, Command::DeleteGroup { group, generation }).unwrap();
    let sizes = (state.groups_bytes(), state.offsets_bytes());
    assert_eq!((sizes, state.deleted_groups()), ((0, 0), 1));
    apply(&mut state, Command::ForgetDeleted).unwrap();
    assert_eq!(state, OffsetsState::new());
    assert_eq!(floe_model::to_hex(&encode(&Command::ForgetDeleted)), "010b");
}

#[test]
fn offsets_of_more_than_256_mib_are_loaded() {
    let mut state = OffsetsState::new();
    apply(&mut state, fence(1, MembershipKind::Classic, &[], &[])).unwrap();
    let all: Vec<_> = (0..66_000).map(|index| (index, 1, None)).collect();
    let mut command = commit(Committer::Standalone, &all);
    if let Command::Commit { offsets, .. } = &mut command {
        for offset in offsets {
            offset.committed.metadata = "m".repeat(4096);
        }
    }
    crate::offsets::apply(&mut state, NOW_MS, command).unwrap();
    let bytes = state.snapshot();
    assert!(bytes.len() > 256 << 20);
    assert!(OffsetsState::from_snapshot(&bytes).unwrap() == state);
}
