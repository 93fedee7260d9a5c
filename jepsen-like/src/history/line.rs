//! The strict form of an event for deserialization, which rejects unknown fields.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, Visitor};

use super::{Action, Event, Key, Stage};

/// The source of a deserialized [`Event`]. Serde cannot deny unknown fields together with flattened ones, so
/// the last field collects all that remain.
#[derive(Deserialize)]
pub(super) struct Line {
    #[serde(rename = "i")]
    index: u64,
    #[serde(rename = "t")]
    time_ns: u64,
    #[serde(rename = "p")]
    process: u64,
    #[serde(rename = "type")]
    stage: Stage,
    #[serde(flatten)]
    action: Action,
    #[serde(rename = "err", default)]
    error: Option<String>,
    #[serde(rename = "rb", default)]
    rebalanced: Vec<Key>,
    #[serde(flatten)]
    _nothing: EmptyObject,
}

impl From<Line> for Event {
    fn from(line: Line) -> Self {
        Self {
            index: line.index,
            time_ns: line.time_ns,
            process: line.process,
            stage: line.stage,
            action: line.action,
            error: line.error,
            rebalanced: line.rebalanced,
        }
    }
}

/// No further fields.
struct EmptyObject;

impl<'de> Deserialize<'de> for EmptyObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(NoFields)
    }
}

struct NoFields;

impl<'de> Visitor<'de> for NoFields {
    type Value = EmptyObject;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no further fields")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<EmptyObject, A::Error> {
        match fields.next_key::<String>()? {
            None => Ok(EmptyObject),
            Some(name) => Err(A::Error::custom(format_args!("unknown field `{name}`"))),
        }
    }
}
