//! Changes over HTTP, and previews that change nothing.

use floe_client::Start;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_made_changed_trimmed_and_deleted() {
    let served = serve().await;
    served.become_ready().await;
    let topic = r#"{"name":"orders","partitions":2,"configs":{"retention.ms":"1000000"}}"#;
    let (status, made) = served.ask("POST", "/api/v1/topics", topic).await;
    assert_eq!(status, 200, "{made}");
    // Whoever looks next sees it.
    assert_eq!(served.get("/api/v1/topics").await["total"], 1);
    let (status, refusal) = served.ask("POST", "/api/v1/topics", topic).await;
    assert_eq!((status, &refusal["code"]), (409, &"exists".into()));
    let path = "/api/v1/topics/orders";
    let change = r#"{"partitions":3,"configs":{"retention.ms":null}}"#;
    let (status, changed) = served.ask("PATCH", path, change).await;
    assert_eq!(status, 200, "{changed}");
    assert_eq!(changed["partitions"].as_array().unwrap().len(), 3);
    assert_eq!(changed["configs"], serde_json::json!({}));
    for wrong in [
        r#"{"partitions":1}"#,
        r#"{"configs":{"retention.msx":"1"}}"#,
        r#"{"partition":4}"#,
        "{",
    ] {
        let (status, refusal) = served.ask("PATCH", path, wrong).await;
        assert_eq!(status, 400, "{wrong}: {refusal}");
    }
    let record =
        r#"{"key":"table 4","value":"espresso","headers":[{"key":"a","value":"b"}],"partition":1}"#;
    let (status, sent) = served.ask("POST", &format!("{path}/records"), record).await;
    assert_eq!((status, &sent["offset"]), (200, &0.into()), "{sent}");
    let again = r#"{"copy_of":{"partition":1,"offset":0}}"#;
    let (status, sent) = served.ask("POST", &format!("{path}/records"), again).await;
    assert_eq!(status, 200, "{sent}");
    let copy = format!("{path}/records/{}/{}", sent["partition"], sent["offset"]);
    let copy = served.get(&copy).await;
    assert_eq!(
        (&copy["key"], &copy["value"]),
        (&"table 4".into(), &"espresso".into())
    );
    assert_eq!(copy["headers"][0]["value"], "b");
    let trim = format!("{path}/trim");
    let preview = r#"{"to":"end","partition":1,"preview":true}"#;
    let (_, told) = served.ask("POST", &trim, preview).await;
    let deleted = told["partitions"][0]["deleted"].as_i64().unwrap();
    assert!(deleted >= 1, "{told}");
    assert_eq!(served.get(path).await["records"], 2, "a preview");
    let (status, _) = served
        .ask("POST", &trim, r#"{"to":"end","partition":1}"#)
        .await;
    assert_eq!(status, 200);
    assert_eq!(served.get(path).await["records"], 2 - deleted);
    for (query, body) in [
        ("", r#"{"preview":true}"#),
        ("", r#"{"dry_run":"true"}"#),
        ("", r#"{"preview":true"#),
        ("?preview=true", ""),
    ] {
        let (status, _) = served.ask("DELETE", &format!("{path}{query}"), body).await;
        assert_eq!(status, 400, "{query}{body}");
    }
    let (status, _) = served.ask("DELETE", path, "").await;
    assert_eq!(status, 200);
    assert_eq!(served.ask("GET", path, "").await.0, 404);
    let (status, _) = served.ask("POST", "/api/v1/leaders", "").await;
    assert_eq!(status, 200);
    assert_eq!(served.ask("POST", "/api/v1/cluster", "{}").await.0, 405);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_topic_is_not_deleted_trimmed_or_shortened() {
    let served = serve().await;
    served.become_ready().await;
    let topic = r#"{"name":"t","configs":{"deletion.protection":"true"}}"#;
    served.ask("POST", "/api/v1/topics", topic).await;
    let record = r#"{"value":"v"}"#;
    served.ask("POST", "/api/v1/topics/t/records", record).await;

    for (method, path, body) in [
        ("DELETE", "", ""),
        ("POST", "/trim", r#"{"to":"end"}"#),
        ("PATCH", "", r#"{"configs":{"retention.ms":"1"}}"#),
    ] {
        let path = format!("/api/v1/topics/t{path}");
        let (status, refusal) = served.ask(method, &path, body).await;
        assert_eq!(status, 400, "{refusal}");
        assert!(refusal.to_string().contains("is protected"), "{refusal}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_set_back_after_a_preview_unless_it_has_members() {
    let served = serve().await;
    served.become_ready().await;
    let client = served.client().await;
    client.admin().create_topic("orders").send().await.unwrap();
    let producer = client.producer("orders").build().await.unwrap();
    let now_ms = served.env.clock.wall_ms();
    for age_min in [120, 90, 30, 10] {
        let record = Record::new("espresso").timestamp_ms(now_ms - age_min * 60_000);
        producer.send(record).await.unwrap();
    }
    let consumer = client.consumer("kitchen").topics(["orders"]);
    let mut consumer = consumer.start(Start::Start).build().await.unwrap();
    for _ in 0..4 {
        consumer.next().await.unwrap().unwrap();
    }
    consumer.commit().await.unwrap();
    let path = "/api/v1/group/seek";
    let seek = |preview: bool| {
        let body = serde_json::json!({
            "group": "kitchen", "topic": "orders", "to": "@-1h", "preview": preview,
        });
        body.to_string()
    };
    let (status, refusal) = served.ask("POST", path, &seek(false)).await;
    assert_eq!(status, 409, "{refusal}");
    consumer.close().await.unwrap();
    let (status, told) = served.ask("POST", path, &seek(true)).await;
    let row = &told["partitions"][0];
    assert_eq!((status, &row["offset"]), (200, &2.into()), "{told}");
    assert_eq!((&row["again"], &row["skipped"]), (&2.into(), &0.into()));
    let position = async || {
        let group = served.get("/api/v1/group?name=kitchen").await;
        group["group"]["partitions"][0]["committed_offset"].clone()
    };
    assert_eq!(position().await, 4, "a preview moves nothing");
    let (status, moved) = served.ask("POST", path, &seek(false)).await;
    assert_eq!(status, 200, "{moved}");
    assert_eq!(position().await, 2);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_is_resent_to_another_topic_with_its_bytes_and_headers() {
    let served = serve().await;
    served.become_ready().await;
    let client = served.client().await;
    let dead_letters = client.admin().create_topic("dead-letters").partitions(3);
    dead_letters.send().await.unwrap();
    client.admin().create_topic("orders").send().await.unwrap();
    let producer = client.producer("dead-letters").build().await.unwrap();
    let record = Record::new(vec![0xff_u8, 0]).header("trace", "abc");
    let record = record.header("trace", vec![0xfe_u8]).partition(2);
    producer.send(record).await.unwrap();
    let copy = r#"{"copy_of":{"topic":"dead-letters","partition":2,"offset":0}}"#;
    let path = "/api/v1/topics/orders/records";
    let (status, sent) = served.ask("POST", path, copy).await;
    assert_eq!((status, &sent["partition"]), (200, &0.into()), "{sent}");
    let original = served.get("/api/v1/topics/dead-letters/records/2/0").await;
    let resent = served.get(&format!("{path}/0/0")).await;
    assert_eq!(resent["value_hex"], "ff00");
    assert_eq!(resent["headers"][1]["value_hex"], "fe");
    for field in ["key", "headers"] {
        assert_eq!(resent[field], original[field], "{field}");
    }
    let misspelled = "/api/v1/topics/oders/records";
    assert_eq!(served.ask("POST", misspelled, copy).await.0, 404);
    assert_eq!(served.get("/api/v1/topics").await["total"], 2);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_of_defaults_names_the_topics_that_would_lose_records() {
    let served = serve().await;
    served.become_ready().await;
    for topic in [r#"{"name":"empty"}"#, r#"{"name":"full"}"#] {
        served.ask("POST", "/api/v1/topics", topic).await;
    }
    served
        .ask("POST", "/api/v1/topics/full/records", r#"{"value":"v"}"#)
        .await;
    let path = "/api/v1/topic-defaults";
    for (key, value, expected) in [
        ("retention.ms", "30d", ""),
        ("retention.ms", "1d", "empty=false full=false"),
        ("log.retention.bytes", "1GiB", "empty=false full=false"),
        ("retention.bytes", "1", "full=true empty=false"),
        ("cleanup.policy", "compact", "full=true empty=false"),
    ] {
        let body = serde_json::json!({ "configs": { key: value }, "preview": true });
        let (status, told) = served.ask("PATCH", path, &body.to_string()).await;
        assert_eq!(status, 200, "{told}");
        let rows = told["topics"].as_array().unwrap().iter();
        let rows = rows.map(|row| {
            format!(
                "{}={}",
                row["topic"].as_str().unwrap(),
                row["loses_records"]
            )
        });
        assert_eq!(
            rows.collect::<Vec<_>>().join(" "),
            expected,
            "{key}={value}"
        );
    }
    for (body, status) in [
        (r#"{"configs":{"log.dirs":"x"}}"#, 400),
        (r#"{"configs":{"log.roll.ms":"1h"}}"#, 200),
    ] {
        assert_eq!(served.ask("PATCH", path, body).await.0, status);
    }
    let listed = served.get(path).await;
    let set = listed["defaults"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|row| row["is_set"] == true);
    assert_eq!(
        set.map(|row| &row["value"]).collect::<Vec<_>>(),
        ["3600000"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_follow_added_partitions_and_a_topic_that_is_created_again() {
    let served = serve().await;
    served.become_ready().await;
    let admin = served.client().await.admin();
    let path = "/api/v1/topics/orders/records";
    let record = r#"{"key":"abc","value":"espresso"}"#;

    for _ in 0..2 {
        admin
            .create_topic("orders")
            .partitions(1)
            .send()
            .await
            .unwrap();
        assert_eq!(served.ask("POST", path, record).await.1["offset"], 0);

        admin
            .alter_topic("orders")
            .partitions(4)
            .send()
            .await
            .unwrap();
        assert_eq!(served.ask("POST", path, record).await.1["partition"], 3);
        assert_eq!(served.ask("POST", path, r#"{"partition":4}"#).await.0, 404);
        admin.delete_topic("orders").await.unwrap();
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_value_is_a_tombstone_unless_the_request_names_a_schema() {
    let served = serve().await;
    served.become_ready().await;
    served
        .ask("POST", "/api/v1/topics", r#"{"name":"orders"}"#)
        .await;
    let path = "/api/v1/topics/orders/records";

    for (body, status) in [
        (r#"{"key":"a"}"#, 200),
        (r#"{"key":"a","value_schema":{"subject":"s"}}"#, 400),
        (
            r#"{"key":"a","value_schema":{"subject":"s"},"value":null}"#,
            200,
        ),
    ] {
        assert_eq!(served.ask("POST", path, body).await.0, status, "{body}");
    }

    let page = served.get(path).await;
    let values = page["records"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| &it["value"]);
    assert!(values.eq([&Value::Null; 2]), "{page}");
    served.stop().await;
}
