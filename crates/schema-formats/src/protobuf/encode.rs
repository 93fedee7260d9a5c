//! Encodes a JSON document as a Protobuf record with its message indexes.
//!
//! `prost-reflect` reads scalars and well-known types. Objects are read here, because the library names no path in its
//! errors, and refuses an `Any` that is empty or has an unknown type.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
};
use serde_json::{Map, Value as Json};

use super::decode::{self, BYTES_KEY, Shape, TYPE_KEY, packed_type, shape};
use super::names::field_named;
use super::wire::to_bytes;
use super::{Schema, numbers};
use crate::error::Invalid;
use crate::json_text::{self, kind_of};

pub(crate) fn encode(
    schema: &Schema,
    descriptor: &MessageDescriptor,
    document: &str,
) -> Result<Vec<u8>, Invalid> {
    let json = json_text::parse(&numbers::exact(descriptor, document)?)?;
    let message = read_message(descriptor, json).map_err(Invalid::in_document)?;
    let body = to_bytes(&message);

    // The library checks neither required fields nor the nesting that decoders accept.
    let decoded = DynamicMessage::decode(descriptor.clone(), body.as_slice());
    decode::to_json(&decoded.map_err(|error| Invalid::at("$", error))?)?;

    Ok([schema.encoded_indexes(descriptor), body].concat())
}

fn read_message(descriptor: &MessageDescriptor, json: Json) -> Result<DynamicMessage, Invalid> {
    if matches!(shape(descriptor), Shape::Content)
        && let Some(field) = descriptor.get_field_by_name("value")
        && let Some(zero) = negative_zero(&field, &json)
    {
        let mut wrapper = DynamicMessage::new(descriptor.clone());
        wrapper.set_field(&field, zero);
        return Ok(wrapper);
    }

    match (shape(descriptor), json) {
        (Shape::Any, Json::Object(members)) => read_any(descriptor, members),
        (Shape::Object, Json::Object(members)) => {
            let mut message = DynamicMessage::new(descriptor.clone());
            for (key, json) in members {
                read_member(&mut message, &key, json).map_err(|error| error.in_field(&key))?;
            }
            Ok(message)
        }
        (_, json) => DynamicMessage::deserialize(descriptor.clone(), json).map_err(Invalid::new),
    }
}

/// Sets the field or extension that a member of a JSON object names.
fn read_member(message: &mut DynamicMessage, key: &str, json: Json) -> Result<(), Invalid> {
    match field_named(&message.descriptor(), key) {
        Some(field) => read_field(message, &field, json),
        None => read_extension(message, key, json),
    }
}

fn read_field(
    message: &mut DynamicMessage,
    field: &FieldDescriptor,
    json: Json,
) -> Result<(), Invalid> {
    let value = if let Kind::Message(inner) = field.kind()
        && !json.is_null()
        && has_messages(&inner)
    {
        Some(read_messages(&inner, field.is_list(), json)?)
    } else if let Some(zero) = negative_zero(field, &json) {
        Some(zero)
    } else {
        read_alone(message.descriptor(), field.json_name(), json)?.take_field(field)
    };
    let Some(value) = value else {
        return Ok(());
    };

    if let Some(oneof) = field.containing_oneof()
        && oneof.fields().any(|sibling| message.has_field(&sibling))
    {
        return Err(Invalid::new(format_args!(
            "multiple fields provided for oneof '{}'",
            oneof.name()
        )));
    }

    message.try_set_field(field, value).map_err(Invalid::new)
}

fn read_extension(message: &mut DynamicMessage, key: &str, json: Json) -> Result<(), Invalid> {
    let descriptor = message.descriptor();
    let unknown = || Invalid::new(format_args!("unrecognized field name '{key}'"));
    let extension = descriptor
        .get_extension_by_json_name(key)
        .ok_or_else(unknown)?;

    let value = match extension.kind() {
        Kind::Message(inner) if !json.is_null() => {
            Some(read_messages(&inner, extension.is_list(), json)?)
        }
        _ => read_alone(descriptor, key, json)?.take_extension(&extension),
    };
    if let Some(value) = value {
        message.set_extension(&extension, value);
    }
    Ok(())
}

/// Lets the library read a message that has only this member.
fn read_alone(
    descriptor: MessageDescriptor,
    key: &str,
    json: Json,
) -> Result<DynamicMessage, Invalid> {
    let object = Json::from_iter([(key, json)]);
    DynamicMessage::deserialize(descriptor, object).map_err(Invalid::new)
}

/// Whether a field of this type holds messages, and is not a map of scalars.
fn has_messages(descriptor: &MessageDescriptor) -> bool {
    !descriptor.is_map_entry()
        || matches!(descriptor.map_entry_value_field().kind(), Kind::Message(_))
}

