//! Which records count as malformed, and what bounds the work on one.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Serialize, Deserialize)]
struct Node {
    a: Option<Box<Node>>,
}

fn linked_list() -> Json {
    record("Node", json!(["null", "Node"]))
}

fn array_of(items: &str) -> Json {
    json!({"type": "array", "items": items})
}

#[test]
fn a_valid_record_of_another_version_is_not_malformed() {
    let more_symbols =
        json!({"type": "enum", "name": "Status", "symbols": ["New", "Sent", "Lost"]});

    for (writer, reader, payload) in [
        (more_symbols, status(), &[4][..]),
        (
            json!(["null", "int", "long"]),
            json!(["null", "int"]),
            &[4, 2],
        ),
        (json!("long"), json!("int"), &[2]),
        (record("Paid", "long"), record("Refunded", "long"), &[2]),
        (
            record("Order", "bytes"),
            record("Order", "string"),
            &[2, 0xff],
        ),
        (fixed("F", 1), fixed("F", 2), &[0]),
    ] {
        fails(read_as::<Json>(&writer, &reader, payload), Cause::Schema);
        fails(
            read_as::<Json>(&writer, &reader, &[payload, &[0]].concat()),
            Cause::Malformed,
        );
    }
}

#[test]
fn writers_may_use_all_that_the_registry_accepts() {
    let item = record("my-shop.Item", record("Money", "long")).to_string();
    let embeds_again = record("my-shop.Bill", record("Money", "long")).to_string();
    let uses_nested = record("my-shop.Tip", "Money").to_string();
    let root = json!({"type": "error", "name": "Order", "namespace": "my-shop", "fields": [
        {"name": "größe", "type": "Later", "default": 5},
        {"name": "later", "type": fixed("Later", 1)},
        {"name": "all", "type": {"type": "array", "items": ["Item", "Bill", "Tip"]}},
        {"name": "a", "type": "int"},
    ]});

    let writer = parse(&root.to_string(), [&*item, &*embeds_again, &*uses_nested]).unwrap();
    let orders = mapping::<Order<i32>>(&record("Order", "int"));
    assert_eq!(
        orders
            .decode(Some(&writer), &[9, 9, 2, 4, 6, 0, 14])
            .unwrap()
            .a,
        7
    );
}

#[test]
fn invalid_schemas_are_refused() {
    let twice = json!({"type": "record", "name": "R", "fields": [{"name": "a", "type": "int"}, {"name": "a", "type": "int"}]});

    for schema in [
        json!("bytes"),
        json!("Unknown"),
        json!({}),
        json!(["int", "int"]),
        json!([["int"]]),
        json!({"type": "fixed", "name": "F"}),
        record("R", record("R", "int")),
        twice,
    ] {
        assert!(parse(&schema.to_string(), []).is_err(), "{schema}");
    }
}

#[test]
fn damaged_values_are_malformed() {
    let huge = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];

    for (schema, payload) in [
        (json!("boolean"), &[2][..]),
        (json!("int"), &[0x80, 0x80, 0x80, 0x80, 0x10]),
        (
            json!("long"),
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2],
        ),
        (json!("long"), &[0x80; 11]),
        (json!("string"), &[2, 0xff]),
        (json!("string"), &[1]),
        (json!("string"), &huge),
        (array_of("int"), &huge),
        (json!({"type": "map", "values": "null"}), &huge),
        (fixed("F", 1 << 30), &[0]),
        (status(), &[4]),
        (payments(), &[1, 0]),
    ] {
        fails(read::<Json>(&schema, payload), Cause::Malformed);
    }
}

#[test]
fn an_array_may_have_several_blocks_with_sizes() {
    let items: Vec<i32> = read(&array_of("int"), &[3, 4, 2, 4, 2, 6, 0]).unwrap();
    assert_eq!(items, [1, 2, 3]);
}

#[test]
fn nesting_is_bounded() {
    let list_of = |length: usize| [vec![2; length - 1], vec![0]].concat();
    let schema = linked_list();

    let longest: Node = read_as(&schema, &schema, &list_of(128)).unwrap();
    assert_eq!(write(&schema, &longest).unwrap(), list_of(128));
    let longest: Json = read(&schema, &list_of(128)).unwrap();
    assert_eq!(write(&schema, &longest).unwrap(), list_of(128));

    fails(read::<Node>(&schema, &list_of(129)), Cause::Limit);
    fails(read::<Node>(&schema, &list_of(1 << 20)), Cause::Limit);
    fails(read::<Json>(&record("Node", "Node"), &[]), Cause::Limit);
}

#[test]
fn endless_defaults_and_types_are_errors() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Endless(Option<Box<Endless>>);

    let empty = json!({"type": "record", "name": "Node", "fields": []});
    let endless = json!({"type": "record", "name": "Node", "fields": [{"name": "a", "type": ["Node", "null"], "default": {}}]});

    fails(write(&endless, &json!({})), Cause::Limit);
    fails(read_as::<Json>(&empty, &endless, &[]), Cause::Limit);
    fails(read::<Endless>(&json!("int"), &[0]), Cause::Mismatch);
}

#[test]
fn values_without_bytes_are_bounded() {
    let billions = [0xfe, 0xff, 0xff, 0xff, 0x7f, 0];
    fails(read::<Vec<()>>(&array_of("null"), &billions), Cause::Limit);

    // Each of 100,000 records would get a copy of the default.
    let with_fields = |fields: Json| json!({"type": "array", "items": {"type": "record", "name": "R", "fields": fields}});
    let reader =
        with_fields(json!([{"name": "a", "type": "string", "default": "x".repeat(100_000)}]));
    fails(
        read_as::<Json>(&with_fields(json!([])), &reader, &[0xc0, 0x9a, 0x0c, 0]),
        Cause::Limit,
    );
}

proptest! {
    #[test]
    fn any_payload_is_malformed_or_survives_rewriting(payload in prop::collection::vec(prop_oneof![9 => 0u8..7, 1 => any::<u8>()], 0..8)) {
        let branches = json!(["long", "string", array_of("boolean"), status(), linked_list(), {"type": "map", "values": "int"}]);

        match read::<Json>(&branches, &payload) {
            Ok(value) => prop_assert_eq!(read::<Json>(&branches, &write(&branches, &value).unwrap()).unwrap(), value),
            Err(fault) => prop_assert_eq!(fault.cause, Cause::Malformed),
        }
    }
}
