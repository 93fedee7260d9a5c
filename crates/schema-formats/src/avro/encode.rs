//! Checks a JSON document against an Avro schema, and converts it to a value that `wire.rs` can write.
//!
//! Invariants:
//! - Nothing is dropped or wrapped around: unknown fields and numbers that are out of range are errors.
//! - A union takes the branch that `{"BRANCH": value}` names, and otherwise the first of those that lose least.
//! - Trying branches and expanding defaults can both be exponential, so they count against a budget.

use std::collections::BTreeMap;
use std::{mem, ptr};

use apache_avro::types::Value as Datum;

use super::loss::Loss;
use super::{Field, Kind, Schema, Type, TypeId, scalar, wire};
use crate::document::{Document, Members};
use crate::error::Invalid;
use crate::limits::{Budget, JSON_DEPTH_MAX, deeper};

pub(super) fn to_datum(schema: &Schema, json: &Document) -> Result<Datum, Invalid> {
    let datum = Encoder::new(schema).value(schema.root, json, Context::default());
    datum.map_err(Invalid::in_document)
}

pub(super) struct Encoder<'a> {
    types: &'a [Type],
    budget: Budget,
    /// The loss so far within the innermost union.
    loss: Loss,
    /// The best branch, by the addresses of a union and an object. Without it, the work would double with each level
    /// of nested unions whose branches accept the same objects.
    chosen: BTreeMap<(*const TypeId, *const Document), usize>,
}

/// A value that was converted to one branch of a union.
struct Candidate {
    index: usize,
    datum: Datum,
    loss: Loss,
}

#[derive(Clone, Copy, Default)]
struct Context {
    depth: usize,
    /// Whether the value is part of a default in the schema.
    in_default: bool,
}

impl Context {
    fn inner(self) -> Result<Self, Invalid> {
        let depth = deeper(self.depth, JSON_DEPTH_MAX)?;
        Ok(Self { depth, ..self })
    }
}

impl<'a> Encoder<'a> {
    pub(super) fn new(schema: &'a Schema) -> Self {
        Self {
            types: &schema.types,
            budget: Budget::default(),
            loss: Loss::default(),
            chosen: BTreeMap::new(),
        }
    }

    /// Whether `text` is certain to be encoded as a plain value of the branch at `index`.
    pub(super) fn selects(&mut self, branches: &[TypeId], index: usize, text: &str) -> bool {
        if self.budget.spend_bytes(text.len()).is_err() {
            return false;
        }
        let Ok(json) = Document::parse(text) else {
            return false;
        };

        // The addresses of the previous document may be in use again.
        self.chosen.clear();

        let context = Context::default();
        if matches!(self.wrapped(branches, &json, context), Some(Ok(_))) {
            return false;
        }
        self.plain(branches, &json, context)
            .is_ok_and(|best| best.index == index)
    }

    fn value(&mut self, id: TypeId, json: &Document, context: Context) -> Result<Datum, Invalid> {
        self.budget.spend_bytes(json.text().map_or(0, str::len))?;

        let declared = &self.types[id];
        match (&declared.kind, json) {
            (Kind::Union(branches), _) => self.union(branches, json, context),
            (Kind::Record(fields), Document::Object(members)) => {
                self.record(declared, fields, members, context.inner()?)
            }
            (Kind::Array(item_type), Document::Array(items)) => {
                let context = context.inner()?;
                let items = items.iter().enumerate().map(|(index, item)| {
                    let item = self.value(*item_type, item, context);
                    item.map_err(|error| error.in_item(index))
                });
                Ok(Datum::Array(items.collect::<Result<_, _>>()?))
            }
            (Kind::Map(value_type), Document::Object(members)) => {
                let context = context.inner()?;
                let mut entries = Vec::new();
                for (key, value) in members {
                    self.budget.spend_bytes(key.len())?;
                    let datum = self
                        .value(*value_type, value, context)
                        .map_err(|error| error.in_field(key))?;
                    entries.push((key.clone(), datum));
                }
                Ok(wire::map_datum(entries))
            }
            _ => {
                let datum = scalar::convert(declared, json, context.in_default)?;
                if let Datum::Fixed(size, _) = datum {
                    self.budget.spend_bytes(size)?;
                }

                // The specification gives a default the first branch that accepts it.
                if !context.in_default {
                    self.loss += Loss::of(declared, json, &datum);
                }
                Ok(datum)
            }
        }
    }

    fn record(
        &mut self,
        declared: &Type,
        fields: &[Field],
        members: &Members,
        context: Context,
    ) -> Result<Datum, Invalid> {
        self.budget.spend(members.len())?;

        let mut keys = members.keys();
        if let Some(unknown) = keys.find(|key| !declared.positions.contains_key(*key)) {
            let reason = format!("{} has no such field", declared.described());
            return Err(Invalid::new(reason).in_field(unknown));
        }

        let mut values = Vec::new();
        for field in fields {
            let value = match members.get(&field.name) {
                Some(json) => self.value(field.type_id, json, context),
                None => self.default_of(field, context),
            };
            values.push(value.map_err(|error| error.in_field(&field.name))?);
        }

        Ok(wire::record_datum(values))
    }

