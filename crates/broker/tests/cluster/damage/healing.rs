//! Damage to committed records is healed from the other replicas, and no replica is replaced for it.

use std::path::PathBuf;
use std::time::Duration;

use floe_broker::Broker;
use floe_model::{NodeId, Offset, RaftGroupId};
use floe_rpc::{PartitionKey, Severity};

use super::{PARTITION, eventually_refused, placed, produce_quarters, rot, small_segments};
use crate::findings::{finding, found};
use crate::harness::{Cluster, batch, create_topic, eventually, fetch, key_of, read_all};

const RECORDS: usize = 14;

/// Creates a partition that has at least three closed segments on every node.
async fn filled(cluster: &Cluster) -> PartitionKey {
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    produce_quarters(cluster, key_of(&topic, 0), RECORDS).await;
    eventually("closed segments", || async {
        let mut nodes = cluster.ids().into_iter();
        nodes.all(|node| cluster.segments(node, PARTITION).len() > 3)
    })
    .await;
    key_of(&topic, 0)
}

fn metric(broker: &Broker, name: &str) -> f64 {
    let text = broker.metrics_text();
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_leader_keeps_leading_while_another_replica_gets_a_new_disk() {
    let mut cluster = Cluster::start_with(3, small_segments).await;
    let key = filled(&cluster).await;
    let (leader, broker) = cluster.leader(key).await;
    let (former, emptied) = (placed(&broker, PARTITION, leader), NodeId(leader.0 % 3 + 1));
    rot(&cluster.segments(leader, PARTITION)[0], 300_000);
    cluster.stop_node(emptied).await;
    cluster.wipe(emptied);
    cluster.start_node(emptied).await;
    eventually("the copy to find and heal the damage", || async {
        metric(&broker, "floe_storage_healed_files_total") > 0.0
    })
    .await;
    cluster.ready().await;
    cluster.produce(key, &batch(&["more"], None)).await;
    assert_eq!(read_all(&cluster, key).await.len(), RECORDS + 1);
    assert_eq!(placed(&broker, PARTITION, leader), former);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_starts_although_every_replica_of_every_kind_is_damaged() {
    let mut cluster = Cluster::start_with(3, small_segments).await;
    let key = filled(&cluster).await;
    let (nodes, broker) = (cluster.ids(), cluster.broker(1));
    let groups = [PARTITION, RaftGroupId::METADATA, RaftGroupId::offsets(0)];
    let replicas = |broker: &Broker| {
        let of_node = |node: &NodeId| groups.map(|group| placed(broker, group, *node));
        nodes.iter().map(of_node).collect::<Vec<_>>()
    };
    let former = replicas(&broker);
    for node in &nodes {
        cluster.stop_node(*node).await;
    }
    for (node, nth) in nodes.iter().zip(0_u64..) {
        let segments = cluster.segments(*node, PARTITION);
        rot(&segments[0], 300_000 + 100_000 * nth);
        if nth < 2 {
            std::fs::remove_file(segments[3].with_extension("state")).unwrap();
            std::fs::remove_file(&segments[1 + nth as usize]).unwrap();
        }
        for group in &groups[1..] {
            rot(&cluster.segments(*node, *group)[0], 130 + 10 * nth);
        }
    }
    drop(broker);
    for node in &nodes {
        cluster.start_node(*node).await;
    }
    cluster.ready().await;
    cluster.produce(key, &batch(&["more"], None)).await;
    assert_eq!(read_all(&cluster, key).await.len(), RECORDS + 1);
    assert_eq!(replicas(&cluster.broker(1)), former);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_restores_the_files_of_a_follower_that_nobody_reads() {
    let cluster = Cluster::start_with(3, |config| {
        small_segments(config);
        config.scrub_period = Duration::from_secs(1);
    })
    .await;
    let key = filled(&cluster).await;
    let follower = NodeId(cluster.leader(key).await.0.0 % 3 + 1);
    let segments = cluster.segments(follower, PARTITION);
    let files = [(0, "log"), (1, "idx"), (2, "state")];
    let files = files.map(|(nth, extension)| segments[nth].with_extension(extension));
    let contents = |files: &[PathBuf; 3]| files.each_ref().map(|file| std::fs::read(file).unwrap());
    let intact = contents(&files);
    files.iter().for_each(|file| rot(file, 70));
    eventually("the files to be restored", || async {
        contents(&files) == intact
    })
    .await;
    let broker = cluster.broker(follower.0);
    assert!(metric(&broker, "floe_storage_scrub_bytes_total") > 0.0);
    assert!(finding(&broker, "scrub_overdue").is_none());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrub_that_has_missed_its_period_is_reported_until_it_has_caught_up() {
    let mut cluster = Cluster::start_with(1, small_segments).await;
    filled(&cluster).await;
    let node = NodeId(1);
    eventually("the scrub to save its progress", || async {
        cluster.data_dir(node).join("scrub").exists()
    })
    .await;
    cluster.stop_node(node).await;
    cluster.start_node_with_clock(node, 8 * 86_400_000).await;
    let broker = cluster.broker(1);
    found(&broker, "scrub_overdue", Severity::Warning, &["8 days"]).await;
    eventually("the scrub to catch up", || async {
        finding(&broker, "scrub_overdue").is_none()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_replica_serves_what_it_can_and_asks_for_a_repair() {
    let cluster = Cluster::start_with(1, small_segments).await;
    let key = filled(&cluster).await;
    let broker = cluster.broker(1);
    rot(&cluster.segments(NodeId(1), PARTITION)[0], 100 << 10);
    assert!(eventually_refused(&broker, key).await.is_retriable());
    found(
        &broker,
        "records_unreadable",
        Severity::Error,
        &["orders-0"],
    )
    .await;
    let report = finding(&broker, "records_unreadable");
    assert!(format!("{report:?}").contains("floe log repair"));
    assert!(metric(&broker, "floe_storage_unreadable_files") > 0.0);
    assert_eq!(
        fetch(&broker, key, Offset(1), 0).await.unwrap()[0].0,
        Offset(1)
    );
    cluster.produce(key, &batch(&["more"], None)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreadable_records_are_no_longer_reported_once_they_are_healed() {
    let mut cluster = Cluster::start_with(3, |config| {
        small_segments(config);
        config.scrub_period = Duration::from_secs(1);
    })
    .await;
    filled(&cluster).await;
    let (broker, peers) = (cluster.broker(1), [NodeId(2), NodeId(3)]);
    for node in peers {
        cluster.kill_node(node).await;
    }
    rot(&cluster.segments(NodeId(1), PARTITION)[0], 100 << 10);
    found(&broker, "records_unreadable", Severity::Error, &[]).await;
    for node in peers {
        cluster.start_node(node).await;
    }
    eventually("the finding to clear", || async {
        finding(&broker, "records_unreadable").is_none()
    })
    .await;
    assert!(metric(&broker, "floe_storage_healed_files_total") > 0.0);
    assert!(metric(&broker, "floe_storage_unreadable_files") < 1.0);
    cluster.stop().await;
}
