//! A live majority makes progress, also when one of its replicas is far behind or a link is cut.

use std::time::Duration;

use floe_model::{ErrorCode, NodeId, Offset};
use floe_rpc::{CreateTopic, PartitionKey};

use crate::harness::{Cluster, PATIENCE, batch, create_topic, eventually, key_of, topic_name};

/// Several times what a follower may hold in memory without applying it.
const BACKLOG_RECORDS: i64 = 60;
const LAGGING: NodeId = NodeId(3);

/// Three nodes, of which [`LAGGING`] is stopped and lacks a backlog. Recovery is throttled to a standstill.
async fn cluster_with_backlog() -> (Cluster, PartitionKey) {
    let mut cluster = Cluster::start_with(3, |config| {
        config.journal.tail_bytes = 512 << 10;
        config.journal.uncommitted_group_bytes = 128 << 10;
    })
    .await;
    let broker = cluster.broker(1);
    let key = key_of(&create_topic(&broker, "orders", 1).await, 0);
    let throttled = broker.edit_copy_rate(None, |rate| rate.sent_bytes = Some(1));
    throttled.await.unwrap();
    cluster.produce(key, &batch(&["first"], None)).await;
    cluster.stop_node(LAGGING).await;
    let large = batch(&[&"x".repeat(100 << 10)], None);
    for _ in 0..BACKLOG_RECORDS {
        cluster.produce(key, &large).await;
    }
    (cluster, key)
}

async fn assert_commits(cluster: Cluster, key: PartitionKey) {
    let offset = cluster.produce(key, &batch(&["next"], None)).await;
    assert!(offset > Offset(BACKLOG_RECORDS));
    cluster.heal();
    cluster.stop().await;
}

/// The three nodes, beginning with the controller.
fn controller_first(cluster: &Cluster) -> [NodeId; 3] {
    let controller = cluster.broker(1).controller().unwrap();
    let mut others = cluster.ids();
    others.retain(|&node| node != controller);
    [controller, others[0], others[1]]
}

/// Cuts the link between the first two nodes, and expects the third one to become the controller.
async fn assert_controller_moves(cluster: Cluster, [controller, cut_off, between]: [NodeId; 3]) {
    cluster.cut_link(controller, cut_off);
    eventually("a controller that all nodes reach", || async {
        let brokers = cluster.brokers();
        brokers.iter().all(|one| one.controller() == Some(between))
    })
    .await;
    cluster.broker(cut_off.0).init_producer().await.unwrap();
    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_commits_with_a_follower_whose_backlog_exceeds_its_memory() {
    let (mut cluster, key) = cluster_with_backlog().await;
    let (leader, _) = cluster.leader(key).await;
    cluster.kill_node(leader).await;
    cluster.start_node(LAGGING).await;
    assert_commits(cluster, key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_follower_is_released_when_the_other_one_cannot_write() {
    let (mut cluster, key) = cluster_with_backlog().await;
    cluster.start_node(LAGGING).await;
    let (leader, _) = cluster.leader(key).await;
    cluster.fill_disk(NodeId(3 - leader.0));
    assert_commits(cluster, key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_leader_hands_over_although_one_follower_is_far_behind() {
    let (mut cluster, key) = cluster_with_backlog().await;
    // The follower then lacks too many entries to be a successor itself.
    for _ in 0..200 {
        cluster.produce(key, &batch(&["small"], None)).await;
    }
    cluster.start_node(LAGGING).await;
    let (slow, _) = cluster.leader(key).await;
    cluster.slow_disk(slow, Duration::from_millis(1100));
    // A write to another topic reveals the slow disk without lifting the throttle.
    create_topic(&cluster.broker(3 - slow.0), "other", 1).await;
    let other = cluster.broker(3 - slow.0);
    eventually("the other follower leads", || async {
        let topic = other.topic_named(&topic_name("orders")).unwrap();
        topic.partitions[0].leader == Some(NodeId(3 - slow.0))
    })
    .await;
    assert_commits(cluster, key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_controller_moves_to_the_node_that_both_ends_of_a_cut_link_reach() {
    let cluster = Cluster::start(3).await;
    let [controller, cut_off, between] = controller_first(&cluster);
    assert_controller_moves(cluster, [controller, cut_off, between]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_controller_moves_to_the_only_well_connected_node_although_its_disk_was_full() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 3).await;
    let [controller, cut_off, between] = controller_first(&cluster);
    cluster.fill_disk(between);
    for partition in 0..3 {
        let key = key_of(&topic, partition);
        eventually("no leader on the full disk", || async {
            cluster.leader(key).await.0 != between
        })
        .await;
    }
    // The node stays unfit to lead for minutes after its disk has space again.
    cluster.heal();
    assert_controller_moves(cluster, [controller, cut_off, between]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_controller_sends_a_topics_creator_elsewhere() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill_node(NodeId(2)).await;
    cluster.kill_node(NodeId(3)).await;
    let request = CreateTopic {
        name: topic_name("orders"),
        partitions: 1,
        replication: Some(3),
        configs: [].into(),
        if_not_exists: false,
        timeout_ms: 8_000,
        topic_id: None,
    };
    let connection = cluster.connect(NodeId(1)).await;
    let reply = connection.call(PATIENCE, |api, context| async move {
        api.create_topic(context, request).await
    });
    assert_eq!(
        reply.await.unwrap().unwrap_err().code,
        ErrorCode::NotController
    );
    cluster.kill_node(NodeId(1)).await;
}
