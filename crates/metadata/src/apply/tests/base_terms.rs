//! The terms in which re-created topics start.

use floe_model::Level;

use super::*;

fn at_level(level: Level) -> State {
    let mut state = formed(1);
    apply(&mut state, Command::RaiseLevel { level, at_ms: 1 }).unwrap();
    state
}

/// Creates a topic and deletes it after a leader has reported `epoch`. Returns the topic's base term.
fn live(state: &mut State, name: &str, epoch: i32) -> u64 {
    let (name, topic_id) = (TopicName::new(name).unwrap(), topic_id(1));
    apply(
        state,
        Command::CreateTopic(NewTopic {
            name,
            ..new_topic(1, 1)
        }),
    )
    .unwrap();
    let group = state
        .partition(&partition(1, 0))
        .unwrap()
        .replica_set
        .raft_group;
    let leaders = vec![(group, led(1, epoch))];
    apply(state, Command::ReportLeaders { leaders }).unwrap();
    let base = state.base_term(&topic_id).0;
    apply(state, Command::DeleteTopic { topic_id, at_ms: 3 }).unwrap();
    let NodeRegistration {
        node_id, node_uuid, ..
    } = state.node(NodeId(1)).unwrap().registration;
    let raft_groups = vec![group];
    apply(
        state,
        Command::ConfirmDeleted {
            node_id,
            node_uuid,
            raft_groups,
        },
    )
    .unwrap();
    base
}

#[test]
fn only_a_deleted_name_starts_higher_and_only_from_level_11_on() {
    let mut old = at_level(Level::BUDGETS_AND_REPAIR);
    assert_eq!([7, 7].map(|epoch| live(&mut old, "a", epoch)), [0, 0]);
    let mut state = at_level(Level::TOPIC_DEFAULTS);
    let bases = [7, 0, 49_900, 1_000_003, i32::MAX, 1].map(|epoch| {
        state = State::from_snapshot(&state.snapshot()).unwrap();
        live(&mut state, "a", epoch)
    });
    assert_eq!(bases, [0, 23, 39, 50_000, 1_000_019, 0]);
    assert_eq!(live(&mut state, "b", 1), 0);
}

#[test]
fn a_forgotten_name_still_starts_above_its_epochs() {
    let mut state = at_level(Level::TOPIC_DEFAULTS);
    live(&mut state, "a", 500);
    let size_bytes = state.snapshot().len();
    for number in 0..2048 {
        live(&mut state, &format!("t{number}"), 1);
    }
    assert!(state.snapshot().len() < size_bytes + 100);
    assert!(live(&mut state, "a", 1) > 500);
}
