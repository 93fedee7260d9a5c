//! Cluster-wide topic defaults, and the batch limit of each feature level.

use floe_model::Level;

use super::*;
use crate::{ConfigEdit, ConfigError, TopicConfig};

fn at_level(level: Level) -> State {
    let mut state = formed(3);
    apply(&mut state, Command::RaiseLevel { level, at_ms: 9 }).unwrap();
    create(&mut state, 1, 1).unwrap();
    state
}

pub(super) fn command(key: &str, value: &str) -> Command {
    let edits = [(key.to_owned(), ConfigEdit::Set(value.to_owned()))].into();
    Command::EditTopicDefaults {
        replace: false,
        edits,
    }
}

fn edit_topic(state: &mut State, key: &str, edit: ConfigEdit) -> Outcome {
    let (topic_id, replace, edits) = (topic_id(1), true, [(key.to_owned(), edit)].into());
    apply(
        state,
        Command::EditTopicConfig {
            topic_id,
            replace,
            edits,
        },
    )
}

fn config(state: &State, tag: u8) -> &TopicConfig {
    &state.topic(&topic_id(tag)).unwrap().config
}

#[test]
fn a_default_applies_to_old_and_new_topics_without_their_own_value() {
    let mut state = at_level(Level::TOPIC_DEFAULTS);
    let mut cursor = LayoutCursor::default();
    cursor.advance(&state);
    apply(&mut state, command("retention.ms", "5")).unwrap();
    let changes = cursor.advance(&state);
    assert!(matches!(changes, LayoutChanges::Only { topics, .. } if topics.len() == 1));
    create(&mut state, 2, 1).unwrap();
    let ages = |state: &State| [1, 2].map(|tag| config(state, tag).retention_ms().unwrap());
    assert_eq!(ages(&state), [5, 5]);
    edit_topic(&mut state, "retention.ms", ConfigEdit::Set("7".into())).unwrap();
    assert_eq!(ages(&state), [7, 5]);
    assert_eq!(
        [1, 2].map(|tag| config(&state, tag).for_clients()["retention.ms"].clone()),
        ["7", "5"]
    );
    let (replace, edits) = (true, BTreeMap::new());
    apply(&mut state, Command::EditTopicDefaults { replace, edits }).unwrap();
    assert_eq!(ages(&state), [7, 604_800_000]);
}

#[test]
fn settings_without_a_fixed_default_and_list_edits_follow_the_cluster() {
    let mut state = at_level(Level::TOPIC_DEFAULTS);
    for key in [
        "segment.bytes",
        "segment.ms",
        "max.decompressed.message.bytes",
        "message.timestamp.after.max.ms",
    ] {
        apply(&mut state, command(key, "2000000")).unwrap();
    }
    apply(&mut state, command("cleanup.policy", "compact")).unwrap();
    edit_topic(
        &mut state,
        "cleanup.policy",
        ConfigEdit::Append("delete".into()),
    )
    .unwrap();
    let config = config(&state, 1);
    assert_eq!(config.value("cleanup.policy"), Some("compact,delete"));
    assert_eq!(config.segment_bytes(), Some(2_000_000));
    assert_eq!(config.segment_ms(), Some(2_000_000));
    assert_eq!(config.max_decompressed_message_bytes(), Some(2_000_000));
    assert_eq!(config.timestamp_after_max_ms(), Some(2_000_000));
}

#[test]
fn defaults_are_valid_and_short() {
    let mut state = at_level(Level::TOPIC_DEFAULTS);
    let before = state.clone();
    for (key, value) in [
        ("key.index.enable", "true"),
        ("nonsense", "1"),
        ("num.partitions", "0"),
        ("min.insync.replicas", "3"),
        ("max.message.bytes", "16777217"),
    ] {
        assert!(apply(&mut state, command(key, value)).is_err(), "{key}");
    }
    assert_eq!(state, before);
    let ratio = "min.cleanable.dirty.ratio";
    apply(&mut state, command(ratio, &format!("{:.9000}", 0.25))).unwrap();
    assert_eq!(state.topic_defaults().get(ratio), Some("0.25"));
}

#[test]
fn defaults_and_large_batches_require_feature_level_11() {
    let mut state = at_level(Level::BUDGETS_AND_REPAIR);
    let outcome = apply(&mut state, command("retention.ms", "5"));
    assert!(matches!(outcome, Err(MetadataRefusal::BelowLevel { .. })));
    let raise = |state: &mut State| {
        edit_topic(
            state,
            "max.message.bytes",
            ConfigEdit::Set("16777216".into()),
        )
    };
    let as_released = ConfigError::OutOfRange {
        key: "max.message.bytes".to_owned(),
        value: 16 << 20,
        min: 0,
        max: 8 << 20,
    };
    assert_eq!(raise(&mut state), Err(as_released.into()));
    raise(&mut at_level(Level::TOPIC_DEFAULTS)).unwrap();
}

#[test]
fn golden_bytes_of_the_topic_defaults_section() {
    let mut state = at_level(Level::TOPIC_DEFAULTS);
    apply(&mut state, command("segment.ms", "5")).unwrap();
    let snapshot = state.snapshot();
    let section = "08000f00000001010a7365676d656e742e6d730135";
    assert!(floe_model::to_hex(&snapshot).contains(section));
    let restored = State::from_snapshot(&snapshot).unwrap();
    assert_eq!(config(&restored, 1).segment_ms(), Some(5));
    assert_eq!(restored, state);
}
