//! Describes the JSON of `decode.rs` as the types of a table.

use floe_model::schema::{FieldType, ScalarType, ValueType};

use super::logical::{Logical, Temporal};
use super::{Kind, Schema, Type, TypeId};
use crate::columns::{Walk, record};

/// The digits of a decimal in Iceberg and in most SQL engines.
const DECIMAL_DIGITS_MAX: usize = 38;

pub(crate) fn columns(schema: &Schema) -> ValueType {
    describe(&schema.types, schema.root, &mut Walk::new())
}

fn describe(types: &[Type], id: TypeId, walk: &mut Walk<TypeId>) -> ValueType {
    let declared = &types[id];
    if let Some(logical) = declared.logical {
        return ValueType::Scalar(logical_type(logical));
    }

    match &declared.kind {
        Kind::Null => ValueType::JSON,
        Kind::Boolean => ValueType::Scalar(ScalarType::Boolean),
        Kind::Int => ValueType::Scalar(ScalarType::Int),
        Kind::Long => ValueType::Scalar(ScalarType::Long),
        Kind::Float => ValueType::Scalar(ScalarType::Float),
        Kind::Double => ValueType::Scalar(ScalarType::Double),
        Kind::Bytes | Kind::Fixed(_) => ValueType::Scalar(ScalarType::Bytes),
        Kind::String | Kind::Enum { .. } => ValueType::Scalar(ScalarType::String),
        Kind::Array(item) => walk.enter(id, |walk| {
            ValueType::List(Box::new(describe(types, *item, walk)))
        }),
        Kind::Map(value) => walk.enter(id, |walk| ValueType::Map {
            key: ScalarType::String,
            value: Box::new(describe(types, *value, walk)),
        }),
        Kind::Record(fields) => walk.enter(id, |walk| {
            let fields = fields.iter().map(|field| FieldType {
                name: field.name.clone(),
                value_type: describe(types, field.type_id, walk),
            });
            record(fields.collect())
        }),
        Kind::Union(branches) => {
            let mut others = branches
                .iter()
                .filter(|branch| !matches!(types[**branch].kind, Kind::Null));
            match (others.next(), others.next()) {
                (Some(only), None) => describe(types, *only, walk),
                _ => ValueType::JSON,
            }
        }
    }
}

fn logical_type(logical: Logical) -> ScalarType {
    match logical {
        Logical::Decimal(decimal) if decimal.precision <= DECIMAL_DIGITS_MAX => {
            ScalarType::Decimal {
                precision: decimal.precision as u8,
                scale: decimal.scale as u8,
            }
        }
        Logical::Temporal(Temporal::Date) => ScalarType::Date,
        Logical::Temporal(Temporal::Timestamp(_)) => ScalarType::Timestamp,
        Logical::Temporal(Temporal::LocalTimestamp(_)) => ScalarType::LocalTimestamp,
        // Spark cannot read a table that has a time of day.
        Logical::Temporal(Temporal::Time(_))
        | Logical::Decimal(_)
        | Logical::BigDecimal
        | Logical::Uuid => ScalarType::String,
    }
}
