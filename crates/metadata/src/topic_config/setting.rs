//! Describes one topic setting (type, range, default and effect) and validates its values.
//!
//! Values are parsed as in Kafka: surrounding whitespace is ignored, booleans are case-insensitive,
//! and lists are comma-separated.

use floe_model::Level;

use super::error::ConfigError;
use super::table::SETTINGS;

/// The values that a setting can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingKind {
    /// A 32-bit integer in an inclusive range.
    Int {
        /// Smallest.
        min: i32,
        /// Largest.
        max: i32,
    },
    /// A 64-bit integer in an inclusive range.
    Long {
        /// Smallest.
        min: i64,
        /// Largest.
        max: i64,
    },
    /// `true` or `false`.
    Boolean,
    /// A number from 0 to 1.
    Fraction,
    /// One of these values.
    Choice(&'static [&'static str]),
    /// A comma-separated, possibly empty list of these values.
    Words(&'static [&'static str]),
    /// `*`, nothing, or `partition:node` separated by commas.
    Replicas,
    /// A version of Kafka.
    FormatVersion,
}

/// What a setting does here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It does what its documentation says.
    Honoured,
    /// The setting is stored and reported but has no effect, because it does not apply to Floe.
    None,
    /// Kafka has removed the setting. Floe accepts it, and reports it only if it was set
    /// explicitly.
    Retired,
}

/// One row of the table of settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Kafka's key.
    pub key: &'static str,
    /// The name of the Kafka broker setting that provides the default for this topic setting, if there is one.
    pub node_key: Option<&'static str>,
    /// Its type and range.
    pub kind: SettingKind,
    /// The value when nothing is set.
    pub default: &'static str,
    /// Whether it does anything.
    pub effect: Effect,
    /// The lowest feature level at which the setting can be set. Older builds refuse it as unknown.
    pub since: Level,
    /// What it does.
    pub doc: &'static str,
}

/// The row of a key.
#[must_use]
pub fn setting(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key == key)
}

/// Looks up a setting that is available at this feature level.
#[must_use]
pub fn setting_at(key: &str, level: Level) -> Option<&'static Setting> {
    setting(key).filter(|setting| setting.since <= level)
}

impl Setting {
    /// Validates a value and returns its stored form, without surrounding whitespace.
    ///
    /// # Errors
    /// The value has the wrong type or is out of range.
    pub fn canonical(&self, value: &str) -> Result<String, ConfigError> {
        let key = self.key.to_owned();
        let value = value.trim().to_owned();

        match self.kind {
            SettingKind::Int { min, max } => whole(key, value, min.into(), max.into()),
            SettingKind::Long { min, max } => whole(key, value, min, max),
            SettingKind::Boolean => match boolean(&value) {
                Some(truth) => Ok(truth.to_string()),
                None => Err(ConfigError::NotABoolean { key, value }),
            },
            SettingKind::Fraction => match value.parse::<f64>() {
                Ok(number) if (0.0..=1.0).contains(&number) => Ok(value),
                Ok(_) | Err(_) => Err(ConfigError::NotAFraction { key, value }),
            },
            SettingKind::Choice(words) if words.contains(&value.as_str()) => Ok(value),
            SettingKind::Choice(_) => Err(ConfigError::NotAChoice { key, value }),
            SettingKind::Words(words) => {
                let given = items(&value);
                if given.iter().all(|word| words.contains(word)) {
                    Ok(given.join(","))
                } else {
                    Err(ConfigError::NotAChoice { key, value })
                }
            }
            SettingKind::Replicas => {
                let given = items(&value);
                if given == ["*"] || given.iter().all(|item| is_replica(item)) {
                    Ok(given.join(","))
                } else {
                    Err(ConfigError::NotReplicas { key, value })
                }
            }
            SettingKind::FormatVersion if is_format_version(&value) => Ok(value),
            SettingKind::FormatVersion => Err(ConfigError::NotAFormatVersion { key, value }),
        }
    }

    /// Whether its value is a list.
    #[must_use]
    pub fn is_list(&self) -> bool {
        matches!(self.kind, SettingKind::Words(_) | SettingKind::Replicas)
    }

    /// Describes the allowed values, for the documentation.
    #[must_use]
    pub fn values(&self) -> String {
        match self.kind {
            SettingKind::Int { min, max: i32::MAX } => format!("{min} or more"),
            SettingKind::Int { min, max } => format!("{min} to {max}"),
            SettingKind::Long { min, max: i64::MAX } => format!("{min} or more"),
            SettingKind::Long { min, max } => format!("{min} to {max}"),
            SettingKind::Boolean => "true, false".to_owned(),
            SettingKind::Fraction => "0 to 1".to_owned(),
            SettingKind::Choice(words) => words.join(", "),
            SettingKind::Words(words) => format!("list of {}", words.join(", ")),
            SettingKind::Replicas => "`*` or list of partition:node".to_owned(),
            SettingKind::FormatVersion => "0.11 or newer".to_owned(),
        }
    }
}

/// Splits a list into its items, in order, dropping whitespace and duplicates.
pub(super) fn items(list: &str) -> Vec<&str> {
    let mut items = Vec::new();
    for item in list.split(',').map(str::trim) {
        if !item.is_empty() && !items.contains(&item) {
            items.push(item);
        }
    }
    items
}

fn whole(key: String, value: String, min: i64, max: i64) -> Result<String, ConfigError> {
    match value.parse::<i64>() {
        Ok(number) if (min..=max).contains(&number) => Ok(number.to_string()),
        Ok(value) => Err(ConfigError::OutOfRange {
            key,
            value,
            min,
            max,
        }),
        Err(_) => Err(ConfigError::NotANumber { key, value }),
    }
}

fn boolean(value: &str) -> Option<bool> {
    if value.eq_ignore_ascii_case("true") {
        Some(true)
    } else if value.eq_ignore_ascii_case("false") {
        Some(false)
    } else {
        None
    }
}

fn is_replica(item: &str) -> bool {
    item.split_once(':').is_some_and(|(partition, node)| {
        partition.parse::<u32>().is_ok() && node.parse::<u32>().is_ok()
    })
}

/// Whether `value` is a Kafka version from 0.11 on, such as `2.8` or `3.0-IV1`.
fn is_format_version(value: &str) -> bool {
    let (numbers, suffix) = value.split_once("-IV").unwrap_or((value, "0"));
    let numbers: Option<Vec<u32>> = numbers.split('.').map(|one| one.parse().ok()).collect();
    let is_new = match numbers.as_deref() {
        Some([0, minor, ..]) => *minor >= 11,
        Some([_, _, ..]) => true,
        Some(_) | None => false,
    };
    is_new && suffix.parse::<u32>().is_ok()
}
