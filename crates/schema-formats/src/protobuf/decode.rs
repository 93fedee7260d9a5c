//! Decodes a Protobuf record, and writes it in the canonical JSON mapping with the field names of the `.proto` file.
//!
//! The JSON writer of `prost-reflect` is used only for well-known types without nested messages. It orders maps at
//! random, follows `Any` to any depth, and silently drops unknown fields.
//!
//! Invariants:
//! - Fields are ordered by number and maps by key. A field without presence is written even if it has its default.
//! - A record with unknown fields, or without a required one, is an error.
//! - An `Any` whose content the schema does not describe is written with its bytes.
//! - A record that another client's message indexes would make another message has a warning. If it fits both Java's
//!   and Python's message, both are written, because nothing tells which one the producer meant.

use floe_model::schema::DecodedJson;
use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage, Value};

use super::Schema;
use super::indexes::{self, Counted};
use super::names::declared;
use crate::error::Invalid;
use crate::json_text::Writer;
use crate::limits::Budget;

pub(super) const ANY: &str = "google.protobuf.Any";
/// The key of the type URL of an `Any`.
pub(super) const TYPE_KEY: &str = "@type";
/// The key of the bytes of an `Any` that is not unpacked. Unlike `value`, it cannot be mistaken for a field.
pub(super) const BYTES_KEY: &str = "@value";

