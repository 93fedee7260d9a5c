//! Parses the input of `floe produce --input json`. Each line has the format that `floe consume -o json` prints.
//!
//! Invariant: a line becomes exactly the record that it describes, or an error. An unknown field or a missing value
//! is refused, so that unrelated JSON is never written as a tombstone.

use bytes::Bytes;
use floe_client::{Header, PartitionIndex, Record};
use floe_model::bytes_from_hex;
use floe_model::limits::BATCH_BYTES_MAX;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// The maximum length of a JSON input line. It exceeds the batch size limit because escapes and field names can make
/// a line many times as long as the record that it describes.
pub(super) const LINE_BYTES_MAX: usize = 8 * BATCH_BYTES_MAX;

/// Why a line is not a record.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidLine {
    #[error("expected a JSON object")]
    NotAnObject,
    #[error("{reason} (column {column})")]
    Json { reason: String, column: usize },
    #[error("expected a string in `{0}`; to store JSON, convert it first:  jq -c '.{0} |= tojson'")]
    NotText(&'static str),
    #[error("in `{field}`: {reason}")]
    Field { field: String, reason: String },
    #[error("`value` is missing; write \"value\": null for a tombstone")]
    NoValue,
    #[error("`{0}` and `{0}_hex` are both set")]
    BothForms(&'static str),
    #[error("`{0}_hex` must consist of pairs of hexadecimal digits")]
    NotHex(&'static str),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordLine {
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(rename = "key_schema_id")]
    _key_schema_id: Option<IgnoredAny>,
    #[serde(rename = "key_decoded")]
    _key_decoded: Option<IgnoredAny>,
    #[serde(rename = "value_schema_id")]
    _value_schema_id: Option<IgnoredAny>,
    #[serde(rename = "value_decoded")]
    _value_decoded: Option<IgnoredAny>,
    partition: Option<u32>,
    timestamp_ms: Option<i64>,
    key: Option<String>,
    key_hex: Option<String>,
    /// `Some(None)` is an explicit null.
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<String>>,
    value_hex: Option<String>,
    headers: Option<Vec<HeaderLine>>,
}

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a header such as {\"key\": \"name\", \"value\": \"text\"}"
)]
struct HeaderLine {
    key: String,
    /// The exact bytes of the key, in hexadecimal. If both `key_hex` and `key` are present, `key_hex` is used,
    /// because `key` is only an approximation of those bytes.
    key_hex: Option<String>,
    value: Option<String>,
    value_hex: Option<String>,
}

fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}

/// The record that a line describes.
pub(super) fn record(line: &[u8]) -> Result<Record, InvalidLine> {
    if !line.trim_ascii_start().starts_with(b"{") {
        return Err(InvalidLine::NotAnObject);
    }
    let line: RecordLine = serde_json::from_slice(line).map_err(|error| {
        if let Some(invalid) = invalid_field(line) {
            return invalid;
        }
        // Remove the line number from the JSON parser's message. The parser sees one input line at a time, so the
        // number would be misleading.
        let (text, column) = (error.to_string(), error.column());
        let reason = text
            .rsplit_once(" at line ")
            .map_or(&*text, |(reason, _)| reason);
        let reason = reason.to_owned();
        InvalidLine::Json { reason, column }
    })?;
    if line.value.is_none() && line.value_hex.is_none() {
        return Err(InvalidLine::NoValue);
    }
    let headers = line.headers.into_iter().flatten().map(|header| {
        Ok(Header {
            key: bytes("key", None, header.key_hex)?.unwrap_or_else(|| header.key.into()),
            value: bytes("value", header.value, header.value_hex)?,
        })
    });
    Ok(Record {
        key: bytes("key", line.key, line.key_hex)?,
        value: bytes("value", line.value.flatten(), line.value_hex)?,
        headers: headers.collect::<Result<_, _>>()?,
        timestamp_ms: line.timestamp_ms,
        partition: line.partition.map(PartitionIndex),
    })
}

/// Finds the field that makes a line invalid, because the parser's message names only a column.
fn invalid_field(line: &[u8]) -> Option<InvalidLine> {
    let fields: serde_json::Map<String, Value> = serde_json::from_slice(line).ok()?;
    fields.into_iter().find_map(|(field, value)| {
        let alone = Value::from_iter([(field.clone(), value)]);
        let reason = RecordLine::deserialize(alone).err()?.to_string();
        Some(match field.as_str() {
            "key" => InvalidLine::NotText("key"),
            "value" => InvalidLine::NotText("value"),
            _ => InvalidLine::Field { field, reason },
        })
    })
}

