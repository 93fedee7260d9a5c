//! Prints a compiled Protobuf file as `.proto` text, which is also its normal form.
//!
//! Invariants:
//! - Type names are absolute, imports are sorted by name, and fields and ranges by number.
//! - Compiling the text gives every message its original index. Maps and groups declare nested messages too, so they
//!   are printed at the position of that message, and not among the other fields.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, OneofDescriptor, ServiceDescriptor, Syntax, Value,
};

use super::names::declared;
use super::options::{assignments, constants, quoted};
use super::spelling::{bracketed, camel_case, label, range_text, type_name};
use super::uninterpreted::Uninterpreted;
use crate::error::Invalid;
use crate::limits::{PROTO_DEPTH_MAX, deeper};

/// The largest field number.
const NUMBER_MAX: i64 = (1 << 29) - 1;
/// The number of the field of a message's descriptor that lists its extension ranges.
const EXTENSION_RANGE: i32 = 5;

/// How maps are spelled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Maps {
    /// As `map<KEY, VALUE>`, as in the normal form.
    Fields,
    /// As lists of explicit entry messages, which Java's client counts in message indexes.
    Entries,
}

pub(super) fn print(
    file: &FileDescriptor,
    uninterpreted: &Uninterpreted,
    maps: Maps,
) -> Result<String, Invalid> {
    let mut printer = Printer {
        file,
        uninterpreted,
        maps,
        dynamic: None,
        text: String::new(),
        depth: 0,
    };
    printer.header();
    let extensions = file.extensions().map(Member::Extension);
    printer.members(extensions.collect(), file.messages().collect())?;
    for enumeration in file.enums() {
        printer.enumeration(&enumeration)?;
    }
    for service in file.services() {
        printer.service(&service)?;
    }
    Ok(printer.text)
}

struct Printer<'a> {
    file: &'a FileDescriptor,
    uninterpreted: &'a Uninterpreted,
    maps: Maps,
    /// The file's descriptor with its custom options, once it has been needed.
    dynamic: Option<DynamicMessage>,
    text: String,
    depth: usize,
}

/// A declaration that may imply nested messages.
enum Member {
    Field(FieldDescriptor),
    Oneof(OneofDescriptor),
    Extension(ExtensionDescriptor),
}

impl Member {
    fn sort_key(&self) -> (String, u32) {
        match self {
            Self::Field(field) => (String::new(), field.number()),
            Self::Oneof(oneof) => {
                let first = oneof.fields().map(|field| field.number()).min();
                (String::new(), first.unwrap_or(0))
            }
            Self::Extension(it) => (it.containing_message().full_name().to_owned(), it.number()),
        }
    }

    fn is_map(&self) -> bool {
        matches!(self, Self::Field(field) if field.is_map())
    }

    /// The full names of the groups that this declares.
    fn groups(&self) -> Vec<String> {
        let group = |field: &FieldDescriptor| field.is_group().then(|| field.kind());
        let kinds = match self {
            Self::Field(field) => Vec::from_iter(group(field)),
            Self::Oneof(oneof) => oneof.fields().filter_map(|field| group(&field)).collect(),
            Self::Extension(it) => Vec::from_iter(it.is_group().then(|| it.kind())),
        };
        let messages = kinds.iter().filter_map(Kind::as_message);
        messages.map(|it| it.full_name().to_owned()).collect()
    }
}

/// What fields and extensions have in common.
struct Declaration<'a> {
    proto: &'a FieldDescriptorProto,
    kind: Kind,
    is_group: bool,
    label: &'static str,
    options: Vec<String>,
    default: Value,
}

