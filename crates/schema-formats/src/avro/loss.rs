//! Measures what a value loses when it is stored as a type, so that a union can take its best branch.
//!
//! Invariant: a `double` never loses more than a `float`, and a type that holds a number exactly loses less than one
//! that rounds it.

use std::ops::AddAssign;

use apache_avro::types::Value as Datum;

use super::Type;
use crate::document::Document;
use crate::number::{ExactNumber, is_spelled_as_integer};

/// Counts the scalars in a value by what happens to them. Losses are compared field by field, so the worst is first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Loss {
    /// Numbers that are read back with other digits.
    altered: usize,
    /// Numbers in a `float` to which a `double` would be closer.
    narrowed: usize,
    /// Numbers that binary floating point only approximates.
    rounded: usize,
    /// Numbers that are read back as a date or a time.
    retyped: usize,
    /// Exact values whose spelling suggests another type: `2.0` as an integer, or the string `"1e5"` as a decimal.
    respelled: usize,
}

impl Loss {
    /// The loss of a scalar that was converted to `stored`.
    pub(super) fn of(declared: &Type, given: &Document, stored: &Datum) -> Self {
        let logical = declared.logical;
        match (given, stored) {
            (Document::Number { text, .. }, Datum::Float(float)) => Self::of_float(text, *float),
            (Document::Number { text, .. }, Datum::Double(float)) => Self::of_float(text, *float),
            (Document::Number { text, .. }, Datum::Int(_) | Datum::Long(_)) => Self {
                retyped: logical.is_some().into(),
                respelled: usize::from(!is_spelled_as_integer(text)),
                ..Self::default()
            },
            (Document::String(text), _) => Self {
                respelled: logical
                    .is_some_and(|logical| logical.is_unusual(text))
                    .into(),
                ..Self::default()
            },
            _ => Self::default(),
        }
    }

    fn of_float(text: &str, stored: impl Into<f64> + serde::Serialize + Copy) -> Self {
        let number = ExactNumber::parse(text);
        let wide: f64 = stored.into();
        if number.as_ref().is_some_and(|number| number.equals(wide)) {
            return Self::default();
        }

        let keeps_digits = number.is_some_and(|number| number.is_printed_by(stored));
        Self {
            altered: usize::from(!keeps_digits),
            narrowed: usize::from(text.parse::<f64>() != Ok(wide)),
            rounded: 1,
            ..Self::default()
        }
    }
}

impl AddAssign for Loss {
    fn add_assign(&mut self, other: Self) {
        self.altered += other.altered;
        self.narrowed += other.narrowed;
        self.rounded += other.rounded;
        self.retyped += other.retyped;
        self.respelled += other.respelled;
    }
}
