//! Converts Avro's logical types to and from text.
//!
//! Invariants:
//! - An unknown or invalid logical type is ignored, as the specification requires.
//! - Conversions are exact. A date or time outside the calendar stays a number, and text with more precision than its
//!   type is an error. So is a date, a zone or a leap second for which the type has no place.

use apache_avro::Uuid;
use apache_avro::types::Value as Datum;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use jiff::civil::{self, Date, DateTime, Time};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value};

use super::Kind;
use super::decimal::{Decimal, PRECISION_MAX, format_big, parse_big};
use crate::document::Document;
use crate::error::Invalid;

const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);
const NANOS_PER_SECOND: i128 = 1_000_000_000;
const NANOS_PER_DAY: i128 = 86_400 * NANOS_PER_SECOND;

#[derive(Clone, Copy)]
pub(super) enum Logical {
    Decimal(Decimal),
    /// A decimal whose scale is a part of each value.
    BigDecimal,
    /// A UUID in 16 fixed bytes. One in a string needs no conversion.
    Uuid,
    Temporal(Temporal),
}

/// A count since the epoch or since midnight. The number is that of the digits of a second.
#[derive(Clone, Copy)]
pub(super) enum Temporal {
    Date,
    Time(usize),
    Timestamp(usize),
    LocalTimestamp(usize),
}

impl Logical {
    pub(super) fn of(object: &Map<String, Value>, kind: &Kind) -> Option<Self> {
        let temporal = match (object.get("logicalType")?.as_str()?, kind) {
            ("decimal", _) => return Decimal::of(object, kind).map(Self::Decimal),
            ("big-decimal", Kind::Bytes) => return Some(Self::BigDecimal),
            ("uuid", Kind::Fixed(16)) => return Some(Self::Uuid),
            ("date", Kind::Int) => Temporal::Date,
            ("time-millis", Kind::Int) => Temporal::Time(3),
            ("time-micros", Kind::Long) => Temporal::Time(6),
            ("timestamp-millis", Kind::Long) => Temporal::Timestamp(3),
            ("timestamp-micros", Kind::Long) => Temporal::Timestamp(6),
            ("timestamp-nanos", Kind::Long) => Temporal::Timestamp(9),
            ("local-timestamp-millis", Kind::Long) => Temporal::LocalTimestamp(3),
            ("local-timestamp-micros", Kind::Long) => Temporal::LocalTimestamp(6),
            ("local-timestamp-nanos", Kind::Long) => Temporal::LocalTimestamp(9),
            _ => return None,
        };
        Some(Self::Temporal(temporal))
    }

    /// The text of a value, or `None` if it is written like its underlying type.
    pub(super) fn format(self, datum: &Datum) -> Result<Option<String>, Invalid> {
        Ok(match (self, datum) {
            (Self::Decimal(decimal), Datum::Bytes(bytes) | Datum::Fixed(_, bytes)) => {
                Some(decimal.format(bytes)?)
            }
            (Self::BigDecimal, Datum::Bytes(bytes)) => Some(format_big(bytes)?),
            (Self::Uuid, Datum::Fixed(_, bytes)) => {
                Uuid::from_slice(bytes).ok().map(|uuid| uuid.to_string())
            }
            (Self::Temporal(temporal), Datum::Int(count)) => temporal.format((*count).into()),
            (Self::Temporal(temporal), Datum::Long(count)) => temporal.format(*count),
            _ => None,
        })
    }

    /// Whether valid text looks more like a code than like a value of this type, as `"007"` and `"20260101"` do.
    pub(super) fn is_unusual(self, text: &str) -> bool {
        match self {
            Self::Decimal(_) | Self::BigDecimal => {
                text.contains(['e', 'E']) || matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..])
            }
            Self::Temporal(_) | Self::Uuid => !text.contains(['-', ':']),
        }
    }

    /// The value of `json`, or `None` if it is read like the underlying type.
    pub(super) fn parse(self, json: &Document, kind: &Kind) -> Result<Option<Datum>, Invalid> {
        Ok(Some(match (self, json) {
            (Self::Decimal(decimal), Document::String(text) | Document::Number { text, .. }) => {
                decimal.parse(text, kind)?
            }
            (Self::BigDecimal, Document::String(text) | Document::Number { text, .. }) => {
                Datum::Bytes(big_decimal(text)?)
            }
            (Self::Uuid, Document::String(text)) => {
                let uuid = Uuid::try_parse(text).map_err(|_| Invalid::new("expected a UUID"))?;
                Datum::Fixed(16, uuid.as_bytes().to_vec())
            }
            (Self::Temporal(temporal), Document::String(text)) => {
                let count = temporal.parse(text)?;
                let datum = match kind {
                    Kind::Int => i32::try_from(count).map(Datum::Int),
                    _ => i64::try_from(count).map(Datum::Long),
                };
                datum.map_err(|_| Invalid::new(format_args!("\"{text}\" is out of range")))?
            }
            _ => return Ok(None),
        }))
    }
}

