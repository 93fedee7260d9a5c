//! The stamps of samples, and the compression of what a server writes.

use floe_client::{Client, Compression, Record};
use floe_model::to_hex;
use futures::future::join_all;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::fixture::{Fixture, cluster};
use crate::samples::Stamp;
use crate::{Grant, Permission};

fn sample_with(field: &str, value: Value) -> Value {
    let mut sample =
        json!({"key": "k", "value": 1, "sender": "phone", "sequence": 7, "taken_ms": 1000});
    sample[field] = value;
    sample
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_keeps_its_stamp_and_gets_the_timestamp_of_the_server() {
    let (cluster, client) = cluster(1).await;
    let app = Fixture::start(&client, json!({})).await;
    let token = app.token_for_all("ann");
    let began_ms = app.server.service.env.clock.wall_ms();

    let sample = sample_with("value", json!("here"));
    app.post_samples(&token, "t", &sample).await.is(200, "");

    let table = Box::pin(client.table("t")).await.unwrap();
    let stored = Box::pin(table.get("k")).await.unwrap().unwrap();
    let expected = Record::default()
        .header("floe.app.user", "ann")
        .header("floe.app.sender", "phone")
        .header("floe.app.sequence", "7")
        .header("floe.app.taken_ms", "1000");
    assert_eq!(stored.headers, expected.headers);
    assert!(stored.timestamp_ms >= began_ms);

    let mut stream = app.watch(&token, "key=t/k").await;
    let event = stream.event("record").await;
    for field in ["value", "sender", "sequence", "taken_ms"] {
        assert_eq!(event[field], sample[field]);
    }
    assert_eq!(app.get(&token, "topics/t/latest?key=k").await.json, event);

    let postdated = sample_with("taken_ms", json!(2 * began_ms));
    app.post_samples(&token, "t", &postdated).await.is(200, "");
    let taken_ms = stream.event("record").await["taken_ms"].as_i64().unwrap();
    assert!((began_ms..=app.server.service.env.clock.wall_ms()).contains(&taken_ms));

    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_sample_is_refused_with_the_name_of_its_field() {
    let (app, _port) = Fixture::without_cluster(json!({"user_requests": 1000})).await;
    let token = app.token("ann", &[Grant::key("t", "k", &[Permission::Write])]);

    let cases = [
        ("key", Value::Null),
        ("value", Value::Null),
        ("sender", json!("")),
        ("sender", json!("x".repeat(65))),
        ("sender", json!(1)),
        ("sequence", json!(-1)),
        ("sequence", json!("1")),
        ("sequence", json!(1_u64 << 53)),
        ("taken_ms", json!(1.5)),
        ("taken_ms", Value::Null),
        ("timestamp_ms", json!(1)),
    ];
    for (field, value) in cases {
        let sample = sample_with(field, value);
        let response = app.post_samples(&token, "t", &sample).await;
        let reason = response.is(400, "bad_request").json["error"].to_string();
        assert!(reason.contains(field), "{sample}: {reason}");
    }

    let foreign = sample_with("key", json!("other"));
    app.post_samples(&token, "t", &foreign)
        .await
        .is(403, "denied");
    app.post(&token, "t", &sample_with("value", json!(1)).to_string())
        .await
        .is(400, "bad_request");
}

#[test]
fn the_invalid_headers_of_another_producer_are_no_stamp() {
    let record = Record::default()
        .header("floe.app.sender", "import")
        .header("floe.app.sequence", "first")
        .header("floe.app.taken_ms", "1000");

    assert_eq!(Stamp::of_headers(&record.headers), None);
}

async fn compressing(client: &Client, compression: Compression) -> Fixture {
    let settings = json!({
        "behind_proxy": true,
        "origins": ["*"],
        "topics": {"u": {"compression": compression}},
        "limits": {"user_requests": 1000, "user_bytes": "10 MiB"},
    });
    Fixture::with_settings(client, settings).await
}

/// A record whose value no codec can shrink.
fn noise(size_bytes: usize) -> String {
    let blocks = (0_u32..).flat_map(|block| Sha256::digest(block.to_be_bytes()));
    let value: Vec<u8> = blocks.take(size_bytes).collect();
    json!({"key": "k", "value_hex": to_hex(&value)}).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_grows_under_compression_is_refused_before_it_can_fail_a_batch() {
    let (cluster, client) = cluster(1).await;

    for compression in Compression::ALL {
        let app = compressing(&client, compression).await;
        let token = app.token_for_all("ann");

        // The topic accepts batches of 2,000 bytes, and the server estimates 132 for everything but the value.
        let largest_bytes = match compression {
            Compression::None => 1868,
            _ => 1742,
        };
        let bodies = [largest_bytes, largest_bytes + 1, 900, 900].map(noise);
        let responses = join_all(bodies.iter().map(|body| app.post(&token, "u", body))).await;

        let statuses: Vec<_> = responses.iter().map(|response| response.status).collect();
        assert_eq!(statuses, [200, 413, 200, 200], "{compression:?}");
    }

    cluster.stop().await;
}
