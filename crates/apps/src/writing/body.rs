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
use crate::samples::{Stamp, StampFields};

/// The header with the id by which consumers recognize a repeated record.
const ID_HEADER: &[u8] = b"floe.app.id";
/// This is room for a UUID and a name.
const ID_BYTES_MAX: usize = 128;

/// What a post contains.
#[derive(Clone, Copy)]
pub(crate) enum Content {
    Records,
    /// Records with a stamp.
    Samples {
        arrived_at_ms: i64,
    },
}

/// The content of a field, which is `None` for null.
type Field = Option<Bytes>;

/// The fields that a record has named.
#[derive(Default)]
struct Fields {
    key: Option<Field>,
    value: Option<Field>,
    id: Option<Field>,
    sender: Option<Field>,
    sequence: Option<Field>,
    taken_ms: Option<Field>,
}

pub(crate) fn parse(
    body: &[u8],
    content: Content,
    count_max: usize,
) -> Result<Vec<Record>, Refusal> {
    let text = str::from_utf8(body).map_err(bad_json)?;
    // `children` relies on valid JSON.
    serde_json::from_str::<IgnoredAny>(text).map_err(bad_json)?;

    let text = text.trim_ascii();
    if !text.starts_with('[') {
        return Ok(vec![record_of(text, content)?]);
    }

    let mut records = Vec::new();
    for element in children(text) {
        if records.len() == count_max {
            return Err(Refusal::too_large(format!(
                "a request may have at most {count_max} records"
            )));
        }
        records.push(record_of(element, content)?);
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

fn record_of(object: &str, content: Content) -> Result<Record, Refusal> {
    let fields = fields_of(object, content)?;

    let key = fields.key.flatten();
    let value = fields.value.ok_or_else(|| {
        Refusal::bad_request("a record needs a value, which is null to delete its key")
    })?;
    if key.as_ref().is_some_and(|key| key.len() > KEY_BYTES_MAX) {
        return Err(Refusal::too_large(format!(
            "a key may have at most {KEY_BYTES_MAX} bytes"
        )));
    }

    let mut headers = Vec::from_iter(fields.id.flatten().map(id_header).transpose()?);
    if let Content::Samples { arrived_at_ms } = content {
        // A watcher gets no headers with a deletion, so it could not place one among the samples.
        if key.is_none() || value.is_none() {
            return Err(Refusal::bad_request(
                "a sample needs a key and a value; to delete a key, post a record",
            ));
        }

        let texts = StampFields {
            sender: fields.sender.as_ref().and_then(Option::as_deref),
            sequence: fields.sequence.as_ref().and_then(Option::as_deref),
            taken_ms: fields.taken_ms.as_ref().and_then(Option::as_deref),
        };
        headers.extend(Stamp::parse(&texts)?.to_headers(arrived_at_ms));
    }

    Ok(Record {
        key,
        value,
        headers,
        ..Record::default()
    })
}

fn fields_of(object: &str, content: Content) -> Result<Fields, Refusal> {
    if !object.starts_with('{') {
        return Err(Refusal::bad_request(
            r#"a record is an object such as {"key":"K","value":"V"}"#,
        ));
    }

    let is_sample = matches!(content, Content::Samples { .. });
    let mut fields = Fields::default();
    let mut texts = children(object);
    while let (Some(name), Some(json)) = (texts.next(), texts.next()) {
        let name: String = serde_json::from_str(name).map_err(bad_json)?;
        let field = match name.as_str() {
            "key" | "key_hex" => &mut fields.key,
            "value" | "value_hex" => &mut fields.value,
            "id" => &mut fields.id,
            "sender" if is_sample => &mut fields.sender,
            "sequence" if is_sample => &mut fields.sequence,
            "taken_ms" if is_sample => &mut fields.taken_ms,
            _ => return Err(unknown_field(&name, content)),
        };

        if field.replace(bytes_of(&name, json)?).is_some() {
            return Err(Refusal::bad_request(format!(
                "a record has each field only once, but '{name}' repeats one"
            )));
        }
    }
    Ok(fields)
}

fn unknown_field(name: &str, content: Content) -> Refusal {
    let rule = match content {
        Content::Records => "a record has only a key, a value and an id",
        Content::Samples { .. } => {
            "a sample has only a key, a value, an id, a sender, a sequence and taken_ms"
        }
    };

    Refusal::bad_request(format!("{rule}, not '{name}'"))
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

fn bytes_of(field: &str, json: &str) -> Result<Field, Refusal> {
    // The stamp checks its numbers, and refuses a string for its quotes.
    if matches!(field, "sequence" | "taken_ms") {
        return Ok(Some(Bytes::copy_from_slice(json.as_bytes())));
    }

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
