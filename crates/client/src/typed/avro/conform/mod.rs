//! Checks a Rust value, a JSON value or a default against a schema, and converts it to an Avro value.
//!
//! Invariants:
//! - Nothing is dropped or wrapped around: an unknown field and a number that would change are errors.
//! - Fields and symbols are found by name.
//! - Trying branches and expanding defaults can both be exponential, so they count against a budget.

mod branch;
mod scalar;
mod variant;

use std::borrow::Cow;
use std::fmt::{self, Display};

use super::datum::Datum;
use super::fault::{Budget, Cause, Fault, Result, deeper};
use super::schema::{Field, KEY, Kind, Record, Schema, Type};
use super::tree::Tree;
use super::union::Union;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    /// An omitted field gets its default.
    Write,
    /// An omitted field becomes null, because the result only shows which branches the value selects.
    Compare,
}

#[derive(Clone, Copy, PartialEq)]
enum Source {
    Rust,
    Json,
    /// A default in the schema, at this depth.
    Default(usize),
}

#[derive(Clone, Copy)]
struct Context {
    source: Source,
    /// The value is tried on several branches, so a missing field is evidence against one.
    is_trial: bool,
}

struct Conformer<'a, 'b> {
    schema: &'a Schema,
    purpose: Purpose,
    budget: &'b mut Budget,
}

pub(super) fn conform<'a>(
    schema: &'a Schema,
    tree: &'a Tree,
    purpose: Purpose,
) -> Result<Datum<'a>> {
    let mut conformer = Conformer {
        schema,
        purpose,
        budget: &mut Budget::default(),
    };
    conformer.value(&schema[schema.root], tree, Context::of(Source::Rust))
}

/// Returns the value of a field that the writer's schema lacks.
pub(super) fn default_of<'a>(
    schema: &'a Schema,
    field: &'a Field,
    budget: &mut Budget,
) -> Result<Datum<'a>> {
    let mut conformer = Conformer {
        schema,
        purpose: Purpose::Write,
        budget,
    };

    let datum = conformer.omitted(field, Context::of(Source::Rust));
    datum.map_err(|fault| match fault.cause {
        Cause::Mismatch => Cause::Schema.because(fault),
        _ => fault,
    })
}

impl Context {
    fn of(source: Source) -> Self {
        Self {
            source,
            is_trial: false,
        }
    }

    fn is_default(self) -> bool {
        matches!(self.source, Source::Default(_))
    }

    fn in_json(self) -> Self {
        Self {
            source: Source::Json,
            ..self
        }
    }

    /// Returns the context inside a record, array or map. Only a default can be endless, by omitting its own field.
    fn inner(mut self) -> Result<Self> {
        if let Source::Default(depth) = &mut self.source {
            *depth = deeper(*depth)?;
        }
        Ok(self)
    }
}

