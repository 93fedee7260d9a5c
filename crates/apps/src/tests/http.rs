//! What the server decides without a cluster.

use floe_env::Clock as _;
use floe_test_cluster::eventually;
use serde_json::json;

use super::fixture::{Fixture, LIFETIME_MS, request};
use crate::{Grant, Permission, SigningKey};

const POST: &str = "POST /v1/topics/t/records";
const READABLE: &str = "access-control-allow-origin: https://shop.example\r\n";

#[tokio::test]
async fn a_page_can_read_why_its_token_is_refused() {
    let (app, _port) = Fixture::without_cluster(json!({})).await;
    let now_s = app.clock.wall_ms() / 1000;
    let valid = json!({"iss": "floe-apps", "aud": "floe-apps", "sub": "ann", "exp": now_s + 600, "floe_grants": []});

    for (claim, value, cause) in [
        ("iss", json!("other"), "issuer"),
        ("aud", json!("kafka"), "audience"),
        ("exp", json!(now_s - 1), "expired"),
        ("exp", json!(now_s + 7200), "token_lifetime"),
        ("exp", json!(1e300), "token_lifetime"),
        ("nbf", json!(now_s + 300), "becomes valid"),
        ("floe_grants", json!({}), "not an array"),
        (
            "floe_grants",
            json!([{"topic": "t", "allow": ["read"]}]),
            "exactly one",
        ),
        (
            "floe_grants",
            json!([{"topic": "t", "key": "k", "prefix": "", "allow": []}]),
            "exactly one",
        ),
        (
            "floe_grants",
            json!([{"topic": "t", "prefix": null, "allow": []}]),
            "valid string",
        ),
        (
            "floe_grants",
            json!([{"topic": "t", "prefix": "", "except": "k", "allow": []}]),
            "'except'",
        ),
        (
            "floe_grants",
            json!([{"topic": "t", "key": "k", "allow": ["all"]}]),
            "only 'read'",
        ),
    ] {
        let mut claims = valid.clone();
        claims[claim] = value;
        let response = app
            .get(&app.key.sign(&claims).unwrap(), "watch?key=t/k")
            .await;

        assert!(
            response.status == 401 && response.head.contains(READABLE),
            "{response:?}"
        );
        assert!(
            response.json["error"].as_str().unwrap().contains(cause),
            "{cause}: {response:?}"
        );
    }

    let foreign = SigningKey::generate().unwrap().sign(&valid).unwrap();
    app.get(&foreign, "watch?key=t/k")
        .await
        .is(401, "token_invalid");
    app.get("", "watch?key=t/k").await.is(401, "token_missing");

    let writer = app.token_for_all("ann");
    app.get("", &format!("watch?key=t/k&access_token={writer}"))
        .await
        .is(401, "token_invalid");
    let reader = app.token("ann", &[Grant::key("t", "k", &[Permission::Read])]);
    app.watch("", &format!("key=t/k&access_token={reader}"))
        .await;
}

#[tokio::test]
async fn every_key_of_a_request_needs_its_grant() {
    let (app, _port) = Fixture::without_cluster(json!({})).await;
    let token = app.token(
        "ann",
        &[Grant::key(
            "t",
            "k1",
            &[Permission::Read, Permission::Write],
        )],
    );

    for path in [
        "watch?key=t/k1&key=t/k2",
        "watch?key=t/k1&key=u/k1",
        "watch?key=t/k12",
        "watch?key=t/k1%00",
        "watch?prefix=t/k1",
        "topics/t/latest?key_hex=6b32",
        "topics/hidden/latest?key=k1",
    ] {
        app.get(&token, path).await.is(403, "denied");
    }
    for body in [
        r#"[{"key":"k1","value":1},{"key":"k2","value":1}]"#,
        r#"{"key":"k1","value":null}"#,
        r#"{"value":1}"#,
    ] {
        app.post(&token, "t", body).await.is(403, "denied");
    }

    for path in [
        "watch?key=t/k1&prefix=t/",
        "topics/t/latest?key=k1&key=k2",
        "watch",
    ] {
        app.get(&token, path).await.is(400, "bad_request");
    }
    for body in [
        r#"{"key":"k1","key":"k2","value":1}"#,
        r#"{"key":"k1","value":1,"partition":0}"#,
        r#"{"key":"k1"}"#,
    ] {
        app.post(&token, "t", body).await.is(400, "bad_request");
    }
    app.get(&app.token_for_all("bob"), "watch?key=hidden/k")
        .await
        .is(404, "unknown_topic");
}

