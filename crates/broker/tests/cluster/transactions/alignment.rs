//! After `floe log repair`, all replicas have the same state, although only some had saved what the gaps contained.

use floe_broker::api::Error;
use floe_broker::{Broker, NodeConfig, ReplicatedState, survive};
use floe_env::Env;
use floe_model::TransactionOutcome::Abort;
use floe_model::{Level, Offset};
use floe_rpc::{PartitionKey, Trim, UpgradeCluster};

use super::producer::{Producer, Version};
use super::repair::{
    ABORT_MARKER, ALL, PARTITION, damage, fill_segment, repaired, small_segments, start_all,
    started, stop_all, transact, values,
};
use crate::compaction::make_leader;
use crate::harness::{Cluster, batch, create_topic, eventually, key_of};
use crate::{moves, retention};

/// Creates a partition whose only replica is on the first node.
async fn unreplicated(cluster: &Cluster) -> PartitionKey {
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    moves::order(cluster, Some(&ALL[..1])).await.unwrap();
    moves::settled(cluster, &ALL[..1]).await;
    key
}

/// Adds replicas on the other nodes, which apply the whole log.
async fn replicate(cluster: &Cluster) {
    moves::order(cluster, Some(&ALL)).await.unwrap();
    moves::settled(cluster, &ALL).await;
}

/// Saves the state, and then turns the batches with these bytes into gaps on every replica.
async fn lose(cluster: &mut Cluster, key: PartitionKey, batches: &[&[u8]]) {
    fill_segment(cluster, key).await;
    stop_all(cluster).await;

    for node in ALL {
        if cluster.segments(node, PARTITION).is_empty() {
            continue;
        }
        for bytes in batches {
            damage(cluster, node, PARTITION, bytes);
        }
        assert!(!repaired(cluster, node).await.groups[0].gaps.is_empty());
    }

    start_all(cluster, &ALL).await;
    cluster.leader(key).await;
    cluster.ready().await;
}

/// Whether the three replicas have equal bytes, or `None` unless they have applied the same entries.
fn compare(cluster: &Cluster) -> Option<bool> {
    let brokers = cluster.brokers();
    let states = brokers.iter().flat_map(Broker::replicated_states);
    let states: Vec<ReplicatedState> = states.filter(|it| it.group == PARTITION).collect();

    let [first, others @ ..] = &states[..] else {
        return None;
    };
    if others.len() != 2 || others.iter().any(|it| it.applied != first.applied) {
        return None;
    }
    Some(others.iter().all(|it| it.bytes == first.bytes))
}

