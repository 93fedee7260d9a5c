//! The types that `apache-avro` maps correctly, which earlier releases used, keep their bytes.

use std::collections::BTreeMap;

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{BigDecimal, Decimal, Duration, Schema, Uuid};

use super::*;

#[track_caller]
fn writes_alike<T: Serialize>(schema: &Json, value: &T) -> Vec<u8> {
    let parsed = Schema::parse_str(&schema.to_string()).unwrap();
    let writer = GenericDatumWriter::builder(&parsed).build().unwrap();

    let payload = writer.write_ser_to_vec(value).unwrap();
    assert_eq!(write(schema, value).unwrap(), payload);
    payload
}

#[track_caller]
fn agrees<T: Serialize + DeserializeOwned + PartialEq + Debug>(schema: &Json, values: &[T]) {
    let parsed = Schema::parse_str(&schema.to_string()).unwrap();
    let reader = GenericDatumReader::builder(&parsed).build().unwrap();

    for value in values {
        let payload = writes_alike(schema, value);
        assert_eq!(&reader.read_deser::<T>(&mut &payload[..]).unwrap(), value);
        assert_eq!(&read::<T>(schema, &payload).unwrap(), value);
    }
}

fn record_of(name: &str, fields: &[(&str, Json)]) -> Json {
    let fields = fields
        .iter()
        .map(|(name, of)| json!({"name": name, "type": of}));
    json!({"type": "record", "name": name, "fields": Vec::from_iter(fields)})
}

fn pair(name: &str) -> Json {
    record_of(name, &[("x", json!("int")), ("y", json!("string"))])
}

#[test]
fn scalars_and_tuples() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Unit;
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Newtype(i32);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Pair(i32, String);

    agrees(&json!("int"), &[u16::MAX]);
    agrees(&json!("long"), &[u32::MAX]);
    agrees(&json!("long"), &[i64::MIN, i64::MAX]);
    agrees(&json!("string"), &['é']);
    agrees(
        &json!(["long", fixed("org.apache.avro.rust.u64", 8)]),
        &[1, u64::MAX],
    );
    agrees(&fixed("org.apache.avro.rust.i128", 16), &[i128::MIN]);
    agrees(&fixed("org.apache.avro.rust.u128", 16), &[u128::MAX]);

    agrees(&json!(["null", record_of("Unit", &[])]), &[Unit]);
    agrees(&json!(["int", record("Newtype", "int")]), &[Newtype(1)]);
    agrees(
        &json!([pair("Other"), pair("Pair")]),
        &[Pair(1, "x".into())],
    );
    agrees(&json!(["null", pair("Any")]), &[(1, "x".to_owned())]);
    agrees(&json!("int"), &[(1,)]);
    agrees(&json!(["string", "null"]), &[None, Some(String::new())]);
    agrees(
        &json!({"type": "map", "values": ["null", "double", "string"]}),
        &[json!({"a": 0.5, "b": null, "c": "x"})],
    );
}

#[test]
fn the_helpers_of_the_library() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Helpers {
        #[serde(with = "apache_avro::serde::bytes")]
        bytes: Vec<u8>,
        #[serde(with = "apache_avro::serde::fixed")]
        fixed: [u8; 2],
        #[serde(with = "apache_avro::serde::fixed_opt")]
        optional: Option<[u8; 2]>,
        #[serde(with = "apache_avro::serde::array")]
        array: [i32; 2],
        #[serde(with = "apache_avro::serde::bigdecimal")]
        big: BigDecimal,
        decimal: Decimal,
        duration: Duration,
        uuid: Uuid,
    }

    let schema = record_of(
        "Helpers",
        &[
            ("bytes", json!([fixed("Two", 2), "bytes"])),
            ("fixed", json!(["bytes", "Two"])),
            ("optional", json!(["null", "Two"])),
            ("array", json!({"type": "array", "items": "int"})),
            (
                "big",
                json!({"type": "bytes", "logicalType": "big-decimal"}),
            ),
            ("decimal", decimal(4)),
            (
                "duration",
                json!({"type": "fixed", "name": "D", "size": 12, "logicalType": "duration"}),
            ),
            ("uuid", json!([fixed("Id", 16), "bytes"])),
        ],
    );
    let helpers = Helpers {
        bytes: vec![1, 2],
        fixed: [3, 4],
        optional: Some([5, 6]),
        array: [7, 8],
        big: "-1.25".parse().unwrap(),
        decimal: Decimal::new([0xfc, 0x19]).unwrap(),
        duration: Duration::from([9; 12]),
        uuid: Uuid::max(),
    };
    agrees(&schema, &[helpers]);
}

