//! One producer for several topics: order, shared memory and connections, and failures.

use std::time::Duration;

use floe_client::{ErrorCode, ErrorKind, Record};
use futures::future::try_join_all;

use crate::fake::{Cluster, Fault};

#[tokio::test]
async fn topics_keep_the_order_of_the_calls_and_share_a_connection() {
    let cluster = Cluster::start(1).await;
    let topics = ["orders", "payments", "refunds"].map(|name| cluster.topic(name, 1));
    let client = cluster.client().await;
    let connects = client.stats().connects;
    let producer = client.multi_topic_producer().build().await.unwrap();

    let values: Vec<_> = (0..300).map(|value| value.to_string()).collect();
    let mut sends = Vec::new();
    for value in &values {
        for topic in &topics {
            sends.push(producer.send(topic.as_str(), Record::new(value.clone())));
        }
    }
    try_join_all(sends).await.unwrap();

    for topic in &topics {
        assert_eq!(cluster.values(topic, 0), values);
    }
    assert_eq!(client.stats().connects, connects + 1);
}

#[tokio::test]
async fn the_memory_limit_covers_all_topics() {
    let cluster = Cluster::start(1).await;
    let [orders, payments] = ["orders", "payments"].map(|name| cluster.topic(name, 1));
    let builder = cluster.client().await.multi_topic_producer();
    let producer = builder.buffer_bytes(1000).build().await.unwrap();
    let record = || Record::new("x".repeat(600));

    cluster.hold_produce(true);
    drop(producer.enqueue("orders", record()).await.unwrap());
    let mut second = Box::pin(producer.enqueue("payments", record()));
    assert!(
        tokio::time::timeout(Duration::from_millis(200), &mut second)
            .await
            .is_err()
    );

    cluster.hold_produce(false);
    drop(second.await.unwrap());
    producer.close().await.unwrap();
    assert_eq!(
        [orders, payments].map(|topic| cluster.values(&topic, 0).len()),
        [1, 1]
    );
}

#[tokio::test]
async fn a_failure_names_its_topic_and_spares_the_others() {
    let cluster = Cluster::start(1).await;
    let [orders, _] = ["orders", "payments"].map(|name| cluster.topic(name, 1));
    let producer = cluster
        .client()
        .await
        .multi_topic_producer()
        .build()
        .await
        .unwrap();

    cluster.fault(1, Fault::Refuse(ErrorCode::InvalidRecord));
    drop(
        producer
            .enqueue("orders", Record::new("refused"))
            .await
            .unwrap(),
    );
    assert_eq!(producer.flush().await.unwrap_err().topic(), Some(&orders));
    producer.send("payments", Record::new("1")).await.unwrap();
    producer.flush().await.unwrap();

    let undelivered = producer.clone().close().await.unwrap_err();
    let topics: Vec<_> = undelivered
        .records
        .iter()
        .map(|it| it.error.topic())
        .collect();
    assert_eq!(topics, [Some(&orders)]);

    let late = producer.send("refunds", Record::new("2")).await;
    assert_eq!(late.unwrap_err().kind(), ErrorKind::Closed);
}
