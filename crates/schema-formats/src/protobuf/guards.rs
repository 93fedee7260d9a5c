//! Refuses Protobuf files on which `protox` or `prost-reflect` would overflow their stack or panic.
//!
//! Both assume input that `protoc` has checked, while a client can send any text or descriptor.
//!
//! Invariants:
//! - Every name in an accepted descriptor is an identifier, so that printing it cannot change the file's structure.
//!   Only the parts of a package may also have hyphens, or start with a digit.
//! - Every map entry has a key and a value, and every enum has a value.

use std::collections::BTreeSet;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};
use prost_reflect::{DescriptorPool, FileDescriptor, Kind};

use super::is_marked_as_map_entry;
use super::names::declared;
use super::spelling::camel_case;
use crate::error::Invalid;
use crate::json_text::line_and_column;
use crate::limits::{Limit, NAME_BYTES_MAX, PROTO_DEPTH_MAX, deeper};

/// The libraries compare every field with every range of its message.
const RANGES_MAX: usize = 1000;

/// Checks the nesting of brackets, and of dotted names, each part of which nests an option's value.
pub(super) fn check_text(text: &str) -> Result<(), Invalid> {
    let bytes = text.as_bytes();
    let mut closers = Vec::new();
    let mut dots = 0;
    let mut offset = 0;

    while let Some(&byte) = bytes.get(offset) {
        let rest = &bytes[offset + 1..];
        // Strings and comments are skipped, because their brackets and dots do not count.
        let mut skipped = 0;
        match (byte, rest.first()) {
            (b'"' | b'\'', _) => skipped = string_length(rest, byte),
            (b'#', _) | (b'/', Some(b'/')) => {
                skipped = rest.iter().take_while(|next| **next != b'\n').count();
            }
            (b'/', Some(b'*')) => {
                let end = rest[1..].windows(2).position(|pair| pair == b"*/");
                skipped = end.map_or(rest.len(), |end| end + 3);
            }
            (b'{', _) => closers.push(b'}'),
            (b'[', _) => closers.push(b']'),
            (b'<', _) => closers.push(b'>'),
            (b'.', _) => dots += 1,
            _ if closers.last() == Some(&byte) => drop(closers.pop()),
            _ => {}
        }

        if b";=,:{}[]".contains(&byte) {
            dots = 0;
        }
        if closers.len().max(dots) > PROTO_DEPTH_MAX {
            let place = line_and_column(text, offset);
            return Err(Invalid::at(place, Limit::Depth(PROTO_DEPTH_MAX)));
        }

        offset += 1 + skipped;
    }
    Ok(())
}

/// The bytes of a string after its opening quote. Like the lexer, this ends an unterminated string with its line.
fn string_length(rest: &[u8], quote: u8) -> usize {
    let mut escaped = false;
    for (offset, &byte) in rest.iter().enumerate() {
        if byte == b'\n' || (byte == quote && !escaped) {
            return offset + 1;
        }
        escaped = byte == b'\\' && !escaped;
    }
    rest.len()
}

/// Checks a file before it is added to `pool`.
pub(super) fn check_file(file: &FileDescriptorProto, pool: &DescriptorPool) -> Result<(), Invalid> {
    if !matches!(file.syntax(), "" | "proto2" | "proto3") {
        return Err(editions());
    }

    let mut checker = Checker::default();
    for extension in pool.all_extensions() {
        let extendee = extension.containing_message();
        let number = extension.field_descriptor_proto().number();
        checker.options.insert((extendee.name().to_owned(), number));
    }

    let package = file.package();
    if !package.is_empty() {
        check_package(package)?;
    }

    for service in &file.service {
        let scope = check_name(package, service.name())?;
        for method in &service.method {
            check_name(&scope, method.name())?;
        }
    }

    checker.scope(package, &file.enum_type, &file.extension)?;
    for message in &file.message_type {
        checker.message(package, message, 0)?;
    }
    Ok(())
}

fn check_package(package: &str) -> Result<(), Invalid> {
    if package.len() > NAME_BYTES_MAX {
        return Err(Invalid::at(package, Limit::Name));
    }

    let is_allowed = |character| is_name_character(character) || character == '-';
    for part in package.split('.') {
        if part.is_empty() || !part.chars().all(is_allowed) {
            return Err(Invalid::at(
                package,
                format_args!("'{part}' is not a valid name"),
            ));
        }
    }
    Ok(())
}

/// Checks that each map and group has a message of its own, with the name and place that text would give it.
pub(super) fn check_linked(file: &FileDescriptor) -> Result<(), Invalid> {
    // `option map_entry = true`, which Confluent prints, has been interpreted only by linking.
    check_file(file.file_descriptor_proto(), &DescriptorPool::new())?;

    let pool = file.parent_pool();
    let own_messages = pool
        .all_messages()
        .filter(|message| message.parent_file() == *file);
    for message in own_messages {
        for field in message.fields() {
            check_implied(
                declared(field.full_name()),
                &field.kind(),
                field.is_group(),
                field.is_map(),
            )?;
        }
    }

    let own_extensions = pool
        .all_extensions()
        .filter(|extension| extension.parent_file() == *file);
    for field in own_extensions {
        check_implied(field.full_name(), &field.kind(), field.is_group(), false)?;
    }
    Ok(())
}

