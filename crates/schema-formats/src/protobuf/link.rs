//! Compiles a Protobuf schema and the files that it imports into one descriptor pool.
//!
//! Invariants:
//! - An import is a reference of the schema or a built-in file. Nothing is read from a disk.
//! - The built-in `google/protobuf/` files take precedence over references, because the JSON mapping relies on them.
//! - Apart from those, only files that were compiled from text remain in the pool.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use floe_model::schema::{IMPORT_DEPTH_MAX, ResolvedSchema};
use prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto, SourceCodeInfo};
use prost_reflect::{
    DescriptorError, DescriptorPool, DynamicMessage, FileDescriptor, ReflectMessage, Value,
};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::builtin::{META_FILE, META_NUMBER};
use super::names::Renames;
use super::print::{Maps, print};
use super::uninterpreted::{Interpreted, Uninterpreted};
use super::walk::each_part;
use super::{Schema, builtin, guards, indexes, is_marked_as_map_entry, packages};
use crate::error::Invalid;
use crate::limits::deeper;

/// The name of the schema's own file. Confluent's clients use the same one.
const ROOT_NAME: &str = "default";
/// Built-in files add a few levels to those of the references.
const IMPORT_CHAIN_MAX: usize = IMPORT_DEPTH_MAX + 4;

/// A compiled file.
pub(super) struct Linked {
    pub(super) schema: Schema,
    /// Whether the source was a descriptor in base64 instead of `.proto` text.
    pub(super) was_descriptor: bool,
}

/// Compiles a schema. If one of its custom options has no definition, they are all kept as text.
pub(super) fn link(source: &ResolvedSchema) -> Result<Linked, Invalid> {
    if source.text.trim().is_empty() {
        return Err(Invalid::at("line 1, column 1", "the schema is empty"));
    }

    // The library's errors have no kinds. If the undefined name is not that of an option, the error recurs.
    match link_with(source, Interpreted::All) {
        Err(error) if error.reason().ends_with("is not defined") => {
            link_with(source, Interpreted::None)
        }
        linked => linked,
    }
}

pub(super) fn link_with(
    source: &ResolvedSchema,
    interpreted: Interpreted,
) -> Result<Linked, Invalid> {
    let mut linker = Linker {
        imports: &source.imports,
        pool: DescriptorPool::new(),
        open: vec![ROOT_NAME.to_owned()],
        interpreted,
    };
    linker.add(ROOT_NAME, &source.text)
}

struct Linker<'a> {
    imports: &'a [(String, Arc<str>)],
    pool: DescriptorPool,
    /// The files whose imports are being compiled.
    open: Vec<String>,
    interpreted: Interpreted,
}

