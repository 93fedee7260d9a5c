//! Records over HTTP: lists, searches, one in full, and live.

use super::*;

/// A topic of three partitions with `count` records: key `k-0` to `k-4` in turn, a second apart.
async fn fill(served: &TestServer, count: i64) -> i64 {
    let client = served.client().await;
    let topic = client.admin().create_topic("orders").partitions(3);
    topic.send().await.unwrap();
    let producer = client.producer("orders").build().await.unwrap();
    let begin_ms = served.env.clock.wall_ms() - 3_600_000;
    for place in 0..count {
        let id = 73_314_510_714_175_488 + place;
        let record = Record::new(format!("{{\"id\":{id}}}"))
            .key(format!("k-{}", place % 5))
            .timestamp_ms(begin_ms + place * 1000);
        drop(producer.enqueue(record).await.unwrap());
    }
    producer.close().await.unwrap();
    begin_ms
}

/// The timestamps of all pages, in seconds after the first record.
async fn read_all(served: &TestServer, query: &str, begin_ms: i64) -> Vec<i64> {
    let (mut seconds, mut after) = (Vec::new(), String::new());
    loop {
        let path = format!("/api/v1/topics/orders/records?{query}{after}");
        let page = served.get(&path).await;
        let rows = page["records"].as_array().unwrap().iter();
        let second = |row: &Value| (row["timestamp_ms"].as_i64().unwrap() - begin_ms) / 1000;
        seconds.extend(rows.map(second));
        match page["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => return seconds,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_come_newest_first_or_from_a_place_on_and_each_once() {
    let served = serve().await;
    served.become_ready().await;
    let begin_ms = fill(&served, 100).await;
    let backwards: Vec<_> = (0..100).rev().collect();
    assert_eq!(read_all(&served, "limit=7", begin_ms).await, backwards);
    let all: Vec<_> = (0..100).collect();
    assert_eq!(read_all(&served, "limit=7&from=start", begin_ms).await, all);
    let from = format!("from=@{}&limit=30", begin_ms + 40_000);
    assert_eq!(read_all(&served, &from, begin_ms).await, all[40..]);
    let of_key = read_all(&served, "key=k-3&limit=4", begin_ms).await;
    assert_eq!(
        of_key,
        (0..20).rev().map(|one| one * 5 + 3).collect::<Vec<_>>()
    );
    let at_noon = format!("key=k-3&limit=1&from=@{}", begin_ms + 50_000);
    assert_eq!(read_all(&served, &at_noon, begin_ms).await[0], 53);
    let by_text = read_all(&served, "contains=73314510714175507", begin_ms).await;
    assert_eq!(by_text, [19]);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_keep_the_offset_order_when_timestamps_are_out_of_order() {
    const COUNT: i64 = 60;
    let served = serve().await;
    served.become_ready().await;
    let begin_ms = fill(&served, 0).await;
    let client = served.client().await;
    let producer = client.producer("orders").build().await.unwrap();
    for offset in 0..COUNT {
        let outlier = if offset == 10 { 600 } else { offset };
        for (partition, second) in (0..).zip([outlier, offset * 37 % 61, COUNT - offset]) {
            let record = Record::new("x").partition(partition);
            let record = record.timestamp_ms(begin_ms + second * 1000);
            drop(producer.enqueue(record).await.unwrap());
        }
    }
    producer.close().await.unwrap();
    for query in ["from=start", "from=end", "from=start&contains=x"] {
        let mut expected: Vec<_> = (0..COUNT).collect();
        if query == "from=end" {
            expected.reverse();
        }
        let mut remaining = [(); 3].map(|()| expected.iter().copied());
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let path = format!("/api/v1/topics/orders/records?limit=7&{query}{cursor}");
            let page = served.get(&path).await;
            for row in page["records"].as_array().unwrap() {
                let offsets = &mut remaining[row["partition"].as_u64().unwrap() as usize];
                assert_eq!(row["offset"].as_i64(), offsets.next(), "{path}");
            }
            after = page["next"].as_str().map(|next| format!("&after={next}"));
        }
        assert_eq!(remaining.map(Iterator::count), [0; 3], "{query}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_exceed_the_memory_of_a_search_are_each_listed_once() {
    let served = serve().await;
    served.become_ready().await;
    let begin_ms = fill(&served, 0).await;
    let client = served.client().await;
    let producer = client.producer("orders");
    let producer = producer.compression(floe_client::Compression::Zstd);
    let producer = producer.build().await.unwrap();

    // The first partition alone has 42 MB.
    let value = bytes::Bytes::from(vec![0xff; 6_000_000]);
    for (second, partition) in (0..).zip([0, 0, 1, 0, 0, 0, 1, 0, 0]) {
        let record = Record::new(value.clone()).partition(partition);
        let record = record.timestamp_ms(begin_ms + second * 1000);
        producer.send(record).await.unwrap();
    }
    producer.close().await.unwrap();

    for query in ["from=start&limit=4", "limit=4", "limit=100"] {
        let mut seconds = read_all(&served, query, begin_ms).await;
        seconds.sort_unstable();
        assert_eq!(seconds, Vec::from_iter(0..9), "{query}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn long_numbers_stay_as_they_are_and_long_values_are_cut() {
    let served = serve().await;
    served.become_ready().await;
    fill(&served, 1).await;
    let path = "/api/v1/topics/orders/records";
    let (_, text) = served.send("GET", path, "Accept: */*", "").await;
    assert!(text.contains("73314510714175488"), "{text}");
    let client = served.client().await;
    let producer = client.producer("orders").build().await.unwrap();
    let long = "x".repeat(1_000_000) + "<end>";
    let ack = producer.send(Record::new(long.clone()).partition(2)).await;
    let ack = ack.unwrap();
    let (status, text) = served.send("GET", path, "Accept: */*", "").await;
    assert!(status == 200 && text.len() < 40_000, "{}", text.len());
    let page: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(page["records"][0]["value_bytes"], long.len());
    let one = format!("{path}/2/{}", ack.offset);
    assert_eq!(served.get(&one).await["value"], long.as_str());
    let (_, value) = served
        .send("GET", &format!("{one}?value"), "Accept: */*", "")
        .await;
    assert!(value == long, "{} bytes", value.len());
    let (status, _) = served.ask("GET", &format!("{path}/2/999"), "").await;
    assert_eq!(status, 404);
    served.stop().await;
}

/// An open stream of records.
async fn listen(served: &TestServer) -> Stream {
    let mut stream = served.connect().await;
    let request = format!(
        "GET /api/v1/topics/orders/records HTTP/1.1\r\nHost: {}\r\nAccept: text/event-stream\r\n\r\n",
        served.console.local_addr()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

/// Reads until `text` came.
pub(super) async fn hear(stream: &mut Stream, text: &str) -> String {
    let mut heard = Vec::new();
    let hearing = async {
        while !String::from_utf8_lossy(&heard).contains(text) {
            let read = stream.read_buf(&mut heard).await.unwrap();
            assert_ne!(read, 0, "it ended: {}", String::from_utf8_lossy(&heard));
        }
    };
    let heard_it = tokio::time::timeout(LIMIT, hearing).await;
    let heard = String::from_utf8_lossy(&heard).into_owned();
    assert!(heard_it.is_ok(), "no {text} in {heard}");
    heard
}

#[tokio::test(flavor = "multi_thread")]
async fn live_records_leave_connections_for_probes_however_many_watch() {
    let served = serve().await;
    served.become_ready().await;
    fill(&served, 1).await;
    let mut streams = Vec::new();
    for _ in 0..64 {
        let mut stream = listen(&served).await;
        hear(&mut stream, "retry:").await;
        streams.push(stream);
    }
    let mut one_too_many = listen(&served).await;
    let refusal = hear(&mut one_too_many, "event: end").await;
    assert!(refusal.starts_with("HTTP/1.1 200"), "{refusal}");
    let alive = tokio::time::timeout(Duration::from_secs(1), served.request("GET", "/livez"));
    assert!(alive.await.unwrap().0.contains("200"));
    let producer = served.client().await.producer("orders").build().await;
    let producer = producer.unwrap();
    // A stream begins at the end that it finds: the first records may come before it looks.
    let sending = async {
        loop {
            producer.send(Record::new("ristretto")).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = sending => {}
        heard = hear(&mut streams[63], "ristretto") => {
            assert!(heard.contains("event: record") && heard.contains("id: 0:"), "{heard}");
        }
    }
    served.stop().await;
}

/// The partitions of all records that a query finds, in ascending order.
async fn partitions_found(served: &TestServer, query: &str) -> Vec<u64> {
    let (mut partitions, mut after) = (Vec::new(), String::new());
    loop {
        let path = format!("/api/v1/topics/orders/records?{query}{after}");
        let page = served.get(&path).await;
        let rows = page["records"].as_array().unwrap().iter();
        partitions.extend(rows.map(|row| row["partition"].as_u64().unwrap()));
        let Some(next) = page["next"].as_str() else {
            partitions.sort_unstable();
            return partitions;
        };
        after = format!("&after={next}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_found_in_whichever_partition_its_producer_chose() {
    let served = serve().await;
    served.become_ready().await;
    fill(&served, 10).await;
    let producer = served.client().await.producer("orders").build().await;
    let producer = producer.unwrap();
    for partition in 0..3 {
        let record = Record::new("Espresso").key("table").partition(partition);
        producer.send(record).await.unwrap();
    }
    let long = Record::new("").key(42_i64.to_be_bytes().to_vec());
    producer.send(long.partition(1)).await.unwrap();
    let hashed = u64::from(floe_client::partition_for_key(b"table", 3));
    let page = served.get("/api/v1/topics/orders/records?key=table").await;
    assert_eq!(page["partition"], hashed);
    let cases: [(&str, &[u64]); 6] = [
        ("key=table", &[hashed]),
        ("key=table&everywhere=1", &[0, 1, 2]),
        ("key=table&partition=2", &[2]),
        (
            "key_hex=0000002a&key_hex=000000000000002a&everywhere=1",
            &[1],
        ),
        ("contains=ESPRESSO", &[]),
        ("contains=ESPRESSO&ignore_case=1", &[0, 1, 2]),
    ];
    for (query, expected) in cases {
        assert_eq!(partitions_found(&served, query).await, expected, "{query}");
    }
    for wrong in ["key_hex=2", "key_hex=zz", "until=tomorrow", "partition=3"] {
        let path = format!("/api/v1/topics/orders/records?{wrong}");
        assert_eq!(served.ask("GET", &path, "").await.0, 400, "{wrong}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_stops_before_its_end_time_in_both_directions() {
    let served = serve().await;
    served.become_ready().await;
    let begin_ms = fill(&served, 30).await;
    let (from_ms, until_ms) = (begin_ms + 10_000, begin_ms + 20_000);
    let between = format!("limit=4&from=@{from_ms}&until=@{until_ms}");
    let expected: Vec<_> = (10..20).collect();
    assert_eq!(read_all(&served, &between, begin_ms).await, expected);
    let before = format!("limit=4&until=@{until_ms}");
    let expected: Vec<_> = (0..20).rev().collect();
    assert_eq!(read_all(&served, &before, begin_ms).await, expected);
    let reversed = format!("from=@{until_ms}&until=@{from_ms}");
    assert!(read_all(&served, &reversed, begin_ms).await.is_empty());
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_with_a_truncated_header_is_marked() {
    let served = serve().await;
    served.become_ready().await;
    fill(&served, 1).await;
    let producer = served.client().await.producer("orders").build().await;
    let record = Record::new("espresso").header("trace", "x".repeat(20_000));
    producer.unwrap().send(record).await.unwrap();
    let page = served.get("/api/v1/topics/orders/records").await;
    assert_eq!(page["records"][0]["truncated"], true);
    assert_eq!(page["records"][1].get("truncated"), None);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_are_answered_or_refused_and_unreadable_values_are_counted() {
    let served = serve().await;
    served.become_ready().await;
    let begin_ms = fill(&served, 20).await;
    let producer = served
        .client()
        .await
        .producer("orders")
        .build()
        .await
        .unwrap();
    producer.send(Record::new("no JSON")).await.unwrap();

    let between = "from=start&limit=2&where=id%3E73314510714175490+and+id%3C%3D73314510714175495";
    assert_eq!(read_all(&served, between, begin_ms).await, [3, 4, 5, 6, 7]);
    let both = format!("{between}&field=id%3D73314510714175492");
    assert_eq!(read_all(&served, &both, begin_ms).await, [4]);

    let mut unreadable = 0;
    let mut after = Some(String::new());
    while let Some(cursor) = after {
        let page = served
            .get(&format!(
                "/api/v1/topics/orders/records?where=id%3C0{cursor}"
            ))
            .await;
        unreadable += page["unreadable"].as_u64().unwrap();
        after = page["next"].as_str().map(|next| format!("&after={next}"));
    }
    assert_eq!(unreadable, 1);

    for refused in ["where=id%3D1+or+id%3D2", "field=id%3E%3D1"] {
        let path = format!("/api/v1/topics/orders/records?{refused}");
        assert_eq!(served.ask("GET", &path, "").await.0, 400, "{refused}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_was_ahead_hides_no_record_of_a_time_range() {
    const YEAR_S: i64 = 365 * 86_400;
    let served = serve().await;
    served.become_ready().await;
    let begin_ms = fill(&served, 0).await;
    let producer = served
        .client()
        .await
        .producer("orders")
        .build()
        .await
        .unwrap();

    // The second outlier is no longer in the future.
    for (partition, outlier) in (0..).zip([YEAR_S, 1800]) {
        for second in [0, outlier].into_iter().chain(1..30) {
            let record = Record::new("x").partition(partition);
            producer
                .send(record.timestamp_ms(begin_ms + second * 1000))
                .await
                .unwrap();
        }
    }

    let until = format!("until=@{}", begin_ms + 20_000);
    for (from, first) in [
        (format!("from=@{}", begin_ms + 10_000), 10),
        ("from=end".to_owned(), 0),
    ] {
        let mut seconds = read_all(&served, &format!("limit=7&{from}&{until}"), begin_ms).await;
        seconds.sort_unstable();
        assert_eq!(
            seconds,
            Vec::from_iter((first..20).flat_map(|it| [it, it])),
            "{from}"
        );
    }

    let page = served
        .get(&format!("/api/v1/topics/orders/records?{until}"))
        .await;
    assert_eq!(page["misdated_partitions"], serde_json::json!([0, 1]));
    served.stop().await;
}
