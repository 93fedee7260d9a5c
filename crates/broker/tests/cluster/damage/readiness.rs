//! Damage keeps a node unready only while the other replicas can remedy it.

use floe_broker::NotReadyReason;
use floe_model::{NodeId, Offset};
use floe_rpc::{PartitionKey, Severity};

use super::{IN_HEADER, PARTITION, placed, produce_quarters, rot, small_segments};
use crate::availability::await_replica;
use crate::findings::found;
use crate::harness::{Cluster, batch, create_topic, eventually, key_of, read_all};

/// Stops three nodes that all have the records of `orders-0`. Returns another partition, which has one record.
async fn stopped_with_records() -> (Cluster, PartitionKey) {
    let mut cluster = Cluster::start_with(3, small_segments).await;
    let orders = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let others = key_of(&create_topic(&cluster.broker(1), "others", 1).await, 0);
    produce_quarters(&cluster, orders, 14).await;
    cluster.produce(others, &batch(&["a"], None)).await;

    for node in cluster.ids() {
        await_replica(&cluster.broker(node.0), orders, Offset(14)).await;
        eventually("closed segments", async || {
            cluster.segments(node, PARTITION).len() > 3
        })
        .await;
    }
    for node in cluster.ids() {
        cluster.stop_node(node).await;
    }
    (cluster, others)
}

/// Starts all nodes, which must become ready and serve `others`, but refuse permission to stop.
async fn start_with_unavailable_partition(mut cluster: Cluster, others: PartitionKey, name: &str) {
    for node in (1..=3).map(NodeId) {
        cluster.start_node(node).await;
    }
    for broker in cluster.brokers() {
        found(&broker, name, Severity::Error, &["orders-0"]).await;
    }
    cluster.ready().await;
    assert_eq!(read_all(&cluster, others).await.len(), 1);

    eventually("the other nodes hold back a restart", async || {
        let verdict = cluster.broker(1).may_stop(false).await;
        assert!(!verdict.as_ref().is_ok_and(|verdict| verdict.is_yes()));
        verdict.is_ok_and(|verdict| verdict.behind == [NodeId(2), NodeId(3)])
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_no_node_can_rebuild_leaves_the_nodes_ready() {
    let (cluster, others) = stopped_with_records().await;
    for node in (1..=3).map(NodeId) {
        rot(cluster.segments(node, PARTITION).last().unwrap(), IN_HEADER);
    }

    start_with_unavailable_partition(cluster, others, "records_lost").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_no_node_can_heal_leaves_the_nodes_ready() {
    let (cluster, others) = stopped_with_records().await;
    for node in (1..=3).map(NodeId) {
        // A replica stays closed while a damaged segment also lacks its index.
        let segment = &cluster.segments(node, PARTITION)[1];
        rot(segment, 100 << 10);
        std::fs::remove_file(segment.with_extension("idx")).unwrap();
    }

    start_with_unavailable_partition(cluster, others, "records_unreadable").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_can_be_rebuilt_keeps_its_node_unready_while_a_peer_is_down() {
    let (mut cluster, _) = stopped_with_records().await;
    let damaged = NodeId(1);
    rot(
        cluster.segments(damaged, PARTITION).last().unwrap(),
        IN_HEADER,
    );
    cluster.start_node(damaged).await;
    cluster.start_node(NodeId(2)).await;

    let broker = cluster.broker(damaged.0);
    eventually("only the damage keeps the node unready", async || {
        let replica = placed(&broker, PARTITION, damaged);
        replica.is_some_and(|id| broker.metadata_state().is_damaged(id))
            && broker.readiness() == [NotReadyReason::DamagedReplicas { remaining: 1 }]
    })
    .await;

    cluster.start_node(NodeId(3)).await;
    cluster.ready().await;
    cluster.stop().await;
}
