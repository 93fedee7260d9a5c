//! The other nodes join a restored cluster.

use floe_model::NodeId;

use super::backups::{backed_up, backup_with, restored_alone};
use super::topic_restore::admin_of;
use super::*;
use crate::harness::create_topic;

async fn placement(cluster: &Cluster) -> Vec<Vec<NodeId>> {
    let topic = admin_of(cluster)
        .await
        .describe_topic("orders")
        .await
        .unwrap();
    topic.partitions.into_iter().map(|it| it.replicas).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_is_ready_before_the_next_starts_and_the_placement_returns() {
    let cluster = Cluster::start_with(4, backed_up).await;
    create_topic(&cluster.broker(1), "orders", 8).await;
    let original = placement(&cluster).await;
    assert!(original.iter().any(|nodes| !nodes.contains(&NodeId(1))));
    let backup = backup_with(&cluster, &[("orders", 0)]).await;

    let mut copy = restored_alone(&cluster, backup, 4, tiered).await;
    for node in 1..=4 {
        copy.start_node(NodeId(node)).await;
        copy.ready().await;
    }

    eventually("the original placement", async || {
        placement(&copy).await == original
    })
    .await;
    copy.stop().await;
    cluster.stop().await;
}
