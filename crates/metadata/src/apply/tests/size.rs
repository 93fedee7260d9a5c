//! What bounds the metadata, and snapshots of any size.

use floe_model::{Level, to_hex};

use super::*;
use crate::apply::groups::RETIRED_GROUPS_MAX;

/// A cluster at `level` in which a group with one token and then more groups than are remembered have been deleted.
fn after_many_deletions(level: Level) -> State {
    let mut state = formed(1);
    apply(&mut state, Command::RaiseLevel { level, at_ms: 9 }).unwrap();
    create(&mut state, 1, 1).unwrap();
    for rebalance in [
        rebalance(0, 0, &[(partition(1, 0), "a")]),
        rebalance(1, 0, &[]),
    ] {
        apply(&mut state, Command::CompleteRebalance(rebalance)).unwrap();
    }
    let others = (0..RETIRED_GROUPS_MAX).map(|n| GroupName::new(format!("g{n}")).unwrap());
    for group in std::iter::once(group()).chain(others) {
        let coordinator_epoch = LeaderEpoch(0);
        apply(
            &mut state,
            Command::DeleteGroup {
                group,
                coordinator_epoch,
            },
        )
        .unwrap();
    }
    state
}

#[test]
fn deleted_groups_are_forgotten_but_their_counters_never_go_back() {
    let state = after_many_deletions(Level::BUDGETS_AND_REPAIR);
    assert!(state.retired_groups.is_empty());
    let bytes = state.snapshot();
    assert!(to_hex(&bytes).contains("0c0003000000010602"));
    let mut state = State::from_snapshot(&bytes).unwrap();
    let mut survivor = state.clone();
    let again = rebalance(3, 0, &[(partition(1, 0), "a")]);
    assert_eq!(
        tokens(apply(&mut state, Command::CompleteRebalance(again))),
        [2]
    );
    survivor.evict_all_members(&BTreeMap::new());
    assert!(survivor.generation_of(&group()) > state.generation_of(&group()));
}

#[test]
fn no_deleted_group_is_forgotten_while_older_nodes_may_run() {
    let state = after_many_deletions(Level::LISTENERS);
    assert_eq!(state.retired_groups.size(), RETIRED_GROUPS_MAX + 1);
    assert_eq!(state.forgotten_groups, None);
}

#[test]
fn a_deleted_topic_counts_until_its_nodes_have_removed_it() {
    let mut state = formed(1);
    create(&mut state, 1, 3).unwrap();
    let created_bytes = state.topics_bytes();
    let deletion = Command::DeleteTopic {
        topic_id: topic_id(1),
        at_ms: 3,
    };
    apply(&mut state, deletion).unwrap();
    assert!((1..created_bytes).contains(&state.topics_bytes()));
    let confirmation = Command::ConfirmDeleted {
        node_id: NodeId(1),
        node_uuid: NodeUuid([1; 16]),
        raft_groups: state.to_delete_on(NodeId(1)).collect(),
    };
    apply(&mut state, confirmation).unwrap();
    assert_eq!(state.topics_bytes(), 0);
}

#[test]
fn metadata_of_more_than_256_mib_is_loaded() {
    for level in [Level::FIRST, Level::NEWEST] {
        let mut state = formed(1);
        apply(&mut state, Command::RaiseLevel { level, at_ms: 9 }).unwrap();
        let large = Rebalance {
            protocol: "p".repeat(257 << 20),
            ..rebalance(0, 0, &[])
        };
        apply(&mut state, Command::CompleteRebalance(large)).unwrap();
        let loaded = State::from_snapshot(&state.snapshot()).unwrap();
        assert!(loaded.group(&group()) == state.group(&group()));
    }
}

#[test]
fn a_section_that_is_too_long_for_its_length_field_is_loaded() {
    let mut state = formed(1);
    let (level, at_ms) = (Level::NEWEST, 9);
    apply(&mut state, Command::RaiseLevel { level, at_ms }).unwrap();
    let mut bytes = state.snapshot();
    bytes[3..7].fill(0xff);
    assert_eq!(
        State::from_snapshot(&bytes).unwrap().snapshot(),
        state.snapshot()
    );
}
