//! Links fields with similar names, which `protoc` accepts and `prost-reflect` refuses.
//!
//! In proto3, the library refuses names that differ only in case and underscores, such as `id` and `_id`. The later field
//! is therefore linked as `NAME#NUMBER`. In proto2, two fields may even derive the same JSON name, and then each of them
//! gets its own name as its JSON name.
//!
//! Invariant: normal forms, descriptors and records have only the declared names.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{
    DynamicMessage, FieldDescriptor, FileDescriptor, MessageDescriptor, ReflectMessage, Value,
};

use super::spelling::camel_case;
use super::walk::each_part;
use crate::error::Invalid;

const MARK: char = '#';

// The numbers of the descriptors' fields, of which paths consist.
const FILE_MESSAGES: i32 = 4;
const MESSAGE_FIELDS: i32 = 2;
const MESSAGE_NESTED: i32 = 3;
const MESSAGE_ONEOFS: i32 = 8;

/// The name of a field as its file declares it.
pub(super) fn declared(name: &str) -> &str {
    name.split_once(MARK).map_or(name, |(declared, _)| declared)
}

/// The field that the key of a JSON object names.
pub(super) fn field_named(message: &MessageDescriptor, key: &str) -> Option<FieldDescriptor> {
    message
        .get_field_by_json_name(key)
        .or_else(|| message.get_field_by_name(key))
        .or_else(|| message.fields().find(|field| declared(field.name()) == key))
}

/// Encodes the descriptor of a linked file with the declared names.
pub(super) fn declared_descriptor(file: &FileDescriptor) -> Result<Vec<u8>, Invalid> {
    let bytes = file.encode_to_vec();
    let has_mark =
        |message: MessageDescriptor| message.fields().any(|field| field.name().contains(MARK));
    if !file.parent_pool().all_messages().any(has_mark) {
        return Ok(bytes);
    }

    let descriptor = file.file_descriptor_proto().descriptor();
    let mut dynamic = DynamicMessage::decode(descriptor, bytes.as_slice()).map_err(Invalid::new)?;
    each_part(&mut dynamic, |_, part| {
        if let Some(Value::String(name)) = part.get_field_by_name_mut("name") {
            name.truncate(declared(name).len());
        }
    });
    Ok(dynamic.encode_to_vec())
}

/// The names that must change before a file is linked, by the path of their field or oneof.
#[derive(Default)]
pub(super) struct Renames {
    by_path: BTreeMap<Vec<i32>, Rename>,
}

struct Rename {
    name: String,
    json_name: Option<String>,
}

impl Renames {
    pub(super) fn of(file: &FileDescriptorProto) -> Self {
        let mut renames = Self::default();
        for (index, message) in (0..).zip(&file.message_type) {
            renames.message(&[FILE_MESSAGES, index], message, file.syntax() == "proto3");
        }
        renames
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_path.is_empty()
    }

    pub(super) fn apply(mut self, file: &mut DynamicMessage) {
        each_part(file, |path, part| {
            let Some(rename) = self.by_path.remove(path) else {
                return;
            };

            part.set_field_by_name("name", Value::String(rename.name));
            if let Some(json_name) = rename.json_name {
                part.set_field_by_name("json_name", Value::String(json_name));
            }
        });
    }

    fn message(&mut self, path: &[i32], message: &DescriptorProto, is_proto3: bool) {
        if is_proto3 {
            self.similar_names(path, message);
            self.implied_oneofs(path, message);
        } else {
            self.equal_json_names(path, message);
        }

        for (index, nested) in (0..).zip(&message.nested_type) {
            let nested_path = [path, &[MESSAGE_NESTED, index]].concat();
            self.message(&nested_path, nested, is_proto3);
        }
    }

    /// Renames each field that differs from an earlier one only in case and underscores.
    fn similar_names(&mut self, path: &[i32], message: &DescriptorProto) {
        let mut names = BTreeSet::new();
        let mut folded = BTreeSet::new();

        for (index, field) in (0..).zip(&message.field) {
            // An exact duplicate is an error, which the library reports.
            let is_duplicate = !names.insert(field.name());
            let is_similar = !folded.insert(field.name().replace('_', "").to_ascii_lowercase());
            if is_similar && !is_duplicate {
                let rename = Rename {
                    name: format!("{}{MARK}{}", field.name(), field.number()),
                    json_name: Some(json_name(field)),
                };
                self.by_path
                    .insert([path, &[MESSAGE_FIELDS, index]].concat(), rename);
            }
        }
    }

    /// An optional field `id` implies the oneof `_id`. If a field has that name, `protoc` prepends `X` until it is free.
    fn implied_oneofs(&mut self, path: &[i32], message: &DescriptorProto) {
        let fields = BTreeSet::from_iter(message.field.iter().map(|field| field.name()));
        let oneof_names = message
            .oneof_decl
            .iter()
            .map(|oneof| oneof.name().to_owned());
        let mut oneofs = BTreeSet::from_iter(oneof_names);

        for field in message.field.iter().filter(|field| field.proto3_optional()) {
            let index = field.oneof_index();
            if let Some(oneof) = message.oneof_decl.get(index as usize)
                && fields.contains(oneof.name())
            {
                let mut name = oneof.name().to_owned();
                while fields.contains(name.as_str()) || !oneofs.insert(name.clone()) {
                    name.insert(0, 'X');
                }

                let rename = Rename {
                    name,
                    json_name: None,
                };
                self.by_path
                    .insert([path, &[MESSAGE_ONEOFS, index]].concat(), rename);
            }
        }
    }

    /// Gives each field whose derived JSON name is not unique its own name as its JSON name.
    fn equal_json_names(&mut self, path: &[i32], message: &DescriptorProto) {
        let mut counts = BTreeMap::<String, usize>::new();
        for field in &message.field {
            *counts.entry(json_name(field)).or_default() += 1;
        }

        for (index, field) in (0..).zip(&message.field) {
            let json_name = json_name(field);
            if counts[&json_name] > 1 && json_name == camel_case(field.name(), false) {
                let rename = Rename {
                    name: field.name().to_owned(),
                    json_name: Some(field.name().to_owned()),
                };
                self.by_path
                    .insert([path, &[MESSAGE_FIELDS, index]].concat(), rename);
            }
        }
    }
}

fn json_name(field: &FieldDescriptorProto) -> String {
    let given = field.json_name.clone();
    given.unwrap_or_else(|| camel_case(field.name(), false))
}