/// The bytes of a field that is given as text, as hexadecimal digits, or not at all.
fn bytes(
    field: &'static str,
    text: Option<String>,
    hex: Option<String>,
) -> Result<Option<Bytes>, InvalidLine> {
    let Some(hex) = hex else {
        return Ok(text.map(Bytes::from));
    };
    if text.is_some() {
        return Err(InvalidLine::BothForms(field));
    }

    let decoded = bytes_from_hex(&hex).ok_or(InvalidLine::NotHex(field))?;
    Ok(Some(Bytes::from(decoded)))
}

/// Whether a line is a record as `floe consume -o json` prints it, with its topic and offset.
pub(super) fn is_exported(line: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Origin {
        topic: Option<IgnoredAny>,
        offset: Option<IgnoredAny>,
    }
    let has_origin = |origin: Origin| origin.topic.is_some() && origin.offset.is_some();
    line.starts_with(b"{")
        && serde_json::from_slice::<RecordLine>(line).is_ok()
        && serde_json::from_slice(line).is_ok_and(has_origin)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use floe_admin::topics::RecordRow;
    use floe_client::Message;
    use floe_model::{LeaderEpoch, Offset, TopicName};

    use super::*;

    #[test]
    fn a_printed_record_is_read_back_exactly() {
        let samples: [Option<&'static [u8]>; 5] = [
            None,
            Some(b""),
            Some(b"null"),
            Some("\0\r\n\"\u{2028}é".as_bytes()),
            Some(b"\xff\0\xc3"),
        ];
        let samples = samples.map(|sample| sample.map(Bytes::from_static));
        let headers = samples.iter().flatten().flat_map(|key| {
            let values = samples.iter().cloned();
            values.map(|value| Header {
                key: key.clone(),
                value,
            })
        });
        let headers: Vec<Header> = headers.collect();
        for (key, timestamp_ms) in samples.iter().zip([-1, 0, 1, i64::MAX, i64::MIN]) {
            for value in &samples {
                let message = Message {
                    topic: Arc::new(TopicName::new("t").unwrap()),
                    partition: PartitionIndex(3),
                    offset: Offset(7),
                    leader_epoch: LeaderEpoch(1),
                    timestamp_ms,
                    key: key.clone(),
                    value: value.clone(),
                    headers: headers.clone(),
                };
                let line = serde_json::to_vec(&RecordRow::new(&message)).unwrap();
                let expected = Record {
                    key: message.key,
                    value: message.value,
                    headers: message.headers,
                    timestamp_ms: Some(timestamp_ms),
                    partition: Some(message.partition),
                };
                assert_eq!(record(&line), Ok(expected));
            }
        }
    }

    #[test]
    fn a_line_that_is_not_a_record_is_refused_with_the_reason() {
        assert_eq!(record(br#"{"value":"v"}"#), Ok(Record::new("v")));
        for (line, reason) in [
            ("", "expected a JSON object"),
            ("[]", "expected a JSON object"),
            ("{}", "`value` is missing"),
            (r#"{"order":1}"#, "unknown field `order`"),
            (r#"{"value":"v""#, "(column 12)"),
            (r#"{"value":1}"#, "expected a string"),
            (
                r#"{"key":"a","value":{"id":1}}"#,
                "in `value`; to store JSON",
            ),
            (
                r#"{"value":"v","timestamp_ms":"noon"}"#,
                "in `timestamp_ms`",
            ),
            (r#"{"value":"v"} {}"#, "trailing characters"),
            (r#"{"value":"v","partition":-1}"#, "invalid value"),
            (r#"{"value":"v","value_hex":"00"}"#, "both set"),
            (r#"{"value_hex":"0"}"#, "hexadecimal"),
            (r#"{"value_hex":"0é0"}"#, "hexadecimal"),
            (r#"{"value":"v","headers":[{}]}"#, "missing field `key`"),
        ] {
            let said = record(line.as_bytes()).unwrap_err().to_string();
            assert!(said.contains(reason), "{line}: {said}");
        }
    }
}