#[test]
fn enums_in_the_order_of_their_unions() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Bare {
        Missing,
        #[serde(alias = "Old")]
        Int(i64),
        Small(i32),
        In(Paid),
        Out(Refunded),
        Code(Status),
        Pair(i32, String),
        Table(BTreeMap<String, i32>),
    }

    let table = json!({"type": "map", "values": "int"});
    let bare = json!([
        "null",
        "long",
        "int",
        payments()[0],
        payments()[1],
        status(),
        pair("Pair"),
        table
    ]);
    let values = [
        Bare::Missing,
        Bare::Int(1),
        Bare::Small(1),
        Bare::In(Paid { a: 1 }),
        Bare::Out(Refunded { a: 1 }),
        Bare::Code(Status::Sent),
        Bare::Pair(1, "x".into()),
        Bare::Table(BTreeMap::from([("a".into(), 1)])),
    ];
    agrees(&bare, &values);
}

#[test]
fn enums_whose_names_coincide_or_are_derived() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Coincidence {
        Status(String),
        Code(Status),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Count(i32);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Counts {
        Checked(Count),
        Raw(i32),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Derived {
        Closed,
        Wrapped(i64),
        Paid { a: i64 },
    }

    let values = [
        Coincidence::Status("New".into()),
        Coincidence::Code(Status::New),
    ];
    agrees(&json!(["string", status()]), &values);

    let namespaced = json!([record("shop.Count", "int"), "int"]);
    agrees(&namespaced, &[Counts::Checked(Count(1)), Counts::Raw(1)]);

    let mut wrapper = record("Wrapped", "long");
    wrapper["org.apache.avro.rust.union_of_records"] = true.into();
    let derived = json!([record_of("Closed", &[]), wrapper, record("Paid", "long")]);
    agrees(
        &derived,
        &[Derived::Closed, Derived::Wrapped(1), Derived::Paid { a: 1 }],
    );
}

#[test]
fn the_other_representations_of_serde() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Nothing,
        Text(String),
        Number(Paid),
        Word(Order<String>),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "x", content = "y")]
    enum Adjacent {
        New(Paid),
        Sent(Refunded),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "y")]
    enum Internal {
        New { x: i32 },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        b: Option<i32>,
        #[serde(flatten)]
        rest: Paid,
    }

    let untagged = json!([
        "null",
        "string",
        record("Paid", "long"),
        record("Order", "string")
    ]);
    let word = Untagged::Word(Order { a: "x".into() });
    agrees(
        &untagged,
        &[
            Untagged::Nothing,
            Untagged::Text("x".into()),
            Untagged::Number(Paid { a: 1 }),
            word,
        ],
    );

    let adjacent = record_of("Adjacent", &[("x", status()), ("y", payments())]);
    agrees(
        &adjacent,
        &[
            Adjacent::New(Paid { a: 1 }),
            Adjacent::Sent(Refunded { a: 1 }),
        ],
    );
    agrees(&pair("Internal"), &[Internal::New { x: 1 }]);

    let flat = record_of(
        "Flat",
        &[("a", json!("long")), ("b", json!(["null", "int"]))],
    );
    agrees(
        &flat,
        &[Flat {
            b: Some(1),
            rest: Paid { a: 2 },
        }],
    );
}

#[test]
fn a_producer_may_give_its_structs_other_names() {
    #[derive(Serialize)]
    enum Event {
        First(Order<i64>),
        Second(Order<&'static str>),
    }

    writes_alike(&record("Paid", "long"), &Order { a: 1i64 });

    let events = json!([record("Created", "long"), record("Renamed", "string")]);
    writes_alike(&events, &Event::First(Order { a: 1 }));
    writes_alike(&events, &Event::Second(Order { a: "x" }));
}