pub(crate) fn decode(schema: &Schema, mut payload: &[u8]) -> Result<DecodedJson, Invalid> {
    let invalid = || Invalid::at("message indexes", "they are missing or malformed");
    let indexes = indexes::read(&mut payload).ok_or_else(invalid)?;
    let read_as = |descriptor: &MessageDescriptor| {
        let message = DynamicMessage::decode(descriptor.clone(), payload);
        to_json(&message.map_err(|error| Invalid::at("$", error))?)
    };

    // Clients disagree on whether map entries have an index, so the indexes can name several messages.
    let mut candidates = [Counted::Declared, Counted::All, Counted::None]
        .into_iter()
        .filter_map(|counted| schema.message_at(&indexes, counted));
    let preferred = candidates.next().ok_or_else(|| {
        Invalid::at(
            "message indexes",
            format_args!("the schema has no message at {indexes:?}"),
        )
    })?;
    let alternative = candidates
        .filter(|other| *other != preferred)
        .find_map(|other| Some((read_as(&other).ok()?, other)));

    let preferred_text = read_as(&preferred);
    let Some((other_text, other)) = alternative else {
        return preferred_text.map(DecodedJson::from);
    };
    let Ok(text) = preferred_text else {
        return Ok(ambiguous(other_text, &other, &preferred));
    };

    let meant_by_python = schema.message_at(&indexes, Counted::All);
    if meant_by_python.as_ref() != Some(&other) {
        return Ok(ambiguous(text, &preferred, &other));
    }

    let first = preferred.full_name();
    let second = other.full_name();
    Ok(DecodedJson {
        text: format!(r#"{{"@ambiguous":{{"{first}":{text},"{second}":{other_text}}}}}"#),
        warning: Some(format!(
            "both readings are shown: Java means {first}, and Python means {second}; \
             top-level messages are never ambiguous"
        )),
    })
}

fn ambiguous(text: String, shown: &MessageDescriptor, other: &MessageDescriptor) -> DecodedJson {
    let warning = format!(
        "it is shown as {}, but clients that count maps differently use the same message indexes for {}; \
         top-level messages are never ambiguous",
        shown.full_name(),
        other.full_name()
    );
    DecodedJson {
        text,
        warning: Some(warning),
    }
}

pub(super) fn to_json(message: &DynamicMessage) -> Result<String, Invalid> {
    let mut decoder = Decoder::default();
    decoder.message(message).map_err(Invalid::in_document)?;
    Ok(decoder.out.finish())
}

/// The type of the message in an `Any`.
pub(super) fn packed_type(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool()
        .get_message_by_name(url.rsplit_once('/')?.1)
}

/// How the canonical mapping writes a message.
pub(super) enum Shape {
    Object,
    Any,
    /// Like the one field that a wrapper, `Struct`, `ListValue` or `Value` has set.
    Content,
    Scalar,
}

pub(super) fn shape(message: &MessageDescriptor) -> Shape {
    match message.full_name().strip_prefix("google.protobuf.") {
        Some("Any") => Shape::Any,
        Some(
            "Struct" | "ListValue" | "Value" | "DoubleValue" | "FloatValue" | "Int64Value"
            | "UInt64Value" | "Int32Value" | "UInt32Value" | "BoolValue" | "StringValue"
            | "BytesValue",
        ) => Shape::Content,
        Some("Timestamp" | "Duration" | "FieldMask" | "Empty") => Shape::Scalar,
        _ => Shape::Object,
    }
}

#[derive(Default)]
struct Decoder {
    out: Writer,
    /// Counts the fields that are visited, because absent ones do not reach the output limit.
    budget: Budget,
}

impl Decoder {
    fn message(&mut self, message: &DynamicMessage) -> Result<(), Invalid> {
        let descriptor = message.descriptor();
        check_known(message)?;

        match shape(&descriptor) {
            Shape::Scalar => self.out.scalar(message),
            Shape::Any => self.any(message),
            Shape::Content => {
                let mut fields = descriptor.fields();
                match fields.find(|field| !field.supports_presence() || message.has_field(field)) {
                    Some(field) => self.value(&field.kind(), &message.get_field(&field)),
                    None => self.out.scalar(()),
                }
            }
            Shape::Object => {
                self.out.open('{')?;
                self.fields(message)
            }
        }
    }

    /// Writes the fields and the closing brace.
    fn fields(&mut self, message: &DynamicMessage) -> Result<(), Invalid> {
        let descriptor = message.descriptor();
        self.budget.spend(descriptor.fields().len() / 8)?;

        for field in descriptor.fields() {
            if !field.supports_presence() || message.has_field(&field) {
                let value = message.get_field(&field);
                self.member(declared(field.name()), &field.kind(), &value)?;
            } else if field.is_required() {
                return Err(Invalid::new("the required field is missing").in_field(field.name()));
            }
        }

        for (extension, value) in message.extensions() {
            self.member(extension.json_name(), &extension.kind(), value)?;
        }

        self.out.close('}');
        Ok(())
    }

    fn member(&mut self, key: &str, kind: &Kind, value: &Value) -> Result<(), Invalid> {
        self.out.key(key)?;
        self.value(kind, value).map_err(|error| error.in_field(key))
    }

    /// Writes a `google.protobuf.Any`, unpacked if the schema describes its content.
    fn any(&mut self, any: &DynamicMessage) -> Result<(), Invalid> {
        let url = any.get_field_by_number(1);
        let url = url.as_deref().and_then(Value::as_str).unwrap_or_default();
        let bytes = any.get_field_by_number(2);
        let bytes = bytes
            .as_deref()
            .and_then(Value::as_bytes)
            .cloned()
            .unwrap_or_default();

        self.out.open('{')?;
        if url.is_empty() && bytes.is_empty() {
            self.out.close('}');
            return Ok(());
        }
        self.out.key(TYPE_KEY)?;
        self.out.scalar(url)?;

        // The producer may have packed a newer version of a type than the one that the schema imports.
        let unpacked = packed_type(&any.descriptor(), url)
            .and_then(|descriptor| DynamicMessage::decode(descriptor, bytes.clone()).ok())
            .filter(|message| !has_unknown_fields(message));
        match unpacked {
            Some(message) if matches!(shape(&message.descriptor()), Shape::Object) => {
                return self.fields(&message);
            }
            Some(message) => {
                self.out.key("value")?;
                self.message(&message)?;
            }
            None => {
                self.out.key(BYTES_KEY)?;
                self.out.base64(&bytes)?;
            }
        }

        self.out.close('}');
        Ok(())
    }

    fn value(&mut self, kind: &Kind, value: &Value) -> Result<(), Invalid> {
        match value {
            Value::Bool(value) => self.out.scalar(value),
            Value::I32(value) => self.out.scalar(value),
            Value::U32(value) => self.out.scalar(value),
            Value::I64(value) => self.out.scalar(value.to_string()),
            Value::U64(value) => self.out.scalar(value.to_string()),
            Value::F32(value) => self.out.float(*value),
            Value::F64(value) => self.out.float(*value),
            Value::String(text) => self.out.scalar(text),
            Value::Bytes(bytes) => self.out.base64(bytes),
            Value::Message(message) => self.message(message),
            Value::EnumNumber(number) => {
                match kind.as_enum().and_then(|values| values.get_value(*number)) {
                    Some(named) if named.full_name() == "google.protobuf.NULL_VALUE" => {
                        self.out.scalar(())
                    }
                    Some(named) => self.out.scalar(named.name()),
                    None => self.out.scalar(number),
                }
            }
            Value::List(items) => {
                self.out.open('[')?;
                for (index, item) in items.iter().enumerate() {
                    self.value(kind, item)
                        .map_err(|error| error.in_item(index))?;
                }
                self.out.close(']');
                Ok(())
            }
            Value::Map(map) => {
                let entry = kind.as_message();
                let kind = entry.map_or(Kind::Bytes, |entry| entry.map_entry_value_field().kind());
                let mut entries = Vec::from_iter(map);
                entries.sort_by_key(|(key, _)| *key);

                self.out.open('{')?;
                for (key, value) in entries {
                    self.member(&key_text(key), &kind, value)?;
                }
                self.out.close('}');
                Ok(())
            }
        }
    }
}

fn has_unknown_fields(message: &DynamicMessage) -> bool {
    if message.unknown_fields().next().is_some() {
        return true;
    }

    let is_affected = |value: &Value| value.as_message().is_some_and(has_unknown_fields);
    message.fields().any(|(_, value)| match value {
        Value::List(items) => items.iter().any(is_affected),
        Value::Map(map) => map.values().any(is_affected),
        single => is_affected(single),
    })
}

fn check_known(message: &DynamicMessage) -> Result<(), Invalid> {
    match message.unknown_fields().next() {
        None => Ok(()),
        Some(field) => Err(Invalid::new(format_args!(
            "the record has field {}, which {} does not define",
            field.number(),
            message.descriptor().full_name()
        ))),
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}
