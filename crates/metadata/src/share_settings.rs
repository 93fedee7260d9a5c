//! The settings of groups, under Kafka's names. All but two are for share groups.
//!
//! As in Kafka, settings belong to a name. They neither create a group nor decide its kind.
//!
//! Invariant: stored values have been validated, and a value that this build cannot parse counts as the default.

use std::collections::BTreeMap;

use floe_model::{Level, TopicName, timeouts};
use serde::{Deserialize, Serialize};

/// The values that a setting accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareSettingKind {
    /// A whole number within these bounds.
    Int(i64, i64),
    /// `true` or `false`.
    Boolean,
    /// Text of the form that the setting's description gives.
    Text,
}

/// One setting of a group.
#[derive(Clone, Copy, Debug)]
pub struct ShareSetting {
    /// Its name.
    pub key: &'static str,
    /// The lowest feature level at which it can be set. Older builds refuse it as unknown.
    pub since: Level,
    /// Its values.
    pub kind: ShareSettingKind,
    /// Its value unless it is set. It is empty for [`CONSUMER_SETTINGS`].
    pub default: &'static str,
    /// What it does.
    pub doc: &'static str,
    /// Stores a value of the right kind, or says what is expected.
    set: fn(&mut ShareSettings, &str, u32) -> Result<(), &'static str>,
}

/// The name of the setting that names the dead-letter topic.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The name of the setting that puts keys and values into dead letters.
pub const DEAD_LETTER_CONTENT: &str = "errors.deadletterqueue.copy.record.enable";
/// A read-only setting that a group has while ACLs overrule [`DEAD_LETTER_CONTENT`], so that a mirror does the same.
pub const DEAD_LETTER_CONTENT_DENIED: &str = "errors.deadletterqueue.copy.record.denied";
/// The name of the setting that keeps the order of each key.
pub const KEY_ORDERING: &str = "share.key.ordering.enable";
const OFFSET_RESET: &str = "share.auto.offset.reset";
const HOUR_MS: i64 = 3_600_000;
const LOCK_MIN_MS: i64 = timeouts::RECORD_LOCK_MIN.as_millis() as i64;
/// Kafka's brokers accept no longer values either, and the limit bounds the metadata.
const VALUE_BYTES_MAX: usize = 249;

macro_rules! setting {
    ($key:expr, $since:expr, $kind:expr, $default:literal, $doc:literal, |$to:pat_param, $text:pat_param, $number:pat_param| $set:expr) => {
        ShareSetting {
            key: $key,
            since: $since,
            kind: $kind,
            default: $default,
            doc: $doc,
            set: |$to, $text, $number| {
                $set;
                Ok(())
            },
        }
    };
}

use ShareSettingKind::{Boolean, Int, Text};