impl Linker<'_> {
    /// Compiles a file, which is `.proto` text or a descriptor in base64.
    fn add(&mut self, name: &str, text: &str) -> Result<Linked, Invalid> {
        if let Ok(bytes) = BASE64_STANDARD.decode(text.trim())
            && let Ok(descriptor) = FileDescriptorProto::decode(bytes.as_slice())
        {
            return self.add_descriptor(name, &descriptor, bytes);
        }

        Ok(Linked {
            schema: self.add_text(name, text)?,
            was_descriptor: false,
        })
    }

    /// Links a descriptor in a scratch pool, prints it, and compiles that text. Only `bytes` has its custom options.
    fn add_descriptor(
        &mut self,
        name: &str,
        descriptor: &FileDescriptorProto,
        bytes: Vec<u8>,
    ) -> Result<Linked, Invalid> {
        self.add_imports(descriptor)?;
        guards::check_file(descriptor, &self.pool)?;

        let mut scratch = self.pool.clone();
        let prepared = prepared(&bytes, name, Renames::of(descriptor))?;
        scratch
            .decode_file_descriptor_proto(prepared.as_slice())
            .map_err(|error| Invalid::at("descriptor", error))?;
        let linked = file_in(&scratch, name)?;
        guards::check_linked(&linked)?;

        // Without their definitions, Confluent's options could not be printed. They hold the scale of a decimal, for example.
        let defines_meta = imports_meta(descriptor)
            || scratch
                .all_extensions()
                .any(|extension| extension.number() == META_NUMBER);
        if !defines_meta && has_meta_options(&bytes)? {
            let import = FileDescriptorProto {
                dependency: vec![META_FILE.to_owned()],
                ..FileDescriptorProto::default()
            };
            // Concatenating two messages merges them.
            let merged = [bytes, import.encode_to_vec()].concat();
            return self.add(name, &BASE64_STANDARD.encode(merged));
        }

        let text = print(&linked, &Uninterpreted::default(), Maps::Fields)?;
        let schema = self
            .add_text(name, &text)
            .map_err(|error| Invalid::at("descriptor", error.reason()))?;

        let compiled = schema.file.file_descriptor_proto();
        if !has_same_indexes(&descriptor.message_type, &compiled.message_type) {
            let reason = "no .proto file declares the messages in this order";
            return Err(Invalid::at("descriptor", reason));
        }

        Ok(Linked {
            schema,
            was_descriptor: true,
        })
    }

    fn add_text(&mut self, name: &str, text: &str) -> Result<Schema, Invalid> {
        guards::check_text(text)?;
        let mut descriptor = match File::from_source(name, text) {
            Ok(parsed) => FileDescriptorProto::from(parsed),
            Err(error) => packages::parse(name, text).ok_or_else(|| syntax_error(name, &error))?,
        };
        // The pool would search these for every option and every error, which is quadratic.
        let places = descriptor.source_code_info.take().unwrap_or_default();

        if self.interpreted == Interpreted::Confluent
            && name != META_FILE
            && !imports_meta(&descriptor)
        {
            descriptor.dependency.push(META_FILE.to_owned());
        }
        self.add_imports(&descriptor)?;
        guards::check_file(&descriptor, &self.pool)?;

        let mut implied_entries = BTreeSet::new();
        indexes::find_implied(
            descriptor.package(),
            &descriptor.message_type,
            &mut implied_entries,
        );
        let uninterpreted = self.adapt(&mut descriptor)?;

        let added = self.pool.add_file_descriptor_proto(descriptor);
        added.map_err(|error| link_error(&error, &places))?;
        let file = file_in(&self.pool, name)?;
        guards::check_linked(&file)?;

        Ok(Schema {
            file,
            implied_entries,
            uninterpreted,
            printed: None,
        })
    }

    /// Changes what the pool would refuse in a valid file, and returns the options that this removes.
    fn adapt(&self, descriptor: &mut FileDescriptorProto) -> Result<Uninterpreted, Invalid> {
        let renames = Renames::of(descriptor);
        let mut uninterpreted = Uninterpreted::default();
        if renames.is_empty() && self.interpreted == Interpreted::All {
            return Ok(uninterpreted);
        }

        let mut file = descriptor.transcode_to_dynamic();
        renames.apply(&mut file);
        if self.interpreted != Interpreted::All {
            uninterpreted = Uninterpreted::take_from(&mut file, self.interpreted);
        }

        *descriptor = file.transcode_to().map_err(Invalid::new)?;
        Ok(uninterpreted)
    }

    fn add_imports(&mut self, descriptor: &FileDescriptorProto) -> Result<(), Invalid> {
        for name in &descriptor.dependency {
            let place = || format!("import '{name}'");
            if self.open.contains(name) {
                return Err(Invalid::at(place(), "the imports form a cycle"));
            }

            if self.pool.get_file_by_name(name).is_none() {
                deeper(self.open.len(), IMPORT_CHAIN_MAX)
                    .map_err(|limit| Invalid::at(place(), limit))?;
                self.open.push(name.clone());
                self.add_import(name)
                    .map_err(|error| error.or_at(&place()))?;
                self.open.pop();
            }
        }
        Ok(())
    }

    fn add_import(&mut self, name: &str) -> Result<(), Invalid> {
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            let descriptor = FileDescriptorProto::from(file);
            self.add_imports(&descriptor)?;
            let added = self.pool.add_file_descriptor_proto(descriptor);
            return added.map_err(Invalid::new);
        }

        if let Some((_, text)) = self.imports.iter().find(|(given, _)| given == name) {
            self.add(name, text)
                .map_err(|error| error.in_import(name))?;
            return Ok(());
        }

        let text = builtin::source(name).ok_or_else(|| {
            Invalid::new("the file is neither one of the schema's references nor built in")
        })?;
        self.add_text(name, &text)?;
        Ok(())
    }
}

