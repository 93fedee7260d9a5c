//! What `deletion.protection` refuses, how it is lifted, and how it interacts with the cluster's defaults.

use floe_model::{Level, to_hex};

use super::*;
use crate::{
    ClosingPurpose, ClosingStep, ConfigEdit, ConfigError, MirrorEdit, PROTECTION, ProtectedChange,
    TopicConfig,
};

const ON: &str = "deletion.protection=true";
const OFF: &str = "deletion.protection=false";

/// `KEY=VALUE` sets, `KEY+=ITEM` appends, `KEY-=ITEM` subtracts, and `KEY` resets.
fn edits(text: &str) -> BTreeMap<String, ConfigEdit> {
    let edit = |word: &str| {
        let (key, edit) = if let Some((key, item)) = word.split_once("+=") {
            (key, ConfigEdit::Append(item.to_owned()))
        } else if let Some((key, item)) = word.split_once("-=") {
            (key, ConfigEdit::Subtract(item.to_owned()))
        } else if let Some((key, value)) = word.split_once('=') {
            (key, ConfigEdit::Set(value.to_owned()))
        } else {
            (word, ConfigEdit::Reset)
        };
        (key.to_owned(), edit)
    };
    text.split_whitespace().map(edit).collect()
}

fn edit(replace: bool, text: &str) -> Command {
    Command::EditTopicConfig {
        topic_id: topic_id(1),
        replace,
        edits: edits(text),
    }
}

fn defaults(replace: bool, text: &str) -> Command {
    Command::EditTopicDefaults {
        replace,
        edits: edits(text),
    }
}

fn deletion() -> Command {
    Command::DeleteTopic {
        topic_id: topic_id(1),
        at_ms: 5,
    }
}

fn at_level(level: Level) -> State {
    let mut state = formed(3);
    apply(&mut state, Command::RaiseLevel { level, at_ms: 9 }).unwrap();
    state
}

fn with_topic(settings: &str) -> State {
    let mut state = at_level(Level::PROTECTED_TOPICS);
    create(&mut state, 1, 1).unwrap();
    apply(&mut state, edit(false, settings)).unwrap();
    state
}

fn config(state: &State, tag: u8) -> &TopicConfig {
    &state.topic(&topic_id(tag)).unwrap().config
}

#[track_caller]
fn refusal(state: &mut State, command: Command) -> MetadataRefusal {
    let before = state.clone();
    let refusal = apply(state, command).unwrap_err();
    assert_eq!(*state, before);
    refusal
}

#[track_caller]
fn assert_protects(state: &mut State, command: Command) {
    let found = refusal(state, command);
    assert!(
        matches!(found, MetadataRefusal::TopicProtected { .. }),
        "{found}"
    );
}

#[test]
fn every_setting_that_deletes_sooner_is_refused_until_the_protection_is_lifted_separately() {
    let compact = "cleanup.policy=compact min.compaction.lag.ms=9 max.compaction.lag.ms=99";
    for (settings, change) in [
        ("", "retention.ms=1"),
        ("retention.ms=-1", "retention.ms"),
        ("", "retention.bytes=1000000000000"),
        ("", "cleanup.policy=compact"),
        ("", "cleanup.policy+=compact"),
        ("cleanup.policy=", "cleanup.policy"),
        (compact, "cleanup.policy=delete"),
        (compact, "cleanup.policy+=delete"),
        (compact, "min.compaction.lag.ms=8"),
        (compact, "max.compaction.lag.ms=98"),
        (compact, "min.cleanable.dirty.ratio=0.1"),
        (compact, "delete.retention.ms=1"),
        (
            "remote.storage.enable=true remote.log.delete.on.disable=true",
            "remote.storage.enable=false",
        ),
    ] {
        let mut state = with_topic(&format!("{settings} {ON}"));
        assert_protects(&mut state, edit(false, change));
        assert_protects(&mut state, edit(false, &format!("{change} {OFF}")));

        apply(&mut state, edit(false, OFF)).unwrap();
        apply(&mut state, edit(false, change)).unwrap();
    }
}

