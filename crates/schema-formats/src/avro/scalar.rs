//! Converts a JSON value to an Avro type that contains no other types.
//!
//! Invariant: only `float` and `double` round, to their nearest value. A number that is out of range is an error.

use std::str::FromStr;

use apache_avro::types::Value as Datum;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::{Kind, Type};
use crate::document::Document;
use crate::error::Invalid;
use crate::number::{integer, is_spelled_as_integer};

/// A default in a schema spells bytes as one character each, and knows no logical types.
pub(super) fn convert(
    declared: &Type,
    json: &Document,
    in_default: bool,
) -> Result<Datum, Invalid> {
    if !in_default
        && let Some(logical) = declared.logical
        && let Some(datum) = logical.parse(json, &declared.kind)?
    {
        return Ok(datum);
    }

    let invalid = || {
        let text = json.text().unwrap_or_default();
        let quote = if matches!(json, Document::String(_)) {
            "\""
        } else {
            ""
        };
        Invalid::new(format_args!(
            "{quote}{text}{quote} is not a valid {}",
            declared.name
        ))
    };

    Ok(match (&declared.kind, json) {
        (Kind::Null, Document::Null) => Datum::Null,
        (Kind::Boolean, Document::Bool(value)) => Datum::Boolean(*value),
        // The parser of schemas may have rounded such a default.
        (Kind::Int | Kind::Long, Document::Number { text, .. })
            if in_default && !is_spelled_as_integer(text) =>
        {
            return Err(invalid());
        }
        (Kind::Int, Document::Number { text, .. }) => {
            Datum::Int(integer(text).ok_or_else(invalid)?)
        }
        (Kind::Long, Document::Number { text, .. }) => {
            Datum::Long(integer(text).ok_or_else(invalid)?)
        }
        (Kind::Float, Document::Number { .. } | Document::String(_)) => {
            Datum::Float(float(json).ok_or_else(invalid)?)
        }
        (Kind::Double, Document::Number { .. } | Document::String(_)) => {
            Datum::Double(float(json).ok_or_else(invalid)?)
        }
        (Kind::String, Document::String(text)) => Datum::String(text.clone()),
        (Kind::Bytes, Document::String(text)) => Datum::Bytes(bytes(text, in_default)?),
        (Kind::Fixed(size), Document::String(text)) => fixed(*size, bytes(text, in_default)?)?,
        (Kind::Enum { .. }, Document::String(symbol)) => {
            let position = declared.positions.get(symbol).ok_or_else(|| {
                Invalid::new(format_args!(
                    "{symbol:?} is not a symbol of {}",
                    declared.name
                ))
            })?;
            Datum::Enum(*position as u32, symbol.clone())
        }
        _ => {
            let reason = format!(
                "expected {}, but found {}",
                declared.described(),
                json.kind()
            );
            return Err(Invalid::new(reason));
        }
    })
}

fn float<T: FromStr + Into<f64> + Copy>(json: &Document) -> Option<T> {
    let text = json.text()?;
    let value: T = text.parse().ok()?;

    let is_valid = match json {
        Document::String(_) => ["NaN", "Infinity", "-Infinity"].contains(&text),
        _ => f64::is_finite(value.into()),
    };
    is_valid.then_some(value)
}

fn fixed(size: usize, bytes: Vec<u8>) -> Result<Datum, Invalid> {
    if bytes.len() != size {
        let reason = format!("expected {size} bytes, but found {}", bytes.len());
        return Err(Invalid::new(reason));
    }

    Ok(Datum::Fixed(size, bytes))
}

fn bytes(text: &str, in_default: bool) -> Result<Vec<u8>, Invalid> {
    if in_default {
        let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
        return bytes.map_err(|_| Invalid::new("a character of bytes is above U+00FF"));
    }

    let bytes = BASE64_STANDARD.decode(text);
    bytes.map_err(|_| Invalid::new("expected bytes in base64"))
}