/// Reads a message, a list of messages or a map of messages.
fn read_messages(
    descriptor: &MessageDescriptor,
    is_list: bool,
    json: Json,
) -> Result<Value, Invalid> {
    if descriptor.is_map_entry() {
        return read_map(descriptor, json);
    }
    if !is_list {
        return read_message(descriptor, json).map(Value::Message);
    }

    let Json::Array(items) = json else {
        return Err(Invalid::new(format_args!(
            "expected an array, found {}",
            kind_of(&json)
        )));
    };

    let mut list = Vec::new();
    for (index, item) in items.into_iter().enumerate() {
        let message = read_message(descriptor, item).map_err(|error| error.in_item(index))?;
        list.push(Value::Message(message));
    }
    Ok(Value::List(list))
}

fn read_map(entry: &MessageDescriptor, json: Json) -> Result<Value, Invalid> {
    let found = kind_of(&json);
    let mismatch = || Invalid::new(format_args!("expected an object, found {found}"));
    let Json::Object(members) = json else {
        return Err(mismatch());
    };
    let Kind::Message(descriptor) = entry.map_entry_value_field().kind() else {
        return Err(mismatch());
    };
    let kind = entry.map_entry_key_field().kind();

    let mut entries = Vec::new();
    for (text, json) in members {
        let invalid =
            || Invalid::new(format_args!("the key is not a valid {kind:?}")).in_field(&text);
        let key = read_key(&kind, &text).ok_or_else(invalid)?;
        let message = read_message(&descriptor, json).map_err(|error| error.in_field(&text))?;
        entries.push((key, Value::Message(message)));
    }
    Ok(Value::Map(entries.into_iter().collect()))
}

fn read_key(kind: &Kind, text: &str) -> Option<MapKey> {
    Some(match Value::default_value(kind).into_map_key()? {
        MapKey::Bool(_) => MapKey::Bool(text.parse().ok()?),
        MapKey::I32(_) => MapKey::I32(text.parse().ok()?),
        MapKey::I64(_) => MapKey::I64(text.parse().ok()?),
        MapKey::U32(_) => MapKey::U32(text.parse().ok()?),
        MapKey::U64(_) => MapKey::U64(text.parse().ok()?),
        MapKey::String(_) => MapKey::String(text.to_owned()),
    })
}

fn read_any(
    descriptor: &MessageDescriptor,
    mut members: Map<String, Json>,
) -> Result<DynamicMessage, Invalid> {
    let mut any = DynamicMessage::new(descriptor.clone());
    if members.is_empty() {
        return Ok(any);
    }
    let Some(Json::String(url)) = members.remove(TYPE_KEY) else {
        return Err(Invalid::new(format_args!(
            "an Any needs the string '{TYPE_KEY}'"
        )));
    };

    let bytes = if let Some(Json::String(text)) = members.get(BYTES_KEY)
        && members.len() == 1
    {
        BASE64_STANDARD
            .decode(text)
            .map_err(|error| Invalid::new(error).in_field(BYTES_KEY))?
    } else {
        let packed = packed_type(descriptor, &url).ok_or_else(|| {
            Invalid::new(format_args!(
                "the schema does not define the type '{url}'; pass only its bytes, in base64 as '{BYTES_KEY}'"
            ))
        })?;
        to_bytes(&read_packed(&packed, members)?)
    };

    any.try_set_field_by_number(1, Value::String(url))
        .map_err(Invalid::new)?;
    any.try_set_field_by_number(2, Value::Bytes(bytes.into()))
        .map_err(Invalid::new)?;
    Ok(any)
}

/// Reads the content of an `Any` from its members besides the type.
fn read_packed(
    descriptor: &MessageDescriptor,
    mut members: Map<String, Json>,
) -> Result<DynamicMessage, Invalid> {
    if matches!(shape(descriptor), Shape::Object) {
        return read_message(descriptor, Json::Object(members));
    }

    match members.remove("value") {
        Some(json) if members.is_empty() => {
            read_message(descriptor, json).map_err(|error| error.in_field("value"))
        }
        _ => Err(Invalid::new(format_args!(
            "an Any with a {} has exactly the fields '{TYPE_KEY}' and 'value'",
            descriptor.full_name()
        ))),
    }
}

/// The value of a `float` or `double` that is -0.0, which the library takes for the default and drops.
fn negative_zero(field: &FieldDescriptor, json: &Json) -> Option<Value> {
    let number = match (field.kind(), json) {
        (Kind::Float, Json::String(text)) => f64::from(text.parse::<f32>().ok()?),
        (Kind::Double, Json::String(text)) => text.parse().ok()?,
        _ => json.as_f64()?,
    };
    if number != 0.0 || number.is_sign_positive() || field.is_list() {
        return None;
    }

    match field.kind() {
        Kind::Float => Some(Value::F32(-0.0)),
        Kind::Double => Some(Value::F64(-0.0)),
        _ => None,
    }
}