impl Printer<'_> {
    fn line(&mut self, line: &str) {
        self.text.push_str(&"  ".repeat(self.depth));
        self.text.push_str(line);
        self.text.push('\n');
    }

    fn open(&mut self, heading: &str) -> Result<(), Invalid> {
        if self.depth == 0 {
            self.text.push('\n');
        }
        self.line(&format!("{heading} {{"));
        self.depth = deeper(self.depth, PROTO_DEPTH_MAX).map_err(|it| Invalid::at(heading, it))?;
        Ok(())
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}");
    }

    /// All options of the declaration at `path`.
    fn assignments(&self, path: &[i32], options: &DynamicMessage) -> Vec<String> {
        let mut all = assignments(options);
        all.extend_from_slice(self.uninterpreted.at(path));
        all
    }

    fn options(&mut self, path: &[i32], options: &DynamicMessage) {
        for assignment in self.assignments(path, options) {
            self.line(&format!("option {assignment};"));
        }
    }

    fn header(&mut self) {
        let proto = self.file.file_descriptor_proto();
        self.line(match self.file.syntax() {
            Syntax::Proto2 => "syntax = \"proto2\";",
            Syntax::Proto3 => "syntax = \"proto3\";",
        });
        if !proto.package().is_empty() {
            self.line(&format!("package {};", proto.package()));
        }
        let mut imports = BTreeMap::new();
        for (index, name) in (0..).zip(&proto.dependency) {
            let modifier = if proto.public_dependency.contains(&index) {
                "public "
            } else if proto.weak_dependency.contains(&index) {
                "weak "
            } else {
                ""
            };
            imports.insert(name, modifier);
        }
        for (name, modifier) in imports {
            self.line(&format!("import {modifier}{};", quoted(name.as_bytes())));
        }
        self.options(&[], &self.file.options());
    }

    /// Prints the members and messages of one scope.
    fn members(
        &mut self,
        mut members: Vec<Member>,
        messages: Vec<MessageDescriptor>,
    ) -> Result<(), Invalid> {
        members.sort_by_cached_key(Member::sort_key);
        let implies_entries = self.maps == Maps::Fields;
        // Maps that precede all other messages can stay among the fields.
        let leading = messages.iter().take_while(|it| it.is_map_entry()).count();
        let (mut maps, mut groups) = (VecDeque::new(), BTreeMap::new());
        let mut printed_maps = 0;
        for (position, member) in members.iter().enumerate() {
            let declared = member.groups();
            let is_map = implies_entries && member.is_map();
            if is_map && printed_maps == leading {
                maps.push_back(member);
            } else if declared.is_empty() {
                printed_maps += usize::from(is_map);
                self.member(member)?;
            }
            groups.extend(declared.into_iter().map(|name| (name, position)));
        }
        let mut printed = BTreeSet::new();
        for message in messages.into_iter().skip(printed_maps) {
            if implies_entries && message.is_map_entry() {
                let unused = || Invalid::at(message.full_name(), "no field uses this map entry");
                self.member(maps.pop_front().ok_or_else(unused)?)?;
            } else if let Some(position) = groups.remove(message.full_name()) {
                if printed.insert(position) {
                    self.member(&members[position])?;
                }
            } else {
                self.open(&format!("message {}", message.name()))?;
                self.body(&message)?;
            }
        }
        Ok(())
    }

    /// Prints the contents and the closing brace of a message or group.
    fn body(&mut self, message: &MessageDescriptor) -> Result<(), Invalid> {
        self.options(message.path(), &message.options());
        let oneofs = message.oneofs().filter(|oneof| !oneof.is_synthetic());
        let is_plain =
            |it: &FieldDescriptor| it.containing_oneof().is_none_or(|it| it.is_synthetic());
        let members = (message.fields().filter(is_plain).map(Member::Field))
            .chain(oneofs.map(Member::Oneof))
            .chain(message.child_extensions().map(Member::Extension));
        self.members(members.collect(), message.child_messages().collect())?;
        for enumeration in message.child_enums() {
            self.enumeration(&enumeration)?;
        }
        let proto = message.descriptor_proto();
        let ranges = proto.reserved_range.iter();
        let ranges = ranges.map(|it| (it.start().into(), i64::from(it.end()) - 1));
        self.reserved(ranges.collect(), NUMBER_MAX, &proto.reserved_name);
        let mut ranges: Vec<_> = proto.extension_range.iter().enumerate().collect();
        ranges.sort_by_key(|(_, range)| range.start());
        for (index, range) in ranges {
            let options = range
                .options
                .as_ref()
                .and_then(|_| self.range_options(message, index));
            let mut options = options.unwrap_or_default();
            let path = [message.path(), &[EXTENSION_RANGE, index as i32]].concat();
            options.extend_from_slice(self.uninterpreted.at(&path));

            let (start, end) = (range.start().into(), i64::from(range.end()) - 1);
            // `protox` does not parse options after a single number.
            let range = if start == end {
                format!("{start} to {end}")
            } else {
                range_text(start, end, NUMBER_MAX)
            };
            self.line(&format!("extensions {range}{};", bracketed(&options)));
        }
        self.close();
        Ok(())
    }

    /// `prost-reflect` has no accessor for the options of an extension range, so this follows the message's path.
    fn range_options(&mut self, message: &MessageDescriptor, index: usize) -> Option<Vec<String>> {
        if self.dynamic.is_none() {
            let pool = self.file.parent_pool();
            let descriptor = pool.get_message_by_name("google.protobuf.FileDescriptorProto")?;
            self.dynamic = DynamicMessage::decode(descriptor, &*self.file.encode_to_vec()).ok();
        }
        let mut current = self.dynamic.as_ref()?;
        for step in [message.path(), &[EXTENSION_RANGE, index as i32]]
            .concat()
            .chunks(2)
        {
            let (_, list) = current
                .fields()
                .find(|(it, _)| it.number() == step[0] as u32)?;
            current = list.as_list()?.get(step[1] as usize)?.as_message()?;
        }
        Some(assignments(
            current.get_field_by_name("options")?.as_message()?,
        ))
    }

    fn member(&mut self, member: &Member) -> Result<(), Invalid> {
        match member {
            Member::Field(field) => return self.field(field),
            Member::Oneof(oneof) => {
                self.open(&format!("oneof {}", oneof.name()))?;
                self.options(oneof.path(), &oneof.options());
                let mut fields: Vec<_> = oneof.fields().collect();
                if !fields.iter().any(FieldDescriptor::is_group) {
                    fields.sort_by_key(FieldDescriptor::number);
                }
                fields.iter().try_for_each(|field| self.field(field))?;
            }
            Member::Extension(extension) => {
                self.open(&format!(
                    "extend .{}",
                    extension.containing_message().full_name()
                ))?;
                let proto = extension.field_descriptor_proto();
                self.declaration(Declaration {
                    proto,
                    kind: extension.kind(),
                    is_group: extension.is_group(),
                    label: label(proto, self.file.syntax() == Syntax::Proto2),
                    options: self.assignments(extension.path(), &extension.options()),
                    default: extension.default_value(),
                })?;
            }
        }
        self.close();
        Ok(())
    }

    fn field(&mut self, field: &FieldDescriptor) -> Result<(), Invalid> {
        let proto = field.field_descriptor_proto();
        let mut options = self.assignments(field.path(), &field.options());
        if field.json_name() != camel_case(declared(field.name()), false) {
            options.insert(
                0,
                format!("json_name = {}", quoted(field.json_name().as_bytes())),
            );
        }
        let says_optional = match field.containing_oneof() {
            Some(oneof) => oneof.is_synthetic(),
            None => self.file.syntax() == Syntax::Proto2,
        };
        self.declaration(Declaration {
            proto,
            kind: field.kind(),
            is_group: field.is_group(),
            label: label(proto, says_optional),
            options,
            default: field.default_value(),
        })
    }

    fn declaration(&mut self, mut it: Declaration<'_>) -> Result<(), Invalid> {
        if let Some(written) = &it.proto.default_value {
            let default = match it.kind {
                Kind::Enum(_) => written.clone(),
                _ => constants(&it.kind, &it.default).concat(),
            };
            it.options.insert(0, format!("default = {default}"));
        }
        let (label, name) = (it.label, declared(it.proto.name()));
        let end = format!("= {}{}", it.proto.number(), bracketed(&it.options));
        match &it.kind {
            Kind::Message(group) if it.is_group => {
                self.open(&format!("{label}group {} {end}", group.name()))?;
                self.body(group)?;
            }
            Kind::Message(entry) if entry.is_map_entry() && self.maps == Maps::Fields => {
                let key = type_name(&entry.map_entry_key_field().kind());
                let value = type_name(&entry.map_entry_value_field().kind());
                self.line(&format!("map<{key}, {value}> {name} {end};"));
            }
            kind => self.line(&format!("{label}{} {name} {end};", type_name(kind))),
        }
        Ok(())
    }

    /// The values keep their order, which determines the default and the preferred alias.
    fn enumeration(&mut self, enumeration: &EnumDescriptor) -> Result<(), Invalid> {
        self.open(&format!("enum {}", enumeration.name()))?;
        self.options(enumeration.path(), &enumeration.options());
        let proto = enumeration.enum_descriptor_proto();
        for value in &proto.value {
            let options = enumeration.get_value_by_name(value.name());
            let options = options
                .map(|it| self.assignments(it.path(), &it.options()))
                .unwrap_or_default();
            self.line(&format!(
                "{} = {}{};",
                value.name(),
                value.number(),
                bracketed(&options)
            ));
        }
        let ranges = proto.reserved_range.iter();
        let ranges = ranges.map(|it| (it.start().into(), it.end().into()));
        self.reserved(ranges.collect(), i32::MAX.into(), &proto.reserved_name);
        self.close();
        Ok(())
    }

    /// The ranges are inclusive. Adjacent ones are merged.
    fn reserved(&mut self, ranges: BTreeSet<(i64, i64)>, max: i64, names: &[String]) {
        let mut ranges = ranges.into_iter().peekable();
        while let Some((start, mut end)) = ranges.next() {
            while let Some((_, next_end)) = ranges.next_if(|(next, _)| *next <= end + 1) {
                end = end.max(next_end);
            }
            self.line(&format!("reserved {};", range_text(start, end, max)));
        }
        for name in BTreeSet::from_iter(names) {
            self.line(&format!("reserved {};", quoted(name.as_bytes())));
        }
    }

    fn service(&mut self, service: &ServiceDescriptor) -> Result<(), Invalid> {
        self.open(&format!("service {}", service.name()))?;
        self.options(service.path(), &service.options());
        for method in service.methods() {
            let side = |is_stream: bool, message: MessageDescriptor| {
                format!(
                    "({}.{})",
                    if is_stream { "stream " } else { "" },
                    message.full_name()
                )
            };
            let input = side(method.is_client_streaming(), method.input());
            let output = side(method.is_server_streaming(), method.output());
            self.open(&format!("rpc {}{input} returns {output}", method.name()))?;
            self.options(method.path(), &method.options());
            self.close();
        }
        self.close();
        Ok(())
    }
}
