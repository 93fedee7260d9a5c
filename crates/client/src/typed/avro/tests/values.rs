//! Ordinary Rust types, numbers and defaults.

use std::collections::BTreeMap;
use std::net::IpAddr;

use apache_avro::Uuid;

use super::*;

fn order_with(field: &Json) -> Json {
    json!({"type": "record", "name": "Order", "fields": [{"name": "a", "type": "int"}, field]})
}

#[test]
fn each_character_of_a_default_is_one_byte() {
    let nested = json!({"type": "array", "items": record("Fee", json!(["bytes", "null"]))});

    for (field_type, default, written, as_json) in [
        (
            decimal(4),
            json!("\u{3}\u{e8}"),
            &[4, 3, 0xe8][..],
            json!([3, 0xe8]),
        ),
        (fixed("F", 1), json!("\u{ff}"), &[0xff], json!([0xff])),
        (
            json!(["bytes", "null"]),
            json!("\u{ff}"),
            &[0, 2, 0xff],
            json!([0xff]),
        ),
        (
            nested,
            json!([{"a": "\u{ff}"}]),
            &[2, 0, 2, 0xff, 0],
            json!([{"a": [0xff]}]),
        ),
    ] {
        let schema = order_with(&json!({"name": "fee", "type": field_type, "default": default}));

        assert_eq!(write(&schema, &Order { a: 0 }).unwrap()[1..], *written);
        let read: Json = read_as(&record("Order", "int"), &schema, &[0]).unwrap();
        assert_eq!(read["fee"], as_json);
    }
}

#[test]
fn an_invalid_default_fails_only_where_it_is_needed() {
    let schema = order_with(&json!({"name": "b", "type": "bytes", "default": "€"}));

    converts(&schema, &json!({"a": 0, "b": []}), &[0, 0]);
    fails(write(&schema, &Order { a: 0 }), Cause::Mismatch);
    fails(
        read_as::<Json>(&record("Order", "int"), &schema, &[0]),
        Cause::Schema,
    );
}

#[test]
fn a_uuid_fits_strings_and_bytes() {
    let uuid = Uuid::from_u128(0xab);
    let text = [&[72], uuid.to_string().as_bytes()].concat();
    let logical = json!({"type": "string", "logicalType": "uuid"});
    let binary = json!({"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"});

    converts(&logical, &uuid, &text);
    converts(&json!("string"), &uuid, &text);
    converts(
        &json!(["null", logical]),
        &Some(uuid),
        &[&[2], &text[..]].concat(),
    );
    converts(&binary, &uuid, uuid.as_bytes());
    assert_eq!(read_as::<Uuid>(&logical, &binary, &text).unwrap(), uuid);
    assert_eq!(
        read_as::<Uuid>(&binary, &logical, uuid.as_bytes()).unwrap(),
        uuid
    );

    let map = json!({"type": "map", "values": "null"});
    converts(
        &map,
        &BTreeMap::from([(uuid, ())]),
        &[&[2], &text[..], &[0]].concat(),
    );
    converts(
        &json!("string"),
        &"::1".parse::<IpAddr>().unwrap(),
        b"\x06::1",
    );
}

#[test]
fn a_uuid_string_keeps_its_spelling_in_every_version() {
    let logical = json!({"type": "string", "logicalType": "uuid"});
    let text = Uuid::max().to_string().to_uppercase();
    let payload = write(&logical, &text).unwrap();

    for reader in [logical.clone(), json!("string"), json!(["null", logical])] {
        assert_eq!(
            read_as::<String>(&logical, &reader, &payload).unwrap(),
            text
        );
    }
}

