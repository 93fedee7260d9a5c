//! Where a consumer continues after its transaction was interrupted by a failure, a cancellation or a rebalance.

use std::time::Duration;

use floe_client::{Client, Consumer, ConsumerBuilder, ErrorKind, Start, TransactionalProducer};

use crate::consumer::{next, place, text};
use crate::fake::{Cluster, eventually};

fn member(client: &Client) -> ConsumerBuilder {
    let builder = client.consumer("billing").topics(["orders"]);
    builder.manual_commit()
}

/// Returns a producer, and a group member that began at the end of the topic and has read "a" but not "b".
async fn after_one_message(
    cluster: &Cluster,
    rebalance_timeout: Duration,
) -> (TransactionalProducer, Consumer) {
    let orders = cluster.topic("orders", 1);
    let client = cluster.client().await;
    let builder = member(&client).start(Start::End);
    let builder = builder.rebalance_timeout(rebalance_timeout);
    let mut consumer = builder.build().await.unwrap();
    eventually("the end is looked up", async || {
        consumer.position(&place(&orders, 0)).is_some()
    })
    .await;
    cluster.partition(&orders, 0, |log| log.fill(&["a", "b"]));
    assert_eq!(text(&next(&mut consumer).await), "a");
    let producer = client.transactional_producer("billing-1").build();
    (producer.await.unwrap(), consumer)
}

/// A rebalance timeout that no test reaches.
const PATIENT: Duration = Duration::from_secs(120);

async fn assert_silent(consumer: &mut Consumer) {
    let message = tokio::time::timeout(Duration::from_millis(100), consumer.next()).await;
    assert!(message.is_err(), "{message:?}");
}

#[tokio::test]
async fn after_a_commit_with_an_unknown_outcome_the_consumer_waits_for_the_outcome() {
    for (is_commit, expected) in [(true, "b"), (false, "a")] {
        let cluster = Cluster::start(1).await;
        let (mut producer, mut consumer) = after_one_message(&cluster, PATIENT).await;
        cluster.shared.state.lock().transactions.fails_next_end = true;
        cluster.shared.state.lock().transactions.refuses_init = true;
        let transaction = producer.begin().await.unwrap();
        let error = transaction.commit_with(&mut consumer).await.unwrap_err();
        assert!(error.is_outcome_unknown(), "{error}");
        assert_silent(&mut consumer).await;
        cluster.shared.state.lock().decide(is_commit);
        cluster.shared.state.lock().transactions.refuses_init = false;
        assert_eq!(text(&next(&mut consumer).await), expected);
        let transaction = producer.begin().await.unwrap();
        transaction.commit_with(&mut consumer).await.unwrap();
    }
}

#[tokio::test]
async fn a_failed_commit_is_decided_without_another_call_of_the_producer() {
    let cluster = Cluster::start(1).await;
    let (mut producer, mut consumer) = after_one_message(&cluster, PATIENT).await;
    cluster.shared.state.lock().transactions.fails_next_end = true;

    let transaction = producer.begin().await.unwrap();
    transaction.commit_with(&mut consumer).await.unwrap_err();
    assert_eq!(text(&next(&mut consumer).await), "a");
}

#[tokio::test]
async fn a_commit_that_is_dropped_before_it_starts_rewinds_the_consumer() {
    let cluster = Cluster::start(1).await;
    let (mut producer, mut consumer) = after_one_message(&cluster, PATIENT).await;
    let transaction = producer.begin().await.unwrap();
    drop(transaction.commit_with(&mut consumer));
    assert_eq!(text(&next(&mut consumer).await), "a");
}

#[tokio::test]
async fn a_rebalance_waits_for_the_transaction() {
    let cluster = Cluster::start(1).await;
    let (mut producer, mut first) = after_one_message(&cluster, PATIENT).await;
    let transaction = producer.begin().await.unwrap();
    cluster.shared.state.lock().groups.favours_newest = true;
    let client = cluster.client().await;
    let mut second = member(&client).build().await.unwrap();
    eventually("the partition is revoked", async || {
        first.assignment().is_empty()
    })
    .await;
    assert_silent(&mut second).await;
    transaction.commit_with(&mut first).await.unwrap();
    assert_eq!(text(&next(&mut second).await), "b");
}

#[tokio::test]
async fn a_transaction_fails_if_another_member_has_received_its_messages() {
    let cluster = Cluster::start(1).await;
    let (mut producer, mut first) = after_one_message(&cluster, Duration::from_secs(1)).await;
    let transaction = producer.begin().await.unwrap();
    cluster.shared.state.lock().groups.favours_newest = true;
    let client = cluster.client().await;
    let mut second = member(&client).build().await.unwrap();
    assert_eq!(text(&next(&mut second).await), "a");
    let error = transaction.commit_with(&mut first).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Fenced, "{error}");
    assert!(!error.is_outcome_unknown());
    assert!(cluster.shared.state.lock().groups.offsets.is_empty());
}
