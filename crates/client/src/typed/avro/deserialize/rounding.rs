//! Detects a number that serde has rounded.
//!
//! Inside `#[serde(flatten)]` and untagged or internally tagged enums, serde buffers a number and casts it to a float
//! without a check. The codec therefore captures the Rust value, and looks for the results of such casts in it.
//!
//! Invariant: the check needs neither names nor the schema, so it also suits a type that is written in another form.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::typed::avro::datum::Datum;
use crate::typed::avro::tree::{Content, Tree};

/// The bits of each number that a cast could have produced, and how much more often the Rust value has it than the payload.
#[derive(Default)]
pub(in crate::typed::avro) struct Roundings(RefCell<BTreeMap<u64, i64>>);

impl Roundings {
    /// Notes a value that the Rust type has read without naming its own type.
    pub(super) fn add(&self, datum: &Datum<'_>) {
        let casts = match *datum {
            Datum::Int(value) => [f64::from(value as f32), f64::from(value)],
            Datum::Long(value) => [f64::from(value as f32), value as f64],
            Datum::Double(value) if !value.is_nan() => [f64::from(value as f32), value],
            _ => return,
        };

        let exact = datum.exact_double().map(f64::to_bits);
        for cast in casts.map(f64::to_bits) {
            if Some(cast) != exact {
                self.0.borrow_mut().insert(cast, 0);
            }
        }
    }

    pub(in crate::typed::avro) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Returns whether `value` has the result of a cast more often than the payload explains.
    pub(in crate::typed::avro) fn occur_in(self, value: &Tree, payload: &Datum<'_>) -> bool {
        self.add_value(value);
        self.subtract_payload(payload);

        self.0.into_inner().into_values().any(|surplus| surplus > 0)
    }

    fn count(&self, number: Option<f64>, change: i64) {
        if let Some(number) = number
            && let Some(surplus) = self.0.borrow_mut().get_mut(&number.to_bits())
        {
            *surplus += change;
        }
    }

    fn add_value(&self, tree: &Tree) {
        match tree {
            Tree::Int(value) => self.count(Some((*value).into()), 1),
            Tree::Long(value) => self.count(Datum::Long(*value).exact_double(), 1),
            Tree::Float(value) => self.count(Some((*value).into()), 1),
            Tree::Double(value) => self.count(Some(*value), 1),
            Tree::Some(inner)
            | Tree::Newtype(_, inner)
            | Tree::Json(inner)
            | Tree::Either { compact: inner, .. } => self.add_value(inner),
            Tree::Seq(items) | Tree::Tuple(_, items) => {
                for item in items {
                    self.add_value(item);
                }
            }
            Tree::Map { entries, .. } => {
                for (_, value) in entries {
                    self.add_value(value);
                }
            }
            Tree::Struct(_, fields) => {
                for (_, value) in fields {
                    self.add_value(value);
                }
            }
            Tree::Variant(variant) => {
                if let Content::Newtype(inner) | Content::Fields(inner) = &variant.content {
                    self.add_value(inner);
                }
            }
            _ => {}
        }
    }

    fn subtract_payload(&self, datum: &Datum<'_>) {
        match datum {
            Datum::Array(values) | Datum::Record(values) => {
                for value in values {
                    self.subtract_payload(value);
                }
            }
            Datum::Map(entries) => {
                for (_, value) in entries {
                    self.subtract_payload(value);
                }
            }
            Datum::Union(_, value) => self.subtract_payload(value),
            _ => self.count(datum.exact_double(), -1),
        }
    }
}
