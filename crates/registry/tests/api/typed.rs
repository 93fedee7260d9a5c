//! The typed records of the Rust client, with a real registry.

use std::collections::BTreeMap;
use std::process::Command;

use bytes::Bytes;
use floe_client::schema::{RegistryErrorKind, SchemaGuid};
use floe_client::typed::{Codec, CodecError};
use floe_client::{Client, Header, LeaderEpoch, Message, Offset, PartitionIndex, TopicName};
use floe_model::schema::{SchemaId, frame};
use floe_model::to_hex;
use serde::{Deserialize, Serialize};

use super::*;

const ORDER: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "id", "type": "long"},
    {"name": "note", "aliases": ["remark"], "type": ["null", "string"], "default": null},
    {"name": "sizes", "type": {"type": "map", "values": {"type": "enum", "name": "Size", "symbols": ["S", "L"]}}, "default": {}},
    {"name": "more", "type": {"type": "array", "items": "Size"}, "default": ["L"]}
]}"#;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    id: i64,
    note: Option<String>,
    sizes: BTreeMap<String, Size>,
    more: Vec<Size>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Size {
    S,
    L,
}

fn order() -> Order {
    Order {
        id: i64::MAX,
        note: Some("é".to_owned()),
        sizes: BTreeMap::from([("cup".to_owned(), Size::L)]),
        more: vec![Size::S],
    }
}

pub(super) fn message(value: impl Into<Bytes>) -> Message {
    Message {
        topic: Arc::new(TopicName::new("t").unwrap()),
        partition: PartitionIndex(0),
        offset: Offset::ZERO,
        leader_epoch: LeaderEpoch(0),
        timestamp_ms: 0,
        key: None,
        value: Some(value.into()),
        headers: Vec::new(),
    }
}

pub(super) async fn client_of(cluster: &Cluster) -> Client {
    Client::connect(&cluster.client_addr(NodeId(1)))
        .await
        .unwrap()
}

