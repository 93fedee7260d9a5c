//! Prepares the numbers of a JSON document, so that `prost-reflect` stores them exactly or not at all.
//!
//! The library reads a number as an `f64` unless it is spelled as a 64-bit integer. It would store
//! `9007199254740993.0` as another integer, and clamp one that is just out of range.
//!
//! Invariants:
//! - Only a `float`, a `double` and a fraction in a `Value` are rounded, and never to an infinity.
//! - No time is cut, and no member replaces one that is spelled differently.
//! - Whatever else does not match the message is left for the library to report.

use std::collections::BTreeMap;

use prost_reflect::{Kind, MessageDescriptor};

use super::decode::{ANY, Shape, packed_type, shape};
use super::names::field_named;
use crate::document::{Document, Members};
use crate::error::Invalid;
use crate::number::{ExactNumber, integer, is_spelled_as_integer};

/// Returns the document with its numbers in spellings that the library reads exactly.
pub(super) fn exact(descriptor: &MessageDescriptor, document: &str) -> Result<String, Invalid> {
    let mut edits = Edits::default();
    edits
        .message(descriptor, &Document::parse(document)?)
        .map_err(Invalid::in_document)?;

    let mut edited = String::with_capacity(document.len());
    let mut copied_bytes = 0;
    for (offset, edit) in edits.by_offset {
        edited.push_str(&document[copied_bytes..offset]);
        edited.push_str(&edit.replacement);
        copied_bytes = offset + edit.replaced_bytes;
    }
    edited.push_str(&document[copied_bytes..]);

    Ok(edited)
}

#[derive(Default)]
struct Edits {
    by_offset: BTreeMap<usize, Edit>,
}

struct Edit {
    replaced_bytes: usize,
    replacement: String,
}

impl Edits {
    fn message(&mut self, descriptor: &MessageDescriptor, json: &Document) -> Result<(), Invalid> {
        if is_untyped(descriptor) {
            return check_untyped(json);
        }

        match json {
            Document::Object(members) if descriptor.full_name() == ANY => {
                self.any(descriptor, members)
            }
            Document::Object(members) => self.members(descriptor, members),
            Document::String(text) if is_time(descriptor) => check_time(text),
            // Only a wrapper such as `Int64Value` is written like its field.
            _ => match descriptor.get_field_by_name("value") {
                Some(field) => self.scalar(&field.kind(), json),
                None => Ok(()),
            },
        }
    }

    fn any(&mut self, any: &MessageDescriptor, members: &Members) -> Result<(), Invalid> {
        let url = members.get("@type").and_then(Document::text);
        let Some(packed) = url.and_then(|url| packed_type(any, url)) else {
            return Ok(());
        };

        match members.get("value") {
            Some(value) if !matches!(shape(&packed), Shape::Object) => self
                .message(&packed, value)
                .map_err(|error| error.in_field("value")),
            _ => self.members(&packed, members),
        }
    }

    fn members(
        &mut self,
        descriptor: &MessageDescriptor,
        members: &Members,
    ) -> Result<(), Invalid> {
        let mut names = BTreeMap::new();
        for (name, json) in members {
            if let Some(number) = member_number(descriptor, name)
                && let Some(other) = names.insert(number, name)
            {
                let reason = format!("'{other}' and '{name}' are the same key");
                return Err(Invalid::new(reason));
            }

            if let Some(kind) = member_kind(descriptor, name) {
                self.value(&kind, json)
                    .map_err(|error| error.in_field(name))?;
            }
        }

        Ok(())
    }

