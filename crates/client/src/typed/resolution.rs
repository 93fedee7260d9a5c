//! Converts an Avro value from the writer's schema to the reader's.
//!
//! The resolution of `apache-avro` does not see the writer's schema. It takes a record for any branch of a union that has
//! its fields, ignores aliases, and relabels decimals of another scale. It is therefore used only for scalars and defaults.
//!
//! Invariant: a value keeps its meaning, or the conversion fails.

use std::mem::{self, discriminant};

use apache_avro::Schema;
use apache_avro::schema::{RecordField, RecordSchema, ResolvedSchema, SchemaKind};
use apache_avro::types::Value;

/// A reason for people, from one of several libraries.
pub(super) type Fault = Box<dyn std::error::Error + Send + Sync>;

pub(super) struct Resolver<'a> {
    pub(super) writer_names: ResolvedSchema<'a>,
    pub(super) reader_names: ResolvedSchema<'a>,
}

impl Resolver<'_> {
    pub(super) fn resolve(
        &self,
        value: Value,
        writer: &Schema,
        reader: &Schema,
    ) -> Result<Value, Fault> {
        let writer = definition(writer, &self.writer_names);
        let reader = definition(reader, &self.reader_names);
        let mismatch = || {
            format!(
                "{} cannot be read as {}",
                described(writer),
                described(reader)
            )
        };

        match (value, writer, reader) {
            (Value::Union(index, inner), Schema::Union(union), _) => {
                let branch = union.variants().get(index as usize).ok_or_else(mismatch)?;
                self.resolve(*inner, branch, reader)
            }
            (value, _, Schema::Union(union)) => {
                let index = self
                    .branch_for(writer, union.variants())
                    .ok_or_else(mismatch)?;
                let inner = self.resolve(value, writer, &union.variants()[index])?;
                Ok(Value::Union(index as u32, Box::new(inner)))
            }
            _ if !is_readable(writer, reader) => Err(mismatch().into()),
            (Value::Record(values), Schema::Record(writer), Schema::Record(reader)) => {
                self.record(values, writer, reader)
            }
            (Value::Array(mut items), Schema::Array(writer), Schema::Array(reader)) => {
                for item in &mut items {
                    *item = self.resolve(take(item), &writer.items, &reader.items)?;
                }
                Ok(Value::Array(items))
            }
            (Value::Map(mut entries), Schema::Map(writer), Schema::Map(reader)) => {
                for entry in entries.values_mut() {
                    *entry = self.resolve(take(entry), &writer.types, &reader.types)?;
                }
                Ok(Value::Map(entries))
            }
            (value, ..) => Ok(underlying(value, reader).resolve(reader)?),
        }
    }

    /// Prefers the writer's own type to one that it can be promoted to.
    fn branch_for(&self, writer: &Schema, branches: &[Schema]) -> Option<usize> {
        let branches = || branches.iter().map(|it| definition(it, &self.reader_names));
        let is_equal =
            |it: &Schema| discriminant(it) == discriminant(writer) && it.name() == writer.name();

        let equal = branches().position(is_equal);
        equal.or_else(|| branches().position(|it| is_readable(writer, it)))
    }

    fn record(
        &self,
        mut values: Vec<(String, Value)>,
        writer: &RecordSchema,
        reader: &RecordSchema,
    ) -> Result<Value, Fault> {
        let mut fields = Vec::new();
        for field in &reader.fields {
            let written = |name: &String| writer.fields.iter().position(|it| it.name == *name);
            let is_free = |alias: &&String| reader.fields.iter().all(|it| it.name != **alias);
            let aliased = || field.aliases.iter().filter(is_free).find_map(written);

            let value = match written(&field.name).or_else(aliased) {
                Some(index) => self.resolve(
                    take(&mut values[index].1),
                    &writer.fields[index].schema,
                    &field.schema,
                ),
                None => self.default_of(field),
            };
            let value = value.map_err(|fault| format!("field '{}': {fault}", field.name))?;
            fields.push((field.name.clone(), value));
        }
        Ok(Value::Record(fields))
    }

    fn default_of(&self, field: &RecordField) -> Result<Value, Fault> {
        let default = field
            .default
            .clone()
            .ok_or("it is missing and has no default")?;
        let schemata = self.reader_names.get_schemata().to_vec();

        match (Value::try_from(default)?, &field.schema) {
            // Each character is one byte, but the library would encode it as UTF-8.
            (Value::String(text), Schema::Bytes) => Ok(Value::Bytes(
                text.chars().map(u8::try_from).collect::<Result<_, _>>()?,
            )),
            (value, schema) => Ok(value.resolve_schemata(schema, schemata)?),
        }
    }
}

fn take(value: &mut Value) -> Value {
    mem::replace(value, Value::Null)
}

fn definition<'a>(schema: &'a Schema, names: &'a ResolvedSchema<'_>) -> &'a Schema {
    match schema {
        Schema::Ref { name } => names.get_names().get(name).copied().unwrap_or(schema),
        _ => schema,
    }
}

/// Whether the types match, apart from what they contain. A logical type never changes, and only that of a time or a
/// UUID may be added or removed.
fn is_readable(writer: &Schema, reader: &Schema) -> bool {
    if let (Some(written), Some(read)) = (writer.name(), reader.name()) {
        let mut aliases = reader.aliases().into_iter().flatten();
        if written.name() != read.name() && !aliases.any(|it| it.name() == written.name()) {
            return false;
        }
    }

    match (writer, reader) {
        (Schema::Decimal(writer), Schema::Decimal(reader)) => writer.scale == reader.scale,
        (Schema::Int, Schema::Long | Schema::Date | Schema::TimeMillis)
        | (Schema::Date | Schema::TimeMillis, Schema::Int | Schema::Long)
        | (Schema::Int | Schema::Long | Schema::Float, Schema::Float | Schema::Double)
        | (Schema::String | Schema::Bytes, Schema::String | Schema::Bytes | Schema::Uuid(_))
        | (Schema::Uuid(_), Schema::String) => true,
        (Schema::Int | Schema::Long, time) | (time, Schema::Long) if is_long_time(time) => true,
        _ => discriminant(writer) == discriminant(reader),
    }
}

fn is_long_time(schema: &Schema) -> bool {
    matches!(
        schema,
        Schema::TimeMicros
            | Schema::TimestampMillis
            | Schema::TimestampMicros
            | Schema::TimestampNanos
            | Schema::LocalTimestampMillis
            | Schema::LocalTimestampMicros
            | Schema::LocalTimestampNanos
    )
}

/// Removes a logical type, which the library can only add.
fn underlying(value: Value, reader: &Schema) -> Value {
    match value {
        Value::Date(count) | Value::TimeMillis(count) => Value::Int(count),
        Value::TimeMicros(count)
        | Value::TimestampMillis(count)
        | Value::TimestampMicros(count)
        | Value::TimestampNanos(count)
        | Value::LocalTimestampMillis(count)
        | Value::LocalTimestampMicros(count)
        | Value::LocalTimestampNanos(count) => Value::Long(count),
        Value::Uuid(uuid) if matches!(reader, Schema::String) => Value::String(uuid.to_string()),
        other => other,
    }
}

fn described(schema: &Schema) -> String {
    match (schema, schema.name()) {
        (Schema::Decimal(decimal), _) => format!("a decimal with scale {}", decimal.scale),
        (Schema::Union(_), _) => "any branch of the union".to_owned(),
        (_, Some(name)) => name.fullname(None),
        (_, None) => format!("{:?}", SchemaKind::from(schema)),
    }
}
