//! Writes and watches through a server, with a cluster behind it.

use floe_client::partition_for_key;
use floe_test_cluster::eventually;
use futures::future::join_all;
use serde_json::json;

use super::fixture::{Fixture, LIFETIME_MS, cluster, request};

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_follows_another_server_until_its_token_expires() {
    let (cluster, client) = cluster(1).await;
    let phones = Fixture::start(&client, json!({})).await;
    let browsers = Fixture::start(&client, json!({})).await;
    let courier = phones.token_for_all("courier");
    let customer = browsers.token_for_all("customer");
    let idle_tasks = browsers.server.service.tasks.len();

    let mut stream = browsers.watch(&customer, "key=t/a%2Fb+c&key=u/%ff").await;
    let absent = [stream.event("deleted").await, stream.event("deleted").await];
    let binary = json!({"topic": "u", "key": null, "key_hex": "ff"});
    assert!(absent.contains(&binary), "{absent:?}");

    let value = "{\"id\": 12345678901234567890123,\n\n\"lat\": 1.10}";
    phones
        .post(
            &courier,
            "t",
            &format!(r#"{{"key":"a/b c","value":{value}}}"#),
        )
        .await
        .is(200, "");
    let event = stream.event("record").await;
    assert_eq!(
        (&event["topic"], &event["value"], event.get("headers")),
        (&json!("t"), &json!(value), None)
    );
    assert_eq!(
        browsers
            .get(&customer, "topics/t/latest?key=a/b%20c")
            .await
            .json,
        event
    );

    // The first stream does not get the record again when a second one makes the server read it.
    assert_eq!(
        browsers
            .watch(&customer, "key=t/a/b+c")
            .await
            .event("record")
            .await,
        event
    );
    let mut prefix = browsers.watch(&customer, "prefix=t/a/").await;
    prefix.event("restart").await;
    assert_eq!(prefix.event("record").await, event);

    phones
        .post(&courier, "t", r#"{"key":"a/b c","value":null}"#)
        .await
        .is(200, "");
    stream.event("deleted").await;
    prefix.event("deleted").await;
    browsers
        .get(&customer, "topics/t/latest?key=a/b+c")
        .await
        .is(404, "no_value");

    browsers.clock.set_skew_ms(LIFETIME_MS);
    phones
        .post(&courier, "t", r#"{"key":"a/b c","value":"later"}"#)
        .await
        .is(200, "");
    assert_eq!(stream.event("end").await["code"], "token_expired");
    assert_eq!(prefix.event("end").await["code"], "token_expired");
    browsers
        .get(&customer, "topics/t/latest?key=a/b+c")
        .await
        .is(401, "token_expired");

    eventually("the watches end", async || {
        browsers.server.service.tasks.len() == idle_tasks
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_outlast_a_missing_topic_and_their_other_topics_continue() {
    let (cluster, client) = cluster(1).await;
    let app = Fixture::start(&client, json!({})).await;
    let token = app.token_for_all("ann");
    let idle_tasks = app.server.service.tasks.len();

    let mut keys = app.watch(&token, "key=missing/k&key=t/k").await;
    let mut prefix = app.watch(&token, "prefix=missing/").await;
    let mut events = [keys.any_event().await, keys.any_event().await];
    events.sort_by(|one, other| one.name.cmp(&other.name));
    assert_eq!(events[0].data, json!({"topic": "t", "key": "k"}));
    assert_eq!(events[1].data["code"], "unknown_topic");
    assert_eq!(prefix.event("unavailable").await["code"], "unknown_topic");

    let creation = client.admin().create_topic("missing");
    Box::pin(creation.config("key.index.enable", "true").send())
        .await
        .unwrap();
    assert_eq!(keys.event("deleted").await["topic"], "missing");
    assert_eq!(keys.event("unavailable").await["partitions"], json!([]));
    prefix.event("restart").await;
    prefix.event("current").await;

    // The retries end with the last stream.
    Box::pin(client.admin().delete_topic("missing"))
        .await
        .unwrap();
    assert_eq!(keys.event("unavailable").await["partitions"], json!([0]));
    drop(keys);
    eventually("the watches end", async || {
        app.server.service.tasks.len() == idle_tasks
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_is_written_with_its_id_only_until_its_deadline() {
    let (cluster, client) = cluster(1).await;
    let app = Fixture::start(&client, json!({})).await;
    let token = app.token_for_all("ann");

    let head = app.get("", "time").await.is(204, "").head;
    let mut lines = head.lines();
    let now_ms = lines.find_map(|line| line.strip_prefix("server-time-ms: "));
    let deadline_ms = now_ms.unwrap().parse::<i64>().unwrap() + LIFETIME_MS / 2;

    let post = async |deadline: &str, id: &str| {
        let body = json!({"key": "k", "value": 1, "id": id}).to_string();
        let text = request("POST /v1/topics/t/records", &token, &body);
        let text = text.replacen("Origin", &format!("Deadline-Ms: {deadline}\r\nOrigin"), 1);
        app.open(&text).await.response().await
    };
    let deadline = deadline_ms.to_string();
    post(&deadline, "first").await.is(200, "");
    post("soon", "second").await.is(400, "bad_request");
    post(&deadline, "").await.is(400, "bad_request");
    post(&deadline, &"x".repeat(129))
        .await
        .is(400, "bad_request");

    app.clock.set_skew_ms(LIFETIME_MS / 2 + 1);
    let late = post(&deadline, "second").await.is(503, "late");
    assert_eq!(late.json["records"], json!([{"status": "refused"}]));

    let table = Box::pin(client.table("t")).await.unwrap();
    let stored = Box::pin(table.get("k")).await.unwrap().unwrap();
    let expected = floe_client::Record::default()
        .header("floe.app.user", "ann")
        .header("floe.app.id", "first");
    assert_eq!(stored.headers, expected.headers);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_made_up_cursor_reveals_no_key_outside_the_prefix() {
    let (cluster, client) = cluster(1).await;
    let app = Fixture::start(&client, json!({})).await;
    let token = app.token_for_all("ann");
    let records = ["a", "b", "b/1", "b0", "c"].map(|key| json!({"key": key, "value": 1}));
    app.post(&token, "t", &json!(records).to_string())
        .await
        .is(200, "");

    let topic = Box::pin(client.admin().describe_topic("t")).await.unwrap();
    let cursor = format!(
        "Last-Event-ID: {}-0:0-1:0\r\nOrigin",
        floe_model::to_hex(&topic.topic_id.0)
    );
    let mut stream = app
        .open(&request("GET /v1/watch?prefix=t/b/", &token, "").replacen("Origin", &cursor, 1))
        .await;
    assert_eq!(stream.event("record").await["key"], "b/1");

    app.post(&token, "t", r#"{"key":"b/2","value":1}"#)
        .await
        .is(200, "");
    assert_eq!(stream.event("record").await["key"], "b/2");

    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_get_limits_only_further_gets() {
    let (cluster, client) = cluster(1).await;
    let app = Fixture::start(&client, json!({"user_bytes": 100})).await;
    let [ann, bob] = ["ann", "bob"].map(|user| app.token_for_all(user));
    let record = json!({"key": "k", "value": "x".repeat(60_000)});
    app.post(&ann, "t", &record.to_string()).await.is(200, "");

    let get = async || app.get(&bob, "topics/t/latest?key=k").await;
    assert_eq!(get().await.json["value"], record["value"]);
    get().await.is(429, "rate_limited");
    app.post(&bob, "t", r#"{"value":1}"#).await.is(200, "");

    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_record_fails_its_whole_request_and_no_other() {
    let (cluster, client) = cluster(1).await;
    let app = Fixture::start(&client, json!({"user_requests": 1000})).await;
    let token = app.token_for_all("ann");

    let valid = json!({"key": "k", "value": "x".repeat(1800)});
    let bodies = [
        json!([valid, {"value": 1}]),
        json!([valid, {"key": "k", "value": "x".repeat(2000)}]),
        valid,
    ];
    let bodies = bodies.map(|body| body.to_string());
    let responses = join_all(
        bodies
            .iter()
            .cycle()
            .take(12)
            .map(|body| app.post(&token, "u", body)),
    )
    .await;

    let statuses: Vec<_> = responses.iter().map(|response| response.status).collect();
    assert_eq!(statuses, [400, 413, 200].repeat(4), "{responses:?}");
    assert_eq!(
        app.get(&token, "topics/u/latest?key=k").await.json["offset"],
        3
    );
    assert_eq!(app.server.service.budgets.unacknowledged_bytes.used(), 0);

    let table = Box::pin(client.table("u")).await.unwrap();
    let stored = Box::pin(table.get("k")).await.unwrap().unwrap();
    assert_eq!(
        stored.headers,
        floe_client::Record::default()
            .header("floe.app.user", "ann")
            .headers
    );

    let post = async || app.post(&token, "missing", r#"{"value":1}"#).await;
    post().await.is(404, "unknown_topic");
    assert_eq!(
        app.watch(&token, "key=missing/k")
            .await
            .event("unavailable")
            .await["code"],
        "unknown_topic"
    );

    Box::pin(client.admin().create_topic("missing").send())
        .await
        .unwrap();
    post().await.is(200, "");
    app.get(&token, "topics/missing/latest?key=k")
        .await
        .is(409, "topic_refuses");

    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_survives_its_leader_and_is_acknowledged_only_by_a_majority() {
    let (mut cluster, client) = cluster(3).await;
    let app = Fixture::start(
        &client,
        json!({"request_size": 100, "partition_unacknowledged": 200}),
    )
    .await;
    let token = app.token_for_all("ann");
    let post = async || app.post(&token, "u", r#"{"key":"k","value":1}"#).await;

    post().await.is(200, "");
    let mut stream = app.watch(&token, "key=u/k").await;
    assert_eq!(stream.event("record").await["offset"], 0);

    let partition = partition_for_key(b"k", 2);
    let topic = Box::pin(client.admin().describe_topic("u")).await.unwrap();
    let key = floe_test_cluster::key_of(&topic, partition);
    let leader = cluster.leader(key).await.0;
    cluster.kill_node(leader).await;

    let written = json!({"records": [{"status": "written", "partition": partition, "offset": 1}]});
    assert_eq!(post().await.json, written);
    assert_eq!(stream.event("record").await["offset"], 1);

    // Without a majority, one post waits and fills the partition's budget, so the first response is the other's refusal.
    let leader = cluster.leader(key).await.0;
    let follower = cluster.ids().into_iter().find(|&id| id != leader).unwrap();
    cluster.kill_node(follower).await;

    let (first, _, _) = futures::future::select_all([Box::pin(post()), Box::pin(post())]).await;
    assert_eq!(
        first.is(503, "busy").json["records"],
        json!([{"status": "refused"}])
    );

    cluster.kill_node(leader).await;
}
