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
    /// The extended message, which is empty for a message's own fields, and the lowest field number.
    fn sort_key(&self) -> (String, u32) {
        match self {
            Self::Field(field) => (String::new(), field.number()),
            Self::Oneof(oneof) => {
                let first = oneof.fields().map(|field| field.number()).min();
                (String::new(), first.unwrap_or(0))
            }
            Self::Extension(extension) => {
                let extended = extension.containing_message();
                (extended.full_name().to_owned(), extension.number())
            }
        }
    }

    fn is_map(&self) -> bool {
        matches!(self, Self::Field(field) if field.is_map())
    }

    /// The full names of the groups that this declares.
    fn groups(&self) -> Vec<String> {
        let kinds = match self {
            Self::Field(field) if field.is_group() => vec![field.kind()],
            Self::Extension(extension) if extension.is_group() => vec![extension.kind()],
            Self::Field(_) | Self::Extension(_) => Vec::new(),
            Self::Oneof(oneof) => oneof
                .fields()
                .filter(FieldDescriptor::is_group)
                .map(|field| field.kind())
                .collect(),
        };

        let groups = kinds.iter().filter_map(Kind::as_message);
        groups.map(|group| group.full_name().to_owned()).collect()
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
        self.depth =
            deeper(self.depth, PROTO_DEPTH_MAX).map_err(|limit| Invalid::at(heading, limit))?;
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
        let leading_maps = messages
            .iter()
            .take_while(|message| message.is_map_entry())
            .count();

        // Members that declare a message are deferred, so that it keeps its index.
        let mut deferred_maps = VecDeque::new();
        let mut member_of_group = BTreeMap::new();
        let mut printed_maps = 0;
        for (position, member) in members.iter().enumerate() {
            let groups = member.groups();
            let is_map = implies_entries && member.is_map();
            if is_map && printed_maps == leading_maps {
                deferred_maps.push_back(member);
            } else if groups.is_empty() {
                printed_maps += usize::from(is_map);
                self.member(member)?;
            }
            member_of_group.extend(groups.into_iter().map(|name| (name, position)));
        }

        let mut printed_members = BTreeSet::new();
        for message in messages.into_iter().skip(printed_maps) {
            if implies_entries && message.is_map_entry() {
                let unused = || Invalid::at(message.full_name(), "no field uses this map entry");
                self.member(deferred_maps.pop_front().ok_or_else(unused)?)?;
            } else if let Some(position) = member_of_group.remove(message.full_name()) {
                // A oneof can declare several groups.
                if printed_members.insert(position) {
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
        let is_plain = |field: &FieldDescriptor| {
            field
                .containing_oneof()
                .is_none_or(|oneof| oneof.is_synthetic())
        };
        let fields = message.fields().filter(is_plain);
        let members = fields
            .map(Member::Field)
            .chain(oneofs.map(Member::Oneof))
            .chain(message.child_extensions().map(Member::Extension));
        self.members(members.collect(), message.child_messages().collect())?;

        for enumeration in message.child_enums() {
            self.enumeration(&enumeration)?;
        }

        let proto = message.descriptor_proto();
        let ranges = proto.reserved_range.iter();
        let ranges = ranges.map(|range| (range.start().into(), i64::from(range.end()) - 1));
        self.reserved(ranges.collect(), NUMBER_MAX, &proto.reserved_name);
        self.extension_ranges(message);

        self.close();
        Ok(())
    }

    fn extension_ranges(&mut self, message: &MessageDescriptor) {
        let proto = message.descriptor_proto();
        let mut ranges: Vec<_> = proto.extension_range.iter().enumerate().collect();
        ranges.sort_by_key(|(_, range)| range.start());

        for (index, range) in ranges {
            let path = [message.path(), &[EXTENSION_RANGE, index as i32]].concat();
            let mut options = if range.options.is_some() {
                self.range_options(&path).unwrap_or_default()
            } else {
                Vec::new()
            };
            options.extend_from_slice(self.uninterpreted.at(&path));

            let start = i64::from(range.start());
            let end = i64::from(range.end()) - 1;
            // `protox` does not parse options after a single number.
            let range = if start == end {
                format!("{start} to {end}")
            } else {
                range_text(start, end, NUMBER_MAX)
            };
            self.line(&format!("extensions {range}{};", bracketed(&options)));
        }
    }

    /// `prost-reflect` has no accessor for the options of an extension range, so this follows the range's path.
    fn range_options(&mut self, path: &[i32]) -> Option<Vec<String>> {
        if self.dynamic.is_none() {
            let pool = self.file.parent_pool();
            let descriptor = pool.get_message_by_name("google.protobuf.FileDescriptorProto")?;
            self.dynamic = DynamicMessage::decode(descriptor, &*self.file.encode_to_vec()).ok();
        }

        let mut current = self.dynamic.as_ref()?;
        for step in path.chunks(2) {
            let field_number = step[0] as u32;
            let index = step[1] as usize;
            let (_, list) = current
                .fields()
                .find(|(field, _)| field.number() == field_number)?;
            current = list.as_list()?.get(index)?.as_message()?;
        }

        let options = current.get_field_by_name("options")?;
        Some(assignments(options.as_message()?))
    }

    fn member(&mut self, member: &Member) -> Result<(), Invalid> {
        match member {
            Member::Field(field) => self.field(field),
            Member::Oneof(oneof) => self.oneof(oneof),
            Member::Extension(extension) => self.extension(extension),
        }
    }

    fn oneof(&mut self, oneof: &OneofDescriptor) -> Result<(), Invalid> {
        self.open(&format!("oneof {}", oneof.name()))?;
        self.options(oneof.path(), &oneof.options());

        // Sorting groups would change the indexes of their messages.
        let mut fields: Vec<_> = oneof.fields().collect();
        if !fields.iter().any(FieldDescriptor::is_group) {
            fields.sort_by_key(FieldDescriptor::number);
        }
        for field in &fields {
            self.field(field)?;
        }

        self.close();
        Ok(())
    }

    fn extension(&mut self, extension: &ExtensionDescriptor) -> Result<(), Invalid> {
        let extended = extension.containing_message();
        self.open(&format!("extend .{}", extended.full_name()))?;

        let proto = extension.field_descriptor_proto();
        self.declaration(Declaration {
            proto,
            kind: extension.kind(),
            is_group: extension.is_group(),
            label: label(proto, self.file.syntax() == Syntax::Proto2),
            options: self.assignments(extension.path(), &extension.options()),
            default: extension.default_value(),
        })?;

        self.close();
        Ok(())
    }

    fn field(&mut self, field: &FieldDescriptor) -> Result<(), Invalid> {
        let proto = field.field_descriptor_proto();
        let mut options = self.assignments(field.path(), &field.options());
        if field.json_name() != camel_case(declared(field.name()), false) {
            let json_name = quoted(field.json_name().as_bytes());
            options.insert(0, format!("json_name = {json_name}"));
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

    fn declaration(&mut self, mut field: Declaration<'_>) -> Result<(), Invalid> {
        if let Some(written) = &field.proto.default_value {
            let default = match field.kind {
                Kind::Enum(_) => written.clone(),
                _ => constants(&field.kind, &field.default).concat(),
            };
            field.options.insert(0, format!("default = {default}"));
        }

        let label = field.label;
        let name = declared(field.proto.name());
        let end = format!("= {}{}", field.proto.number(), bracketed(&field.options));

        match &field.kind {
            Kind::Message(group) if field.is_group => {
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
            let options = match enumeration.get_value_by_name(value.name()) {
                Some(linked) => self.assignments(linked.path(), &linked.options()),
                None => Vec::new(),
            };
            let options = bracketed(&options);
            self.line(&format!("{} = {}{options};", value.name(), value.number()));
        }

        let ranges = proto.reserved_range.iter();
        let ranges = ranges.map(|range| (range.start().into(), range.end().into()));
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

        let parameter = |is_stream: bool, message: MessageDescriptor| {
            let modifier = if is_stream { "stream " } else { "" };
            format!("({modifier}.{})", message.full_name())
        };
        for method in service.methods() {
            let input = parameter(method.is_client_streaming(), method.input());
            let output = parameter(method.is_server_streaming(), method.output());
            self.open(&format!("rpc {}{input} returns {output}", method.name()))?;
            self.options(method.path(), &method.options());
            self.close();
        }

        self.close();
        Ok(())
    }
}
