//! Topic settings on the command line: parses `KEY=VALUE`, and formats effective values for people.

use floe_admin::topics::SettingRow;
use floe_metadata::Effect;
use floe_model::units::{setting_value, show_bytes, show_ms};
use floe_process::failure::CommandError;
use floe_process::nearest::nearest;
use indicatif::HumanBytes;

type KeyCheck = fn(&str) -> Result<(), CommandError>;

/// Refuses a key that is not a topic setting.
pub(super) fn check_key(key: &str) -> Result<(), CommandError> {
    if floe_metadata::setting(key).is_some() {
        return Ok(());
    }
    let keys = floe_metadata::SETTINGS.iter().map(|setting| setting.key);
    let error = CommandError::usage(format!("unknown topic setting '{key}'"));
    let error = match (layout_option(key), nearest(key, keys)) {
        (Some(option), _) => error.at(format!(
            "did you mean '{option}'? It is a key of its own in a file, and the option --{option} of a command"
        )),
        (None, Some(meant)) => error.at(format!("did you mean '{meant}'?")),
        (None, None) => error,
    };
    Err(error.next("see the settings:  floe topic create --help"))
}

/// The option for what Strimzi, Terraform and Kafka's brokers call `key`.
fn layout_option(key: &str) -> Option<&'static str> {
    let letters = key.replace(['.', '_', '-'], "").to_lowercase();
    match letters.as_str() {
        "replicas" | "replication" | "replicationfactor" | "defaultreplicationfactor" => {
            Some("replication")
        }
        "partitions" | "numpartitions" | "partitioncount" | "partitionscount" => Some("partitions"),
        _ => None,
    }
}

/// Validates a value, and returns it as the cluster stores it.
pub(crate) fn canonical(key: &str, value: &str) -> Result<String, CommandError> {
    check_key(key)?;
    let setting = floe_metadata::setting(key).expect("the key was checked");

    let value = setting_value(key, value).map_err(CommandError::usage)?;
    setting
        .canonical(&value)
        .map_err(|error| CommandError::usage(error.to_string()))
}

/// Splits each `KEY=VALUE`, and converts values with a unit to plain numbers.
pub(super) fn pairs(texts: &[String]) -> Result<Vec<(String, String)>, CommandError> {
    checked_pairs(texts, check_key)
}

/// Like [`pairs`], for the keys that `check` accepts.
pub(crate) fn checked_pairs(
    texts: &[String],
    check: KeyCheck,
) -> Result<Vec<(String, String)>, CommandError> {
    let texts = texts.iter().flat_map(|text| split_list(text));
    texts.map(|text| pair(text, check)).collect()
}

/// Splits Kafka's `KEY=VALUE,KEY=VALUE`. Any other comma belongs to a value, as in `cleanup.policy=compact,delete`.
fn split_list(text: &str) -> Vec<&str> {
    let (mut parts, mut start) = (Vec::new(), 0);
    for (comma, _) in text.match_indices(',') {
        let next = text[comma + 1..].split(',').next();
        if next.is_some_and(|next| next.contains('=')) {
            parts.push(&text[start..comma]);
            start = comma + 1;
        }
    }
    parts.push(&text[start..]);
    parts
}

fn pair(text: &str, check: KeyCheck) -> Result<(String, String), CommandError> {
    let refuse = |what: String| {
        CommandError::usage(what)
            .next("for example:  --set retention.ms=7d --set retention.bytes=10GiB")
    };
    let split = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let (key, value) = split.ok_or_else(|| refuse(format!("'{text}' is not KEY=VALUE")))?;
    check(key)?;
    // Kafka's tools put a value that contains commas in brackets.
    let list = value
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let value = list.unwrap_or(value);
    Ok((key.to_owned(), setting_value(key, value).map_err(refuse)?))
}