#[test]
fn settings_that_keep_as_much_are_accepted() {
    for (settings, change) in [
        ("", "retention.ms=604800000 deletion.protection=true"),
        ("", "retention.ms=-1 max.message.bytes=100"),
        ("cleanup.policy=compact,delete", "cleanup.policy-=delete"),
        ("cleanup.policy=compact,delete", "cleanup.policy-=compact"),
        ("", "remote.storage.enable=true local.retention.ms=1"),
    ] {
        let mut state = with_topic(&format!("{settings} {ON}"));
        apply(&mut state, edit(false, change)).unwrap();
        assert_protects(&mut state, deletion());
    }
}

#[test]
fn the_native_command_is_refused_together_with_its_new_partitions() {
    let alteration = Command::AlterTopic {
        topic_id: topic_id(1),
        configs: [("retention.ms".to_owned(), Some("1".to_owned()))].into(),
        partitions: Some(2),
    };
    assert_protects(&mut with_topic(ON), alteration);
}

#[test]
fn only_the_value_false_lifts_the_protection() {
    let mut state = with_topic(&format!("{ON} retention.ms=-1 flush.ms=1"));
    assert_protects(&mut state, edit(true, ""));
    apply(&mut state, edit(true, "retention.ms=-1")).unwrap();
    assert_eq!(config(&state, 1).overrides().len(), 2);

    let reset = refusal(&mut state, edit(false, PROTECTION));
    assert_eq!(reset, MetadataRefusal::ProtectionReset);
    assert_protects(&mut state, deletion());

    apply(&mut state, edit(false, OFF)).unwrap();
    apply(&mut state, deletion()).unwrap();
}

#[test]
fn a_default_protects_until_it_is_set_to_false() {
    let mut state = with_topic("");
    apply(&mut state, defaults(false, ON)).unwrap();
    apply(&mut state, defaults(true, "flush.ms=1")).unwrap();
    assert_protects(&mut state, deletion());

    let reset = refusal(&mut state, defaults(false, PROTECTION));
    assert_eq!(reset, MetadataRefusal::ProtectionReset);
    let both = defaults(false, &format!("{OFF} retention.ms=1"));
    assert_protects(&mut state, both);

    apply(&mut state, defaults(false, OFF)).unwrap();
    apply(&mut state, defaults(false, PROTECTION)).unwrap();
    apply(&mut state, deletion()).unwrap();
}

#[test]
fn a_stricter_default_leaves_a_protected_topic_its_limits() {
    let mut state = with_topic(ON);
    create(&mut state, 2, 1).unwrap();
    let ages = |state: &State| [1, 2].map(|tag| config(state, tag).retention_ms());

    apply(&mut state, defaults(false, "retention.ms=-1")).unwrap();
    assert_eq!(ages(&state), [None, None]);
    assert_eq!(config(&state, 1).overrides().len(), 1);

    apply(&mut state, defaults(false, "retention.ms")).unwrap();
    assert_eq!(ages(&state), [None, Some(604_800_000)]);

    let stricter = defaults(false, "cleanup.policy=compact,delete retention.bytes=1");
    apply(&mut state, stricter).unwrap();
    let state = State::from_snapshot(&state.snapshot()).unwrap();
    assert_eq!(config(&state, 1).retention_bytes(), None);
    assert!(!config(&state, 1).requires_keys() && config(&state, 2).requires_keys());
}

