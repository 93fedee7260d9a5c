//! What aborted transactions cost on disk and in memory.

use std::path::PathBuf;

use floe_broker::api::{Error, RetryCause};
use floe_broker::{Broker, NodeConfig};
use floe_model::TransactionOutcome::{Abort, Commit};
use floe_model::{Level, NodeId, Offset};
use floe_rpc::{PartitionKey, UpgradeCluster};

use super::writer::{Writer, committed, keyed, on_any, settled};
use crate::harness::{Cluster, eventually, key_of};
use crate::retention::{create, lead, often};
use crate::survival::{recover, start};

const SEGMENTS: usize = 8;
const ABORTS_PER_SEGMENT: usize = 5;

fn small_segments(config: &mut NodeConfig) {
    often(config);
    config.journal.partition_segment_bytes = 64 << 10;
}

/// Writes segments that each have some aborted transactions and end with one plain record. Returns its offsets.
async fn write_segments(cluster: &Cluster, key: PartitionKey, count: usize) -> Vec<Offset> {
    let mut writer = Writer::init(cluster, "a", key).await;
    let (large, mut ends) = (format!("k={}", "x".repeat(64 << 10)), Vec::new());
    for _ in 0..count {
        for _ in 0..ABORTS_PER_SEGMENT {
            writer.write(cluster, &["aborted"]).await;
            writer.end(cluster, Abort).await;
        }
        settled(cluster, key).await;
        ends.push(cluster.produce(key, &keyed(&[&large]).build()).await);
    }
    ends
}

/// The state files of the only partition on a node, oldest first.
fn state_files(cluster: &Cluster, node: NodeId) -> Vec<PathBuf> {
    let group = cluster.broker(node.0).status().partitions[0].raft_group;
    let dir = cluster.data_dir(node).join(format!("p/{:016x}", group.0));
    // The directory appears only when the first entries are copied from the journal.
    if !dir.exists() {
        return Vec::new();
    }

    let files = std::fs::read_dir(dir).unwrap();
    let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|end| end == "state"));
    files.sort();
    files
}

/// How many bytes the newest of `count` state files is larger than the second.
async fn growth(cluster: &Cluster, count: usize) -> u64 {
    let sizes = || -> Vec<u64> {
        let files = state_files(cluster, NodeId(1));
        let sizes = files.iter().map(|file| file.metadata().unwrap().len());
        sizes.filter(|size| *size > 0).collect()
    };
    eventually("all state files", || async { sizes().len() == count }).await;
    sizes()[count - 1].saturating_sub(sizes()[1])
}

async fn assert_no_abort_is_visible(cluster: &Cluster, key: PartitionKey, segments: usize) {
    let values = committed(cluster, key).await;
    assert_eq!(values.iter().filter(|value| *value == "aborted").count(), 0);
    assert_eq!(values.len(), segments);
    let known = cluster.leader(key).await.1.transactions_in(key).unwrap();
    assert_eq!(known.aborted_count, segments * ABORTS_PER_SEGMENT);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_abort_is_in_one_state_file_and_survives_the_loss_of_that_file() {
    let mut cluster = Cluster::start_with(1, small_segments).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &[]).await, 0);
    write_segments(&cluster, key, SEGMENTS).await;
    assert_eq!(growth(&cluster, SEGMENTS).await, 0);
    let files = state_files(&cluster, NodeId(1));

    cluster.kill_node(NodeId(1)).await;
    start(&mut cluster).await;
    assert_no_abort_is_visible(&cluster, key, SEGMENTS).await;
    write_segments(&cluster, key, 1).await;
    assert!(growth(&cluster, SEGMENTS + 1).await < 24, "only an epoch");

    for lost in [4, 0] {
        cluster.stop_node(NodeId(1)).await;
        std::fs::remove_file(&files[lost]).unwrap();
        start(&mut cluster).await;
        assert_no_abort_is_visible(&cluster, key, SEGMENTS + 1).await;
    }
    write_segments(&cluster, key, 1).await;
    cluster.stop_node(NodeId(1)).await;
    recover(&cluster, false).await;
    start(&mut cluster).await;
    assert_no_abort_is_visible(&cluster, key, SEGMENTS + 2).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_files_stay_complete_until_the_feature_level_rises() {
    let mut cluster = Cluster::start_with(1, |config| {
        small_segments(config);
        config.level_newest = Level::LISTENERS;
    })
    .await;
    let key = key_of(&create(&cluster.broker(1), "orders", &[]).await, 0);
    write_segments(&cluster, key, 3).await;
    assert_eq!(growth(&cluster, 3).await, 24 * ABORTS_PER_SEGMENT as u64);
    cluster.stop_node(NodeId(1)).await;
    cluster.tune(small_segments);
    start(&mut cluster).await;
    let upgrade = UpgradeCluster {
        without: Vec::new(),
        is_question: false,
    };
    cluster.broker(1).upgrade_cluster(upgrade).await.unwrap();
    write_segments(&cluster, key, 1).await;
    assert_eq!(growth(&cluster, 4).await, 0);
    cluster.stop_node(NodeId(1)).await;
    start(&mut cluster).await;
    assert_no_abort_is_visible(&cluster, key, 4).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_starts_from_a_snapshot_knows_all_readable_aborts() {
    let mut cluster = Cluster::start_with(3, small_segments).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &[]).await, 0);
    let away = NodeId(3);
    cluster.stop_node(away).await;
    let log_start = write_segments(&cluster, key, 5).await[2] + 1;
    on_any(&cluster, async |broker: Broker| {
        broker.delete_records(key, Some(log_start)).await
    })
    .await;
    eventually("purged logs", || async {
        [1, 2]
            .iter()
            .all(|id| (1..=3).contains(&state_files(&cluster, NodeId(*id)).len()))
    })
    .await;
    for _from_the_snapshot_and_from_its_own_files in 0..2 {
        cluster.start_node(away).await;
        cluster.ready().await;
        eventually("the leadership to move", || async {
            lead(&cluster.leader(key).await.1, away).await && cluster.leader(key).await.0 == away
        })
        .await;
        assert_no_abort_is_visible(&cluster, key, 2).await;
        cluster.stop_node(away).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_transactions_wait_at_the_budget_until_records_are_deleted() {
    let cluster = Cluster::start_with(1, |config| config.aborted_bytes_max = 8 * 24).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "orders", &[]).await, 0);
    let other = key_of(&create(&broker, "other", &[]).await, 0);
    let mut open = Writer::init(&cluster, "open", key).await;
    open.write(&cluster, &["one"]).await;
    let mut writer = Writer::init(&cluster, "a", key).await;
    for _ in 0..7 {
        writer.write(&cluster, &["aborted"]).await;
        writer.end(&cluster, Abort).await;
    }
    eventually("a full budget", || async {
        writer.send(&broker, 0, &["three"], true).await
            == Err(Error::Retry(RetryCause::TooManyAbortedTransactions))
    })
    .await;
    open.write(&cluster, &["two"]).await;
    open.end(&cluster, Commit).await;
    let mut elsewhere = Writer::init(&cluster, "b", other).await;
    elsewhere.write(&cluster, &["elsewhere"]).await;
    settled(&cluster, key).await;
    assert_eq!(committed(&cluster, key).await, ["one", "two"]);

    broker.delete_records(key, None).await.unwrap();
    writer.write(&cluster, &["three"]).await;
    drop(broker);
    cluster.stop().await;
}
