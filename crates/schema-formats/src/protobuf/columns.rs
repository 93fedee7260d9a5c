//! Describes the JSON of `decode.rs` as the types of a table.

use floe_model::schema::{FieldType, ScalarType, ValueType};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::Schema;
use super::decode::{Shape, shape};
use super::indexes::{self, Counted};
use super::names::declared;
use crate::columns::{Walk, record};
use crate::error::Invalid;

/// Describes the message that `decode.rs` prefers for these indexes.
pub(crate) fn columns(schema: &Schema, mut message_indexes: &[u8]) -> Result<ValueType, Invalid> {
    let message = match indexes::read(&mut message_indexes) {
        None => schema.message_named(None)?,
        Some(indexes) => [Counted::Declared, Counted::All, Counted::None]
            .into_iter()
            .find_map(|counted| schema.message_at(&indexes, counted))
            .ok_or_else(|| Invalid::at("message indexes", "the schema has no such message"))?,
    };

    Ok(message_type(&message, &mut Walk::new()))
}

fn message_type(message: &MessageDescriptor, walk: &mut Walk<MessageDescriptor>) -> ValueType {
    match (shape(message), message.name()) {
        (Shape::Object, _) => walk.enter(message.clone(), |walk| {
            let fields = message.fields().map(|field| FieldType {
                name: declared(field.name()).to_owned(),
                value_type: field_type(&field, walk),
            });
            record(fields.collect())
        }),
        (Shape::Scalar, "Timestamp") => ValueType::Scalar(ScalarType::Timestamp),
        (Shape::Scalar, "Duration" | "FieldMask") => ValueType::Scalar(ScalarType::String),
        (Shape::Any | Shape::Scalar, _) | (Shape::Content, "Struct" | "ListValue" | "Value") => {
            ValueType::JSON
        }
        (Shape::Content, _) => match message.get_field(1) {
            Some(wrapped) => ValueType::Scalar(scalar_type(&wrapped.kind())),
            None => ValueType::JSON,
        },
    }
}

fn field_type(field: &FieldDescriptor, walk: &mut Walk<MessageDescriptor>) -> ValueType {
    let kind = field.kind();
    if let Some(entry) = kind.as_message().filter(|_| field.is_map()) {
        return ValueType::Map {
            key: scalar_type(&entry.map_entry_key_field().kind()),
            value: Box::new(field_type(&entry.map_entry_value_field(), walk)),
        };
    }

    let single = match &kind {
        Kind::Message(message) => message_type(message, walk),
        scalar => ValueType::Scalar(scalar_type(scalar)),
    };
    if field.is_list() {
        return ValueType::List(Box::new(single));
    }
    single
}

fn scalar_type(kind: &Kind) -> ScalarType {
    match kind {
        Kind::Bool => ScalarType::Boolean,
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => ScalarType::Int,
        Kind::Uint32 | Kind::Fixed32 | Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
            ScalarType::Long
        }
        Kind::Uint64 | Kind::Fixed64 => ScalarType::Decimal {
            precision: 20,
            scale: 0,
        },
        Kind::Float => ScalarType::Float,
        Kind::Double => ScalarType::Double,
        Kind::String | Kind::Enum(_) => ScalarType::String,
        Kind::Bytes => ScalarType::Bytes,
        Kind::Message(_) => ScalarType::Json,
    }
}
