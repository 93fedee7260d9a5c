//! A value selects the branch that it means, or fails.

use super::*;

#[test]
fn variants_find_their_branches_by_name() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Swapped {
        Refunded(Refunded),
        Paid(Paid),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Alone {
        Refunded(Refunded),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Spelled {
        String(String),
        Long(i64),
        Null,
    }

    converts(&payments(), &Swapped::Refunded(Refunded { a: 3 }), &[2, 6]);
    converts(&payments(), &Swapped::Paid(Paid { a: 3 }), &[0, 6]);
    converts(&payments(), &Alone::Refunded(Refunded { a: 3 }), &[2, 6]);
    fails(read::<Alone>(&payments(), &[0, 6]), Cause::Mismatch);

    let optional = json!(["null", payments()[0], payments()[1]]);
    converts(&optional, &Some(Swapped::Paid(Paid { a: 3 })), &[2, 6]);
    converts(&optional, &None::<Swapped>, &[0]);

    let primitives = json!(["null", "long", "string"]);
    converts(&primitives, &Spelled::Long(3), &[2, 6]);
    converts(&primitives, &Spelled::Null, &[0]);
}

#[test]
fn a_position_that_a_name_or_a_type_contradicts_is_an_error() {
    #[derive(Debug, Serialize, Deserialize)]
    enum Records {
        Out(Refunded),
        In(Paid),
    }
    #[derive(Debug, Serialize, Deserialize)]
    enum Nameless {
        Out(Order<i64>),
        In { a: i64 },
    }
    #[derive(Debug, Serialize, Deserialize)]
    enum Numbers {
        Large(i64),
        Small(i32),
    }

    fails(
        write(&payments(), &Records::Out(Refunded { a: 3 })),
        Cause::Mismatch,
    );
    fails(
        write(&payments(), &Nameless::Out(Order { a: 3 })),
        Cause::Mismatch,
    );
    fails(write(&payments(), &Nameless::In { a: 3 }), Cause::Mismatch);
    for payload in [[0, 6], [2, 6]] {
        fails(read::<Records>(&payments(), &payload), Cause::Mismatch);
        fails(read::<Nameless>(&payments(), &payload), Cause::Mismatch);
        fails(
            read::<Numbers>(&json!(["int", "long"]), &payload),
            Cause::Mismatch,
        );
    }
    fails(
        write(&json!(["int", "long"]), &Numbers::Large(3)),
        Cause::Mismatch,
    );
}

#[test]
fn a_symbol_is_never_null() {
    let nullable = json!(["null", status()]);
    converts(&nullable, &Status::New, &[2, 0]);
    converts(&nullable, &Some(Status::New), &[2, 0]);
    fails(read::<Status>(&nullable, &[0]), Cause::Mismatch);

    let lacks_new = json!(["null", {"type": "enum", "name": "Status", "symbols": ["Sent"]}]);
    let renamed = json!(["null", {"type": "enum", "name": "State", "symbols": ["New", "Sent"]}]);
    for schema in [lacks_new, renamed] {
        fails(write(&schema, &Status::New), Cause::Mismatch);
        fails(read::<Status>(&schema, &[0]), Cause::Mismatch);
    }
}

#[test]
fn a_variant_is_null_in_an_optional_string_only_by_name() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Author {
        #[serde(rename = "null")]
        Anonymous,
        Name(String),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Cell {
        Blank,
        Text(String),
        Count(i64),
    }

    let optional = json!(["null", "string"]);
    fails(write(&optional, &Status::New), Cause::Mismatch);
    fails(read::<Status>(&optional, &[0]), Cause::Mismatch);
    converts(&optional, &Some(Status::New), b"\x02\x06New");

    converts(&optional, &Author::Anonymous, &[0]);
    converts(&optional, &Author::Name("A".to_owned()), b"\x02\x02A");
    converts(&json!(["null", "string", "long"]), &Cell::Blank, &[0]);
}

#[test]
fn branches_with_the_same_content_differ_by_name() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Digest {
        Md5([u8; 2]),
        Crc([u8; 2]),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Door {
        Opened,
        Null,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(rename = "v2.Order")]
    struct Second {
        a: i64,
    }

    let digests = json!([fixed("Crc", 2), fixed("Md5", 2)]);
    converts(&digests, &Digest::Md5([7, 8]), &[2, 7, 8]);
    fails(write(&digests, &[7u8, 8]), Cause::Mismatch);

    let doors = json!(["null", {"type": "record", "name": "Opened", "fields": []}]);
    converts(&doors, &Door::Opened, &[2]);
    converts(&doors, &Door::Null, &[0]);

    let versions = json!([record("v1.Order", "long"), record("v2.Order", "long")]);
    converts(&versions, &Second { a: 3 }, &[2, 6]);
    fails(write(&versions, &Order { a: 3 }), Cause::Mismatch);
    fails(read::<Order<i64>>(&versions, &[2, 6]), Cause::Mismatch);
}

#[test]
fn an_untagged_enum_is_verified_even_if_it_omits_fields() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Event {
        Paid(Paid),
        Refunded(Refunded),
    }

    let fields = json!([{"name": "a", "type": payments()}, {"name": "omitted", "type": "int"}]);
    let schema = json!({"type": "record", "name": "Order", "fields": fields});

    let paid = read::<Order<Event>>(&schema, &[0, 6, 0]).unwrap();
    assert_eq!(paid.a, Event::Paid(Paid { a: 3 }));
    fails(read::<Order<Event>>(&schema, &[2, 6, 0]), Cause::Mismatch);
}

#[test]
fn json_names_a_branch_where_its_content_does_not() {
    converts(&payments(), &json!({"Refunded": {"a": 3}}), &[2, 6]);
    fails(write(&payments(), &json!({"a": 3})), Cause::Mismatch);

    converts(
        &json!(["null", record("Paid", "long")]),
        &json!({"a": 3}),
        &[2, 6],
    );
    converts(
        &json!([status(), "string"]),
        &json!({"Status": "New"}),
        &[0, 0],
    );
    converts(&json!([status(), "string"]), &json!("New"), b"\x02\x06New");

    let maps = json!([record("Paid", "long"), {"type": "map", "values": {"type": "map", "values": "long"}}]);
    converts(
        &maps,
        &json!({"map": {"Paid": {"a": 3}}}),
        b"\x02\x02\x08Paid\x02\x02a\x06\0\0",
    );

    let date_or_count = json!([{"type": "int", "logicalType": "date"}, "long"]);
    fails(write(&date_or_count, &json!(3)), Cause::Mismatch);
    assert_eq!(write(&date_or_count, &json!({"int": 3})).unwrap(), [0, 6]);
}

#[test]
fn a_branch_is_not_read_as_its_namesake_in_another_namespace() {
    let payment = record("payments.Paid", "long");
    let writer = json!([payment, record("refunds.Paid", "long")]);

    for reader in [json!([payment, "null"]), payment.clone()] {
        assert_eq!(read_as::<Json>(&writer, &reader, &[0, 2]).unwrap()["a"], 1);
        fails(read_as::<Json>(&writer, &reader, &[2, 2]), Cause::Schema);
    }

    let moved = json!([record("billing.Paid", "long"), "null"]);
    assert_eq!(read_as::<Json>(&moved, &payment, &[0, 2]).unwrap()["a"], 1);
}
