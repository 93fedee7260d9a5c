//! Protocol Buffers, with the syntaxes proto2 and proto3.
//!
//! Invariants:
//! - The normal form is the text that `print.rs` produces from the compiled file.
//! - A descriptor is printed and then compiled as text, so both forms have one digest and obey the same rules.
//! - The text that is stored for a descriptor gives each message the index that it has in the descriptor.

mod builtin;
mod columns;
mod compare;
mod decode;
mod encode;
mod guards;
mod indexes;
mod link;
mod names;
mod numbers;
mod options;
mod packages;
mod print;
mod spelling;
mod uninterpreted;
mod walk;
mod wire;

use std::collections::BTreeSet;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use floe_model::schema::ResolvedSchema;
use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::{FileDescriptor, MessageDescriptor};

pub(crate) use self::columns::columns;
pub(crate) use self::compare::compare;
pub(crate) use self::decode::decode;
pub(crate) use self::encode::encode;
use self::print::Maps;
use self::uninterpreted::{Interpreted, Uninterpreted};
use crate::error::Invalid;

pub(crate) struct Schema {
    file: FileDescriptor,
    /// The full names of the map entries that the source does not declare as messages.
    implied_entries: BTreeSet<String>,
    uninterpreted: Uninterpreted,
    /// The text to store, if the source was a descriptor.
    pub(crate) printed: Option<String>,
}

/// Returns the schema and its normal form.
pub(crate) fn parse(source: &ResolvedSchema) -> Result<(Schema, String), Invalid> {
    let linked = link::link(source)?;
    let mut schema = linked.schema;
    let normal_form = schema.normal_form()?;

    if linked.was_descriptor {
        // A descriptor counts all map entries. The stored text spells them out if that affects a message's index.
        schema.implied_entries.clear();
        schema.printed = Some(match schema.numbering() {
            Some(_) => print::print(&schema.file, &schema.uninterpreted, Maps::Entries)?,
            None => normal_form.clone(),
        });
    }
    Ok((schema, normal_form))
}

impl Schema {
    pub(crate) fn normal_form(&self) -> Result<String, Invalid> {
        print::print(&self.file, &self.uninterpreted, Maps::Fields)
    }

    /// The file descriptor in base64, without source information and without the options that have no known number.
    pub(crate) fn serialize(&self, source: &ResolvedSchema) -> Result<String, Invalid> {
        let mut file = self.file.clone();
        if self.uninterpreted.has_confluent_options()
            && let Ok(completed) = link::link_with(source, Interpreted::Confluent)
        {
            file = completed.schema.file;
        }

        Ok(BASE64_STANDARD.encode(names::declared_descriptor(&file)?))
    }

    #[cfg(test)]
    pub(crate) fn has_uninterpreted_options(&self) -> bool {
        self.uninterpreted != Uninterpreted::default()
    }

    /// Finds a message by its name with or without the package. The default is the first message.
    pub(crate) fn message_named(&self, name: Option<&str>) -> Result<MessageDescriptor, Invalid> {
        let Some(name) = name else {
            let first = self.file.messages().next();
            return first.ok_or_else(|| Invalid::new("the schema defines no message"));
        };

        let name = name.strip_prefix('.').unwrap_or(name);
        self.messages()
            .find(|message| message.full_name() == name)
            .or_else(|| self.messages().find(|message| local_name(message) == name))
            .ok_or_else(|| Invalid::new(format_args!("the schema defines no message '{name}'")))
    }

    /// The file's own messages, including nested ones but not the entries of maps.
    fn messages(&self) -> impl Iterator<Item = MessageDescriptor> {
        let all = self.file.parent_pool().all_messages();
        all.filter(|message| message.parent_file() == self.file && !message.is_map_entry())
    }
}

fn is_marked_as_map_entry(message: &DescriptorProto) -> bool {
    message
        .options
        .as_ref()
        .is_some_and(|options| options.map_entry())
}

/// The name without the package.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}