/// Every setting of a share group, sorted by name.
#[rustfmt::skip]
pub const SHARE_SETTINGS: &[ShareSetting] = &[
    setting!(DEAD_LETTER_CONTENT, Level::QUEUES, Boolean, "false",
        "Whether a dead letter has the key and the value of its record.",
        |to, _, is_on| to.copies_records = is_on == 1),
    setting!(DEAD_LETTER_TOPIC, Level::QUEUES, Text, "",
        "The topic for records that are rejected or reach the delivery limit. Without one, they are discarded.",
        |to, text, _| to.dead_letter_topic = dead_letter_topic(text)?),
    setting!("share.assignment.interval.ms", Level::QUEUES, Int(0, HOUR_MS), "1000",
        "No effect: partitions are assigned at once.",
        |_, _, _| {}),
    setting!("share.assignor.offload.enable", Level::QUEUES, Boolean, "true",
        "No effect: the coordinator runs the assignor itself.",
        |_, _, _| {}),
    setting!(OFFSET_RESET, Level::QUEUES, Text, "latest",
        "Where the group starts in a topic: `earliest`, `latest`, or `by_duration:` and a duration such as `PT1H`.",
        |to, text, _| to.start = ShareStart::parse(text).ok_or("earliest, latest or by_duration:PnDTnHnMn.nS")?),
    setting!("share.delivery.count.limit", Level::QUEUES, Int(2, 1_000), "5",
        "The number of deliveries after which a record is given up.",
        |to, _, count| to.deliveries_max = u16::try_from(count).unwrap_or(u16::MAX)),
    setting!("share.delivery.delay.ms", Level::DELIVERY_DELAYS, Int(0, 24 * HOUR_MS), "0",
        "How long after its append a record is first delivered, whatever its timestamp. Specific to Floe.",
        |to, _, ms| to.delay_ms = ms),
    setting!("share.heartbeat.interval.ms", Level::QUEUES, Int(100, HOUR_MS), "5000",
        "How often members send heartbeats.",
        |to, _, ms| to.heartbeat_interval_ms = ms),
    setting!("share.isolation.level", Level::QUEUES, Text, "read_uncommitted",
        "With `read_committed`, records of open and aborted transactions are not delivered.",
        |to, text, _| to.reads_committed = is_committed(text)?),
    setting!(KEY_ORDERING, Level::ORDERED_QUEUES, Boolean, "false",
        "Whether a record waits until the earlier records with its key in its partition are finished. Specific to Floe.",
        |to, _, is_on| to.is_ordered = is_on == 1),
    setting!("share.partition.max.record.locks", Level::QUEUES, Int(100, 10_000), "2000",
        "How many records of one partition may be locked.",
        |to, _, count| to.locks_max = count),
    setting!("share.record.lock.duration.ms", Level::QUEUES, Int(LOCK_MIN_MS, HOUR_MS), "30000",
        "How long a consumer may hold a record before its delivery counts as failed.",
        |to, _, ms| to.lock_ms = ms),
    setting!("share.renew.acknowledge.enable", Level::QUEUES, Boolean, "true",
        "Whether consumers may renew their locks.",
        |to, _, is_on| to.allows_renewal = is_on == 1),
    setting!("share.retry.backoff.jitter.percent", Level::DELIVERY_DELAYS, Int(0, 100), "0",
        "Each backoff is shortened by a random part of up to this percentage. Specific to Floe.",
        |to, _, percent| to.jitter_percent = percent),
    setting!("share.retry.backoff.max.ms", Level::QUEUES, Int(0, 12 * HOUR_MS), "60000",
        "The longest backoff, unless the first one is longer. Specific to Floe.",
        |to, _, ms| to.backoff_max_ms = ms),
    setting!("share.retry.backoff.ms", Level::QUEUES, Int(0, 12 * HOUR_MS), "0",
        "The pause after a record's first failed delivery. It doubles with each further one. Specific to Floe.",
        |to, _, ms| to.backoff_ms = ms),
    setting!("share.session.timeout.ms", Level::QUEUES, Int(1_000, HOUR_MS), "45000",
        "A member is removed if it sends no heartbeat for this long.",
        |to, _, ms| to.session_timeout_ms = ms),
];

/// The settings of a group with `group.protocol=consumer`, sorted by name. Each overrides a setting of the coordinator's
/// node, and has the same range.
#[rustfmt::skip]
pub const CONSUMER_SETTINGS: &[ShareSetting] = &[
    setting!("consumer.heartbeat.interval.ms", Level::LARGE_GROUPS, Int(100, 60_000), "",
        "How often members send heartbeats.",
        |to, _, ms| to.consumer_heartbeat_interval_ms = Some(ms)),
    setting!("consumer.session.timeout.ms", Level::LARGE_GROUPS, Int(1_000, HOUR_MS / 2), "",
        "A member is removed if it sends no heartbeat for this long.",
        |to, _, ms| to.consumer_session_timeout_ms = Some(ms)),
];

fn dead_letter_topic(text: &str) -> Result<Option<TopicName>, &'static str> {
    match TopicName::new(text) {
        _ if text.is_empty() => Ok(None),
        Ok(name) if !text.starts_with("__") => Ok(Some(name)),
        Ok(_) | Err(_) => Err("the name of a topic that does not begin with __"),
    }
}

fn is_committed(text: &str) -> Result<bool, &'static str> {
    match text {
        "read_committed" => Ok(true),
        "read_uncommitted" => Ok(false),
        _ => Err("read_committed or read_uncommitted"),
    }
}

/// Where a group starts in a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareStart {
    /// At the first record.
    Earliest,
    /// After the last record.
    #[default]
    Latest,
    /// At the first record that is at most this many milliseconds older than the subscription.
    MaxAge(i64),
}

