//! Finds the Avro unions that an enum with its variants in another order would misread.
//!
//! The library reads the third branch as the third variant, whatever their names are, so `Paid` could become `Refunded`.
//! It does compare the names when it writes. The codec therefore writes a decoded value again if its schema has such a union.

use apache_avro::Schema;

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