#[tokio::test]
async fn only_listed_origins_pass_a_preflight() {
    let (app, _port) = Fixture::without_cluster(json!({})).await;
    let preflight = request("OPTIONS /v1/watch", "", "");

    let allowed = app.open(&preflight).await.response().await.is(204, "");
    assert!(allowed.head.contains(READABLE) && allowed.head.contains("max-age: 7200"));

    let foreign = preflight.replace("shop.example", "shop.example.org");
    let refused = app
        .open(&foreign)
        .await
        .response()
        .await
        .is(403, "origin_denied");
    assert!(!refused.head.contains("allow-origin") && refused.head.contains("vary: Origin"));

    assert!(
        app.get("", "floe.js")
            .await
            .is(200, "")
            .head
            .contains("allow-origin: *")
    );
}

#[tokio::test]
async fn the_body_of_a_request_is_never_taken_for_the_next_request() {
    let (app, _port) = Fixture::without_cluster(json!({})).await;
    let token = app.token_for_all("ann");
    let inner = request("GET /v1/floe.js", "", "");

    let pipeline = [
        request(POST, "", &inner),
        request(POST, &token, &inner.repeat(200)),
        request("GET /", "", ""),
    ];
    let mut wire = app.open(&pipeline.concat()).await;
    wire.response().await.is(401, "token_missing");
    wire.response().await.is(400, "bad_json");
    wire.response().await.is(404, "not_found");

    wire.send(&format!(
        "{POST} HTTP/1.1\r\nContent-Length: {}\r\n\r\n",
        inner.len()
    ))
    .await;
    wire.response().await.is(401, "token_missing");
    wire.send(&inner).await;
    assert_eq!(wire.line().await, None);

    let head = format!(
        "{POST} HTTP/1.1\r\nAuthorization: Bearer {token}\r\nTransfer-Encoding: chunked\r\n"
    );
    let mut wire = app
        .open(&format!("{head}Expect: 100-continue\r\n\r\n"))
        .await;
    wire.response().await.is(100, "");
    wire.send(&format!("1\r\n[\r\n1\r\n]\r\n0\r\n\r\n{inner}"))
        .await;
    assert_eq!(
        wire.response().await.json["error"],
        "the array has no records"
    );
    assert_eq!(wire.line().await, None);

    let large = "x".repeat(0x10001);
    app.open(&format!("{head}\r\n10001\r\n{large}"))
        .await
        .response()
        .await
        .is(413, "too_large");
    app.post(&token, "t", &large).await.is(413, "too_large");
    app.get(&large, "watch").await.is(431, "too_large");
    app.open("nonsense\0\r\n\r\n")
        .await
        .response()
        .await
        .is(400, "bad_request");
}