    fn value(&mut self, kind: &Kind, json: &Document) -> Result<(), Invalid> {
        match (kind, json) {
            (_, Document::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.value(kind, item)
                        .map_err(|error| error.in_item(index))?;
                }
                Ok(())
            }
            (Kind::Message(descriptor), _) => self.message(descriptor, json),
            _ => self.scalar(kind, json),
        }
    }

    fn scalar(&mut self, kind: &Kind, json: &Document) -> Result<(), Invalid> {
        if let Some(text) = json.text()
            && overflows(kind, text)
        {
            return Err(Invalid::new(format_args!("{text} is out of range")));
        }
        let Document::Number { text, offset } = json else {
            return Ok(());
        };

        let replacement = match kind {
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 | Kind::Enum(_) => plain::<i32>(text)?,
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => plain::<i64>(text)?,
            Kind::Uint32 | Kind::Fixed32 => plain::<u32>(text)?,
            Kind::Uint64 | Kind::Fixed64 => plain::<u64>(text)?,
            // The library rounds a string once, but a number twice.
            Kind::Float => format!("\"{text}\""),
            Kind::Double | Kind::Bool | Kind::String | Kind::Bytes | Kind::Message(_) => {
                return Ok(());
            }
        };

        if replacement != *text {
            let edit = Edit {
                replaced_bytes: text.len(),
                replacement,
            };
            self.by_offset.insert(*offset, edit);
        }
        Ok(())
    }
}

/// The type of a member of a message or map.
fn member_kind(descriptor: &MessageDescriptor, name: &str) -> Option<Kind> {
    if descriptor.is_map_entry() {
        return Some(descriptor.map_entry_value_field().kind());
    }

    match field_named(descriptor, name) {
        Some(field) => Some(field.kind()),
        None => Some(descriptor.get_extension_by_json_name(name)?.kind()),
    }
}

/// The number of a field, or the value of an integer key. Both have several spellings.
fn member_number(descriptor: &MessageDescriptor, name: &str) -> Option<i128> {
    if !descriptor.is_map_entry() {
        return Some(field_named(descriptor, name)?.number().into());
    }

    match descriptor.map_entry_key_field().kind() {
        Kind::String => None,
        _ => name.parse().ok(),
    }
}

fn is_time(descriptor: &MessageDescriptor) -> bool {
    let name = descriptor.full_name().strip_prefix("google.protobuf.");
    matches!(name, Some("Timestamp" | "Duration"))
}

fn check_time(text: &str) -> Result<(), Invalid> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if whole.contains(":60") {
        return Err(Invalid::new(format_args!(
            "\"{text}\" is out of range; a timestamp has no leap seconds"
        )));
    }

    let digits = fraction.bytes().take_while(u8::is_ascii_digit);
    if digits.skip(9).any(|digit| digit != b'0') {
        return Err(Invalid::new(format_args!(
            "\"{text}\" is more precise than a nanosecond"
        )));
    }
    Ok(())
}

/// Spells an integer without a point or an exponent.
fn plain<T: TryFrom<i128> + ToString>(text: &str) -> Result<String, Invalid> {
    match integer::<T>(text) {
        Some(value) => Ok(value.to_string()),
        None => Err(Invalid::new(format_args!(
            "{text} is not an integer, or is out of range"
        ))),
    }
}

/// Whether a finite number would become an infinity.
fn overflows(kind: &Kind, text: &str) -> bool {
    let is_infinite = match kind {
        Kind::Float => text.parse().is_ok_and(f32::is_infinite),
        Kind::Double => text.parse().is_ok_and(f64::is_infinite),
        _ => false,
    };

    is_infinite && text.contains(|it: char| it.is_ascii_digit())
}

/// Whether the message holds arbitrary JSON.
fn is_untyped(descriptor: &MessageDescriptor) -> bool {
    let name = descriptor.full_name().strip_prefix("google.protobuf.");
    matches!(name, Some("Struct" | "ListValue" | "Value"))
}

/// Refuses an integer, such as a 64-bit id, that would change because a `Value` stores every number as a `double`.
fn check_untyped(json: &Document) -> Result<(), Invalid> {
    match json {
        Document::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                check_untyped(item).map_err(|error| error.in_item(index))?;
            }
        }
        Document::Object(members) => {
            for (name, member) in members {
                check_untyped(member).map_err(|error| error.in_field(name))?;
            }
        }
        Document::Number { text, .. } if is_spelled_as_integer(text) && !fits_double(text) => {
            return Err(Invalid::new(format_args!(
                "a google.protobuf.Value would round {text}; write it as a string"
            )));
        }
        _ => {}
    }

    Ok(())
}

fn fits_double(text: &str) -> bool {
    let Ok(float) = text.parse::<f64>() else {
        return false;
    };

    ExactNumber::parse(text)
        .is_some_and(|number| number.equals(float) || number.is_printed_by(float))
}
