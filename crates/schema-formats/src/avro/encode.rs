//! Checks a JSON document against an Avro schema, and converts it to a value that `wire.rs` can write.
//!
//! Invariants:
//! - Nothing is dropped or wrapped around: unknown fields and numbers that are out of range are errors.
//! - A union takes the branch that `{"BRANCH": value}` names, and otherwise the first one that accepts the value.
//! - Trying branches and expanding defaults can both be exponential, so they count against a budget.

use apache_avro::types::Value as Datum;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value};

use super::{Field, Kind, Schema, Type, TypeId, wire};
use crate::error::Invalid;
use crate::json_text::{self, kind_of};
use crate::limits::{Budget, JSON_DEPTH_MAX, deeper};

pub(super) fn to_datum(schema: &Schema, json: &Value) -> Result<Datum, Invalid> {
    let datum = Encoder::new(schema).value(schema.root, json, Context::default());
    datum.map_err(Invalid::in_document)
}

pub(super) struct Encoder<'a> {
    types: &'a [Type],
    budget: Budget,
}

#[derive(Clone, Copy, Default)]
struct Context {
    depth: usize,
    /// A default in a schema spells bytes as one character each, and knows no logical types.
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
        }
    }

    /// Whether `text` is certain to be encoded as a plain value of the branch at `index`, which accepts it.
    pub(super) fn selects(&mut self, branches: &[TypeId], index: usize, text: &str) -> bool {
        if self.budget.spend_bytes(text.len()).is_err() {
            return false;
        }
        let Ok(json) = json_text::parse(text) else {
            return false;
        };
        let context = Context::default();
        let is_taken = matches!(self.wrapped(branches, &json, context), Some(Ok(_)))
            || branches[..index]
                .iter()
                .any(|earlier| self.value(*earlier, &json, context).is_ok());
        !is_taken && self.budget.spend(0).is_ok()
    }

    fn value(&mut self, id: TypeId, json: &Value, context: Context) -> Result<Datum, Invalid> {
        self.budget.spend_bytes(json.as_str().map_or(0, str::len))?;
        let declared = &self.types[id];
        match (&declared.kind, json) {
            (Kind::Union(branches), _) => self.union(branches, json, context),
            (Kind::Record(fields), Value::Object(members)) => {
                self.record(declared, fields, members, context.inner()?)
            }
            (Kind::Array(item_type), Value::Array(items)) => {
                let context = context.inner()?;
                let items = items.iter().enumerate().map(|(index, item)| {
                    let item = self.value(*item_type, item, context);
                    item.map_err(|it| it.in_item(index))
                });
                Ok(Datum::Array(items.collect::<Result<_, _>>()?))
            }
            (Kind::Map(value_type), Value::Object(members)) => {
                let context = context.inner()?;
                let mut entries = Vec::new();
                for (key, value) in members {
                    self.budget.spend_bytes(key.len())?;
                    let value = self.value(*value_type, value, context);
                    entries.push((key.clone(), value.map_err(|it| it.in_field(key))?));
                }
                Ok(wire::map_datum(entries))
            }
            _ => {
                let datum = scalar(declared, json, context.in_default)?;
                if let Datum::Fixed(size, _) = datum {
                    self.budget.spend_bytes(size)?;
                }
                Ok(datum)
            }
        }
    }

    fn record(
        &mut self,
        declared: &Type,
        fields: &[Field],
        members: &Map<String, Value>,
        context: Context,
    ) -> Result<Datum, Invalid> {
        self.budget.spend(members.len())?;
        let mut keys = members.keys();
        if let Some(unknown) = keys.find(|key| !declared.positions.contains_key(*key)) {
            let reason = format!("{} has no such field", declared.described());
            return Err(Invalid::new(reason).in_field(unknown));
        }
        let in_default = Context {
            in_default: true,
            ..context
        };
        let values = fields.iter().map(|field| {
            let value = match (members.get(&field.name), &field.default) {
                (Some(json), _) => self.value(field.type_id, json, context),
                (None, Some(default)) => {
                    let value = self.value(field.type_id, default, in_default);
                    value.map_err(|error| match context.in_default {
                        true => error,
                        false => Invalid::new(format_args!(
                            "the field is missing, and its default is unusable ({})",
                            error.reason()
                        )),
                    })
                }
                (None, None) => Err(Invalid::new("the field is missing and has no default")),
            };
            value.map_err(|it| it.in_field(&field.name))
        });
        Ok(wire::record_datum(values.collect::<Result<_, _>>()?))
    }

    /// Converts Avro's own JSON encoding of a union, if the value has that form.
    fn wrapped(
        &mut self,
        branches: &[TypeId],
        json: &Value,
        context: Context,
    ) -> Option<Result<Datum, Invalid>> {
        let members = json.as_object().filter(|it| it.len() == 1)?;
        let (name, inner) = members.iter().next()?;
        let mut names = branches.iter().map(|id| &self.types[*id].name);
        let index = names.position(|branch| branch == name)?;
        Some(match self.value(branches[index], inner, context) {
            Ok(datum) => Ok(Datum::Union(index as u32, Box::new(datum))),
            Err(error) => Err(error.in_field(name)),
        })
    }

    fn union(
        &mut self,
        branches: &[TypeId],
        json: &Value,
        context: Context,
    ) -> Result<Datum, Invalid> {
        self.budget.spend(branches.len() / 16)?;
        let wrapper_error = match self.wrapped(branches, json, context) {
            Some(Ok(datum)) => return Ok(datum),
            Some(Err(error)) => Some(error),
            None => None,
        };
        let mut errors = Vec::new();
        for (index, branch) in branches.iter().enumerate() {
            let is_null = matches!(self.types[*branch].kind, Kind::Null);
            if is_null != json.is_null() {
                continue;
            }
            match self.value(*branch, json, context) {
                Ok(datum) => return Ok(Datum::Union(index as u32, Box::new(datum))),
                Err(error) => errors.push(error),
            }
            // A failure costs more than a success, because of its message.
            self.budget.spend(8)?;
        }
        // The error of the only candidate names the exact place.
        let only = errors.pop().filter(|_| errors.is_empty());
        Err(wrapper_error.or(only).unwrap_or_else(|| {
            let names = branches.iter().take(10);
            let names: Vec<_> = names.map(|id| self.types[*id].name.as_str()).collect();
            Invalid::new(format_args!(
                "no branch of the union ({}) accepts this value; write {{\"BRANCH\": value}} to select one",
                names.join(", ")
            ))
        }))
    }
}

