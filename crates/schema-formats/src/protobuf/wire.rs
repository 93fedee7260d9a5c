//! Writes a message in Protobuf's binary encoding.
//!
//! `prost-reflect` writes only the scalars. It would write maps in the order of a hash table, and omit -0.0 as a default.
//!
//! Invariant: equal messages give equal bytes, which matters for keys. Fields are ordered by number, and map entries by
//! their bytes.

use std::collections::BTreeMap;

use prost::Message;
use prost::encoding::{self, WireType, encode_key};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};

pub(super) fn to_bytes(message: &DynamicMessage) -> Vec<u8> {
    let descriptor = message.descriptor();
    let mut fields = BTreeMap::<u32, Vec<u8>>::new();

    for (field, value) in message.fields() {
        let bytes = if let Kind::Message(inner) = field.kind() {
            nested(field.number(), field.is_group(), &inner, value)
        } else {
            let mut alone = DynamicMessage::new(descriptor.clone());
            alone.set_field(&field, value.clone());
            alone.encode_to_vec()
        };
        fields.insert(field.number(), bytes);
    }

    for (extension, value) in message.extensions() {
        let bytes = if let Kind::Message(inner) = extension.kind() {
            nested(extension.number(), extension.is_group(), &inner, value)
        } else {
            let mut alone = DynamicMessage::new(descriptor.clone());
            alone.set_extension(&extension, value.clone());
            alone.encode_to_vec()
        };
        fields.insert(extension.number(), bytes);
    }

    // The library takes -0.0 for the default, so `fields` has skipped it.
    for field in descriptor.fields() {
        if field.supports_presence() || message.has_field(&field) {
            continue;
        }

        let number = field.number();
        match &*message.get_field(&field) {
            Value::F32(zero) if zero.is_sign_negative() => {
                encoding::float::encode(number, zero, fields.entry(number).or_default());
            }
            Value::F64(zero) if zero.is_sign_negative() => {
                encoding::double::encode(number, zero, fields.entry(number).or_default());
            }
            _ => {}
        }
    }

    Vec::from_iter(fields.into_values()).concat()
}

/// Writes a field that holds a message, a list of messages or a map.
fn nested(number: u32, is_group: bool, inner: &MessageDescriptor, value: &Value) -> Vec<u8> {
    let delimited = |message: &DynamicMessage| {
        let mut bytes = Vec::<u8>::new();
        if is_group {
            encode_key(number, WireType::StartGroup, &mut bytes);
            bytes.extend(to_bytes(message));
            encode_key(number, WireType::EndGroup, &mut bytes);
        } else {
            encoding::bytes::encode(number, &to_bytes(message), &mut bytes);
        }
        bytes
    };

    let Value::Map(map) = value else {
        let items = value.as_list().unwrap_or(std::slice::from_ref(value));
        let messages = items.iter().filter_map(Value::as_message);
        return Vec::from_iter(messages.map(delimited)).concat();
    };

    let mut entries = Vec::new();
    for (key, value) in map {
        let mut entry = DynamicMessage::new(inner.clone());
        entry.set_field(&inner.map_entry_key_field(), key.clone().into());
        entry.set_field(&inner.map_entry_value_field(), value.clone());
        entries.push(delimited(&entry));
    }

    entries.sort();
    entries.concat()
}