#[test]
fn repartition_topics_do_not_inherit_the_protection_but_may_set_it() {
    for (name, inherits) in [
        ("app-counts-repartition", false),
        ("app-join-subscription-response-topic", false),
        (
            "app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic",
            false,
        ),
        ("app-counts-changelog", true),
        ("repartition-topic", true),
    ] {
        let mut state = at_level(Level::PROTECTED_TOPICS);
        let topic = NewTopic {
            name: TopicName::new(name).unwrap(),
            ..new_topic(1, 1)
        };
        apply(&mut state, Command::CreateTopic(topic)).unwrap();
        apply(&mut state, defaults(false, ON)).unwrap();

        assert_eq!(State::from_snapshot(&state.snapshot()).unwrap(), state);
        assert_eq!(config(&state, 1).is_protected(), inherits, "{name}");

        apply(&mut state, edit(false, ON)).unwrap();
        assert_protects(&mut state, deletion());
    }
}

#[test]
fn a_mirrored_topic_follows_its_source_but_is_not_replaced() {
    let of_mirror = |edits| Command::EditMirror {
        name: "old".parse().unwrap(),
        edits,
        at_ms: 3,
    };
    let mut state = at_level(Level::PROTECTED_TOPICS);
    apply(&mut state, defaults(false, ON)).unwrap();

    let steps = vec![
        MirrorEdit::Define(crate::Mirror::default()),
        MirrorEdit::CreateTopic {
            topic: new_topic(1, 1),
            nodes: None,
            source_id: None,
        },
        MirrorEdit::Follow {
            topic_id: topic_id(1),
            configs: [("retention.ms".to_owned(), Some("1".to_owned()))].into(),
            partitions: None,
        },
    ];
    apply(&mut state, of_mirror(steps)).unwrap();
    assert_eq!(config(&state, 1).retention_ms(), Some(1));

    let replacement = of_mirror(vec![MirrorEdit::DeleteTopic(topic_id(1))]);
    assert_protects(&mut state, replacement);
}

#[test]
fn a_protected_topic_is_not_closed_and_reopens_if_it_was_protected_during_its_closing() {
    let closing = |step| Command::CloseTopic {
        topic_id: topic_id(1),
        step,
        at_ms: 5,
    };

    for purpose in [
        ClosingPurpose::Deletion,
        ClosingPurpose::Replacement,
        ClosingPurpose::ReplacementIfEmpty,
    ] {
        assert_protects(&mut with_topic(ON), closing(ClosingStep::Begin(purpose)));
    }

    let mut state = with_topic("");
    let first = ClosingStep::Begin(ClosingPurpose::Deletion);
    apply(&mut state, closing(first)).unwrap();
    let version = state.deletions().closing(&topic_id(1)).unwrap().version;
    apply(&mut state, edit(false, ON)).unwrap();

    let offsets = crate::FinalOffsets::default();
    apply(
        &mut state,
        closing(ClosingStep::Settle { version, offsets }),
    )
    .unwrap();
    assert!(config(&state, 1).is_protected());
    assert_eq!(state.deletions().closing(&topic_id(1)), None);
}

#[test]
fn below_its_level_the_setting_is_refused_as_by_older_releases() {
    let mut state = at_level(Level::PROTECTED_TOPICS.previous());
    create(&mut state, 1, 1).unwrap();

    for command in [edit(false, ON), defaults(false, ON)] {
        let key = PROTECTION.to_owned();
        let unknown = MetadataRefusal::from(ConfigError::UnknownKey { key });
        assert_eq!(refusal(&mut state, command), unknown);
    }
}

#[test]
fn golden_bytes_of_the_refusals() {
    let protected = |change| MetadataRefusal::TopicProtected {
        topic: TopicName::new("t").unwrap(),
        change,
    };
    let keys = vec!["k".to_owned()];

    for (refusal, golden) in [
        (protected(ProtectedChange::Deletion), "01012a017400"),
        (protected(ProtectedChange::RecordDeletion), "01012a017401"),
        (
            protected(ProtectedChange::Settings { keys }),
            "01012a01740201016b",
        ),
        (MetadataRefusal::ProtectionReset, "01012b"),
    ] {
        assert_eq!(to_hex(&crate::encode_outcome(&Err(refusal))), golden);
    }
}