impl ShareStart {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => duration_ms(&text.strip_prefix("by_duration:")?.to_ascii_uppercase())
                .map(Self::MaxAge),
        }
    }
}

/// Parses the durations of ISO 8601 that Java accepts, without signs.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text
        .strip_prefix('P')
        .filter(|it| !it.is_empty() && !it.ends_with('T'))?;
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let units: [(_, &[(char, f64)]); 2] = [
        (date, &[('D', 864e5)]),
        (time, &[('H', 36e5), ('M', 6e4), ('S', 1e3)]),
    ];
    let mut total_ms = 0.0;
    for (mut rest, units) in units {
        for (unit, unit_ms) in units {
            if let Some((number, next)) = rest.split_once(*unit) {
                let is_plain = number.bytes().all(|it| it.is_ascii_digit() || it == b'.');
                total_ms += unit_ms * number.parse::<f64>().ok().filter(|_| is_plain)?;
                rest = next;
            }
        }
        rest.is_empty().then_some(())?;
    }
    Some(total_ms as i64)
}

/// The effective settings of a group. [`SHARE_SETTINGS`] and [`CONSUMER_SETTINGS`] describe the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, String>", into = "BTreeMap<String, String>")]
#[expect(missing_docs, reason = "the table has the descriptions")]
pub struct ShareSettings {
    overrides: BTreeMap<String, String>,
    pub copies_records: bool,
    pub dead_letter_topic: Option<TopicName>,
    pub start: ShareStart,
    pub deliveries_max: u16,
    pub heartbeat_interval_ms: u32,
    pub reads_committed: bool,
    pub is_ordered: bool,
    pub locks_max: u32,
    pub lock_ms: u32,
    pub allows_renewal: bool,
    pub backoff_max_ms: u32,
    pub backoff_ms: u32,
    pub jitter_percent: u32,
    pub delay_ms: u32,
    pub session_timeout_ms: u32,
    pub consumer_heartbeat_interval_ms: Option<u32>,
    pub consumer_session_timeout_ms: Option<u32>,
}

impl ShareSetting {
    /// The setting of share groups with this name.
    #[must_use]
    pub fn named(key: &str) -> Option<&'static Self> {
        SHARE_SETTINGS.iter().find(|setting| setting.key == key)
    }

    /// The setting of consumer groups with this name.
    #[must_use]
    pub fn of_consumers(key: &str) -> Option<&'static Self> {
        CONSUMER_SETTINGS.iter().find(|setting| setting.key == key)
    }

    fn store(&self, to: &mut ShareSettings, value: &str) -> Result<(), String> {
        let number = match self.kind {
            Int(min, max) => {
                let number = value.parse().ok().filter(|it| (min..=max).contains(it));
                number.ok_or_else(|| format!("a whole number from {min} to {max}"))?
            }
            Boolean if value.eq_ignore_ascii_case("true") => 1,
            Boolean if !value.eq_ignore_ascii_case("false") => {
                return Err("true or false".to_owned());
            }
            Boolean | Text => 0,
        };
        Ok((self.set)(
            to,
            value,
            u32::try_from(number).unwrap_or_default(),
        )?)
    }
}

impl ShareSettings {
    /// The settings that were set, by name.
    #[must_use]
    pub fn overrides(&self) -> &BTreeMap<String, String> {
        &self.overrides
    }

    /// Whether `share.auto.offset.reset` was set.
    #[must_use]
    pub fn has_start(&self) -> bool {
        self.overrides.contains_key(OFFSET_RESET)
    }

    /// Returns the settings after the edits, in which `None` stands for the default.
    ///
    /// # Errors
    /// The first invalid setting, as a sentence.
    pub fn edited(&self, edits: BTreeMap<String, Option<String>>) -> Result<Self, String> {
        let mut next = self.clone();
        for (key, value) in edits {
            let Some(value) = value else {
                next.overrides.remove(&key);
                continue;
            };
            let unknown = || {
                format!(
                    "'{}' is not a setting of groups",
                    key.chars().take(100).collect::<String>()
                )
            };
            let setting = ShareSetting::named(&key).or_else(|| ShareSetting::of_consumers(&key));
            let setting = setting.ok_or_else(unknown)?;

            let value = value.trim();
            if value.len() > VALUE_BYTES_MAX {
                return Err(format!(
                    "the value of {key} is longer than {VALUE_BYTES_MAX} bytes"
                ));
            }
            let stored = setting.store(&mut next, value);
            stored.map_err(|expected| format!("{key} must be {expected}, not '{value}'"))?;
            next.overrides.insert(key, value.to_owned());
        }
        let next = Self::from(next.overrides);
        match next.heartbeat_interval_ms < next.session_timeout_ms {
            true => Ok(next),
            false => {
                Err("share.heartbeat.interval.ms must be below share.session.timeout.ms".to_owned())
            }
        }
    }
}

