//! Checks whether a Protobuf schema can read the records of another one, by the rules that Confluent applies.
//!
//! Invariants:
//! - Messages are matched by their name without the package, and fields by number.
//! - Every pair of messages that the writer's file declares or uses is compared once, in whichever file it is defined.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::names::declared;
use super::spelling::type_name;
use super::{Schema, local_name};
use crate::findings::Findings;

pub(crate) fn compare(reader: &Schema, writer: &Schema) -> Findings {
    let mut comparison = Comparison::default();

    let read = reader.file.package_name();
    let written = writer.file.package_name();
    if read != written {
        let reason = format!(
            "it is '{read}' in the reader's schema, but '{written}' in the writer's schema"
        );
        comparison.findings.add("package", reason);
    }

    let by_name = |message: MessageDescriptor| (local_name(&message).to_owned(), message);
    let readable: BTreeMap<_, _> = reader.messages().map(by_name).collect();
    for written in writer.messages() {
        match readable.get(local_name(&written)) {
            Some(read) => comparison.enqueue(read, &written),
            None => comparison.findings.add(
                written.full_name(),
                "the writer's schema has this message, but the reader's schema does not",
            ),
        }
    }

    while let Some((read, written)) = comparison.queue.pop_front() {
        comparison.check_fields(&read, &written);
        comparison.check_oneofs(&read, &written);
    }
    comparison.findings
}

#[derive(Default)]
struct Comparison {
    findings: Findings,
    queue: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    seen: BTreeSet<(String, String)>,
}

impl Comparison {
    fn enqueue(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let names = (reader.full_name().to_owned(), writer.full_name().to_owned());
        if self.seen.insert(names) {
            self.queue.push_back((reader.clone(), writer.clone()));
        }
    }

    fn check_fields(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        for read in reader.fields() {
            let written = writer.get_field(read.number());
            if read.is_required() && !written.as_ref().is_some_and(FieldDescriptor::is_required) {
                let reason =
                    "the reader's schema requires this field, but the writer's schema does not";
                self.findings.add(declared(read.full_name()), reason);
            }

            if let Some(written) = written
                && !self.can_read(&read, &written)
            {
                let number = read.number();
                let new = described(&read);
                let old = described(&written);
                let reason = format!(
                    "field {number} is {new} in the reader's schema, which cannot read {old} of the writer's schema"
                );
                self.findings.add(declared(read.full_name()), reason);
            }
        }

        for written in writer.fields().filter(FieldDescriptor::is_required) {
            if reader.get_field(written.number()).is_none() {
                let reason =
                    "the writer's schema requires this field, but the reader's schema lacks it";
                self.findings.add(declared(written.full_name()), reason);
            }
        }
    }

    /// Whether the fields have compatible encodings. Their messages are enqueued to be compared later.
    fn can_read(&mut self, reader: &FieldDescriptor, writer: &FieldDescriptor) -> bool {
        if reader.is_map() != writer.is_map() || reader.is_group() != writer.is_group() {
            return false;
        }

        match (reader.kind(), writer.kind()) {
            (Kind::Message(read), Kind::Message(written)) if reader.is_map() => {
                let mut pairs = read.fields().zip(written.fields());
                pairs.all(|(read, written)| self.can_read(&read, &written))
            }
            (Kind::Message(read), Kind::Message(written)) => {
                let is_same = local_name(&read) == local_name(&written);
                if is_same {
                    self.enqueue(&read, &written);
                }
                is_same
            }
            (read, written) => {
                // A singular field cannot read a packed list of numbers.
                let loses_list = writer.is_list() && !reader.is_list();
                family(&read) == family(&written) && (!loses_list || family(&read) == Kind::Bytes)
            }
        }
    }

    fn check_oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let reader_oneofs: BTreeMap<_, _> = reader
            .oneofs()
            .map(|oneof| (oneof.name().to_owned(), oneof))
            .collect();

        for oneof in writer.oneofs() {
            if !oneof.is_synthetic() && reader_oneofs.contains_key(oneof.name()) {
                self.check_oneof_keeps_fields(reader, &oneof);
            }
        }

        for oneof in reader_oneofs.values() {
            self.check_oneof_was_exclusive(oneof, writer);
        }
    }

    /// Reports the fields that the reader has removed from a oneof of the writer.
    fn check_oneof_keeps_fields(&mut self, reader: &MessageDescriptor, oneof: &OneofDescriptor) {
        for written in oneof.fields() {
            let read = reader.get_field(written.number());
            let read_oneof = read.as_ref().and_then(oneof_name);
            if read_oneof.as_deref() != Some(oneof.name()) {
                let reason = format!(
                    "the field is in the oneof '{}' in the writer's schema, but not in the reader's schema",
                    oneof.name()
                );
                self.findings.add(declared(written.full_name()), reason);
            }
        }
    }

    /// Reports a oneof of the reader that has two fields which the writer can set together.
    fn check_oneof_was_exclusive(&mut self, oneof: &OneofDescriptor, writer: &MessageDescriptor) {
        let mut written = oneof
            .fields()
            .filter_map(|field| writer.get_field(field.number()));
        let Some(first) = written.next() else {
            return;
        };

        let first_oneof = oneof_name(&first);
        let can_accompany_first =
            |field: &FieldDescriptor| first_oneof.is_none() || oneof_name(field) != first_oneof;
        if let Some(other) = written.find(can_accompany_first) {
            let reason = format!(
                "the writer's schema allows '{}' and '{}' together, but the reader's schema has both in this oneof",
                declared(first.name()),
                declared(other.name())
            );
            self.findings.add(oneof.full_name(), reason);
        }
    }
}

fn oneof_name(field: &FieldDescriptor) -> Option<String> {
    Some(field.containing_oneof()?.name().to_owned())
}

/// One representative of the types that have the same encoding.
fn family(kind: &Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other.clone(),
    }
}

fn described(field: &FieldDescriptor) -> String {
    let name =
        |field: &FieldDescriptor| type_name(&field.kind()).trim_start_matches('.').to_owned();

    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            let key = entry.map_entry_key_field();
            let value = entry.map_entry_value_field();
            format!("map<{}, {}>", name(&key), name(&value))
        }
        _ if field.is_group() => format!("group {}", name(field)),
        _ if field.is_list() => format!("repeated {}", name(field)),
        _ => name(field),
    }
}
