//! Selects records by key, text, conditions and time, for searches and for live streams.

use std::collections::BTreeSet;

use bytes::Bytes;
use floe_admin::conditions::{Conditions, Verdict};
use floe_admin::offsets::TimeRange;
use floe_client::{Message, PartitionIndex};
use floe_model::bytes_from_hex;
use floe_registry::DecodedRecord;
use floe_web::Request;
use memchr::memmem::Finder;

use crate::error::ApiError;

/// The conditions that a record must meet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    /// The record must have one of these keys, unless the list is empty.
    pub(crate) keys: Vec<Bytes>,
    /// The record must contain this text in the key, the value or a header.
    contains: Option<Text>,
    /// The headers and the value, decoded or as plain JSON, must meet these.
    conditions: Option<Conditions>,
    /// Set if offsets cannot delimit the requested time range in some partitions.
    pub(crate) misdated: Option<Misdated>,
}

/// The partitions whose records are selected by their timestamps.
#[derive(Clone, Debug)]
pub(crate) struct Misdated {
    pub(crate) partitions: BTreeSet<PartitionIndex>,
    pub(crate) range: TimeRange,
}

#[derive(Clone, Debug)]
struct Text {
    /// Finds the text, which is in lower case if `ignores_case` is set.
    finder: Finder<'static>,
    ignores_case: bool,
}

impl Text {
    fn new(text: &str, ignores_case: bool) -> Self {
        let needle = match ignores_case {
            true => lower_case(text.as_bytes()),
            false => text.as_bytes().to_vec(),
        };
        Self {
            finder: Finder::new(&needle).into_owned(),
            ignores_case,
        }
    }

    fn is_in(&self, bytes: &[u8]) -> bool {
        match self.ignores_case {
            true => self.finder.find(&lower_case(bytes)).is_some(),
            false => self.finder.find(bytes).is_some(),
        }
    }
}

/// Converts text to lower case. Each character is converted by itself, so the result does not depend on its context.
fn lower_case(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_ascii() {
        return bytes.to_ascii_lowercase();
    }
    let text = String::from_utf8_lossy(bytes);
    let lower: String = text.chars().flat_map(char::to_lowercase).collect();
    lower.into_bytes()
}

impl Filter {
    /// Parses the query parameters `key`, `key_hex`, `contains`, `ignore_case`, `where` and `field`.
    pub(crate) fn of(request: &Request) -> Result<Self, ApiError> {
        let text = |name: &str| request.parameter(name).filter(|text| !text.is_empty());
        let mut keys: Vec<_> = text("key").map(Bytes::from).into_iter().collect();
        for hex in request.parameters("key_hex") {
            let invalid = || ApiError::invalid("key_hex must be pairs of hexadecimal digits");
            keys.push(bytes_from_hex(&hex).ok_or_else(invalid)?.into());
        }
        let ignores_case = request.parameter("ignore_case").is_some();
        let contains = text("contains").map(|text| Text::new(&text, ignores_case));

        let parsed = [
            text("where").map(|text| text.parse()),
            text("field").map(|text| Conditions::of_field(&text)),
        ];
        let conditions: Result<Vec<_>, _> = parsed.into_iter().flatten().collect();
        let conditions = conditions.map_err(ApiError::invalid)?;

        Ok(Self {
            keys,
            contains,
            conditions: conditions.into_iter().reduce(Conditions::and),
            misdated: None,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.reads_content() && self.misdated.is_none()
    }

    /// Whether the result depends on the decoded form of a record.
    pub(crate) fn reads_content(&self) -> bool {
        self.contains.is_some() || self.conditions.is_some()
    }

    pub(crate) fn takes(&self, message: &Message, decoded: &DecodedRecord) -> bool {
        self.judge(message, decoded) == Verdict::Match
    }

    pub(crate) fn judge(&self, message: &Message, decoded: &DecodedRecord) -> Verdict {
        let key = message.key.as_ref();
        let has_key = self.keys.is_empty() || key.is_some_and(|key| self.keys.contains(key));
        let is_in_range = self.misdated.as_ref().is_none_or(|misdated| {
            !misdated.partitions.contains(&message.partition)
                || misdated.range.contains(message.timestamp_ms)
        });
        let value = decoded
            .value_json()
            .map(str::as_bytes)
            .or(message.value.as_deref());
        if !has_key || !is_in_range || !self.has_text(message, decoded, value) {
            return Verdict::Mismatch;
        }

        let conditions = self.conditions.as_ref();
        conditions.map_or(Verdict::Match, |it| it.judge(value, &message.headers))
    }

    fn has_text(&self, message: &Message, decoded: &DecodedRecord, value: Option<&[u8]>) -> bool {
        let Some(text) = &self.contains else {
            return true;
        };

        let has = |bytes: Option<&[u8]>| bytes.is_some_and(|bytes| text.is_in(bytes));
        has(value)
            || has(decoded
                .key_json()
                .map(str::as_bytes)
                .or(message.key.as_deref()))
            || message
                .headers
                .iter()
                .any(|header| has(Some(&header.key)) || has(header.value.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use floe_client::{Header, LeaderEpoch, Offset, PartitionIndex, TopicName};

    use super::*;

    fn message(key: Option<&'static str>, value: &'static [u8]) -> Message {
        Message {
            topic: Arc::new(TopicName::new("orders").unwrap()),
            partition: PartitionIndex(0),
            offset: Offset(0),
            leader_epoch: LeaderEpoch(0),
            timestamp_ms: 0,
            key: key.map(Into::into),
            value: Some(value.into()),
            headers: vec![Header {
                key: "trace".into(),
                value: Some("abc".into()),
            }],
        }
    }

    #[test]
    fn a_text_is_found_wherever_it_stands_also_among_bytes_that_are_none() {
        let takes = |contains: &str, message: &Message| {
            let filter = Filter {
                contains: Some(Text::new(contains, false)),
                ..Filter::default()
            };
            filter.takes(message, &DecodedRecord::default())
        };
        let text = message(Some("courier-42"), b"{\"x\":1}");
        assert!(takes("r-42", &text) && takes("\"x\"", &text) && takes("abc", &text));
        assert!(!takes("courier-43", &text));
        assert!(takes("cd", &message(None, b"ab\xffcd")));
    }

    #[test]
    fn case_is_ignored_on_request() {
        let cases: [(&str, &[u8]); 3] = [
            ("Error", b"an ERROR occurred"),
            ("KÄSE", "Frischkäse".as_bytes()),
            ("cd", b"ab\xffCD"),
        ];
        for (text, bytes) in cases {
            assert!(Text::new(text, true).is_in(bytes), "{text}");
            assert!(!Text::new(text, false).is_in(bytes), "{text}");
        }
        assert!(!Text::new("errors", true).is_in(b"ERROR"));
    }

    #[test]
    fn a_key_is_compared_as_a_whole() {
        let filter = Filter {
            keys: vec!["other".into(), "courier-4".into()],
            ..Filter::default()
        };
        let takes = |key| filter.takes(&message(key, b""), &DecodedRecord::default());
        assert!(takes(Some("courier-4")));
        assert!(!takes(Some("courier-42")));
        assert!(!takes(None));
    }
}
