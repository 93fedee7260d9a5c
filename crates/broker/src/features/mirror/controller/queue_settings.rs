//! Translates the settings of a source's queue into those of its copy.
//!
//! Invariants:
//! - A setting that this cluster refuses does not block the others.
//! - Dead letters have no keys and values here if the source's ACLs may withhold them.

use std::collections::BTreeMap;

use floe_kafka_client::{SourceGroup, SourceSetting};
use floe_metadata::{
    Command, DEAD_LETTER_CONTENT, DEAD_LETTER_CONTENT_DENIED, ShareEdit, ShareSetting, State,
};
use floe_model::GroupName;

use super::remark::Remark;
use crate::features::mirror::link::Link;

/// The settings that are not left to their defaults.
pub(super) type Settings = BTreeMap<String, String>;

/// The edit that replaces all settings of a queue.
pub(super) fn configuration(settings: Settings) -> ShareEdit {
    ShareEdit::Configure {
        replace: true,
        values: settings
            .into_iter()
            .map(|(key, value)| (key, Some(value)))
            .collect(),
    }
}

/// The settings of a queue that this cluster accepts. The others are added to `remarks`.
pub(in crate::features::mirror) async fn read_settings(
    link: &Link,
    state: &State,
    name: &GroupName,
    at_source: &SourceGroup,
    remarks: &mut Vec<Remark>,
) -> Option<Settings> {
    match link.source.queue_settings(at_source).await {
        Ok(all) => Some(accepted(state, name, wanted(all, remarks), remarks)),
        Err(error) => {
            remarks.push(Remark::SettingsUnreadable(error));
            None
        }
    }
}

/// Whether these are the settings of Floe 0.1.0, whose ACLs can overrule [`DEAD_LETTER_CONTENT`] without a sign of it.
/// Kafka has neither of the two keys, and later releases of Floe have both.
fn hides_denials(all: &BTreeMap<String, SourceSetting>) -> bool {
    all.contains_key("share.retry.backoff.ms") && !all.contains_key("share.delivery.delay.ms")
}

/// The settings that the copy needs in order to behave as the queue does at the source.
fn wanted(mut all: BTreeMap<String, SourceSetting>, remarks: &mut Vec<Remark>) -> Settings {
    if all.remove(DEAD_LETTER_CONTENT_DENIED).is_some() {
        all.remove(DEAD_LETTER_CONTENT);
        remarks.push(Remark::ContentDenied);
    }

    let copies_content = all
        .get(DEAD_LETTER_CONTENT)
        .is_some_and(|setting| setting.value.eq_ignore_ascii_case("true"));
    if copies_content && hides_denials(&all) {
        all.remove(DEAD_LETTER_CONTENT);
        remarks.push(Remark::ContentPossiblyDenied);
    }

    // The source's brokers may have other defaults.
    all.retain(|key, setting| {
        setting.is_own
            || ShareSetting::named(key).is_some_and(|known| known.default != setting.value)
    });
    all.into_iter()
        .map(|(key, setting)| (key, setting.value))
        .collect()
}

/// Leaves out the settings that this cluster refuses, by trying them on a copy of the metadata.
fn accepted(
    state: &State,
    name: &GroupName,
    wanted: Settings,
    remarks: &mut Vec<Remark>,
) -> Settings {
    let check = |settings: &Settings| {
        let command = Command::EditShareGroup {
            group: name.clone(),
            edits: vec![configuration(settings.clone())],
            at_ms: 0,
        };
        floe_metadata::apply(&mut state.clone(), command)
    };
    if check(&wanted).is_ok() {
        return wanted;
    }

    let mut accepted = Settings::new();
    for (key, value) in wanted {
        accepted.insert(key.clone(), value);
        if let Err(refusal) = check(&accepted) {
            accepted.remove(&key);
            remarks.push(Remark::SettingRefused { key, refusal });
        }
    }
    accepted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letters_have_no_content_if_the_source_may_withhold_it_silently() {
        let keeps_content = |keys: &[&str]| {
            let setting = |key: &&str| {
                let value = "true".to_owned();
                (
                    (*key).to_owned(),
                    SourceSetting {
                        value,
                        is_own: true,
                    },
                )
            };
            wanted(keys.iter().map(setting).collect(), &mut Vec::new())
                .contains_key(DEAD_LETTER_CONTENT)
        };
        let current = Vec::from_iter(floe_metadata::SHARE_SETTINGS.iter().map(|it| it.key));

        assert!(keeps_content(&current));
        assert!(keeps_content(&[DEAD_LETTER_CONTENT]));
        assert!(!keeps_content(&[
            DEAD_LETTER_CONTENT,
            "share.retry.backoff.ms"
        ]));
    }

    #[test]
    fn other_defaults_are_copied_and_dead_letters_reveal_no_more_than_at_the_source() {
        let all = [
            (DEAD_LETTER_CONTENT, "true", true),
            (DEAD_LETTER_CONTENT_DENIED, "true", false),
            ("consumer.session.timeout.ms", "45000", false),
            ("share.auto.offset.reset", "latest", true),
            ("share.delivery.count.limit", "7", false),
            ("share.session.timeout.ms", "45000", false),
        ]
        .map(|(key, value, is_own)| {
            (
                key.to_owned(),
                SourceSetting {
                    value: value.to_owned(),
                    is_own,
                },
            )
        });

        let mut remarks = Vec::new();
        let keys = Vec::from_iter(wanted(all.into(), &mut remarks).into_keys());
        assert_eq!(
            keys,
            ["share.auto.offset.reset", "share.delivery.count.limit"]
        );
        assert!(matches!(remarks[..], [Remark::ContentDenied]));
    }
}
