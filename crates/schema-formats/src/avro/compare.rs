//! Checks Avro's rules of schema resolution. `apache-avro` compares referenced types only by name.
//!
//! Invariants:
//! - As in Java, which Confluent uses, names match without their namespace, and logical types are ignored.
//! - The place of a finding is the innermost field of the reader's schema.

use std::mem::discriminant;

use super::{Field, Kind, Schema, Type, TypeId, simple_name};
use crate::document::Document;
use crate::findings::{Findings, Memo};
use crate::limits::Limit;

pub(crate) fn compare(reader: &Schema, writer: &Schema) -> Result<Findings, Limit> {
    let mut comparison = Comparison {
        reader: &reader.types,
        writer: &writer.types,
        memo: Memo::default(),
    };
    comparison.check(reader.root, writer.root)
}

struct Comparison<'a> {
    reader: &'a [Type],
    writer: &'a [Type],
    memo: Memo<(TypeId, TypeId)>,
}

impl Comparison<'_> {
    fn check(&mut self, reader: TypeId, writer: TypeId) -> Result<Findings, Limit> {
        if let Some(known) = self.memo.start((reader, writer))? {
            return Ok(known);
        }

        let findings = self.resolve(reader, writer)?;
        self.memo.finish((reader, writer), findings)
    }

    /// Applies the rule of schema resolution for one pair of types.
    fn resolve(&mut self, reader_id: TypeId, writer_id: TypeId) -> Result<Findings, Limit> {
        let reader = &self.reader[reader_id];
        let writer = &self.writer[writer_id];

        Ok(match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                let mut findings = Findings::default();
                for branch in branches {
                    findings.merge(self.check(reader_id, *branch)?);
                }
                findings
            }
            (Kind::Union(branches), _) => self.any_branch(branches, writer_id)?,
            _ if !corresponds(reader, writer) => mismatch(reader, writer),
            (Kind::Array(read), Kind::Array(written)) | (Kind::Map(read), Kind::Map(written)) => {
                self.check(*read, *written)?
            }
            (Kind::Record(read), Kind::Record(written)) => {
                self.check_fields(reader, read, writer, written)?
            }
            (Kind::Fixed(read), Kind::Fixed(written)) if read != written => {
                Findings::unplaced(format_args!(
                    "{} has {read} bytes in the reader's schema, but {written} in the writer's schema",
                    reader.described()
                ))
            }
            (Kind::Enum { has_default, .. }, Kind::Enum { symbols, .. }) if !has_default => {
                self.memo.budget.spend(symbols.len())?;
                missing_symbols(reader, symbols)
            }
            _ => Findings::default(),
        })
    }

    /// Succeeds if a branch of the reader's union can read the type. Otherwise it reports on the first similar branch.
    fn any_branch(&mut self, branches: &[TypeId], writer_id: TypeId) -> Result<Findings, Limit> {
        let writer = &self.writer[writer_id];
        self.memo.budget.spend(branches.len() / 8)?;

        let mut closest = None;
        for branch in branches {
            if !corresponds(&self.reader[*branch], writer) {
                continue;
            }

            let findings = self.check(*branch, writer_id)?;
            if findings.is_empty() {
                return Ok(findings);
            }
            closest.get_or_insert(findings);
        }

        Ok(closest.unwrap_or_else(|| {
            Findings::unplaced(format_args!(
                "the writer's schema allows {}, but the union in the reader's schema has no branch for it",
                writer.described()
            ))
        }))
    }

    /// Whether a default has the kind of JSON value that its type needs. Readers differ in what else they check.
    fn fits(&self, id: TypeId, default: &Document) -> bool {
        match &self.reader[id].kind {
            Kind::Null => matches!(default, Document::Null),
            Kind::Boolean => matches!(default, Document::Bool(_)),
            Kind::Int | Kind::Long => matches!(default, Document::Number { .. }),
            // NaN and the infinities are strings.
            Kind::Float | Kind::Double => default.text().is_some(),
            Kind::Bytes | Kind::String | Kind::Fixed(_) | Kind::Enum { .. } => {
                matches!(default, Document::String(_))
            }
            Kind::Array(_) => matches!(default, Document::Array(_)),
            Kind::Map(_) | Kind::Record(_) => matches!(default, Document::Object(_)),
            // A union cannot directly contain another, so this ends.
            Kind::Union(branches) => branches.iter().any(|branch| self.fits(*branch, default)),
        }
    }

    /// Each field of the reader's record needs a readable field of the writer's, by name or alias, or a default.
    fn check_fields(
        &mut self,
        reader: &Type,
        reader_fields: &[Field],
        writer: &Type,
        writer_fields: &[Field],
    ) -> Result<Findings, Limit> {
        let mut findings = Findings::default();
        for field in reader_fields {
            self.memo.budget.spend(1 + field.aliases.len())?;
            let place = format!("{}.{}", reader.name, field.name);

            let mut names = [&field.name].into_iter().chain(&field.aliases);
            if let Some(position) = names.find_map(|name| writer.positions.get(name)) {
                let inner = self.check(field.type_id, writer_fields[*position].type_id)?;
                findings.merge(inner.or_at(&place));
                continue;
            }

            match &field.default {
                Some(default) if self.fits(field.type_id, default) => {}
                Some(_) => findings.add(
                    place,
                    "the writer's schema lacks this field, and its default in the reader's schema does not have the field's type",
                ),
                None => findings.add(
                    place,
                    "the writer's schema lacks this field, and the reader's schema has no default for it",
                ),
            }
        }
        Ok(findings)
    }
}

/// Whether the types match or the writer's can be promoted, without looking at their contents.
fn corresponds(reader: &Type, writer: &Type) -> bool {
    match (&reader.kind, &writer.kind) {
        (Kind::Long, Kind::Int)
        | (Kind::Float, Kind::Int | Kind::Long)
        | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
        | (Kind::Bytes, Kind::String)
        | (Kind::String, Kind::Bytes) => true,
        (read, written) => {
            discriminant(read) == discriminant(written)
                && (simple_name(&reader.name) == simple_name(&writer.name)
                    || reader.aliases.binary_search(&writer.name).is_ok())
        }
    }
}

fn mismatch(reader: &Type, writer: &Type) -> Findings {
    let advice = if discriminant(&reader.kind) == discriminant(&writer.kind) {
        "; to rename a type, keep its old name in 'aliases'"
    } else {
        ""
    };

    Findings::unplaced(format_args!(
        "the reader's schema has {}, which cannot read {} of the writer's schema{advice}",
        reader.described(),
        writer.described()
    ))
}

fn missing_symbols(reader: &Type, written: &[String]) -> Findings {
    let missing: Vec<_> = written
        .iter()
        .filter(|symbol| !reader.positions.contains_key(*symbol))
        .map(String::as_str)
        .collect();
    if missing.is_empty() {
        return Findings::default();
    }

    Findings::unplaced(format_args!(
        "{} in the reader's schema has no default, and lacks these symbols of the writer's schema: {}",
        reader.described(),
        missing.join(", ")
    ))
}
