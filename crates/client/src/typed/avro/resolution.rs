//! Converts an Avro value from the writer's schema to the reader's, by the specification's rules of schema resolution.
//!
//! Invariant: a value keeps its meaning, or the conversion fails. This is stricter than the specification, which would
//! read a decimal with another scale, or a time with another unit.

use std::borrow::Cow;
use std::mem::discriminant;

use super::conform;
use super::datum::Datum;
use super::fault::{Budget, Cause, Fault, Result};
use super::library::Uuid;
use super::schema::{Enum, Field, Kind, Logical, Record, Schema, Type, TypeId, simple_name};

pub(super) fn resolve<'a>(
    datum: Datum<'a>,
    writer: &Schema,
    reader: &'a Schema,
) -> Result<Datum<'a>> {
    let mut resolver = Resolver {
        writer,
        reader,
        budget: Budget::default(),
    };
    resolver.value(datum, &writer[writer.root], &reader[reader.root])
}

struct Resolver<'a, 'w> {
    writer: &'w Schema,
    reader: &'a Schema,
    budget: Budget,
}

impl<'a> Resolver<'a, '_> {
    fn value(&mut self, datum: Datum<'a>, written: &Type, wanted: &'a Type) -> Result<Datum<'a>> {
        self.budget.spend_on_value()?;

        let Self { writer, reader, .. } = *self;
        match (datum, &written.kind, &wanted.kind) {
            (Datum::Union(position, value), Kind::Union(branches), _) => {
                let branch = &writer[branches[position]];
                self.check_namesakes(branch, branches, wanted)?;
                self.value(*value, branch, wanted)
            }
            (datum, _, Kind::Union(branches)) => {
                let position = self.branch_for(written, branches)?;
                let value = self.value(datum, written, &reader[branches[position]])?;
                Ok(Datum::Union(position, Box::new(value)))
            }
            _ if !is_readable(written, wanted) => Err(unreadable(written, wanted)),
            (Datum::Record(values), Kind::Record(from), Kind::Record(to)) => {
                self.record(values, from, to)
            }
            (Datum::Array(items), Kind::Array(from), Kind::Array(to)) => {
                let items = items
                    .into_iter()
                    .map(|item| self.value(item, &writer[*from], &reader[*to]));
                items.collect::<Result<_>>().map(Datum::Array)
            }
            (Datum::Map(entries), Kind::Map(from), Kind::Map(to)) => {
                let convert =
                    |(key, value)| Ok((key, self.value(value, &writer[*from], &reader[*to])?));
                entries
                    .into_iter()
                    .map(convert)
                    .collect::<Result<_>>()
                    .map(Datum::Map)
            }
            (Datum::Enum(position), Kind::Enum(from), Kind::Enum(to)) => {
                symbol(&from.symbols[position], to)
            }
            (datum, ..) => {
                scalar(datum, written, wanted).ok_or_else(|| unreadable(written, wanted))
            }
        }
    }

    /// Names match without their namespaces, but not if the writer's union has the reader's type as another branch.
    fn check_namesakes(&self, written: &Type, siblings: &[TypeId], wanted: &Type) -> Result<()> {
        let target = match &wanted.kind {
            Kind::Union(branches) => &self.reader[branches[self.branch_for(written, branches)?]],
            _ => wanted,
        };
        if !target.is_named()
            || target.name == written.name
            || target.aliases.iter().any(|alias| *alias == written.name)
        {
            return Ok(());
        }

        let is_target = |id: &TypeId| self.writer[*id].name == target.name;
        if simple_name(&target.name) == simple_name(&written.name) && siblings.iter().any(is_target)
        {
            return Err(unreadable(written, target));
        }
        Ok(())
    }

    /// Prefers the writer's own type to one with a similar name, and that to one that it can be promoted to.
    fn branch_for(&self, written: &Type, branches: &[TypeId]) -> Result<usize> {
        let branches = branches.iter().map(|id| &self.reader[*id]).enumerate();
        let readable = branches.filter(|(_, branch)| is_readable(written, branch));

        let best = readable.min_by_key(|(_, branch)| {
            [
                branch.name != written.name,
                branch.aliases.iter().all(|alias| *alias != written.name),
                simple_name(&branch.name) != simple_name(&written.name),
                branch.logical.is_none() || written.logical.is_none(),
            ]
        });
        let position = best.map(|(position, _)| position);
        position.ok_or_else(|| unreadable(written, "any branch of the union"))
    }

    fn record(
        &mut self,
        values: Vec<Datum<'a>>,
        from: &Record,
        to: &'a Record,
    ) -> Result<Datum<'a>> {
        let mut values = Vec::from_iter(values.into_iter().map(Some));

        let mut fields = Vec::with_capacity(to.fields.len());
        for field in &to.fields {
            let source = source_of(field, from, to);
            let written = source.and_then(|position| values[position].take());

            let value = match source.zip(written) {
                Some((position, value)) => {
                    let written = &self.writer[from.fields[position].type_id];
                    self.value(value, written, &self.reader[field.type_id])
                }
                None => conform::default_of(self.reader, field, &mut self.budget),
            };
            fields.push(value.map_err(|fault| fault.in_field(&field.name))?);
        }
        Ok(Datum::Record(fields))
    }
}