impl From<BTreeMap<String, String>> for ShareSettings {
    fn from(overrides: BTreeMap<String, String>) -> Self {
        let mut settings = Self {
            overrides: BTreeMap::new(),
            copies_records: false,
            dead_letter_topic: None,
            start: ShareStart::default(),
            deliveries_max: 0,
            heartbeat_interval_ms: 0,
            reads_committed: false,
            is_ordered: false,
            locks_max: 0,
            lock_ms: 0,
            allows_renewal: false,
            backoff_max_ms: 0,
            backoff_ms: 0,
            jitter_percent: 0,
            delay_ms: 0,
            session_timeout_ms: 0,
            consumer_heartbeat_interval_ms: None,
            consumer_session_timeout_ms: None,
        };

        // The default is stored first, so that it remains if the group's own value is invalid.
        for setting in SHARE_SETTINGS.iter().chain(CONSUMER_SETTINGS) {
            let own = overrides.get(setting.key).map(String::as_str);
            for value in [Some(setting.default), own].into_iter().flatten() {
                drop(setting.store(&mut settings, value));
            }
        }

        settings.backoff_max_ms = settings.backoff_max_ms.max(settings.backoff_ms);
        Self {
            overrides,
            ..settings
        }
    }
}

impl From<ShareSettings> for BTreeMap<String, String> {
    fn from(settings: ShareSettings) -> Self {
        settings.overrides
    }
}

impl Default for ShareSettings {
    fn default() -> Self {
        BTreeMap::new().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(key: &str, value: &str) -> Result<ShareSettings, String> {
        ShareSettings::default().edited([(key.to_owned(), Some(value.to_owned()))].into())
    }

    #[test]
    fn every_default_is_valid() {
        assert!(SHARE_SETTINGS.is_sorted_by_key(|it| it.key));
        for setting in SHARE_SETTINGS {
            assert_eq!(with(setting.key, setting.default).err(), None);
        }
    }

    #[test]
    fn a_wrong_value_is_refused_with_what_is_expected() {
        for (key, value, expected) in [
            ("share.delivery.count.limit", "1", "from 2 to 1000"),
            ("share.record.lock.duration.ms", "soon", "a whole number"),
            ("share.renew.acknowledge.enable", "yes", "true or false"),
            ("share.isolation.level", "committed", "read_committed or"),
            ("share.heartbeat.interval.ms", "45000", "must be below"),
            (
                DEAD_LETTER_TOPIC,
                "__consumer_offsets",
                "does not begin with",
            ),
            ("share.delivery.delay.ms", "-1", "from 0 to 86400000"),
            ("share.retry.backoff.jitter.percent", "101", "from 0 to 100"),
            ("consumer.session.timeout.ms", "999", "from 1000 to 1800000"),
            ("consumer.heartbeat.interval.ms", "", "from 100 to 60000"),
            ("share.colour", "red", "not a setting"),
        ] {
            assert!(
                with(key, value).is_err_and(|it| it.contains(expected)),
                "{key}"
            );
        }
    }

    #[test]
    fn durations_are_those_of_java() {
        let start = |text| {
            with(OFFSET_RESET, &format!("by_duration:{text}"))
                .ok()
                .map(|it| it.start)
        };
        assert_eq!(start("P1DT2H3M4.5S"), Some(ShareStart::MaxAge(93_784_500)));
        assert_eq!(start("pt1h"), Some(ShareStart::MaxAge(3_600_000)));
        assert_eq!(
            ["P", "PT", "P1H", "PT-1H", "PT1S1H", "1h", "PTinfS"].map(start),
            [None; 7]
        );
    }
}
