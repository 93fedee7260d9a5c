//! Selects the records that `floe consume` prints.

use floe_admin::conditions::{Conditions, Verdict};
use floe_client::Message;
use floe_registry::DecodedRecord;
use regex::bytes::Regex;

/// A record must satisfy all conditions that are set.
pub(super) struct Filter {
    pub(super) key: Option<String>,
    pub(super) value: Option<Regex>,
    pub(super) conditions: Option<Conditions>,
    /// Whether the user has asked for decoding. Otherwise, only the `conditions` see the decoded record.
    pub(super) shows_decoded: bool,
}

impl Filter {
    /// Whether some records are not printed.
    pub(super) fn is_set(&self) -> bool {
        self.key.is_some() || self.value.is_some() || self.conditions.is_some()
    }

    /// The part of `decoded` that is printed.
    pub(super) fn shown<'a>(&self, decoded: &'a DecodedRecord) -> &'a DecodedRecord {
        const UNDECODED: &DecodedRecord = &DecodedRecord {
            key: None,
            value: None,
        };

        if self.shows_decoded {
            decoded
        } else {
            UNDECODED
        }
    }

    /// Whether the record is to be printed.
    pub(super) fn judge(&self, message: &Message, decoded: &DecodedRecord) -> Verdict {
        if !self.has_key_and_pattern(message, self.shown(decoded)) {
            return Verdict::Mismatch;
        }

        let conditions = self.conditions.as_ref();
        conditions.map_or(Verdict::Match, |it| {
            it.judge(value_of(message, decoded), &message.headers)
        })
    }

    fn has_key_and_pattern(&self, message: &Message, decoded: &DecodedRecord) -> bool {
        let key = self.key.as_ref().map(String::as_bytes);
        let has_key = key.is_none()
            || key == message.key.as_deref()
            || key == decoded.key_json().map(str::as_bytes);
        let value = value_of(message, decoded);
        has_key
            && self
                .value
                .as_ref()
                .is_none_or(|pattern| value.is_some_and(|value| pattern.is_match(value)))
    }
}

fn value_of<'a>(message: &'a Message, decoded: &'a DecodedRecord) -> Option<&'a [u8]> {
    let json = decoded.value_json().map(str::as_bytes);
    json.or(message.value.as_deref())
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
