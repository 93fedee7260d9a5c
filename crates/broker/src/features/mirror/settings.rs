//! Translates the settings of a source's topic into those of its copy.
//!
//! Invariant: no setting keeps a topic from being copied. If Floe cannot use one that decides what is deleted, the copy
//! keeps more than the source, never less.

use std::collections::BTreeMap;

use floe_kafka_client::SourceSetting;
use floe_metadata::{
    ConfigError, Effect, MIRRORED_SETTINGS, PROTECTION, State, TopicConfig, setting,
};
use floe_model::{Level, TopicName};
use floe_rpc::SourceProblem;

use super::peers::shortened;
use super::plan::problem;

const FOREVER: &str = "9223372036854775807";
const DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
/// The settings with which Kafka, Confluent and Redpanda move records to a bucket.
const TIERING: [&str; 3] = [
    "remote.storage.enable",
    "confluent.tier.enable",
    "redpanda.remote.write",
];

type Found = BTreeMap<String, SourceSetting>;

/// The settings of a copy.
#[derive(Debug, Default)]
pub(super) struct Settings {
    pub(super) configs: BTreeMap<String, String>,
    /// The settings that return to their defaults.
    pub(super) resets: Vec<String>,
    /// Whether the source accepts batches that Floe does not.
    pub(super) allows_large_batches: bool,
    pub(super) is_tiered: bool,
    pub(super) problems: Vec<SourceProblem>,
    /// The problems that matter enough for the status.
    pub(super) unfollowed: Vec<String>,
}

fn is_on(found: &Found, key: &str) -> bool {
    found
        .get(key)
        .is_some_and(|setting| setting.value.trim().eq_ignore_ascii_case("true"))
}

/// The value with which a setting deletes nothing, if it is one that deletes records.
fn keeping_all(key: &str) -> Option<&'static str> {
    match key {
        "cleanup.policy" => Some(""),
        "retention.ms" | "retention.bytes" => Some("-1"),
        "delete.retention.ms" => Some(FOREVER),
        _ => None,
    }
}

/// Before Kafka 3.6, one setting limited timestamps in both directions. Until 4.0, it is the default of both limits.
fn split_timestamp_difference(found: &mut Found) {
    let Some(difference) = found.remove("message.timestamp.difference.max.ms") else {
        return;
    };

    for key in [
        "message.timestamp.before.max.ms",
        "message.timestamp.after.max.ms",
    ] {
        if found.get(key).is_none_or(|limit| limit.value == FOREVER) {
            found.insert(key.to_owned(), difference.clone());
        }
    }
}

impl Settings {
    pub(super) fn new(state: &State, topic: &TopicName, mut found: Found) -> Self {
        let mut settings = Self {
            is_tiered: TIERING.iter().any(|key| is_on(&found, key)),
            ..Self::default()
        };

        split_timestamp_difference(&mut found);
        for key in MIRRORED_SETTINGS {
            if let Some(setting) = found.remove(key) {
                settings.copy(topic, key, &setting.value);
            }
        }

        // It is never turned off, because a queue of this cluster may rely on it.
        if is_on(&found, DEAD_LETTERS) {
            settings.copy(topic, DEAD_LETTERS, "true");
        }
        found.remove(DEAD_LETTERS);

        // The protection must survive a failover, and only an administrator of this cluster lifts it here.
        if state.level() >= Level::PROTECTED_TOPICS {
            if is_on(&found, PROTECTION) {
                settings.copy(topic, PROTECTION, "true");
            }
            found.remove(PROTECTION);
        }

        for part in ["key", "value"] {
            settings.copy_validation(state, topic, part, &mut found);
        }

        for (key, left) in found.into_iter().filter(|(_, left)| left.is_own) {
            let fate = match setting(&key) {
                None => "which Floe does not support",
                Some(known) if known.effect == Effect::Honoured => "which is not copied",
                Some(_) => "which has no effect in Floe",
            };
            let pair = shortened(&format!("{key}={}", left.value));
            settings.warn(&format!("the topic '{topic}' has {pair}, {fate}"));
        }
        settings
    }

    fn warn(&mut self, text: &str) {
        self.problems.push(problem("setting", false, text));
    }

    fn warn_in_status(&mut self, text: String) {
        self.warn(&text);
        self.unfollowed.push(text);
    }

    /// Copies a setting, or the closest value that Floe accepts.
    fn copy(&mut self, topic: &TopicName, key: &str, value: &str) {
        let Some(row) = setting(key) else {
            return;
        };

        let copied = match row.canonical(value) {
            Ok(canonical) => Some(canonical),
            Err(error) => self.substitute(topic, key, value, &error),
        };
        if let Some(copied) = copied {
            self.configs.insert(key.to_owned(), copied);
        } else {
            self.resets.push(key.to_owned());
        }
    }

