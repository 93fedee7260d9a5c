//! What the API tells of the cluster, its topics and its groups.

use floe_client::{Offset, Start, TopicName, TopicPartition};
use floe_model::PartitionIndex;

use super::latest_outages::{start_console, unreplicated_table};
use super::*;

/// Moves a group without members to an offset of partition 0.
async fn seek(client: &Client, group: &str, topic: &str, offset: i64) {
    let place = TopicPartition {
        topic: TopicName::new(topic).unwrap(),
        partition: PartitionIndex(0),
    };
    let places = [(place, Offset(offset))];
    client.admin().seek_group(group, &places).await.unwrap();
}

fn encoded(name: &str) -> String {
    let bytes = name.bytes().map(|byte| format!("%{byte:02x}"));
    bytes.collect()
}

/// Asks until `is_so`, since a look may be some seconds old.
async fn until(served: &TestServer, path: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    let mut document = Value::Null;
    floe_testkit::eventually(path, async || {
        document = served.get(path).await;
        is_so(&document)
    })
    .await;
    document
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_page_says_how_the_cluster_is() {
    let served = serve().await;
    served.become_ready().await;
    served.use_every_metric().await;
    let cluster = served.get("/api/v1/cluster").await;
    // The disk of who tests may be rather full.
    assert_ne!(cluster["summary"]["state"], "bad", "{cluster}");
    assert_eq!(cluster["status"]["nodes"], 1);
    assert_eq!(cluster["nodes"][0]["stopped_without"], 1);
    assert_eq!(cluster["topics"][0]["name"], "orders");
    assert_eq!(cluster["topics"][0]["records"], 1);
    let node = served.get("/api/v1/nodes/1").await;
    assert_eq!(node["stopped"][0]["topic"], "orders");
    let hosted = &node["topics"][0];
    assert_eq!(hosted["name"], "orders");
    assert_eq!(hosted["replicas"], node["node"]["replicas"]);
    for (path, status) in [
        ("/api/v1/nodes/7", 404),
        ("/api/v1/nodes/x", 400),
        ("/api/v1/topics/nothing", 404),
        ("/api/v1/topics/a%2Fb", 400),
        ("/api/v1/group?name=nobody", 404),
        ("/api/v1/group", 400),
        ("/api/v1/topics?sort=color", 400),
        ("/api/v1/topics?limit=x", 400),
        ("/api/v1/nothing", 404),
    ] {
        let (answered, refusal) = served.ask("GET", path, "").await;
        assert_eq!(answered, status, "{path}: {refusal}");
        assert!(refusal["error"].is_string() && refusal["code"].is_string());
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_behind_by_the_age_of_its_oldest_unread_record() {
    let served = serve().await;
    served.become_ready().await;
    let client = served.client().await;
    client.admin().create_topic("orders").send().await.unwrap();
    let producer = client.producer("orders").build().await.unwrap();
    let made_ms = served.env.clock.wall_ms() - 100_000;
    for place in 0..4 {
        let record = Record::new("espresso").timestamp_ms(made_ms + place * 10_000);
        producer.send(record).await.unwrap();
    }
    seek(&client, "half", "orders", 2).await;
    seek(&client, "done", "orders", 4).await;
    let groups = until(&served, "/api/v1/groups", |groups| {
        groups["groups"][0]["lag_ms"].is_i64() && groups["total"] == 2
    });
    let groups = groups.await;
    // The furthest behind comes first.
    let (half, done) = (&groups["groups"][0], &groups["groups"][1]);
    assert_eq!((&half["group"], &half["lag"]), (&"half".into(), &2.into()));
    let lag_ms = half["lag_ms"].as_i64().unwrap();
    assert!((80_000..95_000).contains(&lag_ms), "{lag_ms}");
    assert_eq!((&done["lag"], &done["lag_ms"]), (&0.into(), &0.into()));
    assert_eq!(done["pace"], "keeps_up");
    let half = served.get("/api/v1/group?name=half").await;
    let row = &half["group"]["partitions"][0];
    assert_eq!(
        (&row["lag"], &row["committed_offset"]),
        (&2.into(), &2.into())
    );
    assert!(row["lag_ms"].as_i64().unwrap() >= lag_ms, "{row}");
    let topic = served.get("/api/v1/topics/orders").await;
    assert_eq!(topic["groups"].as_array().unwrap().len(), 2);
    assert_eq!(topic["records"], 4);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_with_names_that_no_path_can_carry_are_opened_and_deleted() {
    let served = serve().await;
    served.become_ready().await;
    let client = served.client().await;
    client.admin().create_topic("orders").send().await.unwrap();
    for name in [
        "..",
        "a/b",
        "%2e",
        "<img src=x onerror=alert(1)>",
        "ä & ?",
        "",
    ] {
        seek(&client, name, "orders", 0).await;
        let path = format!("/api/v1/group?name={}", encoded(name));
        let document = served.get(&path).await;
        assert_eq!(document["group"]["group"], name);
        let (status, deleted) = served.ask("DELETE", &path, "").await;
        assert_eq!(
            (status, &deleted["group"]),
            (200, &name.into()),
            "{deleted}"
        );
        let (status, _) = served.ask("GET", &path, "").await;
        assert_eq!(status, 404, "{name}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_comes_in_pages_and_every_row_once() {
    let served = serve().await;
    served.become_ready().await;
    let admin = served.client().await.admin();
    for place in 0..7 {
        let name = format!("topic-{place}");
        admin.create_topic(name).send().await.unwrap();
    }
    until(&served, "/api/v1/topics", |topics| topics["total"] == 7).await;
    let (mut names, mut after) = (Vec::new(), String::new());
    loop {
        let page = served.get(&format!("/api/v1/topics?limit=3{after}")).await;
        let rows = page["topics"].as_array().unwrap().iter();
        names.extend(rows.map(|row| row["name"].as_str().unwrap().to_owned()));
        match page["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => break,
        }
    }
    let all: Vec<_> = (0..7).map(|place| format!("topic-{place}")).collect();
    assert_eq!(names, all);
    let found = served.get("/api/v1/topics?search=C-3").await;
    assert_eq!(
        (&found["total"], &found["topics"][0]["name"]),
        (&1.into(), &"topic-3".into())
    );
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_is_listed_with_what_it_holds_back() {
    let served = serve().await;
    served.become_ready().await;
    let client = served.client().await;
    let topic = client.admin().create_topic("orders").partitions(1);
    topic.send().await.unwrap();
    let builder = client.transactional_producer("billing-1");
    let mut producer = builder.build().await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let delivery = transaction.enqueue("orders", floe_client::Record::new("espresso"));
    delivery.await.unwrap().await.unwrap();
    let names_topic = |list: &Value| list["transactions"][0]["partitions"][0]["topic"] == "orders";
    let list = until(&served, "/api/v1/transactions", names_topic).await;
    assert_eq!(list["transactions"][0]["transactional_id"], "billing-1");
    assert_eq!(list["transactions"][0]["held_back"], 1, "{list}");
    transaction.commit().await.unwrap();
    until(&served, "/api/v1/transactions", |list| list["total"] == 0).await;
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_counts_as_lag_and_does_not_move_the_end() {
    let served = serve().await;
    served.become_ready().await;
    let client = served.client().await;
    let admin = client.admin();
    admin.create_topic("orders").send().await.unwrap();
    let builder = client.transactional_producer("billing-1");
    let mut producer = builder.build().await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let delivery = transaction.enqueue("orders", Record::new("open"));
    delivery.await.unwrap().await.unwrap();
    let plain = client.producer("orders").build().await.unwrap();
    plain.send(Record::new("plain")).await.unwrap();

    let (first, end) = (PartitionIndex(0), floe_admin::offsets::LogPosition::End);
    let ends = admin.offsets("orders", Start::End).await.unwrap();
    let stable = admin.last_stable_offsets("orders").await.unwrap();
    assert_eq!(
        (ends[&first], stable[&first]),
        (Some(Offset(2)), Some(Offset(0)))
    );
    let for_reader = floe_admin::offsets::find_offsets(&admin, "orders", end).await;
    assert_eq!(for_reader.unwrap()[&first], Offset(0));
    let for_group = floe_admin::offsets::find_group_offsets(&admin, "orders", end).await;
    assert_eq!(for_group.unwrap()[&first], Offset(2));

    seek(&client, "blocked", "orders", 0).await;
    let has_lag = |document: &Value| document["group"]["lag"] == 2;
    let blocked = until(&served, "/api/v1/group?name=blocked", has_lag).await;
    assert_eq!(
        blocked["group"]["partitions"][0]["held_back_at"], 0,
        "{blocked}"
    );

    // A consumer resumes from an offset between the last stable offset and the high watermark.
    seek(&client, "ahead", "orders", 1).await;
    let builder = client.consumer("ahead").topics(["orders"]);
    let mut consumer = builder.build().await.unwrap();
    let early = tokio::time::timeout(Duration::from_millis(500), consumer.next()).await;
    assert!(early.is_err(), "nothing is readable, and nothing fails");
    transaction.commit().await.unwrap();
    let next = tokio::time::timeout(LIMIT, consumer.next()).await.unwrap();
    assert_eq!(next.unwrap().unwrap().offset, Offset(1));
    consumer.close().await.unwrap();
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_with_only_markers_and_aborted_records_ahead_has_no_time_lag() {
    let served = serve().await;
    served.become_ready().await;
    let client = served.client().await;
    client.admin().create_topic("orders").send().await.unwrap();
    let builder = client.transactional_producer("billing-1");
    let mut producer = builder.build().await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let old = Record::new("espresso").timestamp_ms(served.env.clock.wall_ms() - 100_000);
    let delivery = transaction.enqueue("orders", old);
    delivery.await.unwrap().await.unwrap();
    seek(&client, "billing", "orders", 0).await;
    let is_late = |list: &Value| list["groups"][0]["lag_ms"].as_i64() > Some(90_000);
    until(&served, "/api/v1/groups", is_late).await;

    // The console has cached the record's timestamp, which the abort makes obsolete.
    transaction.abort().await.unwrap();
    let has_marker = |list: &Value| list["groups"][0]["lag"] == 2;
    let list = until(&served, "/api/v1/groups", has_marker).await;
    assert_eq!(list["groups"][0]["lag_ms"], 0, "{list}");
    assert_eq!(list["groups"][0]["pace"], "keeps_up");
    let billing = served.get("/api/v1/group?name=billing").await;
    assert_eq!(billing["group"]["lag_ms"], 0, "{billing}");
    assert!(billing["group"]["partitions"][0]["held_back_at"].is_null());
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_have_sizes_and_effective_settings() {
    let served = serve().await;
    served.become_ready().await;
    for topic in [
        r#"{"name":"empty","partitions":4}"#,
        r#"{"name":"large","configs":{"retention.ms":"2d"}}"#,
    ] {
        let (status, created) = served.ask("POST", "/api/v1/topics", topic).await;
        assert_eq!(status, 200, "{created}");
    }
    let producer = served.client().await.producer("large").build().await;
    let record = Record::new("espresso".repeat(1000));
    producer.unwrap().send(record).await.unwrap();
    let is_first = |list: &Value| list["topics"][0]["name"] == "large";
    let list = until(&served, "/api/v1/topics?sort=size", is_first).await;
    assert!(list["topics"][0]["size_bytes"].as_u64() > Some(0), "{list}");
    let topic = &served.get("/api/v1/topics/large").await["topic"];
    assert!(topic["size_bytes"].as_u64() > Some(0), "{topic}");
    assert_eq!(topic["size_bytes"], topic["partitions"][0]["size_bytes"]);
    let settings = topic["settings"].as_array().unwrap();
    let setting = |name: &str| settings.iter().find(|row| row["name"] == name).unwrap();
    assert_eq!(setting("retention.ms")["value"], "172800000");
    assert_eq!(setting("retention.ms")["is_default"], false);
    assert_eq!(setting("cleanup.policy")["value"], "delete");
    assert_eq!(setting("cleanup.policy")["is_default"], true);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_figures_of_a_group_agree_although_the_snapshot_is_older() {
    let served = serve().await;
    served.become_ready().await;
    let client = served.client().await;
    client.admin().create_topic("orders").send().await.unwrap();
    seek(&client, "kitchen", "orders", 0).await;
    until(&served, "/api/v1/groups", |groups| groups["total"] == 1).await;
    let producer = client.producer("orders").build().await.unwrap();
    for committed in 0..5 {
        producer.send(Record::new("espresso")).await.unwrap();
        seek(&client, "kitchen", "orders", committed).await;
        let page = served.get("/api/v1/group?name=kitchen").await;
        let row = &page["group"]["partitions"][0];
        assert_eq!(row["committed_offset"], committed, "{page}");
        assert_eq!(row["end_offset"], committed + 1, "{page}");
        assert_eq!(page["group"]["lag"], 1, "{page}");
        assert_eq!(page["behind"]["lag"], 1, "{page}");
        let last_point = page["history"].as_array().unwrap().last().unwrap();
        assert_eq!(last_point[1], 1.0, "{page}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_of_topics_counts_records_that_only_other_nodes_store() {
    let (cluster, client, _) = unreplicated_table().await;
    let admin = client.admin();
    let creation = admin.create_topic("orders").partitions(3).replication(1);
    creation.send().await.unwrap();

    let producer = client.producer("orders").build().await.unwrap();
    for partition in 0..3 {
        for value in ["deleted", "kept"] {
            let record = Record::new(value).partition(partition);
            producer.send(record).await.unwrap();
        }
        let trim = admin.trim("orders", PartitionIndex(partition), Offset(1));
        trim.await.unwrap();
    }

    let (env, console) = start_console(&cluster).await;
    let addr = console.local_addr();
    let request =
        format!("GET /api/v1/topics HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n\r\n");
    floe_testkit::eventually("the records of all partitions", async || {
        let mut stream = connect(&env, addr).await;
        stream.write_all(request.as_bytes()).await.unwrap();
        let (_, body) = answer(&mut stream).await;
        let list: Value = serde_json::from_str(&body).unwrap();
        list["topics"][0]["records"] == 3
    })
    .await;

    console.shutdown().await;
    cluster.stop().await;
}
