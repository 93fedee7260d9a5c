//! Writes a decoded Avro record as readable JSON.
//!
//! Invariant: `encode.rs` turns the JSON back into the same record. The value of a union is therefore written as
//! `{"BRANCH": value}` if the plain value would select another branch, and is plain in all other cases.

use apache_avro::types::Value as Datum;

use super::encode::Encoder;
use super::{Kind, Schema, Type, TypeId, wire};
use crate::error::Invalid;
use crate::json_text::Writer;

pub(super) fn to_json(schema: &Schema, datum: &Datum) -> Result<String, Invalid> {
    let mut decoder = Decoder {
        types: &schema.types,
        out: Writer::default(),
        encoder: Encoder::new(schema),
    };

    decoder
        .value(schema.root, datum)
        .map_err(Invalid::in_document)?;
    Ok(decoder.out.finish())
}

struct Decoder<'a> {
    types: &'a [Type],
    out: Writer,
    /// Finds the unions whose plain value is ambiguous.
    encoder: Encoder<'a>,
}

impl Decoder<'_> {
    fn value(&mut self, id: TypeId, datum: &Datum) -> Result<(), Invalid> {
        let declared = &self.types[id];
        match (&declared.kind, datum) {
            (Kind::Union(branches), Datum::Union(index, inner)) => {
                return self.union(branches, *index as usize, inner);
            }
            (Kind::Array(item_type), Datum::Array(items)) => {
                self.out.open('[')?;
                for (index, item) in items.iter().enumerate() {
                    self.value(*item_type, item)
                        .map_err(|error| error.in_item(index))?;
                }
                self.out.close(']');
            }
            (Kind::Map(value_type), Datum::Record(fields)) => {
                self.out.open('{')?;
                for (key, value) in wire::map_entries(fields) {
                    self.member(key, *value_type, value)?;
                }
                self.out.close('}');
            }
            (Kind::Record(fields), Datum::Record(values)) => {
                self.out.open('{')?;
                for (field, (_, value)) in fields.iter().zip(values) {
                    self.member(&field.name, field.type_id, value)?;
                }
                self.out.close('}');
            }
            _ => self.scalar(declared, datum)?,
        }
        Ok(())
    }

    fn member(&mut self, key: &str, id: TypeId, datum: &Datum) -> Result<(), Invalid> {
        self.out.key(key)?;
        self.value(id, datum).map_err(|error| error.in_field(key))
    }

    fn scalar(&mut self, declared: &Type, datum: &Datum) -> Result<(), Invalid> {
        if let Some(logical) = declared.logical
            && let Some(text) = logical.format(datum)?
        {
            return self.out.scalar(text);
        }

        match datum {
            Datum::Null => self.out.scalar(()),
            Datum::Boolean(value) => self.out.scalar(value),
            Datum::Int(value) => self.out.scalar(value),
            Datum::Long(value) => self.out.scalar(value),
            Datum::Float(value) => self.out.float(*value),
            Datum::Double(value) => self.out.float(*value),
            Datum::String(text) | Datum::Enum(_, text) => self.out.scalar(text),
            Datum::Bytes(bytes) | Datum::Fixed(_, bytes) => self.out.base64(bytes),
            _ => Err(Invalid::new("the decoded value does not match its type")),
        }
    }

    /// Writes the plain value, and wraps it as `{"BRANCH": value}` if it would be encoded as another branch.
    fn union(&mut self, branches: &[TypeId], index: usize, datum: &Datum) -> Result<(), Invalid> {
        let mark = self.out.mark();
        self.value(branches[index], datum)?;

        let text = self.out.since(mark);
        let name = &self.types[branches[index]].name;
        if !self.is_branch_obvious(branches, name, text)
            && !self.encoder.selects(branches, index, text)
        {
            self.out.wrap(mark, name);
        }
        Ok(())
    }

    /// Whether `text` can only mean the branch `name`. This spares nullable types a trial encoding.
    fn is_branch_obvious(&self, branches: &[TypeId], name: &str, text: &str) -> bool {
        if text == "null" {
            return true;
        }

        let is_null = |id: &TypeId| matches!(self.types[*id].kind, Kind::Null);
        let has_alternative = branches.iter().filter(|id| !is_null(id)).nth(1).is_some();

        let first_key = text
            .strip_prefix("{\"")
            .and_then(|rest| rest.split('"').next());
        let looks_wrapped = first_key.is_some_and(|key| key == name || key == "null");

        !has_alternative && !looks_wrapped
    }
}
