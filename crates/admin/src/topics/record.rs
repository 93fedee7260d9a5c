//! Records.

use floe_client::Message;
use serde::Serialize;

/// A record. Keys and values that are not valid UTF-8 appear as hexadecimal text in the `_hex` fields.
#[derive(Clone, Debug, Serialize)]
pub struct RecordRow<'a> {
    /// Topic name.
    pub topic: &'a str,
    /// Partition index.
    pub partition: u32,
    /// Offset.
    pub offset: i64,
    /// Milliseconds since the epoch.
    pub timestamp_ms: i64,
    /// The key, if it is text.
    pub key: Option<&'a str>,
    /// The key in hexadecimal, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_hex: Option<String>,
    /// The value, if it is UTF-8. If this and `value_hex` are both absent, the record is a tombstone.
    pub value: Option<&'a str>,
    /// The value in hexadecimal, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_hex: Option<String>,
    /// Headers, in order.
    pub headers: Vec<HeaderRow<'a>>,
}

/// A header of a record.
#[derive(Clone, Debug, Serialize)]
pub struct HeaderRow<'a> {
    /// Its key. Bytes that are not UTF-8 are replaced by U+FFFD.
    pub key: String,
    /// The exact bytes of the header's key in hexadecimal, if the key is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_hex: Option<String>,
    /// Its value, if it is text.
    pub value: Option<&'a str>,
    /// The header's value in hexadecimal, if the value is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_hex: Option<String>,
}

impl<'a> RecordRow<'a> {
    /// From a record that was read.
    #[must_use]
    pub fn new(message: &'a Message) -> Self {
        let (key, key_hex) = text_or_hex(message.key.as_deref());
        let (value, value_hex) = text_or_hex(message.value.as_deref());
        let headers = message.headers.iter().map(|header| {
            let (value, value_hex) = text_or_hex(header.value.as_deref());
            HeaderRow {
                key: String::from_utf8_lossy(&header.key).into_owned(),
                key_hex: text_or_hex(Some(&header.key)).1,
                value,
                value_hex,
            }
        });
        Self {
            topic: message.topic.as_str(),
            partition: message.partition.0,
            offset: message.offset.0,
            timestamp_ms: message.timestamp_ms,
            key,
            key_hex,
            value,
            value_hex,
            headers: headers.collect(),
        }
    }
}

fn text_or_hex(bytes: Option<&[u8]>) -> (Option<&str>, Option<String>) {
    match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => (None, None),
        Some((_, Ok(text))) => (Some(text), None),
        Some((bytes, Err(_))) => (None, Some(floe_model::to_hex(bytes))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_no_text_are_shown_as_hexadecimal() {
        assert_eq!(text_or_hex(None), (None, None));
        assert_eq!(text_or_hex(Some(b"")), (Some(""), None));
        assert_eq!(
            text_or_hex(Some(b"\xff\x01")),
            (None, Some("ff01".to_owned()))
        );
    }
}
