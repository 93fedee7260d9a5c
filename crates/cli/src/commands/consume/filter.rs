//! Selects the records that `floe consume` prints.

use floe_client::Message;
use floe_registry::DecodedRecord;
use regex::bytes::Regex;

/// A record must satisfy all conditions that are set.
pub(super) struct Filter {
    pub(super) key: Option<String>,
    pub(super) value: Option<Regex>,
}

impl Filter {
    /// Whether some records are not printed.
    pub(super) fn is_set(&self) -> bool {
        self.key.is_some() || self.value.is_some()
    }

    /// Whether the record is to be printed.
    pub(super) fn matches(&self, message: &Message, decoded: &DecodedRecord) -> bool {
        let key = self.key.as_ref().map(String::as_bytes);
        let has_key = key.is_none()
            || key == message.key.as_deref()
            || key == decoded.key_json().map(str::as_bytes);
        let value = decoded
            .value_json()
            .map(str::as_bytes)
            .or(message.value.as_deref());
        has_key
            && self
                .value
                .as_ref()
                .is_none_or(|pattern| value.is_some_and(|value| pattern.is_match(value)))
    }
}

/// Reads a regular expression.
pub(super) fn parse_pattern(text: &str) -> Result<Regex, String> {
    Regex::new(text).map_err(|error| {
        let why = error.to_string();
        // The regex error has several lines that mark the position. Only the last line states the reason.
        let why = why.lines().last().unwrap_or_default();
        let why = why.trim_start_matches("error: ");
        format!("{why}; put \\ before a special character to match it literally")
    })
}
