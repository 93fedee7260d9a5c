//! The type of a decoded value, in terms that a table can store.
//!
//! A type describes the JSON of `SchemaJob::Decode`. Every value may be null or absent.
//!
//! Invariant: a type is a finite tree, and each record in it has a field. Whatever has no such form is JSON text.

use serde::{Deserialize, Serialize};

/// The type of a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueType {
    /// A value without parts.
    Scalar(ScalarType),
    /// An array of one type.
    List(Box<ValueType>),
    /// An object whose names are keys.
    Map {
        /// The type that the names spell.
        key: ScalarType,
        /// The type of the values.
        value: Box<ValueType>,
    },
    /// An object with known fields.
    Record(Vec<FieldType>),
}

impl ValueType {
    /// Any value, which is stored as its JSON text.
    pub const JSON: Self = Self::Scalar(ScalarType::Json);
}

/// A field of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldType {
    /// The name in the JSON.
    pub name: String,
    /// The type.
    pub value_type: ValueType,
}

/// The type of a value without parts. JSON may spell a number as a string, and spells times as in RFC 3339.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScalarType {
    /// True or false.
    Boolean,
    /// A signed integer of 32 bits.
    Int,
    /// A signed integer of 64 bits.
    Long,
    /// A floating-point number of 32 bits.
    Float,
    /// A floating-point number of 64 bits.
    Double,
    /// An exact number.
    Decimal {
        /// The number of digits, which is at most 38.
        precision: u8,
        /// The number of digits after the point.
        scale: u8,
    },
    /// A day in the calendar.
    Date,
    /// An instant.
    Timestamp,
    /// A date and a time without a zone.
    LocalTimestamp,
    /// Text.
    String,
    /// Bytes, which JSON spells in base64.
    Bytes,
    /// Any value, as JSON text.
    Json,
}
