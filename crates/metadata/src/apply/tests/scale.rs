//! A command copies and reports only what it changes, however large the state is.

use super::*;
use crate::state::layout_log::ENTRIES_MAX;

const MANY: u16 = 500;

fn numbered_topic(number: u16) -> Command {
    let mut id = [0; 16];
    id[..2].copy_from_slice(&number.to_be_bytes());
    Command::CreateTopic(NewTopic {
        topic_id: TopicId(id),
        name: TopicName::new(format!("numbered-{number}")).unwrap(),
        ..new_topic(0, 1)
    })
}

fn numbered_group(number: u16) -> Command {
    Command::CompleteRebalance(Rebalance {
        group: GroupName::new(format!("numbered-{number}")).unwrap(),
        ..rebalance(0, 0, &[])
    })
}

/// The number of map entries of `after` that are not shared with `before`.
fn copied_entries(before: &State, after: &State) -> usize {
    fn addresses(state: &State) -> BTreeSet<usize> {
        let topics = state
            .topics
            .keys()
            .map(|key| std::ptr::from_ref(key).addr());
        let groups = state
            .groups
            .keys()
            .map(|key| std::ptr::from_ref(key).addr());
        let names = state.indexes.topic_by_name.keys();
        let names = names.map(|key| std::ptr::from_ref(key).addr());
        let partitions = state.indexes.partition_by_group.keys();
        let partitions = partitions.map(|key| std::ptr::from_ref(key).addr());
        topics
            .chain(groups)
            .chain(names)
            .chain(partitions)
            .collect()
    }
    addresses(after).difference(&addresses(before)).count()
}

#[test]
fn a_command_copies_only_the_entries_that_it_changes() {
    let mut state = formed(3);
    for number in 0..MANY {
        apply(&mut state, numbered_topic(number)).unwrap();
        apply(&mut state, numbered_group(number)).unwrap();
    }
    let report = Command::ReportLeaders {
        leaders: vec![(RaftGroupId::PARTITIONS_FIRST, led(1, 1))],
    };
    for (command, entries) in [
        (numbered_topic(MANY), 3),
        (numbered_group(MANY), 1),
        (report, 1),
    ] {
        // A reader holds the previous state, as it always does on a node.
        let before = state.clone();
        apply(&mut state, command).unwrap();
        assert_eq!(copied_entries(&before, &state), entries);
    }
}

#[test]
fn a_cursor_gets_only_what_changed_since_its_last_pass() {
    let mut state = formed(3);
    for number in 0..MANY {
        apply(&mut state, numbered_topic(number)).unwrap();
    }
    let mut cursor = LayoutCursor::default();
    assert_eq!(cursor.advance(&state), LayoutChanges::Unknown);
    create(&mut state, 7, 2).unwrap();
    let LayoutChanges::Only { topics, groups } = cursor.advance(&state) else {
        panic!("the log does not cover one command");
    };
    assert_eq!(topics.into_keys().collect::<Vec<_>>(), [topic_id(7)]);
    assert_eq!(groups.len(), 2);
    assert!(cursor.is_at(&state));
}

#[test]
fn a_cursor_that_is_older_than_the_log_must_examine_everything() {
    let mut state = formed(1);
    let mut cursor = LayoutCursor::default();
    cursor.advance(&state);
    create(&mut state, 1, 1).unwrap();
    let restored = State::from_snapshot(&state.snapshot()).unwrap();
    let mut across_snapshot = cursor;
    assert_eq!(across_snapshot.advance(&restored), LayoutChanges::Unknown);
    for tag in 2..=9 {
        create(&mut state, tag, ENTRIES_MAX as u32 / 8).unwrap();
    }
    assert_eq!(cursor.advance(&state), LayoutChanges::Unknown);
}
