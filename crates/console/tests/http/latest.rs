//! The newest records of keys: get, list and event streams.

use super::records::hear;
use super::*;

pub(super) const PATH: &str = "/api/v1/topics/couriers/latest";

async fn serve_table(keys: &[&str]) -> (TestServer, floe_client::Producer) {
    let served = serve().await;
    let producer = create_table(&served, keys).await;
    (served, producer)
}

/// Creates a topic with three partitions and these keys, each with the value `first`.
pub(super) async fn create_table(served: &TestServer, keys: &[&str]) -> floe_client::Producer {
    served.become_ready().await;
    let client = served.client().await;
    let topic = client.admin().create_topic("couriers").partitions(3);
    topic
        .config("key.index.enable", "true")
        .send()
        .await
        .unwrap();
    let producer = client.producer("couriers").build().await.unwrap();
    for key in keys {
        let record = Record::new("first").key(key.to_string());
        producer.send(record).await.unwrap();
    }
    producer
}

pub(super) async fn listen(served: &TestServer, query: &str, headers: &str) -> Stream {
    let mut stream = served.connect().await;
    let host = served.console.local_addr();
    let request = format!(
        "GET {PATH}?{query} HTTP/1.1\r\nHost: {host}\r\nAccept: text/event-stream\r\n{headers}\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_read_and_a_prefix_is_listed_in_pages() {
    let (served, _) = serve_table(&["a-1", "a-2", "a-3", "a-4", "a-5", "b", ""]).await;
    for query in ["key=b", "key_hex=62", "key="] {
        assert_eq!(
            served.get(&format!("{PATH}?{query}")).await["value"],
            "first"
        );
    }
    for (query, status, code) in [
        ("key=c", 404, "no_value"),
        ("key=a&key=b", 400, "invalid"),
        ("key=a&prefix=a", 400, "invalid"),
        ("key_hex=6", 400, "invalid"),
        ("after=x", 400, "invalid"),
    ] {
        let (found, refusal) = served.ask("GET", &format!("{PATH}?{query}"), "").await;
        assert_eq!((found, &refusal["code"]), (status, &code.into()), "{query}");
        assert_eq!(refusal.get("unavailable_partitions"), None);
    }
    let (mut keys, mut after) = (Vec::new(), String::new());
    loop {
        let page = served
            .get(&format!("{PATH}?prefix=a-&limit=2{after}"))
            .await;
        let records = page["records"].as_array().unwrap();
        keys.extend(
            records
                .iter()
                .map(|row| row["key"].as_str().unwrap().to_owned()),
        );
        let Some(next) = page["next"].as_str() else {
            break;
        };
        assert_eq!(records.len(), 2);
        after = format!("&after={next}");
    }
    keys.sort();
    assert_eq!(keys, ["a-1", "a-2", "a-3", "a-4", "a-5"]);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_of_keys_exceed_the_connection_limit_and_end_with_their_topic() {
    if floe_env::open_files_hard_limit() < 4_096 {
        return floe_testkit::skip("this needs a hard limit of 4,096 open files");
    }

    let (served, producer) = serve_table(&["a"]).await;
    // Each stream takes two file descriptors in this process.
    floe_env::lift_open_files_limit().unwrap();
    let mut streams = Vec::new();
    for _ in 0..520 {
        let mut stream = listen(&served, "key=a", "").await;
        // The record may arrive in the same read, so only the stream's first byte is awaited.
        stream.read_u8().await.unwrap();
        streams.push(stream);
    }
    for stream in &mut streams {
        hear(stream, r#""value":"first""#).await;
    }
    assert!(served.request("GET", "/livez").await.0.contains("200"));
    let (_, metrics) = served.request("GET", "/metrics").await;
    assert!(metrics.contains("floe_budget_used{kind=\"http_watches\"} 520\n"));
    let mut late = listen(&served, "key=a&key=b", "").await;
    hear(&mut late, "event: deleted\ndata: {\"key\":\"b\"}").await;
    producer.send(Record::new("second").key("a")).await.unwrap();
    for stream in &mut streams {
        let heard = hear(stream, r#""value":"second""#).await;
        assert!(!heard.contains("first"), "{heard}");
    }
    producer.send(Record::tombstone("a")).await.unwrap();
    hear(&mut late, "event: deleted\ndata: {\"key\":\"a\"}").await;
    let admin = served.client().await.admin();
    admin.delete_topic("couriers").await.unwrap();
    hear(&mut late, r#""code":"not_found""#).await;
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_stream_does_not_start_with_a_record_that_retention_has_removed() {
    let (served, _producer) = serve_table(&["a"]).await;
    let mut older = listen(&served, "key=a", "").await;
    hear(&mut older, r#""value":"first""#).await;
    let client = served.client().await;
    let table = client.table("couriers").await.unwrap();
    let record = table.get("a").await.unwrap().unwrap();
    let admin = client.admin();
    admin
        .trim("couriers", record.partition, record.offset + 1)
        .await
        .unwrap();
    let mut newer = listen(&served, "key=a", "").await;
    let heard = hear(&mut newer, "event: deleted").await;
    assert!(!heard.contains("first"), "{heard}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_of_a_prefix_resumes_from_its_last_id() {
    let (served, producer) = serve_table(&["a-1"]).await;
    let mut stream = listen(&served, "prefix=a-", "").await;
    let mut heard = hear(&mut stream, "a-1").await;
    assert!(heard.contains("event: restart"), "{heard}");
    let last_id = |heard: &str| {
        let mut ids = heard.lines().filter_map(|line| line.strip_prefix("id: "));
        ids.next_back().unwrap_or_default().to_owned()
    };
    // An id can resume the stream once all three partitions have responded.
    while last_id(&heard).matches(':').count() < 3 {
        producer
            .send(Record::new("again").key("a-1"))
            .await
            .unwrap();
        heard += &hear(&mut stream, "again").await;
    }
    drop(stream);
    producer.send(Record::tombstone("a-1")).await.unwrap();
    let id = format!("Last-Event-ID: {}\r\n", last_id(&heard));
    let heard = hear(
        &mut listen(&served, "prefix=a-", &id).await,
        "event: deleted",
    )
    .await;
    assert!(!heard.contains("restart"), "{heard}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_finds_a_key_in_any_partition_while_hundreds_of_watches_wait() {
    let (served, producer) = serve_table(&[]).await;
    let elsewhere = (floe_client::partition_for_key(b"a", 3) + 1) % 3;
    let record = |value| Record::new(value).key("a").partition(elsewhere);
    producer.send(record("first")).await.unwrap();
    let table = served.client().await.table("couriers").await.unwrap();
    let mut watches: Vec<_> = (0..300)
        .map(|_| table.watch().keys(["a"]).start())
        .collect();
    for expected in ["first", "second"] {
        let changes = futures::future::join_all(watches.iter_mut().map(floe_client::Watch::next));
        let writing = async {
            if expected == "second" {
                producer.send(record("second")).await.unwrap();
            }
            table.get("a").await.unwrap().unwrap()
        };
        let both = tokio::time::timeout(LIMIT, futures::future::join(changes, writing));
        let (changes, newest) = both.await.unwrap();
        assert_eq!(newest.value.as_deref(), Some(expected.as_bytes()));
        let newest = floe_client::Change::Record(newest);
        assert!(
            changes
                .into_iter()
                .all(|change| change.unwrap().unwrap() == newest)
        );
    }
    let strict = table.clone().assume_default_partitioner();
    assert_eq!(strict.get("a").await.unwrap(), None);
    assert!(table.get_many([""; 0]).await.unwrap().is_empty());
    let refusal = table.get_many(vec!["a"; 1001]).await.unwrap_err();
    assert_eq!(
        refusal.to_string(),
        "the number of keys must be between 1 and 1000"
    );
    served.stop().await;
}

/// Librdkafka's default partitioner sends each record with an empty key to a random partition.
#[tokio::test(flavor = "multi_thread")]
async fn the_empty_key_has_its_latest_record_wherever_that_was_written() {
    let (served, producer) = serve_table(&[]).await;
    let table = served.client().await.table("couriers").await.unwrap();
    let mut stream = listen(&served, "key=", "").await;
    for round in 0..6_u32 {
        let value = format!("round-{round}");
        let record = Record::new(value.clone()).key("").partition(round % 3);
        let record = record.timestamp_ms(1_000 + i64::from(round));
        producer.send(record).await.unwrap();
        let newest = table.get("").await.unwrap().unwrap();
        assert_eq!(newest.value.as_deref(), Some(value.as_bytes()));
        let mut listing = table.list().start();
        assert_eq!(listing.next().await.unwrap().unwrap(), newest);
        assert!(listing.next().await.is_none());
        hear(&mut stream, &value).await;
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_of_too_many_keys_ends_with_the_limit() {
    let (served, _) = serve_table(&[]).await;
    let keys: Vec<_> = (0..1001).map(|number| format!("key={number}")).collect();
    let mut stream = listen(&served, &keys.join("&"), "").await;
    let heard = hear(&mut stream, "at most 1000 keys").await;
    assert!(heard.contains("event: end"), "{heard}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_can_assume_the_default_partitioner() {
    let (served, producer) = serve_table(&["a"]).await;
    let elsewhere = (floe_client::partition_for_key(b"a", 3) + 1) % 3;
    let record = Record::new("moved").key("a").partition(elsewhere);
    let later_ms = served.env.clock.wall_ms() + 1000;
    producer.send(record.timestamp_ms(later_ms)).await.unwrap();
    let mut streams = Vec::new();
    for (switch, value) in [(0, "moved"), (1, "first")] {
        let query = format!("key=a&assume_default_partitioner={switch}");
        assert_eq!(served.get(&format!("{PATH}?{query}")).await["value"], value);
        let mut stream = listen(&served, &query, "").await;
        hear(&mut stream, value).await;
        streams.push(stream);
    }
    drop(streams);
    served.stop().await;
}