fn scalar(declared: &Type, json: &Value, in_default: bool) -> Result<Datum, Invalid> {
    if let Some(logical) = declared.logical.filter(|_| !in_default)
        && let Some(datum) = logical.parse(json, &declared.kind)?
    {
        return Ok(datum);
    }
    let out_of_range = || Invalid::new(format_args!("{json} is not a valid {}", declared.name));
    Ok(match (&declared.kind, json) {
        (Kind::Null, Value::Null) => Datum::Null,
        (Kind::Boolean, Value::Bool(value)) => Datum::Boolean(*value),
        (Kind::Int, Value::Number(number)) => {
            let value = number.as_i64().and_then(|it| i32::try_from(it).ok());
            Datum::Int(value.ok_or_else(out_of_range)?)
        }
        (Kind::Long, Value::Number(number)) => {
            Datum::Long(number.as_i64().ok_or_else(out_of_range)?)
        }
        (Kind::Float, Value::Number(_) | Value::String(_)) => {
            let fits = |wide: &f64| (*wide as f32).is_finite() == wide.is_finite();
            Datum::Float(float(json).filter(fits).ok_or_else(out_of_range)? as f32)
        }
        (Kind::Double, Value::Number(_) | Value::String(_)) => {
            Datum::Double(float(json).ok_or_else(out_of_range)?)
        }
        (Kind::String, Value::String(text)) => Datum::String(text.clone()),
        (Kind::Bytes, Value::String(text)) => Datum::Bytes(bytes(text, in_default)?),
        (Kind::Fixed(size), Value::String(text)) => match bytes(text, in_default)? {
            bytes if bytes.len() == *size => Datum::Fixed(*size, bytes),
            bytes => {
                let reason = format!("expected {size} bytes, but found {}", bytes.len());
                return Err(Invalid::new(reason));
            }
        },
        (Kind::Enum { .. }, Value::String(symbol)) => {
            let position = declared.positions.get(symbol).ok_or_else(|| {
                Invalid::new(format_args!("{json} is not a symbol of {}", declared.name))
            })?;
            Datum::Enum(*position as u32, symbol.clone())
        }
        _ => {
            let (expected, found) = (declared.described(), kind_of(json));
            let reason = format!("expected {expected}, but found {found}");
            return Err(Invalid::new(reason));
        }
    })
}

fn float(json: &Value) -> Option<f64> {
    match json.as_str() {
        Some("NaN") => Some(f64::NAN),
        Some("Infinity") => Some(f64::INFINITY),
        Some("-Infinity") => Some(f64::NEG_INFINITY),
        _ => json.as_f64(),
    }
}

fn bytes(text: &str, in_default: bool) -> Result<Vec<u8>, Invalid> {
    if in_default {
        let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
        return bytes.map_err(|_| Invalid::new("a character of bytes is above U+00FF"));
    }
    let bytes = BASE64_STANDARD.decode(text);
    bytes.map_err(|_| Invalid::new("expected bytes in base64"))
}