/// Returns the position of the writer's field that has the name of the reader's, or else one of its aliases.
fn source_of(field: &Field, from: &Record, to: &Record) -> Option<usize> {
    let written = |name: &String| {
        let position = from.positions.get(name).copied();
        position.filter(|it| from.fields[*it].name == *name)
    };
    let is_own = |alias: &&String| to.positions.get(*alias) == to.positions.get(&field.name);

    written(&field.name).or_else(|| field.aliases.iter().filter(is_own).find_map(written))
}

fn symbol<'a>(symbol: &str, wanted: &Enum) -> Result<Datum<'a>> {
    let position = wanted.positions.get(symbol).copied().or(wanted.default);
    position.map(Datum::Enum).ok_or_else(|| {
        Cause::Schema.because(format_args!(
            "the codec's enum lacks the symbol '{symbol}', and has no default"
        ))
    })
}

/// Returns whether the types match, apart from what they contain. A logical type never changes, and only that of a time
/// or a UUID may be added or removed.
fn is_readable(written: &Type, wanted: &Type) -> bool {
    if written.is_named() && wanted.is_named() && !wanted.is_called(simple_name(&written.name)) {
        return false;
    }

    let is_same_kind = discriminant(&written.kind) == discriminant(&wanted.kind);
    let is_text = |it: &Type| matches!(it.kind, Kind::String | Kind::Bytes);
    let is_widened = matches!((&written.kind, &wanted.kind), (Kind::Int, Kind::Long));

    match (written.logical, wanted.logical) {
        (Some(Logical::Decimal { scale: from, .. }), Some(Logical::Decimal { scale: to, .. })) => {
            from == to
        }
        (Some(from), Some(to)) => from == to,
        (Some(Logical::Time(_)), None) | (None, Some(Logical::Time(_))) => {
            is_same_kind || is_widened
        }
        (Some(Logical::Uuid), None) => is_same_kind || matches!(wanted.kind, Kind::String),
        (None, Some(Logical::Uuid)) => is_same_kind || is_text(written),
        (Some(_), None) | (None, Some(_)) => false,
        (None, None) => match (&written.kind, &wanted.kind) {
            (Kind::Int | Kind::Long | Kind::Float, Kind::Float | Kind::Double) => true,
            _ => is_same_kind || is_widened || is_text(written) && is_text(wanted),
        },
    }
}

/// Converts a value between types that [`is_readable`] accepts, or returns `None` if this value does not fit.
fn scalar<'a>(datum: Datum<'a>, written: &Type, wanted: &Type) -> Option<Datum<'a>> {
    let logical = wanted.logical.or(written.logical);
    let is_uuid = logical == Some(Logical::Uuid);

    let bytes = match (datum, &wanted.kind) {
        (Datum::Int(value), Kind::Long) => return Some(Datum::Long(value.into())),
        (Datum::Int(value), Kind::Float) => return Some(Datum::Float(value as f32)),
        (Datum::Int(value), Kind::Double) => return Some(Datum::Double(value.into())),
        (Datum::Long(value), Kind::Float) => return Some(Datum::Float(value as f32)),
        (Datum::Long(value), Kind::Double) => return Some(Datum::Double(value as f64)),
        (Datum::Float(value), Kind::Double) => return Some(Datum::Double(value.into())),
        (Datum::String(text), Kind::Bytes | Kind::Fixed(_)) if is_uuid => {
            Cow::Owned(Uuid::try_parse(&text).ok()?.as_bytes().to_vec())
        }
        (Datum::String(text), Kind::Bytes) => Cow::Owned(text.into_owned().into_bytes()),
        (Datum::Bytes(bytes) | Datum::Fixed(bytes), _) => bytes,
        (unchanged, _) => return Some(unchanged),
    };

    match wanted.kind {
        Kind::String => match Uuid::from_slice(&bytes) {
            Ok(uuid) if is_uuid => Some(Datum::String(uuid.to_string().into())),
            _ => Some(Datum::String(
                String::from_utf8(bytes.into_owned()).ok()?.into(),
            )),
        },
        Kind::Fixed(size) if bytes.len() == size => Some(Datum::Fixed(bytes)),
        Kind::Fixed(size) if matches!(logical, Some(Logical::Decimal { .. })) => {
            resized(&bytes, size).map(|bytes| Datum::Fixed(bytes.into()))
        }
        Kind::Fixed(_) => None,
        _ => Some(Datum::Bytes(bytes)),
    }
}

/// Returns a big-endian two's complement number in `size` bytes, if it fits.
fn resized(number: &[u8], size: usize) -> Option<Vec<u8>> {
    let sign_of = |bytes: &[u8]| {
        bytes
            .first()
            .map(|first| if *first < 0x80 { 0 } else { 0xff })
    };
    let sign = sign_of(number)?;

    let (dropped, kept) = number.split_at(number.len().saturating_sub(size));
    if dropped.iter().any(|byte| *byte != sign) || sign_of(kept) != Some(sign) {
        return None;
    }

    let mut resized = vec![sign; size - kept.len()];
    resized.extend_from_slice(kept);
    Some(resized)
}

fn unreadable(written: &Type, wanted: impl std::fmt::Display) -> Fault {
    Cause::Schema.because(format_args!("{written} cannot be read as {wanted}"))
}