/// Checks that the message of a map or group is declared beside its field, and is named after it.
fn check_implied(field: &str, kind: &Kind, is_group: bool, is_map: bool) -> Result<(), Invalid> {
    let Kind::Message(message) = kind else {
        return Ok(());
    };

    let (scope, name) = field.rsplit_once('.').unwrap_or(("", field));
    let (message_scope, _) = message.full_name().rsplit_once('.').unwrap_or_default();
    let is_sibling = message_scope == scope;

    let is_valid = if message.is_map_entry() {
        // Java's client does not capitalize the entries of a schema that it has parsed from text.
        let stem = message.name().strip_suffix("Entry");
        let is_named = stem.is_some_and(|stem| stem == camel_case(name, true) || stem == name);
        is_map && !is_group && is_sibling && is_named
    } else {
        !is_group || (is_sibling && message.name().to_ascii_lowercase() == name)
    };
    if !is_valid {
        let reason = format!(
            "the map entry or group {} does not belong to this field",
            message.full_name()
        );
        return Err(Invalid::at(field, reason));
    }
    Ok(())
}

pub(super) fn editions() -> Invalid {
    let reason = "Protobuf editions are not supported; use the syntax proto2 or proto3";
    Invalid::at("syntax", reason)
}

#[derive(Default)]
struct Checker {
    /// The extended message and the number of each custom option.
    options: BTreeSet<(String, i32)>,
}

impl Checker {
    /// Checks the enums and extensions that a file or message declares.
    fn scope(
        &mut self,
        scope: &str,
        enums: &[EnumDescriptorProto],
        extensions: &[FieldDescriptorProto],
    ) -> Result<(), Invalid> {
        for enumeration in enums {
            let name = check_name(scope, enumeration.name())?;
            if enumeration.value.is_empty() {
                return Err(Invalid::at(name, "an enum needs at least one value"));
            }
            check_range_count(&name, enumeration.reserved_range.len())?;
            for value in &enumeration.value {
                check_name(scope, value.name())?;
            }
        }

        for extension in extensions {
            let name = check_name(scope, extension.name())?;
            let extendee = extension.extendee().rsplit('.').next().unwrap_or_default();
            let number = extension.number();
            if extendee.ends_with("Options") && !self.options.insert((extendee.into(), number)) {
                let reason = format!("another extension of {extendee} has the number {number}");
                return Err(Invalid::at(name, reason));
            }
        }
        Ok(())
    }

    fn message(
        &mut self,
        scope: &str,
        message: &DescriptorProto,
        depth: usize,
    ) -> Result<(), Invalid> {
        let name = check_name(scope, message.name())?;
        let depth = deeper(depth, PROTO_DEPTH_MAX).map_err(|limit| Invalid::at(&name, limit))?;

        let fields = message.field.iter().map(|field| declared(field.name()));
        for member in fields.chain(message.oneof_decl.iter().map(|oneof| oneof.name())) {
            check_name(&name, member)?;
        }

        check_field_ranges(&name, message)?;
        if is_marked_as_map_entry(message) && !is_valid_map_entry(message) {
            let reason = "a map entry has only the fields 'key' = 1 and 'value' = 2, and its key is an integer, a bool or a string";
            return Err(Invalid::at(name, reason));
        }

        self.scope(&name, &message.enum_type, &message.extension)?;
        for nested in &message.nested_type {
            self.message(&name, nested, depth)?;
        }
        Ok(())
    }
}

fn check_field_ranges(name: &str, message: &DescriptorProto) -> Result<(), Invalid> {
    let reserved = message
        .reserved_range
        .iter()
        .map(|range| range.start()..range.end());
    let extensions = message
        .extension_range
        .iter()
        .map(|range| range.start()..range.end());
    check_range_count(name, reserved.len() + extensions.len())?;

    for range in reserved.chain(extensions) {
        if range.start < 1 || range.is_empty() {
            let reason = "a range of field numbers is empty or starts below 1";
            return Err(Invalid::at(name, reason));
        }
    }
    Ok(())
}

fn is_valid_map_entry(message: &DescriptorProto) -> bool {
    let [key, value] = &message.field[..] else {
        return false;
    };

    let is_plain = |field: &FieldDescriptorProto, name: &str, number: i32| {
        field.name() == name
            && field.number() == number
            && field.label() == Label::Optional
            && field.r#type() != Type::Group
    };

    is_plain(key, "key", 1)
        && is_plain(value, "value", 2)
        && key.type_name().is_empty()
        && !matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes)
        && message.nested_type.is_empty()
        && message.enum_type.is_empty()
        && message.extension.is_empty()
}

fn check_range_count(name: &str, count: usize) -> Result<(), Invalid> {
    if count > RANGES_MAX {
        let reason = format!("there are more than {RANGES_MAX} reserved and extension ranges");
        return Err(Invalid::at(name, reason));
    }
    Ok(())
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// Checks a name, and returns it with its scope.
fn check_name(scope: &str, name: &str) -> Result<String, Invalid> {
    let separator = if scope.is_empty() { "" } else { "." };
    let full_name = format!("{scope}{separator}{name}");
    if full_name.len() > NAME_BYTES_MAX {
        return Err(Invalid::at(full_name, Limit::Name));
    }

    let has_valid_start =
        name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
    if !has_valid_start || !name.chars().all(is_name_character) {
        let reason = format!("'{name}' is not a valid name");
        return Err(Invalid::at(full_name, reason));
    }
    Ok(full_name)
}