#[tokio::test]
async fn a_token_must_outlast_its_body() {
    let (app, _port) = Fixture::without_cluster(json!({})).await;
    let token = app.token_for_all("ann");

    let head = format!(
        "{POST} HTTP/1.1\r\nAuthorization: Bearer {token}\r\nContent-Length: 11\r\nExpect: 100-continue\r\n\r\n"
    );
    let mut wire = app.open(&head).await;
    wire.response().await.is(100, "");

    app.clock.set_skew_ms(LIFETIME_MS);
    wire.send(r#"{"value":1}"#).await;
    wire.response().await.is(401, "token_expired");
}

#[tokio::test]
async fn a_new_stream_ends_the_oldest_of_its_user() {
    let (app, _port) = Fixture::without_cluster(json!({"user_streams": 1})).await;
    let token = app.token_for_all("ann");

    let mut oldest = app.watch(&token, "key=t/a").await;
    let mut newest = app.watch(&token, "key=t/a").await;
    let end = oldest.event("end").await;
    assert_eq!(end["code"], "too_many_streams");
    assert_eq!(end["retriable"], true);

    app.server.shutdown().await;
    assert_eq!(newest.event("end").await["code"], "stopping");
}

#[tokio::test]
async fn a_stream_that_opens_during_an_outage_reports_it() {
    let (app, _port) = Fixture::without_cluster(json!({})).await;
    let token = app.token_for_all("ann");

    let keys = app.watch(&token, "key=t/a").await;
    let prefix = app.watch(&token, "prefix=t/").await;
    for mut stream in [keys, prefix] {
        let outage = stream.event("unavailable").await;
        assert_eq!(outage["code"], "unavailable");
        assert_eq!(outage["partitions"], json!([0]));
    }
}

#[tokio::test]
async fn a_list_of_keys_grants_exactly_those() {
    let (app, _port) = Fixture::without_cluster(json!({})).await;
    let sign = |mut grant: serde_json::Value| {
        grant["topic"] = json!("t");
        grant["allow"] = json!(["read"]);
        let expires_at_s = (app.clock.wall_ms() + LIFETIME_MS) / 1000;
        let claims = json!({"iss": "floe-apps", "aud": "floe-apps", "sub": "ann", "exp": expires_at_s, "floe_grants": [grant]});
        app.key.sign(&claims).unwrap()
    };

    let token = sign(json!({"keys": ["a", "b"]}));
    let stream = app.get(&token, "watch?key=t/a&key=t/b").await.is(200, "");
    assert!(
        stream
            .head
            .contains("cache-control: no-store, no-transform")
    );
    for query in [
        "key=t/a&key=t/c",
        "key=t/ab",
        "key=t/",
        "key=u/a",
        "prefix=t/a",
    ] {
        app.get(&token, &format!("watch?{query}"))
            .await
            .is(403, "denied");
    }
    app.post(&token, "t", r#"{"key":"a","value":1}"#)
        .await
        .is(403, "denied");
    app.get(&sign(json!({"keys": []})), "watch?key=t/a")
        .await
        .is(403, "denied");

    for grant in [
        json!({"keys": "a"}),
        json!({"keys": ["a", 1]}),
        json!({"keys": ["a"], "key": "a"}),
    ] {
        app.get(&sign(grant), "watch?key=t/a")
            .await
            .is(401, "token_invalid");
    }
}

#[tokio::test]
async fn a_stream_beyond_a_limit_is_told_to_retry_and_closed_streams_return_their_shares() {
    let (app, _port) = Fixture::without_cluster(
        json!({"user_streams": 2, "watched_keys": 2, "watched_prefixes": 1}),
    )
    .await;
    let [ann, bob] = ["ann", "bob"].map(|user| app.token_for_all(user));
    let open = [
        app.watch(&ann, "key=t/a&key=u/b").await,
        app.watch(&ann, "prefix=t/").await,
    ];

    for (token, query, code) in [
        (&ann, "key=t/a", "busy"),
        (&bob, "key=t/c", "busy"),
        (&bob, "prefix=u/", "busy"),
    ] {
        let end = app.watch(token, query).await.event("end").await;
        assert_eq!(
            (&end["code"], &end["retriable"]),
            (&json!(code), &json!(true))
        );
    }

    drop(open);
    let budgets = &app.server.service.budgets;
    let used =
        || budgets.streams.used() + budgets.watched_keys.used() + budgets.watched_prefixes.used();
    eventually("the shares return", async || used() == 0).await;

    let mut stream = app.watch(&ann, "key=t/a").await;
    app.server.shutdown().await;
    assert_eq!(stream.event("end").await["code"], "stopping");
}
