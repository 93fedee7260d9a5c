//! Encodes a JSON document as a Protobuf record with its message indexes.
//!
//! Invariant: equal documents give equal bytes, which matters for keys. `prost-reflect` writes maps in the order of a
//! hash table, so their entries are sorted afterwards.

use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_varint};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::Value;

use super::decode::{self, ANY, packed_type};
use crate::error::Invalid;
use crate::json_text;

pub(crate) fn encode(descriptor: &MessageDescriptor, document: &str) -> Result<Vec<u8>, Invalid> {
    json_text::compact(document.as_bytes())?;
    let mut deserializer = serde_json::Deserializer::from_str(document);
    let message = DynamicMessage::deserialize(descriptor.clone(), &mut deserializer);
    let message = message.map_err(|error| {
        let json = serde_json::from_str(document).unwrap_or_default();
        let mismatch = mismatched_field(descriptor, json).map(Invalid::in_document);
        mismatch.unwrap_or_else(|| json_text::syntax_error(&error))
    })?;
    let body = message.encode_to_vec();
    // The library checks neither required fields nor the nesting that decoders accept.
    let decoded = DynamicMessage::decode(descriptor.clone(), body.as_slice());
    decode::to_json(&decoded.map_err(|error| Invalid::at("$", error))?)?;
    let sorted = with_sorted_maps(descriptor, &mut body.as_slice());
    let sorted = sorted.ok_or_else(|| Invalid::new("the encoded record is malformed"))?;
    Ok([indexes(descriptor), sorted].concat())
}

/// Finds the field that does not match by trying each alone, because the library names only a column.
fn mismatched_field(descriptor: &MessageDescriptor, json: Value) -> Option<Invalid> {
    let Value::Object(fields) = json else {
        return None;
    };
    fields.into_iter().find_map(|(name, value)| {
        let alone = Value::from_iter([(name.clone(), value.clone())]);
        let error = DynamicMessage::deserialize(descriptor.clone(), alone).err()?;
        let field = descriptor.get_field_by_name(&name);
        let field = field.or_else(|| descriptor.get_field_by_json_name(&name));
        let inner = field
            .filter(|it| !it.is_map())
            .and_then(|it| mismatched_field(it.kind().as_message()?, value));
        Some(inner.unwrap_or_else(|| Invalid::new(error)).in_field(&name))
    })
}

fn indexes(message: &MessageDescriptor) -> Vec<u8> {
    // A path alternates between the number of a descriptor's field and a position in that field.
    let indexes: Vec<_> = message.path().iter().skip(1).step_by(2).collect();
    if indexes == [&0] {
        return vec![0];
    }
    let mut bytes = Vec::new();
    encode_varint(2 * indexes.len() as u64, &mut bytes);
    for index in indexes {
        encode_varint(2 * *index as u64, &mut bytes);
    }
    bytes
}

/// Copies a message or group. Sorting changes no length, so the length prefixes remain valid.
fn with_sorted_maps(descriptor: &MessageDescriptor, input: &mut &[u8]) -> Option<Vec<u8>> {
    // Each field with its number, and whether it is a map entry.
    let mut fields: Vec<(u32, bool, Vec<u8>)> = Vec::new();
    let mut packed = None;
    while !input.is_empty() {
        let start = *input;
        let (number, wire_type) = decode_key(input).ok()?;
        let length = match wire_type {
            WireType::Varint => decode_varint(input).map(|_| 0).ok()?,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::LengthDelimited => usize::try_from(decode_varint(input).ok()?).ok()?,
            WireType::StartGroup | WireType::EndGroup => 0,
        };
        let mut bytes = start[..start.len() - input.len()].to_vec();
        if wire_type == WireType::EndGroup {
            fields.push((u32::MAX, false, bytes));
            break;
        }
        let mut content = input.split_off(..length)?;
        let kind = descriptor.get_field(number).map(|field| field.kind());
        let inner = match kind.or_else(|| Some(descriptor.get_extension(number)?.kind()))? {
            Kind::Message(inner) => Some(inner),
            Kind::String if descriptor.full_name() == ANY => {
                packed = packed_type(descriptor, str::from_utf8(content).ok()?);
                None
            }
            _ => packed.take(),
        };
        match &inner {
            Some(group) if wire_type == WireType::StartGroup => {
                bytes.extend(with_sorted_maps(group, input)?);
            }
            Some(inner) => bytes.extend(with_sorted_maps(inner, &mut content)?),
            None => bytes.extend(content),
        }
        fields.push((number, inner.is_some_and(|it| it.is_map_entry()), bytes));
    }
    for entries in fields.chunk_by_mut(|left, right| left.1 && left.0 == right.0) {
        entries.sort();
    }
    Some(fields.into_iter().flat_map(|(.., bytes)| bytes).collect())
}
