//! Derives a record's entire contents from its unique value, so that a reader can verify every field.

use bytes::Bytes;
use floe_client::{Header, Message, Record};
use floe_jepsen::Value;

/// The fields of a record, of varying size. All are derived from its value, so any loss or change is detected.
pub(super) struct Contents {
    pub(super) key: Option<Bytes>,
    pub(super) value: Bytes,
    pub(super) headers: Vec<Header>,
}

impl Contents {
    pub(super) fn of(value: Value) -> Self {
        let drawn = value.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let stated = value.to_be_bytes();
        let padding = match drawn % 10 {
            0 => drawn / 10 % 8_000,
            _ => drawn / 10 % 300,
        };
        let padding = (0..padding).map(|place| (value ^ place).to_le_bytes()[0]);
        let header = |value: &[u8]| Header {
            key: Bytes::from_static(b"of"),
            value: Some(Bytes::copy_from_slice(value)),
        };
        Self {
            key: (!drawn.is_multiple_of(3)).then(|| Bytes::copy_from_slice(&stated)),
            value: stated.into_iter().chain(padding).collect(),
            // Two of one name, in this order.
            headers: match drawn % 4 {
                0 => vec![header(&stated), header(b"")],
                _ => Vec::new(),
            },
        }
    }

    /// Builds the record without a partition, so the key or the client chooses one.
    pub(super) fn record(self) -> Record {
        let mut record = Record::new(self.value);
        if let Some(key) = self.key {
            record = record.key(key);
        }
        for header in self.headers {
            let name = String::from_utf8_lossy(&header.key).into_owned();
            record = record.header(name, header.value.unwrap_or_default());
        }
        record
    }
}

/// The record's unique value, or `None` if the record is foreign or differs from what was sent.
pub(super) fn value_of(message: &Message) -> Option<Value> {
    value_in(
        message.key.as_ref(),
        message.value.as_ref(),
        &message.headers,
    )
}

/// The same of a record's parts.
pub(super) fn value_in(
    key: Option<&Bytes>,
    value: Option<&Bytes>,
    headers: &[Header],
) -> Option<Value> {
    let stated = stated(value)?;
    let sent = Contents::of(stated);
    let is_whole =
        key == sent.key.as_ref() && value == Some(&sent.value) && headers == sent.headers;
    is_whole.then_some(stated)
}

/// The unique value that a record carries, without verifying its other fields.
pub(super) fn stated_value(message: &Message) -> Option<Value> {
    stated(message.value.as_ref())
}

fn stated(value: Option<&Bytes>) -> Option<Value> {
    Some(Value::from_be_bytes(*value?.first_chunk::<8>()?))
}
