//! The JSON form of records and events.
//!
//! Invariants:
//! - Keys and values appear only inside JSON strings, which have no line breaks, so no record can forge an event.
//! - Headers are omitted, because they name the user who wrote the record. Only a sample's stamp is passed on.

use floe_client::{Change, Message, PartitionIndex};
use floe_model::to_hex;
use floe_web::Event;
use serde::Serialize;
use serde_json::json;

use crate::samples::Stamp;

/// The size at which an event cuts a value.
const EVENT_VALUE_BYTES_MAX: usize = 16 << 10;

#[derive(Serialize)]
pub(crate) struct RecordDocument<'a> {
    topic: &'a str,
    partition: u32,
    offset: i64,
    timestamp_ms: i64,
    #[serde(flatten)]
    stamp: Option<Stamp<'a>>,
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_hex: Option<String>,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_hex: Option<String>,
    /// The full length of a truncated value.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_bytes: Option<usize>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    truncated: bool,
    /// The partitions that a get could not search for a newer record.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unavailable_partitions: Vec<PartitionIndex>,
}

impl<'a> RecordDocument<'a> {
    /// `decoded` replaces the stored value.
    pub(crate) fn new(
        message: &'a Message,
        decoded: Option<&'a str>,
        value_bytes_max: usize,
    ) -> Self {
        let key = message.key.as_deref().unwrap_or_default();
        let key_text = str::from_utf8(key).ok();

        let whole = decoded
            .map(str::as_bytes)
            .or(message.value.as_deref())
            .unwrap_or_default();
        let truncated = whole.len() > value_bytes_max;
        let end = whole.len().min(value_bytes_max);
        let value = str::from_utf8(whole)
            .ok()
            .and_then(|text| (0..=end).rev().find_map(|end| text.get(..end)));

        Self {
            topic: message.topic.as_str(),
            partition: message.partition.0,
            offset: message.offset.0,
            timestamp_ms: message.timestamp_ms,
            stamp: Stamp::of_headers(&message.headers),
            key: key_text,
            key_hex: key_text.is_none().then(|| to_hex(key)),
            value,
            value_hex: value.is_none().then(|| to_hex(&whole[..end])),
            value_bytes: truncated.then_some(whole.len()),
            truncated,
            unavailable_partitions: Vec::new(),
        }
    }
}

pub(crate) fn event_of(topic: &str, change: &Change, decoded: Option<&str>) -> Event {
    match change {
        Change::Record(message) => Event::json(
            "record",
            &RecordDocument::new(message, decoded, EVENT_VALUE_BYTES_MAX),
        ),
        Change::Deleted(key) => {
            let data = match str::from_utf8(key) {
                Ok(key) => json!({ "topic": topic, "key": key }),
                Err(_) => json!({ "topic": topic, "key": null, "key_hex": to_hex(key) }),
            };
            Event::json("deleted", &data)
        }
        _ => Event::json("restart", &json!({ "topic": topic })),
    }
}
