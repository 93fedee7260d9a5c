//! The features of the Rust client that depend on a real node: patterns, timestamps, table writes and client ids.

use std::time::Duration;

use floe_client::{
    AccessEdit, Acks, Client, Consumer, ErrorKind, NodeId, QuotaEntity, QuotaKey, QuotaName,
    QuotaRate, RebalanceEvent, Record, Start,
};
use futures::FutureExt as _;

use crate::harness::{Cluster, PATIENCE, create_topic, eventually};

async fn start(topics: &[&str]) -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    for topic in topics {
        create_topic(&cluster.broker(1), topic, 1).await;
    }

    let builder = Client::builder().client_id("shop");
    let client = builder
        .connect(&cluster.client_addr(NodeId(1)))
        .await
        .unwrap();
    (cluster, client)
}

async fn next_value(consumer: &mut Consumer) -> bytes::Bytes {
    let message = tokio::time::timeout(PATIENCE, consumer.next())
        .await
        .unwrap();
    message.unwrap().unwrap().value.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pattern_follows_topics_that_come_and_go_without_disturbing_the_others() {
    let (cluster, client) = start(&["orders-1", "my-orders-1"]).await;
    let producer = client.multi_topic_producer().build().await.unwrap();
    producer.send("orders-1", Record::new("old")).await.unwrap();

    let builder = client
        .consumer("audit")
        .start(Start::End)
        .pattern_refresh(Duration::ZERO);
    let invalid = builder.clone().topic_pattern("a)|(b").build().await;
    assert_eq!(invalid.unwrap_err().kind(), ErrorKind::InvalidInput);
    let unmatched = client
        .consumer("early")
        .topic_pattern(".*-2")
        .pattern_refresh(Duration::ZERO);
    let mut unmatched = unmatched.build().await.unwrap();

    let mut consumer = builder.topic_pattern(r"orders-\d+").build().await.unwrap();
    eventually("the first topic", async || consumer.assignment().len() == 1).await;
    let mut events = consumer.rebalance_events();

    create_topic(&cluster.broker(1), "orders-2", 1).await;
    producer.send("orders-2", Record::new("new")).await.unwrap();
    assert_eq!(next_value(&mut consumer).await, "new");
    assert_eq!(next_value(&mut unmatched).await, "new");
    assert_eq!(consumer.assignment().len(), 2);
    while let Some(event) = events.next().now_or_never().flatten() {
        assert!(matches!(event, RebalanceEvent::Assigned(_)), "{event:?}");
    }

    client.admin().delete_topic("orders-1").await.unwrap();
    eventually("the subscription to shrink", async || {
        let group = client.admin().describe_group("audit").await.unwrap();
        group.members[0].topics.len() == 1 && consumer.assignment().len() == 1
    })
    .await;
    assert!(
        consumer.next().now_or_never().is_none(),
        "a deletion is no error"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_seeks_to_a_time_or_to_the_end_if_nothing_is_that_new() {
    let (cluster, client) = start(&["orders"]).await;
    let begin_ms = floe_env::Env::real().unwrap().clock.wall_ms() - 60_000;
    let producer = client.producer("orders").build().await.unwrap();
    for (value, after_ms) in [("a", 0), ("b", 10), ("c", 20)] {
        producer
            .send(Record::new(value).timestamp_ms(begin_ms + after_ms))
            .await
            .unwrap();
    }

    let mut reader = client
        .reader()
        .topic("orders", Start::End)
        .build()
        .await
        .unwrap();
    let partitions = reader.assignment();
    for (value, after_ms) in [("b", 10), ("a", -5), ("c", 11)] {
        reader
            .seek_to(&partitions, Start::Timestamp(begin_ms + after_ms))
            .await
            .unwrap();
        assert_eq!(next_value(&mut reader).await, value);
    }

    reader.seek_to(&partitions, Start::Start).await.unwrap();
    reader
        .seek_to(&partitions, Start::Timestamp(begin_ms + 21))
        .await
        .unwrap();
    let foreign = floe_client::TopicPartition::new("orders", 1).unwrap();
    let refused = reader
        .seek_to(&[partitions[0].clone(), foreign], Start::Start)
        .await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidInput);

    producer.send(Record::new("d")).await.unwrap();
    assert_eq!(next_value(&mut reader).await, "d");

    let mut member = client
        .consumer("audit")
        .topics(["orders"])
        .build()
        .await
        .unwrap();
    let time = Start::Timestamp(begin_ms + 20);
    member.seek_to(&[], time).await.unwrap_err();
    let assigned = member.wait_for_assignment().await;
    member.seek_to(&assigned, time).await.unwrap();
    assert_eq!(next_value(&mut member).await, "c");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_writes_share_a_producer_id_and_never_reach_another_topic_of_that_name() {
    let (cluster, client) = start(&[]).await;
    let admin = client.admin();
    let create = || {
        admin
            .create_topic("couriers")
            .partitions(3)
            .config("key.index.enable", "true")
            .send()
    };
    create().await.unwrap();
    let table = client
        .table("couriers")
        .await
        .unwrap()
        .assume_default_partitioner();

    let before = cluster.broker(1).init_producer().await.unwrap().producer_id;
    for value in ["north", "", "south"] {
        client
            .table("couriers")
            .await
            .unwrap()
            .put("ada", value)
            .await
            .unwrap();
        assert_eq!(
            table.get("ada").await.unwrap().unwrap().value.unwrap(),
            value
        );
    }
    table.delete("ada").await.unwrap();
    assert_eq!(table.get("ada").await.unwrap(), None);
    let after = cluster.broker(1).init_producer().await.unwrap().producer_id;
    assert_eq!(after.0, before.0 + 2);

    admin.delete_topic("couriers").await.unwrap();
    assert_eq!(
        table.put("ada", "east").await.unwrap_err().kind(),
        ErrorKind::NotFound
    );
    create().await.unwrap();
    assert_eq!(
        table.put("ada", "west").await.unwrap_err().kind(),
        ErrorKind::NotFound
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_id_selects_a_quota_and_names_producers_and_members() {
    let (cluster, client) = start(&["orders"]).await;
    let admin = client.admin();
    let addr = cluster.client_addr(NodeId(1));
    let quota = AccessEdit::SetQuota {
        entity: QuotaEntity::Client {
            user: None,
            client_id: Some(QuotaName::Named("shop".into())),
        },
        key: QuotaKey::ProducerByteRate,
        rate: QuotaRate::new(1.0),
    };
    admin.alter_access(vec![quota]).await.unwrap();

    let debt = || {
        cluster
            .broker(1)
            .charge(QuotaKey::ProducerByteRate, "", "shop", 0.0)
    };
    for (client, is_charged) in [
        (&Client::connect(&addr).await.unwrap(), false),
        (&client, true),
    ] {
        let producer = client
            .producer("orders")
            .acks(Acks::Leader)
            .build()
            .await
            .unwrap();
        producer
            .send(Record::new(vec![0_u8; 10_000]))
            .await
            .unwrap();
        assert_eq!(debt() > Duration::ZERO, is_charged);
    }

    let report = admin.client_report(&addr, None).await.unwrap();
    let ids: Vec<_> = report
        .producers
        .iter()
        .map(|it| it.client_id.as_str())
        .collect();
    assert_eq!(ids, ["native", "shop"]);

    let mut consumer = client
        .consumer("audit")
        .topics(["orders"])
        .build()
        .await
        .unwrap();
    next_value(&mut consumer).await;
    let group = admin.describe_group("audit").await.unwrap();
    assert!(group.members[0].member_id.starts_with("shop-"), "{group:?}");

    for invalid in ["", "two\nlines", &"x".repeat(129)] {
        let refused = Client::builder().client_id(invalid).connect_lazily(&addr);
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    cluster.stop().await;
}
