//! No transaction hangs and no decided commit aborts when nodes fail or leave, topics are deleted, or disks are full or
//! lost.

use std::collections::BTreeMap;

use floe_broker::api::{CreateTopic, Error, TransactionPhase};
use floe_model::TransactionOutcome::{Abort, Commit};
use floe_model::{NodeId, TransactionError};
use floe_rpc::{NodeOrder, PartitionKey};

use super::producer::{
    Producer, Version, committed_values, coordinator_of, describe, reaches, refused,
};
use crate::harness::{Cluster, batch, create_topic, eventually, key_of, produce, topic_name};
use crate::members::stored;
use crate::nodes::{drained, ordered};
use crate::survival::{back_up, recover, restore, start};

/// Creates a partition that is unavailable whenever the returned node is down.
pub(super) async fn unreplicated(cluster: &Cluster) -> (PartitionKey, NodeId) {
    let request = CreateTopic {
        name: topic_name("fragile"),
        partitions: 1,
        replication: Some(1),
        configs: BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 30_000,
        topic_id: None,
    };
    let key = key_of(&cluster.broker(1).create_topic(request).await.unwrap(), 0);
    (key, cluster.leader(key).await.0)
}

async fn nothing_is_unfinished(cluster: &Cluster) {
    eventually("every replica to finish all transactions", async || {
        let brokers = cluster.brokers();
        brokers
            .iter()
            .all(|one| one.transaction_backlog() == (0, 0))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_and_the_answer_to_its_commit_outlive_their_coordinators() {
    let mut cluster = Cluster::start(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let mut producer = Producer::start(&cluster, "t", Version::Two).await;
    producer.write(&cluster, key, "a").await.unwrap();
    let first = coordinator_of(&cluster, "t").await;
    cluster.kill_node(first).await;
    producer.write(&cluster, key, "b").await.unwrap();
    cluster.start_node(first).await;
    cluster.ready().await;

    let mut retrying = producer.clone();
    producer.end(&cluster, Commit).await.unwrap();
    let second = coordinator_of(&cluster, "t").await;
    cluster.kill_node(second).await;
    retrying.end(&cluster, Commit).await.unwrap();
    assert_eq!(retrying.sender, producer.sender);
    assert_eq!(committed_values(&cluster, key).await, ["a", "b"]);
    nothing_is_unfinished(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_later_coordinator_aborts_a_transaction_whose_producer_is_gone() {
    let mut cluster = Cluster::start(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let mut producer = Producer::with_timeout(&cluster, "t", Version::Two, 5_000).await;
    producer.write(&cluster, key, "x").await.unwrap();
    producer.stage(&cluster, None, (key, 1)).await.unwrap();
    for _ in 0..2 {
        let coordinator = coordinator_of(&cluster, "t").await;
        cluster.kill_node(coordinator).await;
        cluster.start_node(coordinator).await;
        cluster.ready().await;
    }
    assert!(committed_values(&cluster, key).await.is_empty());
    nothing_is_unfinished(&cluster).await;
    assert!(stored(&cluster).await.is_empty());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_waits_for_an_unavailable_partition_and_holds_up_no_other_id() {
    let mut cluster = Cluster::start(3).await;
    let healthy = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let (fragile, host) = unreplicated(&cluster).await;
    let mut producer = Producer::start(&cluster, "t", Version::Two).await;
    for key in [healthy, fragile] {
        producer.write(&cluster, key, "x").await.unwrap();
    }
    cluster.kill_node(host).await;
    producer.end(&cluster, Commit).await.unwrap();
    let mut other = Producer::start(&cluster, "other", Version::Two).await;
    other.write(&cluster, healthy, "y").await.unwrap();
    other.end(&cluster, Commit).await.unwrap();
    assert_eq!(committed_values(&cluster, healthy).await, ["x", "y"]);

    eventually("the next transaction to be refused", async || {
        let broker = cluster.broker(coordinator_of(&cluster, "t").await.0);
        let next = broker.add_partitions_to_transaction(producer.sender.clone(), vec![healthy]);
        next.await.unwrap_err() == Error::Transaction(TransactionError::Concurrent)
    })
    .await;
    let info = describe(&cluster, "t").await.unwrap();
    assert_eq!(info.phase, TransactionPhase::PrepareCommit);

    // The coordinator that writes the missing marker knows the transaction only from the log.
    cluster.kill_node(info.coordinator).await;
    for node in [info.coordinator, host] {
        cluster.start_node(node).await;
    }
    cluster.ready().await;
    assert_eq!(committed_values(&cluster, fragile).await, ["x"]);
    reaches(&cluster, "t", TransactionPhase::CompleteCommit).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_commits_although_its_coordinator_cannot_reach_the_partition() {
    let cluster = Cluster::start(3).await;
    // A partition with one replica cannot move its leadership away from the cut link.
    let (key, host) = unreplicated(&cluster).await;
    let mut distant = None;
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let producer = Producer::start(&cluster, name, Version::Two).await;
        if coordinator_of(&cluster, name).await != host {
            distant = Some((name, producer));
            break;
        }
    }
    let (name, mut producer) = distant.unwrap();
    cluster.cut_link(coordinator_of(&cluster, name).await, host);
    producer.write(&cluster, key, "x").await.unwrap();
    producer.end(&cluster, Commit).await.unwrap();
    reaches(&cluster, name, TransactionPhase::CompleteCommit).await;
    assert_eq!(committed_values(&cluster, key).await, ["x"]);
    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_topic_does_not_block_a_commit_and_its_successor_gets_no_marker() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(1);
    let kept = key_of(&create_topic(&broker, "kept", 1).await, 0);
    let deleted = key_of(&create_topic(&broker, "orders", 1).await, 0);
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    for key in [kept, deleted] {
        producer.write(&cluster, key, "x").await.unwrap();
    }
    broker.delete_topic(topic_name("orders")).await.unwrap();
    let successor = key_of(&create_topic(&broker, "orders", 1).await, 0);
    producer.end(&cluster, Commit).await.unwrap();
    reaches(&cluster, "t", TransactionPhase::CompleteCommit).await;
    assert_eq!(committed_values(&cluster, kept).await, ["x"]);
    let known = cluster.leader(successor).await.1.transactions_in(successor);
    assert_eq!(known.unwrap().high_watermark.0, 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_with_staged_offsets_is_restored_from_a_snapshot() {
    let mut cluster = Cluster::start(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    // This id shares its offsets partition with the consumer group of the same name.
    let mut producer = Producer::start(&cluster, "billing", Version::Two).await;
    producer.write(&cluster, key, "x").await.unwrap();
    producer.stage(&cluster, None, (key, 1)).await.unwrap();
    // Each request is one log entry, and a snapshot is taken after 1,000 entries.
    for _ in 0..1_200 {
        producer.add(&cluster, key).await.unwrap();
    }
    cluster.stop_node(NodeId(1)).await;
    start(&mut cluster).await;
    producer.end(&cluster, Commit).await.unwrap();
    assert_eq!(committed_values(&cluster, key).await, ["x"]);
    nothing_is_unfinished(&cluster).await;
    assert_eq!(stored(&cluster).await[0].1.offset.0, 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disaster_recovery_aborts_open_transactions_and_replaces_the_producer_id() {
    let mut cluster = Cluster::start(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let mut old = Producer::start(&cluster, "t", Version::One).await;
    old.write(&cluster, key, "lost").await.unwrap();
    old.stage(&cluster, None, (key, 1)).await.unwrap();
    let backup = back_up(&mut cluster).await;
    old.end(&cluster, Abort).await.unwrap();
    restore(&mut cluster, backup.path()).await;
    recover(&cluster, false).await;
    start(&mut cluster).await;

    assert_eq!(
        old.end(&cluster, Commit).await,
        refused(TransactionError::Fenced)
    );
    let mut new = Producer::start(&cluster, "t", Version::One).await;
    assert_ne!(
        new.sender.identity.producer_id,
        old.sender.identity.producer_id
    );
    new.write(&cluster, key, "new").await.unwrap();
    new.end(&cluster, Commit).await.unwrap();
    assert_eq!(committed_values(&cluster, key).await, ["new"]);
    nothing_is_unfinished(&cluster).await;
    assert!(stored(&cluster).await.is_empty());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_with_staged_offsets_moves_with_its_offsets_partition() {
    let cluster = Cluster::start(4).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    // This id shares its offsets partition with the consumer group of the same name.
    let mut producer = Producer::start(&cluster, "billing", Version::Two).await;
    producer.write(&cluster, key, "before").await.unwrap();
    producer.stage(&cluster, None, (key, 1)).await.unwrap();
    let former = coordinator_of(&cluster, "billing").await;
    ordered(&cluster.broker(1), former, NodeOrder::Drain).await;
    drained(&cluster.broker(1), former).await;
    eventually("the transaction on all remaining nodes", async || {
        let mut remaining = cluster.ids().into_iter().filter(|node| *node != former);
        remaining.all(|node| cluster.broker(node.0).transaction_backlog() == (1, 1))
    })
    .await;
    assert_ne!(coordinator_of(&cluster, "billing").await, former);
    assert!(stored(&cluster).await.is_empty());

    producer.write(&cluster, key, "after").await.unwrap();
    producer.end(&cluster, Commit).await.unwrap();
    assert_eq!(committed_values(&cluster, key).await, ["before", "after"]);
    nothing_is_unfinished(&cluster).await;
    assert_eq!(stored(&cluster).await[0].1.offset.0, 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_and_an_abort_are_replicated_although_every_disk_is_full() {
    let mut cluster = Cluster::start(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let mut replaced = Producer::start(&cluster, "replaced", Version::One).await;
    replaced.write(&cluster, key, "aborted").await.unwrap();
    let mut producer = Producer::start(&cluster, "t", Version::Two).await;
    producer.write(&cluster, key, "committed").await.unwrap();
    producer.stage(&cluster, None, (key, 1)).await.unwrap();
    cluster.tune(|config| config.journal.disk_reserve_bytes = 1 << 60);
    for node in cluster.ids() {
        cluster.kill_node(node).await;
        cluster.start_node(node).await;
    }
    eventually("a full disk", async || {
        let (_, leader) = cluster.leader(key).await;
        produce(&leader, key, batch(&["plain"], None)).await == Err(Error::DiskFull)
    })
    .await;

    producer.end(&cluster, Commit).await.unwrap();
    Producer::start(&cluster, "replaced", Version::One).await;
    let mut values = committed_values(&cluster, key).await;
    values.retain(|value| value != "plain");
    assert_eq!(values, ["committed"]);
    nothing_is_unfinished(&cluster).await;
    assert_eq!(stored(&cluster).await[0].1.offset.0, 1);
    cluster.stop().await;
}
