//! Prints the options and constants of a Protobuf file.
//!
//! Invariants:
//! - The text depends only on the values: options are sorted by number, and map entries by their text.
//! - An option that neither the file nor its imports define cannot be written as text, and is dropped.

use prost_reflect::{DynamicMessage, Kind, Value};

/// A field or extension that is set in a message.
struct SetField<'a> {
    number: u32,
    /// The name as it is printed.
    name: String,
    kind: Kind,
    value: &'a Value,
}

/// One `NAME = VALUE` for each option, and for each element of a repeated one.
pub(super) fn assignments(options: &DynamicMessage) -> Vec<String> {
    let fields = options.fields().map(|(field, value)| SetField {
        number: field.number(),
        name: field.name().to_owned(),
        kind: field.kind(),
        value,
    });
    let extensions = options.extensions().map(|(field, value)| SetField {
        number: field.number(),
        name: format!("(.{})", field.full_name()),
        kind: field.kind(),
        value,
    });

    entries(fields.chain(extensions).collect(), " = ")
}

/// A message in the text format.
fn aggregate(message: &DynamicMessage) -> String {
    let fields = message.fields().map(|(field, value)| {
        let name = match field.kind() {
            Kind::Message(group) if field.is_group() => group.name().to_owned(),
            _ => field.name().to_owned(),
        };
        SetField {
            number: field.number(),
            name,
            kind: field.kind(),
            value,
        }
    });
    let extensions = message.extensions().map(|(field, value)| SetField {
        number: field.number(),
        name: format!("[{}]", field.full_name()),
        kind: field.kind(),
        value,
    });

    let content = entries(fields.chain(extensions).collect(), ": ").join(", ");
    if content.is_empty() {
        return "{}".to_owned();
    }
    format!("{{ {content} }}")
}

/// Prints the fields in the order of their numbers, with one entry for each element of a repeated one.
fn entries(mut fields: Vec<SetField<'_>>, separator: &str) -> Vec<String> {
    fields.sort_by_key(|field| field.number);

    let mut entries = Vec::new();
    for field in fields {
        for constant in constants(&field.kind, field.value) {
            entries.push(format!("{}{separator}{constant}", field.name));
        }
    }
    entries
}

/// The text of a value, or of each element of a list or map.
pub(super) fn constants(kind: &Kind, value: &Value) -> Vec<String> {
    let constant = match value {
        Value::List(items) => {
            return items
                .iter()
                .flat_map(|item| constants(kind, item))
                .collect();
        }
        Value::Map(map) => {
            let entry = kind.as_message();
            let value_kind =
                entry.map_or(Kind::Bytes, |entry| entry.map_entry_value_field().kind());

            let mut entries = Vec::new();
            for (key, value) in map {
                let key = constants(kind, &key.clone().into()).concat();
                let value = constants(&value_kind, value).concat();
                entries.push(format!("{{ key: {key}, value: {value} }}"));
            }

            entries.sort();
            return entries;
        }
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => format!("{value:?}").to_lowercase(),
        Value::F64(value) => format!("{value:?}").to_lowercase(),
        Value::String(text) => quoted(text.as_bytes()),
        Value::Bytes(bytes) => quoted(bytes),
        Value::EnumNumber(number) => {
            let mut values = kind
                .as_enum()
                .into_iter()
                .flat_map(|enumeration| enumeration.values());
            match values.find(|value| value.number() == *number) {
                Some(named) => named.name().to_owned(),
                None => number.to_string(),
            }
        }
        Value::Message(message) => aggregate(message),
    };
    vec![constant]
}

/// A string literal. Control characters and invalid UTF-8 are escaped.
pub(super) fn quoted(bytes: &[u8]) -> String {
    let octal = |byte: &u8| format!("\\{byte:03o}");

    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' => text.extend(['\\', character]),
                '\n' => text.push_str("\\n"),
                _ if character.is_ascii_control() => text.push_str(&octal(&(character as u8))),
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(octal));
    }
    text + "\""
}
