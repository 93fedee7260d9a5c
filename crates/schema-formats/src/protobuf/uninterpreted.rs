//! Keeps custom options as text, for schemas that use an option without importing its definition.
//!
//! Kafka Connect does that with `confluent.field_meta`, and other registries accept it. A custom option never affects
//! the encoding of a record, so the file is linked without them.
//!
//! Invariant: the options remain in the normal form, because consumers read them. A decimal's scale is one.

use std::collections::BTreeMap;

use prost_reflect::prost_types::UninterpretedOption;
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage, Value};

use super::options::quoted;
use super::walk::each_part;

/// The custom options that are linked with their definitions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Interpreted {
    All,
    /// Those of `confluent/meta.proto`, which is imported if necessary.
    Confluent,
    None,
}

/// Each `NAME = VALUE` under the path of the declaration that has it.
#[derive(Default, PartialEq)]
pub(super) struct Uninterpreted {
    by_path: BTreeMap<Vec<i32>, Vec<String>>,
}

impl Uninterpreted {
    /// Removes the custom options that are not `interpreted` from a parsed file.
    pub(super) fn take_from(file: &mut DynamicMessage, interpreted: Interpreted) -> Self {
        let mut taken = Self::default();
        each_part(file, |path, part| {
            let standard = part.descriptor();
            let Some((_, declaration)) = path.split_last() else {
                return;
            };
            let Some(Value::List(options)) = part.get_field_by_name_mut("uninterpreted_option")
            else {
                return;
            };

            let as_taken = |option: &Value| {
                as_custom(option, &standard).filter(|custom| {
                    interpreted == Interpreted::None || !is_of_confluent(&name(custom))
                })
            };
            let mut custom = Vec::from_iter(options.iter().filter_map(as_taken));
            options.retain(|option| as_taken(option).is_none());

            custom.sort_by_cached_key(name);
            let assignments = custom.iter().map(assignment).collect();
            taken.by_path.insert(declaration.to_vec(), assignments);
        });
        taken
    }

    pub(super) fn has_confluent_options(&self) -> bool {
        self.by_path
            .values()
            .flatten()
            .any(|option| is_of_confluent(option))
    }

    pub(super) fn at(&self, path: &[i32]) -> &[String] {
        self.by_path.get(path).map_or(&[], Vec::as_slice)
    }
}

fn is_of_confluent(option: &str) -> bool {
    option.starts_with("(confluent.") || option.starts_with("(.confluent.")
}

/// The option, unless it is a field of `standard`, Protobuf's own message of options.
fn as_custom(option: &Value, standard: &MessageDescriptor) -> Option<UninterpretedOption> {
    let option: UninterpretedOption = option.as_message()?.transcode_to().ok()?;
    let first = option.name.first()?;
    let is_custom = first.is_extension || standard.get_field_by_name(&first.name_part).is_none();
    is_custom.then_some(option)
}

fn name(option: &UninterpretedOption) -> String {
    let parts = option.name.iter().map(|part| {
        if part.is_extension {
            format!("({})", part.name_part)
        } else {
            part.name_part.clone()
        }
    });
    Vec::from_iter(parts).join(".")
}

fn assignment(option: &UninterpretedOption) -> String {
    // The parser sets one of these.
    let values = [
        option.identifier_value.clone(),
        option.positive_int_value.map(|number| number.to_string()),
        option.negative_int_value.map(|number| number.to_string()),
        option.double_value.map(|number| format!("{number:?}")),
        option.string_value.as_deref().map(quoted),
        option.aggregate_value.as_deref().map(aggregate),
    ];

    let value = String::from_iter(values.into_iter().flatten());
    format!("{} = {value}", name(option))
}

/// `protox` separates all tokens by spaces, but Confluent's parser accepts none after a sign or within a dotted name.
fn aggregate(tokens: &str) -> String {
    let mut text = String::from("{ ");
    let mut is_in_string = false;
    let mut is_escaped = false;

    let mut characters = tokens.chars().peekable();
    while let Some(character) = characters.next() {
        if character == '"' && !is_escaped {
            is_in_string = !is_in_string;
        }
        is_escaped = character == '\\' && !is_escaped;

        let joins =
            text.ends_with(['-', '.']) || matches!(characters.peek(), Some('.' | ':' | ','));
        if is_in_string || character != ' ' || !joins {
            text.push(character);
        }
    }
    text + " }"
}
