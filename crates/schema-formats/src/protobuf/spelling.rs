//! Spells the labels, types, names and ranges of a `.proto` file.
//!
//! Invariant: these spellings are part of the normal form.

use prost_reflect::Kind;
use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::Label;

pub(super) fn label(proto: &FieldDescriptorProto, says_optional: bool) -> &'static str {
    match proto.label() {
        Label::Repeated => "repeated ",
        Label::Required => "required ",
        Label::Optional if says_optional => "optional ",
        Label::Optional => "",
    }
}

pub(super) fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(enumeration) => format!(".{}", enumeration.full_name()),
        // The debug form of a scalar type is its keyword.
        scalar => format!("{scalar:?}"),
    }
}

/// The names that `protoc` derives from a field, for JSON and for the entry of a map.
pub(super) fn camel_case(name: &str, capitalizes_first: bool) -> String {
    let mut result = String::new();
    let mut capitalizes_next = capitalizes_first;

    for character in name.chars() {
        match character {
            '_' => {}
            _ if capitalizes_next => result.push(character.to_ascii_uppercase()),
            _ => result.push(character),
        }
        capitalizes_next = character == '_';
    }
    result
}

pub(super) fn range_text(start: i64, end: i64, max: i64) -> String {
    if start == end {
        start.to_string()
    } else if end >= max {
        format!("{start} to max")
    } else {
        format!("{start} to {end}")
    }
}

pub(super) fn bracketed(options: &[String]) -> String {
    if options.is_empty() {
        return String::new();
    }
    format!(" [{}]", options.join(", "))
}
