//! Named listeners: who may register them, how long they are kept, and their section of the snapshot.

use floe_model::Level;

use super::*;
use crate::ListenerAddresses;

/// Registers Kafka addresses by listener name, for the node whose disk is filled with its id.
pub(super) fn command(id: u32, incarnation: u64, listeners: &[(&str, &str)]) -> Command {
    let listener = |&(name, address): &(&str, &str)| {
        let addresses = ListenerAddresses {
            kafka_addr: Some(address.to_owned()),
            client_addr: None,
        };
        (name.to_owned(), addresses)
    };
    Command::RegisterListeners {
        node_id: NodeId(id),
        node_uuid: NodeUuid([id as u8; 16]),
        incarnation: Incarnation(incarnation),
        listeners: listeners.iter().map(listener).collect(),
    }
}

fn with_listener_on_node_2() -> State {
    let mut state = formed(3);
    let (level, at_ms) = (Level::LISTENERS, 9);
    apply(&mut state, Command::RaiseLevel { level, at_ms }).unwrap();
    apply(&mut state, command(2, 1, &[("x", "k:1")])).unwrap();
    state
}

fn address(state: &State) -> Option<&str> {
    let listener = state.listeners_of(NodeId(2)).get("x")?;
    listener.kafka_addr.as_deref()
}

#[test]
fn listeners_are_refused_below_feature_level_9() {
    let mut state = formed(1);
    let (level, at_ms) = (Level::TRANSACTIONS, 9);
    apply(&mut state, Command::RaiseLevel { level, at_ms }).unwrap();
    let refusal = MetadataRefusal::BelowLevel {
        current: level,
        wanted: Level::LISTENERS,
    };
    let outcome = apply(&mut state, command(1, 1, &[("x", "k:1")]));
    assert_eq!(outcome, Err(refusal));
}

#[test]
fn a_registration_replaces_the_previous_one_and_a_repetition_changes_nothing() {
    let mut state = with_listener_on_node_2();
    let before = state.clone();
    apply(&mut state, command(2, 1, &[("x", "k:1")])).unwrap();
    assert_eq!(state, before);
    apply(&mut state, command(2, 1, &[("x", "k:2")])).unwrap();
    assert_eq!(address(&state), Some("k:2"));
    assert_eq!(state.version(), before.version() + 1);
    assert_eq!(state.layout_version(), before.layout_version());
    apply(&mut state, command(2, 1, &[])).unwrap();
    assert!(state.listeners.is_empty());
}

#[test]
fn listeners_outlive_a_restart_and_only_the_current_process_changes_them() {
    let mut state = with_listener_on_node_2();
    let restarted = NodeRegistration {
        incarnation: Incarnation(2),
        ..node(2, 2)
    };
    register(&mut state, restarted).unwrap();
    let late = apply(&mut state, command(2, 1, &[]));
    assert!(matches!(
        late,
        Err(MetadataRefusal::StaleIncarnation { .. })
    ));
    for unregistered in [command(2, 3, &[]), command(7, 1, &[("x", "k:7")])] {
        let refused = apply(&mut state, unregistered);
        assert!(matches!(refused, Err(MetadataRefusal::UnknownNode { .. })));
    }
    assert_eq!(address(&state), Some("k:1"));
}

#[test]
fn listeners_are_forgotten_with_the_disk() {
    let mut state = with_listener_on_node_2();
    register(&mut state, node(2, 22)).unwrap();
    assert!(state.listeners.is_empty());
}

#[test]
fn golden_bytes_of_the_snapshot_section() {
    let state = with_listener_on_node_2();
    let snapshot = state.snapshot();
    let section = "07000c00000001010201017801036b3a3100";
    assert!(floe_model::to_hex(&snapshot).contains(section));
    assert_eq!(State::from_snapshot(&snapshot).unwrap(), state);
    for length in 0..snapshot.len() {
        assert!(State::from_snapshot(&snapshot[..length]).is_err());
    }
}