    /// Chooses what replaces a refused value, and reports it. `None` stands for this cluster's default.
    fn substitute(
        &mut self,
        topic: &TopicName,
        key: &str,
        value: &str,
        error: &ConfigError,
    ) -> Option<String> {
        let pair = shortened(&format!("{key}={value}"));
        let unusable = format!("the topic '{topic}' cannot keep {pair}");

        if let Some(unlimited) = keeping_all(key) {
            // Kafka and Redpanda read any negative limit as none.
            if !matches!(error, ConfigError::OutOfRange { value: ..0, .. }) {
                self.warn_in_status(format!(
                    "{unusable}, and gets {unlimited:?}, which deletes nothing"
                ));
            }
            return Some(unlimited.to_owned());
        }

        match *error {
            ConfigError::OutOfRange {
                value: 0.., max, ..
            } if key == MAX_MESSAGE_BYTES => {
                let text = format!(
                    "the topic '{topic}' allows batches of {value} bytes, and one above 16 MiB would stop its mirror"
                );
                self.problems.push(problem("batch", false, text));
                self.allows_large_batches = true;
                Some(max.to_string())
            }
            ConfigError::OutOfRange {
                value: number @ 1..,
                min,
                max,
                ..
            } => {
                let nearest = number.clamp(min, max);
                self.warn(&format!("{unusable}, and gets {nearest}"));
                Some(nearest.to_string())
            }
            _ => {
                self.warn(&format!("{unusable}, and gets this cluster's default"));
                None
            }
        }
    }

    /// Copies the validation of keys or values, unless it would make the promoted topic refuse every record.
    fn copy_validation(&mut self, state: &State, topic: &TopicName, part: &str, found: &mut Found) {
        let switch = format!("confluent.{part}.schema.validation");
        let strategy = format!("confluent.{part}.subject.name.strategy");
        let validates = is_on(found, &switch);
        let named_strategy = found.remove(&strategy);

        // Apache Kafka has no such setting, so a local one stays.
        if found.remove(&switch).is_none() {
            return;
        }
        if !validates {
            self.resets.extend([switch, strategy]);
            return;
        }

        let mut wanted = BTreeMap::from([(switch.clone(), "true".to_owned())]);
        wanted.extend(named_strategy.map(|setting| (strategy, setting.value)));
        let obstacle = match TopicConfig::new(wanted.clone(), 1, state.level()) {
            Ok(config) if has_subject(state, topic, part, &config) => {
                self.configs.extend(wanted);
                return;
            }
            Ok(_) => "until this cluster's registry has a subject for it",
            Err(_) if state.level() < Level::SCHEMA_VALIDATION => "below feature level 17",
            Err(_) => "with a strategy that Floe does not support",
        };

        self.warn_in_status(format!(
            "the topic '{topic}' does not get {switch}=true {obstacle}"
        ));
        self.resets.push(switch);
    }
}

fn has_subject(state: &State, topic: &TopicName, part: &str, config: &TopicConfig) -> bool {
    let strategy = config.key_subjects().or(config.value_subjects());

    state
        .schemas()
        .subjects()
        .any(|subject| strategy.is_none_or(|it| it.admits(topic.as_str(), part, subject.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inherited(pairs: &[(&str, &str)]) -> Settings {
        let found = pairs.iter().map(|&(key, value)| {
            let value = value.to_owned();
            (
                key.to_owned(),
                SourceSetting {
                    value,
                    is_own: false,
                },
            )
        });
        Settings::new(
            &State::default(),
            &TopicName::new("t").unwrap(),
            found.collect(),
        )
    }

    #[test]
    fn an_unusable_value_blocks_nothing_and_never_deletes_more() {
        for (key, value, expected, warnings) in [
            ("retention.bytes", "-2", Some("-1"), 0),
            ("delete.retention.ms", "-1", Some(FOREVER), 0),
            ("retention.ms", "soon", Some("-1"), 1),
            ("cleanup.policy", "none", Some(""), 1),
            ("segment.bytes", "1024", Some("1048576"), 1),
            ("segment.ms", "-1", None, 1),
            ("max.message.bytes", "99999999", Some("16777216"), 1),
            ("confluent.key.schema.validation", "true", None, 1),
            (DEAD_LETTERS, "true", Some("true"), 0),
            (DEAD_LETTERS, "false", None, 0),
            (PROTECTION, "true", None, 0),
        ] {
            let copy = inherited(&[(key, value), ("compression.type", "lz4")]);

            assert_eq!(copy.configs.get(key).map(String::as_str), expected, "{key}");
            assert_eq!(copy.configs["compression.type"], "lz4");
            assert_eq!(copy.problems.len(), warnings, "{copy:?}");
            assert!(copy.problems.iter().all(|it| !it.is_blocking));
            TopicConfig::new(copy.configs, 1, Level::NEWEST).unwrap();
        }
    }

    #[test]
    fn the_timestamp_difference_limits_each_direction_without_a_limit_of_its_own() {
        let before = "message.timestamp.before.max.ms";
        let after = "message.timestamp.after.max.ms";
        let difference = ("message.timestamp.difference.max.ms", "60");

        let old = inherited(&[difference]).configs;
        assert_eq!([&old[before], &old[after]], ["60", "60"]);

        let newer = inherited(&[difference, (before, FOREVER), (after, "5")]).configs;
        assert_eq!([&newer[before], &newer[after]], ["60", "5"]);
    }
}
