//! Producers and consumers that outlive a `floe log repair` in a cluster.

use floe_broker::Broker;
use floe_broker::api::{Error, Fetch, RetryCause};
use floe_env::Env;
use floe_model::TransactionOutcome::{Abort, Commit};
use floe_model::{Offset, TransactionError};
use floe_rpc::PartitionKey;

use super::failures::unreplicated;
use super::producer::{Producer, Version, committed_values, coordinator_of, refused};
use super::repair::{ABORT_MARKER, ALL, PARTITION, damage, repaired, start_all, started, stop_all};
use crate::harness::{Cluster, batch, create_topic, eventually, fetch_request, key_of};
use crate::members::somewhere;

/// A cluster with the partition that will be repaired, and one that stays intact.
async fn two_partitions() -> (Cluster, PartitionKey, PartitionKey) {
    let cluster = started(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let other = key_of(&create_topic(&cluster.broker(1), "other", 1).await, 0);
    (cluster, key, other)
}

/// Restarts the cluster without the record `rotten` and all later ones.
async fn lose_end(cluster: &mut Cluster) {
    stop_all(cluster).await;
    for node in ALL {
        damage(cluster, node, PARTITION, b"rotten");
        let (dir, env) = (cluster.data_dir(node), Env::real().unwrap());
        floe_journal::repair::repair(&dir, &env).await.unwrap();
    }
    start_all(cluster, &ALL).await;
}

async fn begun(
    cluster: &Cluster,
    name: &str,
    version: Version,
    keys: [PartitionKey; 2],
) -> Producer {
    let mut producer = Producer::start(cluster, name, version).await;
    for key in keys {
        producer.write(cluster, key, name).await.unwrap();
    }
    producer
}

async fn commit_is_postponed(cluster: &Cluster, producer: &Producer) {
    let name = producer.sender.transactional_id.as_str();
    eventually("the commit to be postponed", async || {
        let broker = cluster.broker(coordinator_of(cluster, name).await.0);
        let ended = broker.end_transaction(producer.sender.clone(), Commit, false);
        ended.await.unwrap_err() == Error::Retry(RetryCause::PartitionUnchecked)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_at_a_lost_end_aborts_in_all_partitions() {
    let (mut cluster, key, other) = two_partitions().await;
    let before = begun(&cluster, "before", Version::One, [key, other]).await;
    let mut continued = begun(&cluster, "continued", Version::Two, [key, other]).await;
    let within = begun(&cluster, "rotten", Version::Two, [key, other]).await;
    let mut forgotten = begun(&cluster, "forgotten", Version::One, [key, other]).await;
    let mut spared = Producer::start(&cluster, "spared", Version::One).await;
    spared.write(&cluster, other, "spared").await.unwrap();
    lose_end(&mut cluster).await;
    continued.write(&cluster, key, "more").await.unwrap();
    forgotten.write(&cluster, key, "more").await.unwrap();
    spared.write(&cluster, key, "spared").await.unwrap();
    for mut producer in [before, continued, within, forgotten] {
        assert_eq!(
            producer.end(&cluster, Commit).await,
            refused(TransactionError::Fenced)
        );
    }
    spared.end(&cluster, Commit).await.unwrap();
    let mut successor = begun(&cluster, "before", Version::One, [key, other]).await;
    successor.end(&cluster, Commit).await.unwrap();
    for key in [key, other] {
        assert_eq!(committed_values(&cluster, key).await, ["spared", "before"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_that_were_open_during_a_repair_abort_in_all_partitions() {
    let (mut cluster, key, other) = two_partitions().await;
    let mut split = begun(&cluster, "split", Version::One, [key, other]).await;
    let mut next = begun(&cluster, "aborted", Version::Two, [key, other]).await;
    next.end(&cluster, Abort).await.unwrap();
    for key in [key, other] {
        next.write(&cluster, key, "next").await.unwrap();
    }
    split.write(&cluster, key, "more").await.unwrap();
    stop_all(&mut cluster).await;
    for node in ALL {
        damage(&cluster, node, PARTITION, ABORT_MARKER);
        assert_eq!(repaired(&cluster, node).await.groups[0].hidden.len(), 2);
    }
    start_all(&mut cluster, &ALL).await;
    for mut producer in [split, next] {
        assert_eq!(
            producer.end(&cluster, Commit).await,
            refused(TransactionError::Fenced)
        );
    }
    let mut later = begun(&cluster, "later", Version::Two, [key, other]).await;
    later.end(&cluster, Commit).await.unwrap();
    for key in [key, other] {
        assert_eq!(committed_values(&cluster, key).await, ["later"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_waits_while_repaired_replicas_wait_for_their_peer() {
    let (mut cluster, key, other) = two_partitions().await;
    let mut producer = begun(&cluster, "rotten", Version::One, [key, other]).await;
    producer.write(&cluster, key, "kept").await.unwrap();
    stop_all(&mut cluster).await;
    for node in ALL {
        damage(&cluster, node, PARTITION, b"rotten");
        repaired(&cluster, node).await;
    }
    start_all(&mut cluster, &ALL[..2]).await;
    cluster.leader(other).await;
    commit_is_postponed(&cluster, &producer).await;
    start_all(&mut cluster, &ALL[2..]).await;
    assert_eq!(
        producer.end(&cluster, Commit).await,
        refused(TransactionError::Fenced)
    );
    for key in [key, other] {
        assert!(committed_values(&cluster, key).await.is_empty());
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_commit_is_decided_between_a_repair_and_the_restart_of_its_partition() {
    let mut cluster = started(3).await;
    let (key, host) = unreplicated(&cluster).await;
    let other = key_of(&create_topic(&cluster.broker(1), "other", 1).await, 0);
    let mut producer = begun(&cluster, "rotten", Version::One, [key, other]).await;
    producer.write(&cluster, key, "kept").await.unwrap();
    cluster.stop_node(host).await;
    damage(&cluster, host, PARTITION, b"rotten");
    // The command waits just like this.
    tokio::time::sleep(repaired(&cluster, host).await.duration_min()).await;
    commit_is_postponed(&cluster, &producer).await;

    // A new coordinator has never heard from the repaired node.
    let running: Vec<_> = ALL.into_iter().filter(|node| *node != host).collect();
    for node in &running {
        cluster.kill_node(*node).await;
    }
    start_all(&mut cluster, &running).await;
    commit_is_postponed(&cluster, &producer).await;

    start_all(&mut cluster, &[host]).await;
    assert_eq!(
        producer.end(&cluster, Commit).await,
        refused(TransactionError::Fenced)
    );
    for key in [key, other] {
        assert!(committed_values(&cluster, key).await.is_empty());
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_postponed_commit_succeeds_when_its_partition_returns_intact() {
    let mut cluster = started(3).await;
    let (key, host) = unreplicated(&cluster).await;
    let other = key_of(&create_topic(&cluster.broker(1), "other", 1).await, 0);
    let mut producer = begun(&cluster, "intact", Version::Two, [key, other]).await;
    stop_all(&mut cluster).await;
    let running: Vec<_> = ALL.into_iter().filter(|node| *node != host).collect();
    start_all(&mut cluster, &running).await;
    commit_is_postponed(&cluster, &producer).await;
    start_all(&mut cluster, &[host]).await;
    producer.end(&cluster, Commit).await.unwrap();
    for key in [key, other] {
        assert_eq!(committed_values(&cluster, key).await, ["intact"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_whose_gaps_the_peers_fill_aborts_no_transaction() {
    let (mut cluster, key, other) = two_partitions().await;
    let mut producer = begun(&cluster, "rotten", Version::One, [key, other]).await;
    producer.write(&cluster, key, "kept").await.unwrap();
    stop_all(&mut cluster).await;
    damage(&cluster, ALL[0], PARTITION, b"rotten");
    repaired(&cluster, ALL[0]).await;
    start_all(&mut cluster, &ALL).await;
    let offset = cluster.produce(key, &batch(&["plain"], None)).await;
    eventually("the repaired replica to rejoin", async || {
        let mut replicas = cluster.broker(ALL[0].0).replicas().into_iter();
        replicas.any(|one| one.id() == PARTITION && one.log().high_watermark() > offset)
    })
    .await;
    producer.end(&cluster, Commit).await.unwrap();
    assert_eq!(
        committed_values(&cluster, key).await,
        ["rotten", "kept", "plain"]
    );
    assert_eq!(committed_values(&cluster, other).await, ["rotten"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_in_a_lost_end_stays_in_range_without_a_write() {
    let (mut cluster, key, _) = two_partitions().await;
    for value in ["kept", "rotten", "lost"] {
        cluster.produce(key, &batch(&[value], None)).await;
    }
    lose_end(&mut cluster).await;
    let ask = |broker: Broker| async move {
        let request = Fetch::from(fetch_request(key, Offset(3), 0));
        broker.fetch(request).await?.remove(0).outcome
    };
    let batches = somewhere(&cluster, ask).await.unwrap();
    let end = Offset(1 + (1 << 30));
    assert_eq!(batches.last().unwrap().next_offset(), end);
    // `offsets_beyond_end` compares committed offsets with these high watermarks.
    eventually("every replica to skip the lost offsets", async || {
        let brokers = cluster.brokers();
        let replicas = brokers.iter().flat_map(Broker::replicas);
        replicas
            .filter(|one| one.id() == PARTITION)
            .all(|one| one.log().high_watermark() == end)
    })
    .await;
    assert_eq!(cluster.produce(key, &batch(&["new"], None)).await, end);
    cluster.stop().await;
}