    /// Converts the default of a field that the document omits.
    fn default_of(&mut self, field: &Field, context: Context) -> Result<Datum, Invalid> {
        let Some(default) = &field.default else {
            return Err(Invalid::new("the field is missing and has no default"));
        };

        let in_default = Context {
            in_default: true,
            ..context
        };
        match self.value(field.type_id, default, in_default) {
            // Only the outermost default adds this explanation.
            Err(error) if !context.in_default => Err(Invalid::new(format_args!(
                "the field is missing, and its default is unusable ({})",
                error.reason()
            ))),
            converted => converted,
        }
    }

    fn union(
        &mut self,
        branches: &[TypeId],
        json: &Document,
        context: Context,
    ) -> Result<Datum, Invalid> {
        self.budget.spend(branches.len() / 16)?;

        let taken = match self.wrapped(branches, json, context) {
            Some(Ok(named)) => named,
            Some(Err(error)) => self.plain(branches, json, context).map_err(|_| error)?,
            None => self.plain(branches, json, context)?,
        };

        self.loss += taken.loss;
        Ok(Datum::Union(taken.index as u32, Box::new(taken.datum)))
    }

    /// Converts Avro's own JSON encoding of a union, if the value has that form.
    fn wrapped(
        &mut self,
        branches: &[TypeId],
        json: &Document,
        context: Context,
    ) -> Option<Result<Candidate, Invalid>> {
        let (name, inner) = match json {
            Document::Object(members) if members.len() == 1 => members.first_key_value()?,
            _ => return None,
        };
        let index = branches
            .iter()
            .position(|id| self.types[*id].name == *name)?;

        let named = self.attempt(branches, index, inner, context);
        Some(named.map_err(|error| error.in_field(name)))
    }

    /// Converts a value that does not name its branch.
    fn plain(
        &mut self,
        branches: &[TypeId],
        json: &Document,
        context: Context,
    ) -> Result<Candidate, Invalid> {
        let addresses = (branches.as_ptr(), ptr::from_ref(json));
        if let Some(&index) = self.chosen.get(&addresses) {
            return self.attempt(branches, index, json, context);
        }

        let best = self.best_branch(branches, json, context)?;
        if matches!(json, Document::Object(_)) {
            self.chosen.insert(addresses, best.index);
        }
        Ok(best)
    }

    /// Tries the branches in order, and returns the first of those that lose least.
    fn best_branch(
        &mut self,
        branches: &[TypeId],
        json: &Document,
        context: Context,
    ) -> Result<Candidate, Invalid> {
        let mut best: Option<Candidate> = None;
        let mut errors = Vec::new();

        for (index, branch) in branches.iter().enumerate() {
            let declared = &self.types[*branch];
            let is_null = matches!(declared.kind, Kind::Null);
            if is_null != matches!(json, Document::Null) {
                continue;
            }
            // Once a branch has accepted the value, the errors of the others are not needed.
            if best.is_some() && !may_accept(declared, json) {
                continue;
            }

            match self.attempt(branches, index, json, context) {
                Ok(exact) if exact.loss == Loss::default() => return Ok(exact),
                Ok(lossy) => {
                    if best.as_ref().is_none_or(|best| lossy.loss < best.loss) {
                        best = Some(lossy);
                    }
                }
                Err(error) => {
                    errors.push(error);
                    // A failure costs more than a success, because of its message.
                    self.budget.spend(8)?;
                }
            }
        }

        best.ok_or_else(|| self.no_branch(branches, errors))
    }

    /// Converts a value to one branch, and measures its loss apart from that of the enclosing value.
    fn attempt(
        &mut self,
        branches: &[TypeId],
        index: usize,
        json: &Document,
        context: Context,
    ) -> Result<Candidate, Invalid> {
        let enclosing_loss = mem::take(&mut self.loss);
        let converted = self.value(branches[index], json, context);
        let loss = mem::replace(&mut self.loss, enclosing_loss);

        converted.map(|datum| Candidate { index, datum, loss })
    }

    fn no_branch(&self, branches: &[TypeId], mut errors: Vec<Invalid>) -> Invalid {
        // The error of the only candidate names the exact place.
        if errors.len() == 1 {
            return errors.remove(0);
        }

        let names = branches.iter().take(10);
        let names: Vec<_> = names.map(|id| self.types[*id].name.as_str()).collect();
        Invalid::new(format_args!(
            "no branch of the union ({}) accepts this value; write {{\"BRANCH\": value}} to select one",
            names.join(", ")
        ))
    }
}

/// Rules out most branches without the cost of an error message.
fn may_accept(declared: &Type, json: &Document) -> bool {
    match (&declared.kind, json) {
        (Kind::Record(_), Document::Object(members)) => members
            .keys()
            .all(|key| declared.positions.contains_key(key)),
        (Kind::Map(_), Document::Object(_))
        | (Kind::Int | Kind::Long | Kind::Float | Kind::Double, Document::Number { .. }) => true,
        (_, Document::Number { .. }) => declared.logical.is_some(),
        (_, Document::Object(_)) => false,
        _ => true,
    }
}
