//! Detects an enum that reads one record of an Avro union as another.
//!
//! The library reads the third branch as the third variant, whatever their names are, so `Paid` could become `Refunded`.
//! An untagged enum even takes the first variant whose fields fit. The library does compare the names when it writes, so the
//! codec writes a decoded value again and compares the branches.

use apache_avro::Schema;
use apache_avro::types::Value;

/// Returns whether a union has several branches that may be records, which only their names distinguish.
pub(super) fn has_union_of_records(schema: &Schema) -> bool {
    match schema {
        Schema::Union(union) => {
            let branches = union.variants();
            let records = branches
                .iter()
                .filter(|branch| matches!(branch, Schema::Record(_) | Schema::Ref { .. }));

            records.count() > 1 || branches.iter().any(has_union_of_records)
        }
        Schema::Record(record) => record
            .fields
            .iter()
            .any(|field| has_union_of_records(&field.schema)),
        Schema::Array(array) => has_union_of_records(&array.items),
        Schema::Map(map) => has_union_of_records(&map.types),
        _ => false,
    }
}

/// Returns whether two values of one schema have different records in the same union.
pub(super) fn select_other_records(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Union(left_branch, left), Value::Union(right_branch, right)) => {
            if left_branch == right_branch {
                return select_other_records(left, right);
            }

            // A type that omits an optional field writes its default, which is no misreading.
            matches!(**left, Value::Record(_)) && matches!(**right, Value::Record(_))
        }
        (Value::Record(left), Value::Record(right)) => left
            .iter()
            .zip(right)
            .any(|((_, left), (_, right))| select_other_records(left, right)),
        (Value::Array(left), Value::Array(right)) => left
            .iter()
            .zip(right)
            .any(|(left, right)| select_other_records(left, right)),
        (Value::Map(left), Value::Map(right)) => left.iter().any(|(key, left)| {
            right
                .get(key)
                .is_some_and(|right| select_other_records(left, right))
        }),
        _ => false,
    }
}
