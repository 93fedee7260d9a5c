//! The budget for producer state: new producers wait, idle ones are evicted, and forgotten ones continue.

use std::time::Duration;

use floe_broker::api::{Error, RetryCause};
use floe_broker::{Broker, NodeConfig};
use floe_model::{Level, NodeId, Offset};
use floe_rpc::{PartitionKey, ProducerIdentity};

use crate::harness::{
    Cluster, batch, create_topic, eventually, key_of, produce, read_all, topic_name,
};
use crate::retention::lead;

const PRODUCERS_MAX: usize = 32;

fn small_budget(config: &mut NodeConfig) {
    config.producer_state_bytes_max = PRODUCERS_MAX * 256;
}

/// Writes the first record of a new producer.
async fn join(broker: &Broker, key: PartitionKey) -> Result<(ProducerIdentity, Offset), Error> {
    let identity = broker.init_producer().await?;
    let offset = produce(broker, key, batch(&["first"], Some((identity, 0)))).await?;
    Ok((identity, offset))
}

/// Adds producers until one has to wait.
async fn fill(broker: &Broker, key: PartitionKey) {
    eventually("a full budget", || async {
        join(broker, key).await == Err(Error::Retry(RetryCause::TooManyProducers))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_producers_wait_for_a_full_follower_and_known_ones_continue() {
    let mut cluster = Cluster::start_with(3, |config| {
        if config.node_id == NodeId(3) {
            small_budget(config);
        }
    })
    .await;
    let leader = cluster.broker(1);
    let topic = create_topic(&leader, "orders", 2).await;
    let (flooded, other) = (key_of(&topic, 0), key_of(&topic, 1));
    eventually("node 1 to lead", || async {
        lead(&leader, NodeId(1)).await
            && cluster.leader(flooded).await.0 == NodeId(1)
            && cluster.leader(other).await.0 == NodeId(1)
    })
    .await;
    let (known, offset) = join(&leader, flooded).await.unwrap();
    fill(&leader, flooded).await;

    let retry = produce(&leader, flooded, batch(&["first"], Some((known, 0)))).await;
    assert_eq!(retry, Ok(offset));
    for next in [
        batch(&["second"], Some((known, 1))),
        batch(&["plain"], None),
    ] {
        produce(&leader, flooded, next).await.unwrap();
    }
    join(&leader, other).await.expect("it has its own share");

    cluster.kill_node(NodeId(3)).await;
    eventually("an unreachable node to restrict nobody", || async {
        join(&leader, flooded).await.is_ok()
    })
    .await;
    drop(leader);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_budget_holds_after_a_restart_and_a_deleted_topic_frees_it() {
    let mut cluster = Cluster::start_with(1, small_budget).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    fill(&cluster.leader(key).await.1, key).await;
    cluster.kill_node(NodeId(1)).await;
    cluster.start_node(NodeId(1)).await;
    let (_, broker) = cluster.leader(key).await;
    assert_eq!(
        join(&broker, key).await,
        Err(Error::Retry(RetryCause::TooManyProducers))
    );
    let count = broker.producers(key).await.unwrap().len();
    assert_eq!(count, PRODUCERS_MAX / 8 * 7);
    broker.delete_topic(topic_name("orders")).await.unwrap();
    let key = key_of(&create_topic(&broker, "next", 1).await, 0);
    eventually("room for more than a share", || async {
        drop(join(&broker, key).await);
        let known = broker.producers(key).await;
        known.is_ok_and(|known| known.len() == count)
    })
    .await;
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_partition_evicts_on_every_replica() {
    let mut cluster = Cluster::start_with(3, |config| {
        // Any producer puts pressure on this budget.
        config.producer_state_bytes_max = 2 * 256;
        config.producer_idle_min = Duration::from_secs(1);
    })
    .await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let identity = cluster.broker(1).init_producer().await.unwrap();
    cluster
        .produce(key, &batch(&["a"], Some((identity, 0))))
        .await;
    eventually("an eviction on every replica", || async {
        let brokers = cluster.brokers();
        let known = cluster.leader(key).await.1.producers(key).await;
        known.is_ok_and(|known| known.is_empty())
            && brokers
                .iter()
                .all(|one| one.partition_state_usage().producers == 0)
    })
    .await;
    cluster.stop_node(cluster.leader(key).await.0).await;
    let (_, leader) = cluster.leader(key).await;
    assert!(leader.producers(key).await.unwrap().is_empty());
    drop(leader);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forgotten_producer_continues_in_order_without_the_long_wait() {
    let mut cluster = Cluster::start(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    cluster.produce(key, &batch(&["plain"], None)).await;
    cluster.stop_node(NodeId(1)).await;
    cluster.start_node(NodeId(1)).await;
    let (_, broker) = cluster.leader(key).await;
    let identity = broker.init_producer().await.unwrap();
    let [first, second] = [("a", 70), ("b", 71)].map(|(v, at)| batch(&[v], Some((identity, at))));
    let early = produce(&broker, key, second.clone()).await;
    assert_eq!(early, Err(Error::Retry(RetryCause::EarlierBatchMissing)));
    // This gives up after less than half of the long wait.
    cluster.produce(key, &first).await;
    cluster.produce(key, &second).await;
    let values = read_all(&cluster, key).await.into_iter().map(|(_, v)| v);
    assert_eq!(values.collect::<Vec<_>>(), ["plain", "a", "b"]);
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_its_feature_level_the_budget_neither_refuses_nor_evicts() {
    let cluster = Cluster::start_with(1, |config| {
        small_budget(config);
        config.producer_idle_min = Duration::from_millis(15);
        config.level_newest = Level::LISTENERS;
    })
    .await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let (_, broker) = cluster.leader(key).await;
    for _ in 0..2 * PRODUCERS_MAX {
        join(&broker, key).await.unwrap();
    }
    assert_eq!(
        broker.producers(key).await.unwrap().len(),
        2 * PRODUCERS_MAX
    );
    drop(broker);
    cluster.stop().await;
}
