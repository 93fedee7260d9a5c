//! Reads the records in the body of a post.
//!
//! Invariants:
//! - A value that is not a string keeps its original text, so no number is rounded.
//! - Unknown and repeated fields are refused, so a record means the same to every parser.

use bytes::Bytes;
use floe_client::{Header, Record};
use floe_model::bytes_from_hex;
use floe_web::StatusCode;
use serde::de::IgnoredAny;
use serde_json::Deserializer;

use crate::config::KEY_BYTES_MAX;
use crate::refusal::Refusal;

/// The header with the id by which consumers recognize a repeated record.
const ID_HEADER: &[u8] = b"floe.app.id";
/// This is room for a UUID and a name.
const ID_BYTES_MAX: usize = 128;

pub(crate) fn parse(body: &[u8], count_max: usize) -> Result<Vec<Record>, Refusal> {
    let text = str::from_utf8(body).map_err(bad_json)?;
    // `children` relies on valid JSON.
    serde_json::from_str::<IgnoredAny>(text).map_err(bad_json)?;

    let text = text.trim_ascii();
    if !text.starts_with('[') {
        return Ok(vec![record_of(text)?]);
    }

    let mut records = Vec::new();
    for element in children(text) {
        if records.len() == count_max {
            return Err(Refusal::too_large(format!(
                "a request may have at most {count_max} records"
            )));
        }
        records.push(record_of(element)?);
    }

    if records.is_empty() {
        return Err(Refusal::bad_request("the array has no records"));
    }
    Ok(records)
}

/// The texts of the elements of a valid JSON array, or alternately of the names and values of a valid object.
fn children(container: &str) -> impl Iterator<Item = &str> {
    let mut rest = container.get(1..).unwrap_or_default();

    std::iter::from_fn(move || {
        rest = rest.trim_start_matches([',', ':', ' ', '\t', '\r', '\n']);
        if rest.starts_with([']', '}']) {
            return None;
        }

        let mut values = Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let (child, later) = rest.split_at_checked(values.byte_offset())?;
        rest = later;
        Some(child)
    })
}

fn record_of(object: &str) -> Result<Record, Refusal> {
    if !object.starts_with('{') {
        return Err(Refusal::bad_request(
            r#"a record is an object such as {"key":"K","value":"V"}"#,
        ));
    }

    let mut key = None;
    let mut value = None;
    let mut id = None;
    let mut fields = children(object);
    while let (Some(name), Some(json)) = (fields.next(), fields.next()) {
        let name: String = serde_json::from_str(name).map_err(bad_json)?;
        let part = match name.as_str() {
            "key" | "key_hex" => &mut key,
            "value" | "value_hex" => &mut value,
            "id" => &mut id,
            _ => {
                return Err(Refusal::bad_request(format!(
                    "a record has only a key, a value and an id, not '{name}'"
                )));
            }
        };

        if part.replace(bytes_of(&name, json)?).is_some() {
            return Err(Refusal::bad_request(
                "a record has only one key, one value and one id",
            ));
        }
    }

    let key: Option<Bytes> = key.flatten();
    let value = value.ok_or_else(|| {
        Refusal::bad_request("a record needs a value, which is null to delete its key")
    })?;
    if key.as_ref().is_some_and(|key| key.len() > KEY_BYTES_MAX) {
        return Err(Refusal::too_large(format!(
            "a key may have at most {KEY_BYTES_MAX} bytes"
        )));
    }

    Ok(Record {
        key,
        value,
        headers: Vec::from_iter(id.flatten().map(id_header).transpose()?),
        ..Record::default()
    })
}

fn id_header(id: Bytes) -> Result<Header, Refusal> {
    if !(1..=ID_BYTES_MAX).contains(&id.len()) {
        return Err(Refusal::bad_request(format!(
            "an id must have from 1 to {ID_BYTES_MAX} bytes"
        )));
    }

    Ok(Header {
        key: Bytes::from_static(ID_HEADER),
        value: Some(id),
    })
}

fn bytes_of(field: &str, json: &str) -> Result<Option<Bytes>, Refusal> {
    if !json.starts_with('"') {
        return match (field, json) {
            ("key" | "value", "null") => Ok(None),
            ("value", _) => Ok(Some(Bytes::copy_from_slice(json.as_bytes()))),
            _ => Err(Refusal::bad_request(format!("'{field}' must be a string"))),
        };
    }

    let text: String = serde_json::from_str(json).map_err(bad_json)?;
    if !field.ends_with("_hex") {
        return Ok(Some(text.into()));
    }

    let bytes = bytes_from_hex(&text)
        .ok_or_else(|| Refusal::bad_request(format!("'{field}' must be hexadecimal")))?;
    Ok(Some(bytes.into()))
}

fn bad_json(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(
        StatusCode::BAD_REQUEST,
        "bad_json",
        format!("the body is not valid JSON: {error}"),
    )
}