fn file_in(pool: &DescriptorPool, name: &str) -> Result<FileDescriptor, Invalid> {
    let file = pool.get_file_by_name(name);
    file.ok_or_else(|| Invalid::new(format_args!("the file '{name}' was not compiled")))
}

/// Decodes a descriptor. A `FileDescriptorProto` would lose the custom options.
fn dynamic_file(bytes: &[u8]) -> Result<DynamicMessage, Invalid> {
    let file = DynamicMessage::decode(FileDescriptorProto::default().descriptor(), bytes);
    file.map_err(|error| Invalid::at("descriptor", error))
}

fn imports_meta(descriptor: &FileDescriptorProto) -> bool {
    descriptor.dependency.iter().any(|name| name == META_FILE)
}

fn has_meta_options(descriptor: &[u8]) -> Result<bool, Invalid> {
    let mut is_found = false;
    each_part(&mut dynamic_file(descriptor)?, |_, part| {
        is_found |= part
            .unknown_fields()
            .any(|field| field.number() == META_NUMBER);
    });
    Ok(is_found)
}

/// Prepares a client's descriptor for the pool: sets its file name, drops its source information and applies `renames`.
fn prepared(bytes: &[u8], name: &str, renames: Renames) -> Result<Vec<u8>, Invalid> {
    let mut file = dynamic_file(bytes)?;
    file.set_field_by_name("name", Value::String(name.to_owned()));
    file.clear_field_by_name("source_code_info");
    if has_uninterpreted_options(&file) {
        return Err(Invalid::at("descriptor", "it has uninterpreted options"));
    }

    renames.apply(&mut file);
    Ok(file.encode_to_vec())
}

/// Such options contain text, which would reach the parser without passing the guards.
fn has_uninterpreted_options(message: &DynamicMessage) -> bool {
    message.fields().any(|(field, value)| {
        let items = value.as_list().unwrap_or(std::slice::from_ref(value));
        let mut messages = items.iter().filter_map(Value::as_message);
        field.name() == "uninterpreted_option" || messages.any(has_uninterpreted_options)
    })
}

/// Whether a record's message indexes select the same message in both lists.
fn has_same_indexes(left: &[DescriptorProto], right: &[DescriptorProto]) -> bool {
    if left.len() != right.len() {
        return false;
    }

    left.iter().zip(right).all(|(left, right)| {
        // No record is a map entry, so their names do not matter.
        if is_marked_as_map_entry(left) && is_marked_as_map_entry(right) {
            return true;
        }
        left.name == right.name && has_same_indexes(&left.nested_type, &right.nested_type)
    })
}

fn syntax_error(name: &str, error: &protox::Error) -> Invalid {
    if error.to_string().ends_with("found 'edition'") {
        return guards::editions();
    }

    // `protox` reports an import path that is absolute or contains `..` with the message of another error.
    let reason = error
        .to_string()
        .replace("invalid group name", "invalid group name or import path");

    let place = place_of(name, error);
    Invalid::at(place.as_deref().unwrap_or("end of the text"), reason)
}

/// Only the debug form of an error, "NAME:LINE:COLUMN: REASON", has the place.
fn place_of(name: &str, error: &protox::Error) -> Option<String> {
    let text = format!("{error:?}");
    let mut parts = text.strip_prefix(name)?.split(':').skip(1);

    let line: usize = parts.next()?.parse().ok()?;
    let column: usize = parts.next()?.parse().ok()?;
    Some(format!("line {line}, column {column}"))
}

/// Gives an error of the pool the place of the innermost declaration that encloses it.
fn link_error(error: &DescriptorError, places: &SourceCodeInfo) -> Invalid {
    let path = error.path().unwrap_or_default();
    let innermost = places
        .location
        .iter()
        .filter(|location| path.starts_with(&location.path))
        .max_by_key(|location| location.path.len());

    match innermost.map(|location| &location.span[..]) {
        Some([line, column, ..]) => Invalid::at(
            format_args!("line {}, column {}", line + 1, column + 1),
            error,
        ),
        _ => Invalid::new(error),
    }
}
