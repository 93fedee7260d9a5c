//! The identity provider's keys: their order, their bounds, and their section of the snapshot.

use floe_access::Fingerprint;
use floe_model::Level;

use super::*;
use crate::{TOKEN_KEYS_BYTES_MAX, TokenKeys};

/// Stores one key. Sources with higher numbers have later downloads.
pub(super) fn command(source: u8, version: u64, key: &str) -> Command {
    Command::StoreTokenKeys {
        source: Fingerprint([source; 8]),
        keys: TokenKeys {
            version,
            downloaded_at_ms: i64::from(source),
            keys: [key.to_owned()].into(),
        },
    }
}

fn at_level(level: Level) -> State {
    let mut state = formed(1);
    apply(&mut state, Command::RaiseLevel { level, at_ms: 9 }).unwrap();
    state
}

fn key(state: &State, source: u8) -> Option<&str> {
    let stored = state.token_keys(Fingerprint([source; 8]))?;
    stored.keys.first().map(String::as_str)
}

#[test]
fn token_keys_are_refused_below_feature_level_10() {
    let outcome = apply(&mut at_level(Level::LISTENERS), command(1, 1, "k"));
    assert!(matches!(outcome, Err(MetadataRefusal::BelowLevel { .. })));
}

#[test]
fn a_delayed_command_does_not_bring_back_a_withdrawn_key() {
    let mut state = at_level(Level::BUDGETS_AND_REPAIR);
    for (version, name) in [(1, "old"), (2, "new"), (2, "old"), (1, "old"), (4, "old")] {
        apply(&mut state, command(1, version, name)).unwrap();
    }
    assert_eq!(key(&state, 1), Some("new"));
}

#[test]
fn the_number_of_sources_and_the_size_of_their_keys_are_bounded() {
    let mut state = at_level(Level::BUDGETS_AND_REPAIR);
    for source in [2, 1, 3, 4, 5] {
        apply(&mut state, command(source, 1, "k")).unwrap();
    }
    let large = "k".repeat(TOKEN_KEYS_BYTES_MAX + 1);
    apply(&mut state, command(2, 2, &large)).unwrap();
    assert_eq!((key(&state, 1), key(&state, 2)), (None, Some("k")));
    assert_eq!(state.token_keys.len(), 4);
}

#[test]
fn golden_bytes_of_the_token_keys_section() {
    let mut state = at_level(Level::BUDGETS_AND_REPAIR);
    apply(&mut state, command(7, 1, "k")).unwrap();
    let snapshot = state.snapshot();
    let section = "0f000f00000001010707070707070707010e01016b";
    assert!(floe_model::to_hex(&snapshot).contains(section));
    assert_eq!(State::from_snapshot(&snapshot).unwrap(), state);
    for length in 0..snapshot.len() {
        assert!(State::from_snapshot(&snapshot[..length]).is_err());
    }
}