/// Also accepts a well-formed value in base64, which earlier releases printed.
fn big_decimal(text: &str) -> Result<Vec<u8>, Invalid> {
    if let Some(bytes) = parse_big(text) {
        return Ok(bytes);
    }

    if let Ok(bytes) = BASE64_STANDARD.decode(text)
        && format_big(&bytes).is_ok()
    {
        return Ok(bytes);
    }

    Err(Invalid::new(format_args!(
        "expected a decimal like \"-12.50\", with at most {PRECISION_MAX} digits"
    )))
}

impl Temporal {
    /// The part of a valid text that the library has ignored.
    fn ignored_part(self, text: &str) -> Option<&'static str> {
        let (date, time) = match (text.split_once(['T', 't', ' ']), self) {
            (Some(parts), _) => parts,
            (None, Self::Time(_)) => ("", text),
            (None, _) => (text, ""),
        };
        let has_zone = time.contains(['+', '-']) || text.contains('[');

        match self {
            Self::Timestamp(_) if has_zone && text.ends_with('Z') => Some("a second zone"),
            Self::Date | Self::Time(_) | Self::LocalTimestamp(_) if has_zone => Some("a zone"),
            Self::Time(_) if !date.is_empty() => Some("a date"),
            _ if time.replace(':', "").get(4..6) == Some("60") => Some("a leap second"),
            _ => None,
        }
    }

    fn unit_nanos(self) -> i128 {
        match self {
            Self::Date => NANOS_PER_DAY,
            Self::Time(digits) | Self::Timestamp(digits) | Self::LocalTimestamp(digits) => {
                NANOS_PER_SECOND / 10i128.pow(digits as u32)
            }
        }
    }

    fn format(self, count: i64) -> Option<String> {
        let nanos = i128::from(count) * self.unit_nanos();
        let seconds = i64::try_from(nanos / NANOS_PER_SECOND).ok()?;
        let duration = SignedDuration::new(seconds, (nanos % NANOS_PER_SECOND) as i32);
        // Unlike `Timestamp`, this reaches 9999-12-31, which databases use for "never".
        let moment = EPOCH.checked_add(duration).ok()?;

        match self {
            Self::Date => Some(moment.date().to_string()),
            Self::Time(_) if !(0..NANOS_PER_DAY).contains(&nanos) => None,
            Self::Time(digits) => Some(format!("{:.digits$}", moment.time())),
            Self::Timestamp(digits) => Some(format!("{moment:.digits$}Z")),
            Self::LocalTimestamp(digits) => Some(format!("{moment:.digits$}")),
        }
    }

    fn example(self) -> &'static str {
        match self {
            Self::Date => "2024-05-17",
            Self::Time(_) => "13:45:00",
            Self::Timestamp(_) => "2024-05-17T13:45:00Z",
            Self::LocalTimestamp(_) => "2024-05-17T13:45:00",
        }
    }

    /// The nanoseconds since the epoch, or since midnight for a time.
    fn parse_nanos(self, text: &str) -> Result<i128, jiff::Error> {
        let moment: DateTime = match self {
            Self::Date | Self::LocalTimestamp(_) => text.parse()?,
            Self::Time(_) => Date::from(EPOCH).to_datetime(text.parse::<Time>()?),
            Self::Timestamp(_) => match text.strip_suffix('Z') {
                Some(utc) => utc.parse()?,
                None => return text.parse().map(Timestamp::as_nanosecond),
            },
        };

        Ok(moment.duration_since(EPOCH).as_nanos())
    }

    /// Converts text to a count of the type's units.
    fn parse(self, text: &str) -> Result<i128, Invalid> {
        let example = self.example();
        let nanos = self.parse_nanos(text).map_err(|_| {
            Invalid::new(format_args!("expected a number or text like \"{example}\""))
        })?;

        if let Some(part) = self.ignored_part(text) {
            return Err(Invalid::new(format_args!(
                "\"{text}\" has {part}, which its type cannot store; expected text like \"{example}\""
            )));
        }
        if nanos % self.unit_nanos() != 0 {
            let reason = format!("\"{text}\" is more precise than its type");
            return Err(Invalid::new(reason));
        }

        Ok(nanos / self.unit_nanos())
    }
}