impl<'a> Conformer<'a, '_> {
    fn value(&mut self, declared: &'a Type, tree: &'a Tree, context: Context) -> Result<Datum<'a>> {
        self.budget.spend_on_value()?;

        match (&declared.kind, tree) {
            (Kind::Union(ids), _) => self.union(Union::new(self.schema, ids), tree, context),
            (_, Tree::Json(inner)) => self.value(declared, inner, context.in_json()),
            (_, Tree::Either { compact, readable }) => {
                let datum = self.value(declared, compact, context);
                datum.or_else(|fault| self.value(declared, readable, context).map_err(|_| fault))
            }
            (Kind::Record(record), Tree::Newtype(name, inner))
                if record.fields.len() == 1 && declared.is_called(name) =>
            {
                self.positional(record, std::slice::from_ref(&**inner), context)
            }
            (_, Tree::Some(inner) | Tree::Newtype(_, inner)) => {
                self.value(declared, inner, context)
            }
            (_, Tree::Tuple(None, items)) if items.len() == 1 => {
                self.value(declared, &items[0], context)
            }
            (Kind::Record(record), _) => self.record(declared, record, tree, context.inner()?),
            (Kind::Array(items), Tree::Seq(trees) | Tree::Tuple(None, trees)) => {
                self.array(&self.schema[*items], trees, context.inner()?)
            }
            (Kind::Map(values), Tree::Map { entries, .. }) => {
                self.map(&self.schema[*values], entries, context.inner()?)
            }
            _ => self.scalar(declared, tree, context),
        }
    }

    fn scalar(&mut self, declared: &Type, tree: &'a Tree, context: Context) -> Result<Datum<'a>> {
        // Each record that lacks the field gets a copy of its default.
        if let Tree::String(text) = tree
            && context.is_default()
        {
            self.budget.spend(text.len())?;
        }

        scalar::convert(declared, tree, context.source).ok_or_else(|| unfit(tree, declared))
    }

    fn array(&mut self, items: &'a Type, trees: &'a [Tree], context: Context) -> Result<Datum<'a>> {
        let mut values = Vec::with_capacity(trees.len());
        for tree in trees {
            values.push(self.value(items, tree, context)?);
        }
        Ok(Datum::Array(values))
    }

    fn map(
        &mut self,
        values: &'a Type,
        trees: &'a [(Tree, Tree)],
        context: Context,
    ) -> Result<Datum<'a>> {
        let mut entries = Vec::with_capacity(trees.len());
        for (key, value) in trees {
            let key = self.value(&KEY, key, context)?;
            entries.push((key, self.value(values, value, context)?));
        }
        Ok(Datum::Map(entries))
    }

    fn record(
        &mut self,
        declared: &Type,
        record: &'a Record,
        tree: &'a Tree,
        context: Context,
    ) -> Result<Datum<'a>> {
        let given = match tree {
            Tree::Struct(_, fields) => Vec::from_iter(
                fields
                    .iter()
                    .map(|(name, value)| (Cow::Borrowed(*name), value)),
            ),
            Tree::Map { entries, .. } => self.keyed(entries, context)?,
            Tree::Tuple(name, items)
                if items.len() == record.fields.len()
                    && name.is_none_or(|it| declared.is_called(it)) =>
            {
                return self.positional(record, items, context);
            }
            Tree::Seq(items) if items.len() == record.fields.len() && record.is_tuple => {
                return self.positional(record, items, context);
            }
            _ => return Err(unfit(tree, declared)),
        };

        // Beside a flattened field, serde does not tell a skipped field from one that the struct lacks.
        let hides_skips = matches!(
            tree,
            Tree::Map {
                is_sized: false,
                ..
            }
        );

        let trees = arranged(declared, record, given, context)?;
        let mut values = Vec::with_capacity(trees.len());
        for (field, tree) in record.fields.iter().zip(trees) {
            let value = match tree {
                Some(Tree::Skipped) => self.skipped(field, context),
                Some(tree) => self.value(&self.schema[field.type_id], tree, context),
                None if hides_skips => self.skipped(field, context),
                None => self.omitted(field, context),
            };
            values.push(value.map_err(|fault| fault.in_field(&field.name))?);
        }
        Ok(Datum::Record(values))
    }

    /// Returns the entries of a map as the fields of a record.
    fn keyed(
        &mut self,
        entries: &'a [(Tree, Tree)],
        context: Context,
    ) -> Result<Vec<(Cow<'a, str>, &'a Tree)>> {
        let mut fields = Vec::with_capacity(entries.len());
        for (key, value) in entries {
            let Datum::String(name) = self.value(&KEY, key, context)? else {
                return Err(unfit(key, "the name of a field"));
            };
            fields.push((name, value));
        }
        Ok(fields)
    }

    fn positional(
        &mut self,
        record: &'a Record,
        trees: &'a [Tree],
        context: Context,
    ) -> Result<Datum<'a>> {
        debug_assert_eq!(record.fields.len(), trees.len());

        let mut values = Vec::with_capacity(trees.len());
        for (field, tree) in record.fields.iter().zip(trees) {
            let value = self.value(&self.schema[field.type_id], tree, context);
            values.push(value.map_err(|fault| fault.in_field(&field.name))?);
        }
        Ok(Datum::Record(values))
    }

    /// Serde does not report a skipped value. Programs skip one that is `None`, empty or zero, which any other default
    /// would replace.
    fn skipped(&mut self, field: &'a Field, context: Context) -> Result<Datum<'a>> {
        let default = self.omitted(field, context)?;

        let is_nullable = match &self.schema[field.type_id].kind {
            Kind::Union(ids) => ids.iter().any(|id| self.schema[*id].is_null()),
            _ => false,
        };
        let is_faithful = match &default {
            Datum::Union(_, value) if is_nullable => matches!(**value, Datum::Null),
            _ => is_blank(&default),
        };

        if !is_faithful {
            return Err(mismatch(
                "it is skipped, but its default is not null, empty or zero; always write the field, without skip_serializing_if",
            ));
        }
        Ok(default)
    }

    fn omitted(&mut self, field: &'a Field, context: Context) -> Result<Datum<'a>> {
        if self.purpose == Purpose::Compare && (field.default.is_some() || !context.is_trial) {
            return Ok(Datum::Null);
        }
        let Some(default) = &field.default else {
            return Err(mismatch("it is missing and has no default"));
        };

        let declared = &self.schema[field.type_id];
        if context.is_default() {
            return self.value(declared, default, context);
        }

        let datum = self.value(declared, default, Context::of(Source::Default(0)));
        datum.map_err(|fault| {
            fault
                .cause
                .because(format_args!("its default is invalid: {fault}"))
        })
    }
}

/// Returns whether this is the value that a derived `Default` usually has.
fn is_blank(datum: &Datum<'_>) -> bool {
    match datum {
        Datum::Null => true,
        Datum::Boolean(value) => !value,
        Datum::Int(value) => *value == 0,
        Datum::Long(value) => *value == 0,
        Datum::Float(value) => *value == 0.0,
        Datum::Double(value) => *value == 0.0,
        Datum::Bytes(bytes) => bytes.is_empty(),
        Datum::Fixed(bytes) => bytes.iter().all(|byte| *byte == 0),
        Datum::String(text) => text.is_empty(),
        Datum::Enum(position) => *position == 0,
        Datum::Array(items) => items.is_empty(),
        Datum::Map(entries) => entries.is_empty(),
        Datum::Record(values) => values.iter().all(is_blank),
        Datum::Union(_, value) => is_blank(value),
    }
}

/// Puts the given fields into the order of the record.
fn arranged<'a>(
    declared: &Type,
    record: &Record,
    given: Vec<(Cow<'_, str>, &'a Tree)>,
    context: Context,
) -> Result<Vec<Option<&'a Tree>>> {
    let mut trees = vec![None; record.fields.len()];
    for (name, tree) in given {
        let Some(position) = record.positions.get(&*name) else {
            // Other implementations ignore the unknown members of a default too.
            if context.is_default() || *tree == Tree::Skipped {
                continue;
            }
            return Err(mismatch(format_args!("{declared} has no field '{name}'")));
        };

        if trees[*position].replace(tree).is_some() {
            return Err(mismatch(format_args!("the field '{name}' is given twice")));
        }
    }
    Ok(trees)
}

