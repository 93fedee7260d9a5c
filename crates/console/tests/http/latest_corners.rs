//! Tables with keys in several partitions or with oversized records, and deleting the records of a table.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use floe_admin::health::Diagnosis;
use floe_broker::api::{PartitionKey, Produce, ProducePart};
use floe_client::{
    Acks, Change, Compression, ErrorKind, ListBuilder, Message, Offset, PartitionIndex, Table,
    Watch,
};
use futures::TryStreamExt as _;

use super::latest::{PATH, create_table, listen};
use super::records::hear;
use super::*;

pub(super) type View = BTreeMap<Bytes, Bytes>;

pub(super) fn pair(message: Message) -> (Bytes, Bytes) {
    (message.key.unwrap(), message.value.unwrap())
}

async fn listed(table: &Table) -> Vec<(Bytes, Bytes)> {
    let mut pairs: Vec<_> = table
        .list()
        .start()
        .map_ok(pair)
        .try_collect()
        .await
        .unwrap();
    pairs.sort();
    pairs
}

/// Applies changes until `view` equals `expected`, and returns their number.
async fn follow(watch: &mut Watch, view: &mut View, expected: &View) -> usize {
    let mut count = 0;
    while view != expected {
        let next = tokio::time::timeout(LIMIT, watch.next()).await;
        match next.unwrap().unwrap().unwrap() {
            Change::Record(message) => view.extend([pair(message)]),
            Change::Deleted(key) => drop(view.remove(&key)),
            other => panic!("{other:?}"),
        }
        count += 1;
    }
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn get_list_and_watch_agree_on_a_key_in_several_partitions() {
    let served = serve().await;
    let producer = create_table(&served, &[]).await;
    let table = served.client().await.table("couriers").await.unwrap();
    let start = || [table.watch(), table.watch().keys(["a"])].map(|one| (one.start(), View::new()));
    let (mut watches, now_ms) = (start(), served.env.clock.wall_ms());
    for (partition, timestamp_ms, value, winner) in [
        (0, 10, Some("first"), Some("first")),
        (1, 20, Some("newer"), Some("newer")),
        (2, 15, Some("older"), Some("newer")),
        (2, 20, Some("higher partition"), Some("higher partition")),
        (2, 5, Some("backdated"), Some("newer")),
        (0, 30, None, None),
        (1, 40, Some("revived"), Some("revived")),
        (2, 35, None, Some("revived")),
        (0, 50, Some("last"), Some("last")),
    ] {
        let record = value.map_or(Record::tombstone("a"), |value| Record::new(value).key("a"));
        let record = record
            .partition(partition)
            .timestamp_ms(now_ms + timestamp_ms);
        producer.send(record).await.unwrap();
        let winner = winner.map(|value| (Bytes::from("a"), Bytes::from(value)));
        assert_eq!(table.get("a").await.unwrap().map(pair), winner);
        assert_eq!(listed(&table).await, winner.as_slice());
        let expected = View::from_iter(winner);
        for (watch, view) in watches.iter_mut().chain(&mut start()) {
            assert!(follow(watch, view, &expected).await <= 1, "{expected:?}");
        }
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_that_follows_added_partitions_has_the_new_values_and_is_reported() {
    let served = serve().await;
    create_table(&served, &["healthy", "keys"]).await;
    let client = served.client().await;
    let (admin, now_ms) = (client.admin(), served.env.clock.wall_ms());
    admin
        .create_topic("grown")
        .partitions(1)
        .send()
        .await
        .unwrap();
    let keys: Vec<_> = (10..30)
        .map(|number| Bytes::from(number.to_string()))
        .collect();
    let write = async |value: &'static str, timestamp_ms| {
        let producer = served
            .client()
            .await
            .producer("grown")
            .build()
            .await
            .unwrap();
        for key in &keys {
            let record = Record::new(value).timestamp_ms(timestamp_ms);
            producer.send(record.key(key.clone())).await.unwrap();
        }
    };
    write("old", now_ms - 1).await;
    admin
        .alter_topic("grown")
        .partitions(4)
        .send()
        .await
        .unwrap();
    write("new", now_ms).await;
    admin
        .alter_topic("grown")
        .config("key.index.enable", "true")
        .send()
        .await
        .unwrap();
    let table = client.table("grown").await.unwrap();
    let expected: Vec<_> = keys
        .iter()
        .map(|key| (key.clone(), Bytes::from("new")))
        .collect();
    assert_eq!(listed(&table).await, expected);
    let found = table.get_many(&keys).await.unwrap().into_iter().flatten();
    assert_eq!(found.map(pair).collect::<Vec<_>>(), expected);
    let some: Vec<_> = table.list().limit(7).start().try_collect().await.unwrap();
    assert_eq!(some.len(), 7);

    let mut diagnosis = Diagnosis::ask(&admin, &[], "").await;
    // A busy machine can cause unrelated findings, such as a slow disk.
    diagnosis.findings.clear();
    diagnosis.warnings = 0;
    let reported = async {
        while diagnosis.findings.is_empty() {
            Box::pin(diagnosis.add_duplicate_keys(&client)).await;
        }
    };
    tokio::time::timeout(LIMIT, reported).await.unwrap();
    assert_eq!(diagnosis.warnings, 1);
    let what = &diagnosis.findings[0].what;
    assert!(
        what.starts_with("topic 'grown'") && what.ends_with("partition 0"),
        "{what}"
    );
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_exceeds_a_frame_is_returned_and_ends_no_watch() {
    let served = serve().await;
    let producer = create_table(&served, &[]).await;
    let put = async |key: &'static str, value: &'static str| {
        producer
            .send(Record::new(value).key(key).partition(0))
            .await
            .unwrap();
    };
    put("z", "first").await;
    let mut stream = listen(&served, "key=m&key=z", "").await;
    hear(&mut stream, "first").await;

    let (client, broker) = (served.client().await, served.node.broker());
    let large = Bytes::from(vec![b'x'; 20 << 20]);
    let mut record = floe_testkit::record(0, 16);
    (record.key, record.value) = (Some("m".into()), Some(large.clone()));
    let batch = floe_testkit::batch_of(Compression::Lz4, &[record]).to_bytes();
    let topic_id = client
        .admin()
        .describe_topic("couriers")
        .await
        .unwrap()
        .topic_id;
    let key = PartitionKey {
        topic_id,
        partition: PartitionIndex(0),
    };
    let admission = broker
        .admit_produce(&Arc::default(), batch.len(), 20_000, || usize::MAX)
        .await;
    let request = Produce {
        acks: Acks::Quorum,
        timeout_ms: 20_000,
        parts: vec![ProducePart {
            key,
            batches: vec![batch],
        }],
        transaction: None,
    };
    assert!(
        broker.produce(request, admission).await.unwrap()[0]
            .outcome
            .is_ok()
    );

    let table = client.table("couriers").await.unwrap();
    let mut expected = View::from([("m".into(), large.clone()), ("z".into(), "first".into())]);
    // A failure of `assert_eq!` would print the whole value.
    assert!(table.get("m").await.unwrap().unwrap().value == Some(large));
    assert!(View::from_iter(listed(&table).await) == expected);
    let (mut watch, mut view) = (table.watch().start(), View::new());
    assert_eq!(follow(&mut watch, &mut view, &expected).await, 2);
    put("z", "second").await;
    expected.insert("z".into(), "second".into());
    assert_eq!(follow(&mut watch, &mut view, &expected).await, 1);
    hear(&mut stream, "second").await;
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_is_refused_beyond_the_end_and_for_a_topic_that_only_compacts() {
    let served = serve().await;
    let producer = create_table(&served, &[]).await;
    producer
        .send(Record::new("kept").key("a").partition(0))
        .await
        .unwrap();
    let client = served.client().await;
    let (admin, table) = (client.admin(), client.table("couriers").await.unwrap());
    let trim = |before| admin.trim("couriers", PartitionIndex(0), Offset(before));
    let set = |policy| {
        admin
            .alter_topic("couriers")
            .config("cleanup.policy", policy)
            .send()
    };
    assert_eq!(trim(2).await.unwrap_err().kind(), ErrorKind::OutOfRange);
    set("compact").await.unwrap();
    assert_eq!(trim(1).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    for body in [r#"{"to":"end"}"#, r#"{"to":"end","preview":true}"#] {
        let (status, refusal) = served
            .ask("POST", "/api/v1/topics/couriers/trim", body)
            .await;
        assert_eq!(status, 400, "{refusal}");
    }
    assert_eq!(listed(&table).await.len(), 1);
    set("compact,delete").await.unwrap();
    trim(1).await.unwrap();
    assert_eq!(listed(&table).await, []);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_has_the_keys_that_move_to_a_partition_that_it_has_passed() {
    let served = serve().await;
    let producer = create_table(&served, &[]).await;
    let now_ms = served.env.clock.wall_ms();
    let put = async |record: Record, partition, later_ms: i64| {
        let record = record.partition(partition).timestamp_ms(now_ms + later_ms);
        producer.send(record).await.unwrap();
    };
    for (key, partition) in [("a", 1), ("b", 2), ("c", 2)] {
        put(Record::new("old").key(key), partition, 0).await;
    }
    let table = served.client().await.table("couriers").await.unwrap();
    let mut listing = table.list().start();
    assert_eq!(pair(listing.next().await.unwrap().unwrap()).0, "a");
    let mut page = served.get(&format!("{PATH}?limit=1")).await;
    put(Record::new("new").key("a"), 1, 2).await;
    put(Record::new("new").key("b"), 0, 2).await;
    put(Record::new("new").key("c"), 0, 2).await;
    put(Record::tombstone("c"), 2, 1).await;

    let expected = View::from(["b", "c"].map(|key| (key.into(), "new".into())));
    let rest: View = listing.map_ok(pair).try_collect().await.unwrap();
    assert_eq!(rest, expected);
    let mut rest = View::new();
    while let Some(next) = page["next"].as_str() {
        page = served.get(&format!("{PATH}?limit=1&after={next}")).await;
        let text =
            |field: &str| Bytes::from(page["records"][0][field].as_str().unwrap().to_owned());
        rest.insert(text("key"), text("value"));
    }
    assert_eq!(rest, expected);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limited_list_keeps_a_key_whose_newest_record_is_far_behind_a_transaction() {
    let served = serve().await;
    let producer = create_table(&served, &[]).await;
    let record = |key: &'static str, value: &'static str, partition| {
        Record::new(value).key(key).partition(partition)
    };
    producer.send(record("a", "old", 0)).await.unwrap();
    let client = served.client().await;
    let writer = client
        .transactional_producer("long")
        .transaction_timeout(Duration::from_secs(600));
    let mut writer = writer.build().await.unwrap();
    let mut transaction = writer.begin().await.unwrap();
    let delivery = transaction
        .enqueue("couriers", record("b", "open", 1))
        .await;
    delivery.unwrap().await.unwrap();
    for _ in 0..50_000 {
        drop(producer.enqueue(record("b", "", 1)).await.unwrap());
    }
    producer.send(record("a", "new", 1)).await.unwrap();

    let table = client.table("couriers").await.unwrap();
    let values = async |builder: ListBuilder| -> Vec<Bytes> {
        let listing = builder.prefix("a").start();
        listing
            .map_ok(|one| pair(one).1)
            .try_collect()
            .await
            .unwrap()
    };
    assert_eq!(values(table.list().limit(9)).await, ["old"]);
    assert_eq!(
        values(table.list().limit(9).include_moved_keys()).await,
        ["new"]
    );
    assert_eq!(values(table.list()).await, ["new"]);
    transaction.abort().await.unwrap();
    floe_test_cluster::eventually("the newest record", async || {
        values(table.list().limit(9)).await == ["new"]
    })
    .await;
    served.stop().await;
}
