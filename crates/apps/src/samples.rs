//! The stamp of a sample: who has sent it, its place in that sender's order, and when it was taken.
//!
//! Samples can reach the log late and more than once. With the stamp, consumers recognize duplicates, and watchers skip
//! outdated samples, so that neither the server nor the nodes keep any state about senders.
//!
//! Invariants:
//! - A stamp is stored in three headers, as text, and its numbers are exact in JavaScript.
//! - A sample is never dated later than its arrival, because watchers would then skip the samples of other senders.

use bytes::Bytes;
use floe_client::Header;
use serde::Serialize;

use crate::refusal::Refusal;

const SENDER_HEADER: &[u8] = b"floe.app.sender";
const SEQUENCE_HEADER: &[u8] = b"floe.app.sequence";
const TAKEN_HEADER: &[u8] = b"floe.app.taken_ms";
/// This is room for a UUID and a name.
const SENDER_BYTES_MAX: usize = 64;
/// JavaScript's `Number.MAX_SAFE_INTEGER`.
const NUMBER_MAX: u64 = (1 << 53) - 1;

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Stamp<'a> {
    sender: &'a str,
    sequence: u64,
    taken_ms: u64,
}

/// The unchecked texts of a stamp.
pub(crate) struct StampFields<'a> {
    pub(crate) sender: Option<&'a [u8]>,
    pub(crate) sequence: Option<&'a [u8]>,
    pub(crate) taken_ms: Option<&'a [u8]>,
}

impl<'a> Stamp<'a> {
    pub(crate) fn parse(fields: &StampFields<'a>) -> Result<Self, Refusal> {
        let sender = fields.sender.and_then(|bytes| str::from_utf8(bytes).ok());
        let Some(sender) = sender.filter(|text| (1..=SENDER_BYTES_MAX).contains(&text.len()))
        else {
            return Err(Refusal::bad_request(format!(
                "a sample needs a 'sender' of 1 to {SENDER_BYTES_MAX} bytes"
            )));
        };

        Ok(Self {
            sender,
            sequence: number_of("sequence", fields.sequence)?,
            taken_ms: number_of("taken_ms", fields.taken_ms)?,
        })
    }

    /// Any producer can write these headers, so a record with invalid ones is no sample.
    pub(crate) fn of_headers(headers: &'a [Header]) -> Option<Self> {
        let value_of = |name: &[u8]| {
            let header = headers.iter().find(|header| header.key == name)?;
            header.value.as_deref()
        };

        let fields = StampFields {
            sender: Some(value_of(SENDER_HEADER)?),
            sequence: value_of(SEQUENCE_HEADER),
            taken_ms: value_of(TAKEN_HEADER),
        };
        Self::parse(&fields).ok()
    }

    pub(crate) fn to_headers(&self, arrived_at_ms: i64) -> [Header; 3] {
        let taken_ms = self.taken_ms.min(u64::try_from(arrived_at_ms).unwrap_or(0));
        let header = |name: &'static [u8], text: String| Header {
            key: Bytes::from_static(name),
            value: Some(text.into()),
        };

        [
            header(SENDER_HEADER, self.sender.to_owned()),
            header(SEQUENCE_HEADER, self.sequence.to_string()),
            header(TAKEN_HEADER, taken_ms.to_string()),
        ]
    }
}

fn number_of(field: &str, bytes: Option<&[u8]>) -> Result<u64, Refusal> {
    let text = bytes.and_then(|bytes| str::from_utf8(bytes).ok());

    match text.map(str::parse) {
        Some(Ok(number)) if number <= NUMBER_MAX => Ok(number),
        _ => Err(Refusal::bad_request(format!(
            "a sample needs '{field}', a whole number from 0 to {NUMBER_MAX}"
        ))),
    }
}