impl Api {
    /// A message that another client has written with this schema.
    async fn written(&self, subject: &str, schema: &Value, payload: &[u8]) -> Message {
        let id = self
            .register(subject, &json!({ "schema": schema.to_string() }))
            .await;
        message(frame(SchemaId(id.unwrap() as u32), payload))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_record_fails_alone_and_known_schemas_need_no_registry() {
    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    let client = client_of(&cluster).await;
    let avro = Codec::<Order>::avro(&client, "t-value", ORDER).unwrap();
    let json = Codec::json_schema(&client, "j-value", "{}").unwrap();

    let refused = avro.clone().auto_register(false).encode(&order()).await;
    assert!(
        matches!(refused, Err(CodecError::Schema(it)) if it.kind == RegistryErrorKind::UnknownSubject)
    );

    for codec in [&avro, &json, &Codec::json()] {
        let good = codec.encode(&order()).await.unwrap();
        let mut bad = Vec::from_iter((0..good.len()).map(|end| good[..end].to_vec()));
        bad.push([&good[..], b"x"].concat());

        for bytes in bad {
            let error = codec.decode(&message(bytes)).await.unwrap_err();
            assert!(error.is_bad_record(), "{error}");
            assert!(
                error
                    .to_string()
                    .starts_with("topic 't' partition 0 offset 0")
            );
        }
        let good = message(good);
        assert!(codec.decode_key(&good).await.unwrap_err().is_bad_record());
        assert_eq!(codec.decode(&good).await.unwrap(), order());
    }

    // A mirror may still import this schema.
    let unknown = message(frame(SchemaId(99), b"x"));
    let error = avro.decode(&unknown).await.unwrap_err();
    assert!(matches!(error, CodecError::UnknownSchema(_)) && !error.is_bad_record());
    assert!(json.decode(&unknown).await.unwrap_err().is_bad_record());

    let of_json = message(json.encode(&order()).await.unwrap());
    let error = avro.decode(&of_json).await.unwrap_err();
    assert!(
        matches!(error, CodecError::IncompatibleSchema(_)),
        "{error}"
    );

    let registered = api.ask("GET /schemas/ids/1").await.unwrap();
    let guid: SchemaGuid = registered["guid"].as_str().unwrap().parse().unwrap();
    let mut by_guid = message(avro.encode(&order()).await.unwrap().slice(5..));
    by_guid.headers.push(Header {
        key: "__value_schema_id".into(),
        value: Some([&[1][..], &guid.0].concat().into()),
    });
    assert_eq!(avro.decode(&by_guid).await.unwrap(), order());

    cluster.stop().await;
    let cached = message(avro.encode(&order()).await.unwrap());
    assert_eq!(avro.decode(&cached).await.unwrap(), order());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_other_schemas_keep_their_meaning_or_fail() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Event {
        Paid { a: i64 },
        Part { a: i64 },
    }
    #[derive(Serialize, Deserialize)]
    struct Whole {
        part: Event,
    }

    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    let client = client_of(&cluster).await;

    let older = json!({ "type": "record", "name": "Order", "fields": [
        { "name": "remark", "type": "string", "default": null },
        { "name": "removed", "type": "boolean" },
        { "name": "id", "type": "int" },
    ]});
    let orders = Codec::<Order>::avro(&client, "t-value", ORDER).unwrap();
    let read = orders
        .decode(&api.written("older", &older, b"\x02x\x01\x0e").await)
        .await;
    assert_eq!(
        json!(read.unwrap()),
        json!({ "id": 7, "note": "x", "sizes": {}, "more": ["L"] })
    );
    assert_eq!(api.ask("GET /subjects").await, Ok(json!(["older"])));

    // The writer imports its type, which has the same fields as the reader's first branch.
    let named = |name: &str, field: &str, of: &Value| json!({ "type": "record", "name": name, "fields": [{ "name": field, "type": of }] });
    api.register("part", &record("Part", &["a"])).await.unwrap();
    assert_eq!(api.register("whole", &whole("part", 1)).await, Ok(3));
    let branches = ["Paid", "Part"].map(|name| named(name, "a", &json!("long")));
    let schema = named("Whole", "part", &json!(branches)).to_string();
    let events = Codec::<Whole>::avro(&client, "whole", &schema).unwrap();
    let read = events.decode(&message(frame(SchemaId(3), &[10]))).await;
    assert_eq!(read.unwrap().part, Event::Part { a: 5 });

    let decimal = |scale: u32| json!({ "type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale });
    let time = |unit: &str| json!({ "type": "long", "logicalType": format!("timestamp-{unit}") });
    for (subject, writer, reader, payload) in [
        ("scale", decimal(2), decimal(4), &[2u8, 5][..]),
        ("unit", time("millis"), time("micros"), &[2][..]),
        ("width", json!("double"), json!("float"), &[1; 8][..]),
    ] {
        let written = api
            .written(subject, &named("R", "v", &writer), payload)
            .await;
        let codec = Codec::<Value>::avro(&client, subject, &named("R", "v", &reader).to_string());
        let error = codec.unwrap().decode(&written).await.unwrap_err();
        assert!(error.to_string().contains("cannot be read as"), "{error}");
        assert!(
            matches!(error, CodecError::IncompatibleSchema(_)),
            "{error}"
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_enum_in_another_order_than_its_union_is_matched_by_name() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Event {
        Refunded { cents: i64 },
        Paid { cents: i64 },
        Closed,
        Opened,
        Tipped { cents: i64 },
    }

    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    let client = client_of(&cluster).await;

    let payment = |name: &str| json!({ "type": "record", "name": name, "fields": [{ "name": "cents", "type": "long" }] });
    let empty = |name: &str| json!({ "type": "record", "name": name, "fields": [] });
    let branches = [
        payment("Paid"),
        payment("Refunded"),
        empty("Opened"),
        empty("Closed"),
        payment("Tipped"),
    ];
    let schema = json!({ "type": "array", "items": branches });
    let codec = Codec::<Vec<Event>>::avro(&client, "t-value", &schema.to_string()).unwrap();

    let events = vec![
        Event::Paid { cents: 7 },
        Event::Opened,
        Event::Tipped { cents: 7 },
    ];
    let written = api
        .written("t-value", &schema, &[6, 0, 14, 4, 8, 14, 0])
        .await;

    assert_eq!(codec.decode(&written).await.unwrap(), events);
    assert_eq!(codec.encode(&events).await.ok(), written.value);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_valid_record_that_its_type_would_misread_is_not_skipped() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Paid {
        cents: i64,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Refunded {
        cents: i64,
    }
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Paid(Paid),
        Refunded(Refunded),
    }
    #[derive(Debug, Serialize, Deserialize)]
    enum Swapped {
        Refunded(Refunded),
        Paid(Paid),
    }

    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    let client = client_of(&cluster).await;

    let payment = |name: &str| json!({ "type": "record", "name": name, "fields": [{ "name": "cents", "type": "long" }] });
    let schema = json!([payment("Paid"), payment("Refunded")]);
    let refund = api.written("t-value", &schema, &[2, 14]).await;

    let untagged = Codec::<Untagged>::avro(&client, "t-value", &schema.to_string()).unwrap();
    let read = untagged.decode(&refund).await;
    assert!(matches!(read, Err(CodecError::TypeMismatch(_))), "{read:?}");

    let swapped = Codec::<Swapped>::avro(&client, "t-value", &schema.to_string()).unwrap();
    let read = swapped.decode(&refund).await;
    assert!(
        matches!(read, Ok(Swapped::Refunded(Refunded { cents: 7 }))),
        "{read:?}"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn json_refuses_the_numbers_that_it_would_write_as_null() {
    #[derive(Serialize)]
    struct Trip {
        speeds: BTreeMap<u8, Vec<Option<f32>>>,
    }

    let trip = |speed: f32| Trip {
        speeds: BTreeMap::from([(1, vec![None, Some(speed)])]),
    };
    let codec = Codec::json();

    assert_eq!(
        codec.encode(&trip(1.5)).await.unwrap(),
        r#"{"speeds":{"1":[null,1.5]}}"#
    );
    for speed in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
        let error = codec.encode(&trip(speed)).await.unwrap_err();
        assert!(error.to_string().contains("cannot represent"), "{error}");
        assert!(!error.is_bad_record());
    }
}

#[tokio::test]
async fn only_malformed_json_is_a_bad_record() {
    let codec = Codec::<Order>::json();
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);

    let new_symbol = r#"{"id": 1, "sizes": {}, "more": ["XL"]}"#;
    for valid in [new_symbol, r#"{"id": 1}"#, r#"{"id": 1e999}"#, &deep] {
        let error = codec.decode(&message(valid.to_owned())).await.unwrap_err();
        assert!(matches!(error, CodecError::TypeMismatch(_)), "{error}");
    }

    // The type refuses each of these before the parser reaches the damage.
    for malformed in [
        &br#"{"id": "x", "#[..],
        b"[[]] x",
        b"{\"id\": [], \"note\": \"\xff\"}",
    ] {
        let error = codec.decode(&message(malformed)).await.unwrap_err();
        assert!(error.is_bad_record(), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registry_that_cannot_be_asked_makes_no_record_bad() {
    let cluster = Cluster::start_with(1, |it| it.level_newest = floe_model::Level::FIRST).await;
    let codec = Codec::<Order>::avro(&client_of(&cluster).await, "t-value", ORDER).unwrap();

    let error = codec
        .decode(&message(frame(SchemaId(1), &[])))
        .await
        .unwrap_err();
    assert!(
        matches!(error, CodecError::Client(_)) && !error.is_bad_record(),
        "{error}"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn confluents_python_client_reads_typed_records_and_the_reverse() {
    let Some(python) = std::env::var_os("FLOE_SCHEMAS_PYTHON") else {
        return floe_testkit::skip(
            "set FLOE_SCHEMAS_PYTHON to the Python that scripts/test-schemas installs",
        );
    };

    let cluster = cluster(1).await;
    let api = Api::of(&cluster, 1).await;
    let client = client_of(&cluster).await;
    let avro = Codec::<Order>::avro(&client, "avro-value", ORDER);
    let json = Codec::json_schema(
        &client,
        "json-value",
        r#"{"title": "Order", "required": ["id"]}"#,
    );

    for (format, codec) in [("avro", avro.unwrap()), ("json", json.unwrap())] {
        let sent = to_hex(&codec.encode(&order()).await.unwrap());
        let output = Command::new(&python)
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/../../tests/schemas/rewrite.py"
            ))
            .args([&format!("http://{}", api.addr), format, &sent])
            .env("no_proxy", "127.0.0.1")
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );

        let (seen, rewritten): (Order, [Vec<u8>; 2]) =
            serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(seen, order());
        for bytes in rewritten {
            assert_eq!(codec.decode(&message(bytes)).await.unwrap(), order());
        }
    }
    cluster.stop().await;
}