/// Lists the topic settings that have an effect. Kafka's other settings are accepted but ignored.
pub(super) fn help() -> String {
    let mut text = "Settings and their defaults:\n".to_owned();
    let honoured = floe_metadata::SETTINGS
        .iter()
        .filter(|setting| setting.effect == Effect::Honoured);
    for setting in honoured {
        text.push_str(&format!("  {}={}\n", setting.key, setting.default));
    }
    text + "For their meaning, and the settings that are accepted but ignored, see docs/kafka-compatibility.md"
}

/// Formats a setting as `KEY=VALUE`, followed by what a reader needs to understand the value.
pub(super) fn line(setting: &SettingRow) -> String {
    let SettingRow { name, value, .. } = setting;
    let mut notes: Vec<_> = with_unit(name, value).into_iter().collect();
    if setting.is_default {
        notes.push("default".to_owned());
    }
    if !setting.has_effect {
        notes.push("no effect".to_owned());
    }
    match notes.is_empty() {
        true => format!("{name}={value}"),
        false => format!("{name}={value}  ({})", notes.join(", ")),
    }
}

/// A time or a size in a larger unit. Only a size of several MiB is rounded.
pub(super) fn with_unit(name: &str, value: &str) -> Option<String> {
    let number: i64 = value.parse().ok()?;
    if number == i64::MAX || (number == -1 && name.starts_with("retention.")) {
        return Some("unlimited".to_owned());
    }
    let number = u64::try_from(number).ok().filter(|&number| number > 0)?;
    match name.rsplit('.').next()? {
        "ms" if number.is_multiple_of(1000) => Some(show_ms(number)),
        "bytes" if number > 2 << 20 && !number.is_multiple_of(1 << 20) => {
            Some(format!("about {}", HumanBytes(number)))
        }
        "bytes" if number.is_multiple_of(1024) => Some(show_bytes(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_names_a_setting_and_may_have_a_unit() {
        let parsed =
            |text: &str| pair(text, check_key).map(|(key, value)| format!("{key}={value}"));
        assert_eq!(parsed("retention.ms=7d").unwrap(), "retention.ms=604800000");
        assert_eq!(parsed("cleanup.policy=").unwrap(), "cleanup.policy=");
        for (bad, words) in [
            ("=1", "is not KEY=VALUE"),
            ("retention.ms", "is not KEY=VALUE"),
            ("retention.mss=7d", "did you mean 'retention.ms'?"),
            ("replicas=3", "did you mean 'replication'?"),
            ("num.partitions=3", "did you mean 'partitions'?"),
            ("retention.ms=1GiB", "expected a time"),
        ] {
            let text = parsed(bad).unwrap_err().message().unwrap();
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn several_settings_can_be_written_as_for_kafkas_tools() {
        let expected = [
            ("cleanup.policy", "compact,delete"),
            ("retention.ms", "1000"),
        ];
        let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
        for policy in ["compact,delete", "[compact,delete]"] {
            let text = format!("cleanup.policy={policy},retention.ms=1s");
            assert_eq!(pairs(&[text]).unwrap(), expected);
        }
    }

    #[test]
    fn a_value_is_shown_exactly_and_then_explained() {
        let shown = |name: &str, value: &str, is_default, has_effect| {
            line(&SettingRow {
                name: name.to_owned(),
                value: value.to_owned(),
                default: String::new(),
                is_default,
                has_effect,
                description: String::new(),
            })
        };
        assert_eq!(
            shown("retention.ms", "604800000", true, true),
            "retention.ms=604800000  (7d, default)"
        );
        assert_eq!(
            shown("retention.bytes", "-1", false, true),
            "retention.bytes=-1  (unlimited)"
        );
        assert_eq!(
            shown("segment.index.bytes", "2097152", false, false),
            "segment.index.bytes=2097152  (2 MiB, no effect)"
        );
        assert_eq!(
            shown("retention.bytes", "10000000000", false, true),
            "retention.bytes=10000000000  (about 9.31 GiB)"
        );
        assert_eq!(shown("segment.ms", "1500", false, true), "segment.ms=1500");
    }
}