fn mismatch(reason: impl Display) -> Fault {
    Cause::Mismatch.because(reason)
}

fn unfit(tree: &Tree, wanted: impl Display) -> Fault {
    mismatch(format_args!("{tree} cannot be written as {wanted}"))
}

/// Describes a value without its strings and bytes, which may be large or confidential.
impl Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Skipped => f.write_str("a skipped field"),
            Self::Boolean(_) => f.write_str("a boolean"),
            Self::Int(_) | Self::Long(_) | Self::Wide(_) => f.write_str("this integer"),
            Self::Float(_) | Self::Double(_) => f.write_str("this floating-point number"),
            Self::String(_) => f.write_str("this string"),
            Self::Bytes(bytes, _) => write!(f, "these {} bytes", bytes.len()),
            Self::Seq(items) | Self::Tuple(None, items) => {
                write!(f, "this sequence of {} items", items.len())
            }
            Self::Map { .. } => f.write_str("this map"),
            Self::Tuple(Some(name), _) | Self::Struct(name, _) | Self::Newtype(name, _) => {
                write!(f, "the struct {name}")
            }
            Self::Variant(variant) => write!(f, "{}::{}", variant.enum_name, variant.name),
            Self::Some(inner) | Self::Json(inner) | Self::Either { compact: inner, .. } => {
                inner.fmt(f)
            }
        }
    }
}