#[test]
fn a_struct_may_omit_any_field_and_use_an_alias() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(rename = "Order")]
    struct Aliased {
        a: i32,
        old: Option<i32>,
    }

    for (field_type, bytes) in [
        (status(), &[2][..]),
        (payments(), &[2, 6]),
        (decimal(4), &[2, 1]),
    ] {
        let schema = order_with(&json!({"name": "b", "type": field_type}));

        let order: Order<i32> = read(&schema, &[&[14], bytes].concat()).unwrap();
        assert_eq!(order.a, 7);
        fails(write(&schema, &order), Cause::Mismatch);
    }

    let schema = order_with(&json!({"name": "new", "aliases": ["old"], "type": ["null", "int"]}));
    converts(&schema, &Aliased { a: 0, old: Some(3) }, &[0, 2, 6]);
    fails(
        write(&schema, &json!({"a": 0, "new": 1, "old": 1})),
        Cause::Mismatch,
    );
    fails(
        write(&schema, &json!({"a": 0, "new": 1, "typo": 1})),
        Cause::Mismatch,
    );
}

#[test]
fn newtypes_and_byte_vectors_need_no_annotations() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Name(String);

    converts(&json!("string"), &Name("x".into()), b"\x02x");
    converts(
        &record("Order", "bytes"),
        &Order { a: vec![255u8] },
        &[2, 255],
    );
    converts(&fixed("F", 2), &[1u8, 2], &[1, 2]);
    fails(write(&fixed("F", 3), &[1u8, 2]), Cause::Mismatch);
    fails(read::<[u8; 2]>(&fixed("F", 3), &[1, 2, 3]), Cause::Mismatch);
}

#[test]
fn a_number_is_exact_or_an_error() {
    converts(&json!("long"), &3u64, &[6]);
    converts(&json!("int"), &3i64, &[6]);
    converts(&json!("double"), &0.5f32, &0.5f64.to_le_bytes());
    assert_eq!(
        write(&json!("float"), &json!(0.1)).unwrap(),
        0.1f32.to_le_bytes()
    );

    fails(write(&json!("long"), &u64::MAX), Cause::Mismatch);
    fails(write(&json!("int"), &(1i64 << 31)), Cause::Mismatch);
    fails(write(&json!("long"), &json!(0.5)), Cause::Mismatch);
    fails(write(&json!("float"), &0.1f64), Cause::Mismatch);
    fails(
        write(&json!("float"), &json!(0.123_456_789_012)),
        Cause::Mismatch,
    );
    fails(write(&json!("double"), &i64::MAX), Cause::Mismatch);

    fails(read::<u64>(&json!("long"), &[1]), Cause::Mismatch);
    fails(
        read::<f32>(&json!("double"), &0.1f64.to_le_bytes()),
        Cause::Mismatch,
    );
    fails(
        read::<Json>(&json!("double"), &f64::NAN.to_le_bytes()),
        Cause::Mismatch,
    );
}

#[test]
fn a_decimal_keeps_its_value_and_its_precision() {
    let in_fixed = |size: usize| {
        let digits = json!({"type": "fixed", "name": "D", "size": size, "logicalType": "decimal", "precision": 2, "scale": 2});
        record("Order", digits)
    };
    let in_bytes = record("Order", decimal(3));

    converts(&in_bytes, &json!({"a": [3, 0xe7]}), &[4, 3, 0xe7]);
    fails(write(&in_bytes, &json!({"a": [3, 0xe8]})), Cause::Mismatch);
    fails(write(&in_bytes, &json!({"a": []})), Cause::Mismatch);

    let minus_two: Json = read_as(&in_bytes, &in_fixed(2), &[2, 0xfe]).unwrap();
    assert_eq!(minus_two["a"], json!([0xff, 0xfe]));
    fails(
        read_as::<Json>(&in_bytes, &in_fixed(1), &[4, 0, 0x80]),
        Cause::Schema,
    );
}

