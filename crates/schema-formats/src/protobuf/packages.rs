//! Parses files whose packages are no identifiers, such as `my-db.2024`.
//!
//! Kafka Connect derives a package from the names of a server and a table, and Confluent's parser accepts it. Here such
//! names are disguised for `protox`, and restored in the descriptor.
//!
//! Invariant: the disguise is reversible, so it may also affect string constants and needs no lexer.

use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{ReflectMessage, Value};
use protox::file::File;

use super::walk::each_part;

const DISGUISE: &str = "_Floe";
const HYPHEN: &str = "_FloeH";
const BEFORE_DIGIT: &str = "_FloeD";

/// Parses a text that `protox` has refused. Returns `None` if it has another fault.
pub(super) fn parse(name: &str, text: &str) -> Option<FileDescriptorProto> {
    if text.contains(DISGUISE) {
        return None;
    }
    let parsed = File::from_source(name, &disguised(text)).ok()?;

    let mut file = FileDescriptorProto::from(parsed).transcode_to_dynamic();
    each_part(&mut file, |_, part| {
        part.fields_mut().for_each(|(_, value)| restore(value))
    });
    file.transcode_to().ok()
}

/// Replaces the hyphens in names, and prefixes the parts of dotted names that start with a digit.
fn disguised(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    let ends_word =
        |character: char| !character.is_ascii_alphanumeric() && !"_.-".contains(character);

    for word in text.split_inclusive(ends_word) {
        let start = word.trim_start_matches('.');
        let is_name = start.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
        for character in word.chars() {
            if is_name && character.is_ascii_digit() && result.ends_with('.') {
                result.push_str(BEFORE_DIGIT);
            }
            if is_name && character == '-' {
                result.push_str(HYPHEN);
            } else {
                result.push(character);
            }
        }
    }
    result
}

fn restore(value: &mut Value) {
    let restored = |text: &str| text.replace(HYPHEN, "-").replace(BEFORE_DIGIT, "");
    match value {
        Value::String(text) => *text = restored(text),
        Value::Bytes(bytes) => {
            let mut result = Vec::new();
            for chunk in bytes.utf8_chunks() {
                result.extend(restored(chunk.valid()).bytes());
                result.extend(chunk.invalid());
            }
            *bytes = result.into();
        }
        Value::List(items) => items.iter_mut().for_each(restore),
        _ => {}
    }
}
