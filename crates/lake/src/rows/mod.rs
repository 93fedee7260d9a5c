//! Turns records into the rows of Parquet files.
//!
//! A [`decoder`] turns a value into JSON and names its type. A [`binding`] matches that type with the table's [`columns`],
//! and converts the JSON to cells. A [`file`] splits the cells into Parquet's columns. The [`converter`] runs these steps.

mod binding;
pub(crate) mod columns;
pub(crate) mod converter;
pub(crate) mod decoder;
pub(crate) mod file;
pub(crate) mod fixed;
pub(crate) mod json;
mod layout;
mod leaf;
mod scalar;
pub(crate) mod statistics;

use std::borrow::Cow;

/// The value of a column in one row.
#[derive(Clone, Debug, Default, PartialEq)]
enum Cell<'a> {
    #[default]
    Null,
    Boolean(bool),
    Int(i32),
    Long(i64),
    Float(f32),
    Double(f64),
    /// The digits of a decimal, without the point.
    Decimal(i128),
    Bytes(Cow<'a, [u8]>),
    /// The elements of a list, or the alternating keys and values of a map.
    Repeated(Vec<Cell<'a>>),
    /// The fields, by the position of their columns. Missing ones at the end are null.
    Struct(Vec<Cell<'a>>),
}

impl<'a> Cell<'a> {
    fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Self::Bytes(match text.into() {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        })
    }
}
