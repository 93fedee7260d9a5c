//! The numbered changes that lag monitors read.

use floe_model::{ProducerId, TransactionNumber, TransactionOutcome};

use super::*;

fn with_offsets(count: u32) -> OffsetsState {
    let mut state = OffsetsState::new();
    apply(&mut state, fence(1, MembershipKind::Classic, &[], &[])).unwrap();
    let offsets: Vec<_> = (0..count).map(|index| (index, 1, None)).collect();
    apply(&mut state, commit(Committer::Standalone, &offsets)).unwrap();
    state
}

/// The partitions and offsets of the changes, in order. Changes with the same number would hide each other.
fn changed(state: &OffsetsState, from: i64) -> Vec<(u32, Option<i64>)> {
    let mut ordered = BTreeMap::new();
    for change in state.changes(from, |_| true) {
        if let ChangeKind::Offset(id, committed) = change.kind {
            ordered.insert(
                change.number,
                (id.partition.0, committed.map(|one| one.offset.0)),
            );
        }
    }
    ordered.into_values().collect()
}

#[test]
fn offsets_from_a_snapshot_precede_later_changes() {
    let mut state = OffsetsState::from_snapshot(&with_offsets(3).snapshot()).unwrap();
    let from = state.next_change();
    apply(&mut state, commit(Committer::Standalone, &[(0, 9, None)])).unwrap();
    let delete = Command::DeleteUnread {
        group: group(),
        generation: Generation(1),
        partitions: [id(1), id(8)].into(),
    };
    apply(&mut state, delete).unwrap();
    assert_eq!(changed(&state, 0), [(2, Some(1)), (0, Some(9)), (1, None)]);
    assert_eq!(changed(&state, from), [(0, Some(9)), (1, None)]);
    assert_eq!(state.changes(0, |_| false).count(), 0);
}

#[test]
fn expiry_leaves_a_bounded_number_of_deletions() {
    let mut state = with_offsets(3000);
    apply(
        &mut state,
        Command::Expire {
            group: group(),
            before_ms: i64::MAX,
        },
    )
    .unwrap();
    let left = changed(&state, 0);
    assert_eq!((left.len(), left.last()), (2048, Some(&(2999, None))));
}

#[test]
fn a_staged_offset_is_a_change_only_when_its_transaction_commits() {
    for (outcome, expected) in [
        (TransactionOutcome::Abort, vec![]),
        (TransactionOutcome::Commit, vec![(0, Some(7))]),
    ] {
        let mut state = with_offsets(1);
        let from = state.next_change();
        let Command::Commit { group, offsets, .. } = commit(Committer::Standalone, &[(0, 7, None)])
        else {
            unreachable!()
        };
        let (producer_id, number) = (ProducerId(1), TransactionNumber(1));
        let stage = Stage {
            producer_id,
            number,
            group,
            committer: None,
            offsets,
        };
        apply(&mut state, Command::Stage(stage)).unwrap();
        assert_eq!(changed(&state, from), []);
        let end = Command::EndTransaction {
            producer_id,
            number,
            outcome,
        };
        apply(&mut state, end).unwrap();
        assert_eq!(changed(&state, from), expected);
    }
}

#[test]
fn committing_the_same_offset_again_is_no_progress() {
    let mut state = with_offsets(1);
    let joined = fence(2, MembershipKind::Classic, &[("a", 0)], &[]);
    crate::offsets::apply(&mut state, 100, joined).unwrap();
    for (now_ms, offset, expected_ms) in [(200, 1, 100), (300, 2, 300), (400, 2, 300)] {
        let mut command = commit(classic("a", 2), &[(0, offset, None)]);
        if let Command::Commit { at_ms, .. } = &mut command {
            *at_ms = now_ms;
        }
        apply(&mut state, command).unwrap();
        assert_eq!(state.unmoved_since_ms(&group(), &id(0)), Some(expected_ms));
    }
}