#[test]
fn a_skipped_field_does_not_get_a_default_with_content() {
    #[derive(Serialize)]
    struct Order {
        a: i32,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        b: Vec<i64>,
    }
    let written = |field_type: Json, default: Json| {
        let schema = order_with(&json!({"name": "b", "type": field_type, "default": default}));
        write(
            &schema,
            &Order {
                a: 1,
                b: Vec::new(),
            },
        )
    };
    let longs = || json!({"type": "array", "items": "long"});

    assert_eq!(written(longs(), json!([])).unwrap(), [2, 0]);
    assert_eq!(
        written(json!(["null", "long"]), Json::Null).unwrap(),
        [2, 0]
    );
    assert_eq!(written(json!("long"), json!(0)).unwrap(), [2, 0]);
    assert_eq!(written(json!("boolean"), json!(false)).unwrap(), [2, 0]);

    fails(written(longs(), json!([1])), Cause::Mismatch);
    fails(written(json!("long"), json!(5)), Cause::Mismatch);
    fails(written(json!("double"), json!(0.5)), Cause::Mismatch);
    fails(written(json!("boolean"), json!(true)), Cause::Mismatch);
    fails(written(json!("bytes"), json!("x")), Cause::Mismatch);
    fails(written(status(), json!("Sent")), Cause::Mismatch);
    fails(written(json!(["long", "null"]), json!(0)), Cause::Mismatch);
    fails(written(json!(["long", "null"]), json!(7)), Cause::Mismatch);
    assert_eq!(
        write(
            &record("Order", "int"),
            &Order {
                a: 1,
                b: Vec::new()
            }
        )
        .unwrap(),
        [2]
    );
}

#[test]
fn an_invalid_uuid_is_not_written() {
    let logical = json!({"type": "string", "logicalType": "uuid"});
    fails(write(&logical, &"nope"), Cause::Mismatch);
}

#[test]
fn a_number_that_serde_buffers_is_not_rounded() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat<T> {
        #[serde(flatten)]
        order: Order<T>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Amount {
        Number(f32),
        Text(String),
    }

    let doubles = record("Order", "double");
    let longs = record("Order", "long");
    let tenth = write(&doubles, &Order { a: 0.1 }).unwrap();
    let half = write(&doubles, &Order { a: 0.5 }).unwrap();
    let odd = write(&longs, &Order { a: i64::MAX }).unwrap();

    fails(read::<Flat<f32>>(&doubles, &tenth), Cause::Mismatch);
    fails(read::<Order<Amount>>(&doubles, &tenth), Cause::Mismatch);
    fails(read::<Flat<f64>>(&longs, &odd), Cause::Mismatch);

    converts(
        &doubles,
        &Flat {
            order: Order { a: 0.1f64 },
        },
        &tenth,
    );
    converts(
        &doubles,
        &Flat {
            order: Order { a: 0.5f32 },
        },
        &half,
    );
    converts(
        &longs,
        &Flat {
            order: Order { a: i64::MAX },
        },
        &odd,
    );
}

#[test]
fn a_float_beside_an_omitted_double_is_not_taken_for_its_rounding() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        order: Order<f32>,
    }

    let fields = json!([{"name": "a", "type": "float"}, {"name": "precise", "type": "double"}]);
    let schema = json!({"type": "record", "name": "Order", "fields": fields});
    let payload = write(&schema, &json!({"a": 0.1, "precise": 0.1})).unwrap();

    assert_eq!(
        read::<Flat>(&schema, &payload).unwrap().order,
        Order { a: 0.1 }
    );
}

#[test]
fn a_flattened_field_does_not_hide_a_skipped_one() {
    #[derive(Serialize)]
    struct Flat {
        #[serde(flatten)]
        order: Order<i32>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        b: bool,
    }
    let written = |default: bool| {
        let schema = order_with(&json!({"name": "b", "type": "boolean", "default": default}));
        let order = Order { a: 1 };
        write(&schema, &Flat { order, b: false })
    };

    assert_eq!(written(false).unwrap(), [2, 0]);
    fails(written(true), Cause::Mismatch);
}