async fn replicas_agree(cluster: &Cluster) {
    eventually("equal states", async || compare(cluster) == Some(true)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_replicas_know_a_lost_batch_and_a_lost_marker() {
    let mut cluster = started(3).await;
    let key = unreplicated(&cluster).await;
    let identity = cluster.broker(1).init_producer().await.unwrap();
    let rotten = batch(&["rotten"], Some((identity, 0)));
    cluster.produce(key, &rotten).await;

    // The abort marker also carries the epoch that fences the producer's earlier one.
    let mut producer = Producer::start(&cluster, "t", Version::Two).await;
    let mut zombie = producer.clone();
    transact(&cluster, &mut producer, key, "aborted").await;

    lose(&mut cluster, key, &[b"rotten", ABORT_MARKER]).await;
    replicate(&cluster).await;
    replicas_agree(&cluster).await;

    make_leader(&cluster, key, ALL[1]).await;
    assert_eq!(cluster.produce(key, &rotten).await, Offset(0));
    let refusal = zombie.write(&cluster, key, "late").await;
    assert_eq!(refusal, Err(Error::ProducerFenced));
    assert_eq!(values(&cluster, key).await, Vec::<String>::new());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_that_began_in_a_gap_are_equal_after_restarts_and_a_second_repair() {
    let mut cluster = started(3).await;
    let key = unreplicated(&cluster).await;
    let mut ended = Producer::start(&cluster, "ended", Version::One).await;
    ended.write(&cluster, key, "rotten").await.unwrap();
    cluster.produce(key, &batch(&["plain"], None)).await;
    transact(&cluster, &mut ended, key, "aborted").await;

    let mut open = Producer::start(&cluster, "open", Version::One).await;
    open.write(&cluster, key, "spoiled").await.unwrap();
    cluster.produce(key, &batch(&["kept"], None)).await;

    lose(&mut cluster, key, &[b"rotten", b"spoiled"]).await;
    replicate(&cluster).await;
    replicas_agree(&cluster).await;

    // The newest state file then leaves the aborted transaction to an earlier one.
    fill_segment(&cluster, key).await;
    fill_segment(&cluster, key).await;
    stop_all(&mut cluster).await;
    start_all(&mut cluster, &ALL).await;
    replicas_agree(&cluster).await;

    // After the second repair, the first node gets a new replica, which applies the gaps of both.
    open.end(&cluster, Abort).await.unwrap();
    let mut later = Producer::start(&cluster, "later", Version::One).await;
    transact(&cluster, &mut later, key, "aborted later").await;
    cluster.produce(key, &batch(&["last"], None)).await;
    lose(&mut cluster, key, &[b"aborted later"]).await;
    for nodes in [&ALL[1..], &ALL[..]] {
        moves::order(&cluster, Some(nodes)).await.unwrap();
        moves::settled(&cluster, nodes).await;
    }
    replicas_agree(&cluster).await;

    make_leader(&cluster, key, ALL[0]).await;
    assert_eq!(values(&cluster, key).await, ["plain", "kept", "last"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_differ_below_the_feature_level_and_agree_once_it_rises() {
    let older = |config: &mut NodeConfig| {
        small_segments(config);
        config.level_newest = Level::ALIGNED_STATES.previous();
    };
    let mut cluster = Cluster::start_with(3, older).await;
    let key = unreplicated(&cluster).await;
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    transact(&cluster, &mut producer, key, "aborted").await;
    transact(&cluster, &mut producer, key, "aborted too").await;
    cluster.produce(key, &batch(&["kept"], None)).await;

    lose(&mut cluster, key, &[b"aborted", ABORT_MARKER]).await;
    replicate(&cluster).await;
    eventually("different states", async || {
        compare(&cluster) == Some(false)
    })
    .await;

    // The new replicas have saved their own states, and the leader is one that knows less.
    stop_all(&mut cluster).await;
    cluster.tune(small_segments);
    start_all(&mut cluster, &ALL).await;
    cluster.ready().await;
    make_leader(&cluster, key, ALL[1]).await;
    eventually("the upgrade", async || {
        let request = UpgradeCluster {
            without: Vec::new(),
            is_question: false,
        };
        cluster.broker(1).upgrade_cluster(request).await.is_ok()
    })
    .await;
    replicas_agree(&cluster).await;

    // The first replica must not take the lost transaction back from a state file that is older than the alignment.
    transact(&cluster, &mut producer, key, "committed").await;
    fill_segment(&cluster, key).await;
    fill_segment(&cluster, key).await;
    stop_all(&mut cluster).await;
    start_all(&mut cluster, &ALL).await;
    replicas_agree(&cluster).await;
    assert_eq!(values(&cluster, key).await, ["kept", "committed"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_later_replica_knows_what_a_replaced_start_state_has_forgotten() {
    let trimming = |config: &mut NodeConfig| {
        small_segments(config);
        retention::often(config);
    };
    let mut cluster = Cluster::start_with(3, trimming).await;
    let topic = retention::create(&cluster.broker(1), "orders", &[("retention.ms", "-1")]).await;
    let key = key_of(&topic, 0);
    moves::order(&cluster, Some(&ALL[..2])).await.unwrap();
    moves::settled(&cluster, &ALL[..2]).await;
    make_leader(&cluster, key, ALL[0]).await;

    // Only the states remember this producer once its segment is deleted.
    let identity = cluster.broker(1).init_producer().await.unwrap();
    let trimmed = batch(&["trimmed"], Some((identity, 0)));
    cluster.produce(key, &trimmed).await;
    fill_segment(&cluster, key).await;
    let start = cluster.produce(key, &batch(&["kept"], None)).await;
    fill_segment(&cluster, key).await;
    fill_segment(&cluster, key).await;

    let parts = vec![(key, start)];
    cluster.broker(1).trim(Trim { parts }).await.unwrap();
    eventually("the deletion of the first segment", async || {
        let segments = cluster.segments(ALL[0], PARTITION);
        segments.len() >= 3 && !segments[0].ends_with(format!("{:020}.log", 0))
    })
    .await;
    stop_all(&mut cluster).await;

    // The replica itself continues from the newest state.
    let segments = cluster.segments(ALL[0], PARTITION).into_iter();
    let states = segments.map(|segment| segment.with_extension("state"));
    for state in states.filter(|state| state.exists()).rev().skip(1) {
        std::fs::write(state, b"garbage").unwrap();
    }
    let lost = repaired(&cluster, ALL[0]).await.groups.remove(0);
    assert!(
        lost.is_repaired && lost.gaps.is_empty() && lost.lost_from.is_none(),
        "{lost:?}"
    );

    start_all(&mut cluster, &ALL).await;
    cluster.ready().await;
    make_leader(&cluster, key, ALL[0]).await;
    replicate(&cluster).await;
    replicas_agree(&cluster).await;

    make_leader(&cluster, key, ALL[2]).await;
    assert_eq!(cluster.produce(key, &trimmed).await, Offset(0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_agree_after_a_disaster_recovery_from_a_repaired_disk() {
    let mut cluster = started(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let identity = cluster.broker(1).init_producer().await.unwrap();
    cluster
        .produce(key, &batch(&["rotten"], Some((identity, 0))))
        .await;
    cluster.produce(key, &batch(&["kept"], None)).await;
    fill_segment(&cluster, key).await;
    stop_all(&mut cluster).await;

    damage(&cluster, ALL[0], PARTITION, b"rotten");
    repaired(&cluster, ALL[0]).await;
    let (dir, env) = (cluster.data_dir(ALL[0]), Env::real().unwrap());
    Box::pin(survive(&dir, &env, false)).await.unwrap();

    cluster.wipe(ALL[1]);
    cluster.wipe(ALL[2]);
    start_all(&mut cluster, &ALL).await;
    cluster.ready().await;
    replicas_agree(&cluster).await;
    assert_eq!(values(&cluster, key).await, ["kept"]);
    cluster.stop().await;
}
