//! Decodes a Protobuf record, and writes it in the canonical JSON mapping with the field names of the `.proto` file.
//!
//! The JSON writer of `prost-reflect` is used only for well-known types without nested messages. It orders maps at
//! random, follows `Any` to any depth, and silently drops unknown fields.
//!
//! Invariants:
//! - Fields are ordered by number and maps by key. A field without presence is written even if it has its default.
//! - A record with unknown fields, or without a required one, is an error.

use prost::encoding::decode_varint;
use prost_reflect::{
    DynamicMessage, FileDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
};

use crate::error::Invalid;
use crate::json_text::Writer;
use crate::limits::{Budget, PROTO_DEPTH_MAX};

pub(super) const ANY: &str = "google.protobuf.Any";

pub(super) fn decode(file: &FileDescriptor, mut payload: &[u8]) -> Result<String, Invalid> {
    let invalid = || Invalid::at("message indexes", "they are missing or malformed");
    let indexes = read_indexes(&mut payload).ok_or_else(invalid)?;
    let attempt = |counts_entries: bool| {
        let descriptor = message_at(file, &indexes, counts_entries).ok_or_else(|| {
            let reason = format!("the schema has no message at {indexes:?}");
            Invalid::at("message indexes", reason)
        })?;
        let message = DynamicMessage::decode(descriptor, payload);
        to_json(&message.map_err(|error| Invalid::at("$", error))?)
    };
    // Python and Go count the entries of maps among the nested messages, but JavaScript does not.
    attempt(true).or_else(|error| match indexes.len() {
        1 => Err(error),
        _ => attempt(false).map_err(|_| error),
    })
}

/// Reads a count and that many indexes, all as zigzag varints. A count of zero stands for the first message.
fn read_indexes(payload: &mut &[u8]) -> Option<Vec<usize>> {
    let mut next = || {
        let zigzag = decode_varint(payload).ok().filter(|it| it & 1 == 0)?;
        usize::try_from(zigzag >> 1).ok()
    };
    match next()? {
        0 => Some(vec![0]),
        count @ ..=PROTO_DEPTH_MAX => (0..count).map(|_| next()).collect(),
        _ => None,
    }
}

fn message_at(
    file: &FileDescriptor,
    indexes: &[usize],
    counts_entries: bool,
) -> Option<MessageDescriptor> {
    let (first, nested) = indexes.split_first()?;
    let top = file.messages().nth(*first)?;
    let found = nested.iter().try_fold(top, |parent, index| {
        let children = parent.child_messages();
        children
            .filter(|it| counts_entries || !it.is_map_entry())
            .nth(*index)
    });
    found.filter(|it| !it.is_map_entry())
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
enum Shape {
    Object,
    Any,
    /// Like the one field that `Struct`, `ListValue` or `Value` has set.
    Content,
    Scalar,
}

fn shape(message: &MessageDescriptor) -> Shape {
    match message.full_name().strip_prefix("google.protobuf.") {
        Some("Any") => Shape::Any,
        Some("Struct" | "ListValue" | "Value") => Shape::Content,
        Some(
            "Timestamp" | "Duration" | "FieldMask" | "Empty" | "DoubleValue" | "FloatValue"
            | "Int64Value" | "UInt64Value" | "Int32Value" | "UInt32Value" | "BoolValue"
            | "StringValue" | "BytesValue",
        ) => Shape::Scalar,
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
                match fields.find(|it| !it.supports_presence() || message.has_field(it)) {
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
                self.member(field.name(), &field.kind(), &message.get_field(&field))?;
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
        self.value(kind, value).map_err(|it| it.in_field(key))
    }

    fn any(&mut self, any: &DynamicMessage) -> Result<(), Invalid> {
        let (url, bytes) = (any.get_field_by_number(1), any.get_field_by_number(2));
        let url = url.as_deref().and_then(Value::as_str).unwrap_or_default();
        let bytes = bytes
            .as_deref()
            .and_then(Value::as_bytes)
            .cloned()
            .unwrap_or_default();
        let descriptor = packed_type(&any.descriptor(), url).ok_or_else(|| {
            Invalid::new(format_args!(
                "the schema does not define the type '{url}' of this Any"
            ))
        })?;
        let message = DynamicMessage::decode(descriptor.clone(), bytes).map_err(Invalid::new)?;
        self.out.open('{')?;
        self.out.key("@type")?;
        self.out.scalar(url)?;
        if matches!(shape(&descriptor), Shape::Object) {
            check_known(&message)?;
            return self.fields(&message);
        }
        self.out.key("value")?;
        self.message(&message)?;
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
                match kind.as_enum().and_then(|it| it.get_value(*number)) {
                    Some(it) if it.full_name() == "google.protobuf.NULL_VALUE" => {
                        self.out.scalar(())
                    }
                    Some(it) => self.out.scalar(it.name()),
                    None => self.out.scalar(number),
                }
            }
            Value::List(items) => {
                self.out.open('[')?;
                for (index, item) in items.iter().enumerate() {
                    self.value(kind, item).map_err(|it| it.in_item(index))?;
                }
                self.out.close(']');
                Ok(())
            }
            Value::Map(map) => {
                let entry = kind.as_message();
                let kind = entry.map_or(Kind::Bytes, |it| it.map_entry_value_field().kind());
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
