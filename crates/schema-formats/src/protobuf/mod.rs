//! Protocol Buffers, with the syntaxes proto2 and proto3.
//!
//! Invariants:
//! - The normal form is the text that `print.rs` produces from the compiled file.
//! - A descriptor is printed and then compiled as text, so both forms have one digest and obey the same rules.

mod builtin;
mod compare;
mod decode;
mod encode;
mod guards;
mod link;
mod options;
mod print;
mod spelling;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use floe_model::schema::ResolvedSchema;
use prost_reflect::{FileDescriptor, MessageDescriptor};

pub(crate) use self::compare::compare;
pub(crate) use self::encode::encode;
use crate::error::Invalid;

pub(crate) struct Schema {
    file: FileDescriptor,
    /// The normal form, if the source was a descriptor.
    pub(crate) printed: Option<String>,
}

/// Returns the schema and its normal form.
pub(crate) fn parse(source: &ResolvedSchema) -> Result<(Schema, String), Invalid> {
    let (file, was_descriptor) = link::link(source)?;
    let normal_form = print::print(&file)?;
    let printed = was_descriptor.then(|| normal_form.clone());
    Ok((Schema { file, printed }, normal_form))
}

impl Schema {
    /// The file descriptor in base64, with custom options and without source information.
    pub(crate) fn serialize(&self) -> String {
        BASE64_STANDARD.encode(self.file.encode_to_vec())
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<String, Invalid> {
        decode::decode(&self.file, payload)
    }

    /// Finds a message by its name with or without the package. The default is the first message.
    pub(crate) fn message_named(&self, name: Option<&str>) -> Result<MessageDescriptor, Invalid> {
        let Some(name) = name else {
            let first = self.file.messages().next();
            return first.ok_or_else(|| Invalid::new("the schema defines no message"));
        };
        let name = name.strip_prefix('.').unwrap_or(name);
        let found = self.messages().find(|it| it.full_name() == name);
        found
            .or_else(|| self.messages().find(|it| local_name(it) == name))
            .ok_or_else(|| Invalid::new(format_args!("the schema defines no message '{name}'")))
    }

    /// The file's own messages, including nested ones but not the entries of maps.
    fn messages(&self) -> impl Iterator<Item = MessageDescriptor> {
        let all = self.file.parent_pool().all_messages();
        all.filter(|it| it.parent_file() == self.file && !it.is_map_entry())
    }
}

/// The name without the package.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}
