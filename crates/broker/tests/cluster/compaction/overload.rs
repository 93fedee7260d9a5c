//! Compaction and retention keep a partition small while its producers overload the node.

use std::time::Duration;

use floe_model::{NodeId, Offset};

use super::{EAGER, log_of, put, rows, small_segments};
use crate::harness::{Cluster, PATIENCE, eventually, key_of};
use crate::retention::{create, often};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_outgrows_its_wait_for_the_cleaner_is_slowed_down_and_reported() {
    let cluster = Cluster::start_with(1, |config| {
        small_segments(config);
        // The cleaner pauses for good after its first step.
        config.compaction_bytes_per_s = 1;
    })
    .await;
    let (broker, large) = (cluster.broker(1), "x".repeat(512 << 10));
    let first = key_of(&create(&broker, "first", &EAGER).await, 0);
    let second = key_of(&create(&broker, "second", &EAGER).await, 0);
    put(&cluster, first, &[("a", Some(&large))]).await;
    eventually("the cleaner to begin", || async {
        let metrics = broker.metrics_text();
        !metrics.contains("compaction_read_bytes_total 0\n")
    })
    .await;
    eventually("a warning about the waiting partition", || async {
        put(&cluster, second, &[("a", Some(&large))]).await;
        let findings = broker.findings().findings;
        findings
            .iter()
            .any(|one| one.what.contains("waits for compaction"))
    })
    .await;
    eventually("the producers to be slowed down", || async {
        put(&cluster, second, &[("a", Some(&large))]).await;
        broker
            .metrics_text()
            .contains("compaction_throttled_partitions 1\n")
    })
    .await;
    let end = put(&cluster, second, &[("a", Some(&large))]).await;
    let connection = cluster.connect(NodeId(1)).await;
    eventually("the waiting pass to cover the newer records", || async {
        let bounds = connection.call(PATIENCE, |api, context| async move {
            api.compaction_bounds(context, second).await
        });
        bounds.await.unwrap().unwrap().compacted_before >= end
    })
    .await;
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_shrinks_a_busy_partition_is_not_refused() {
    let cluster =
        Cluster::start_with(1, |config| config.journal.uncommitted_group_bytes = 2 << 20).await;
    let settings = [("max.message.bytes", "4194304")];
    let key = key_of(&create(&cluster.broker(1), "table", &settings).await, 0);
    // The journal refuses further records while this one is uncommitted.
    let value = "x".repeat(3 << 20);
    let large = [("a", Some(value.as_str()))];
    put(&cluster, key, &[("a", Some("1"))]).await;
    let broker = cluster.broker(1);
    let log = log_of(&broker).unwrap();
    let last = log.last_log_id();
    cluster.slow_disks(Duration::from_millis(200));
    let delete = async {
        eventually("an entry in flight", || async { log.last_log_id() > last }).await;
        broker.delete_records(key, Some(Offset(1))).await.unwrap();
    };
    tokio::join!(put(&cluster, key, &large), delete);
    assert_eq!(broker.log_ends(key).unwrap().log_start_offset, Offset(1));
    cluster.heal();
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_compacted_segments_are_merged_at_the_budget() {
    let cluster = Cluster::start_with(1, |config| {
        often(config);
        config.state_limits.segments = 8;
    })
    .await;
    let broker = cluster.broker(1);
    let settings = [
        ("cleanup.policy", "compact,delete"),
        ("segment.ms", "1"),
        EAGER[1],
    ];
    let key = key_of(&create(&broker, "table", &settings).await, 0);
    for number in 0..12 {
        let offset = put(&cluster, key, &[(&number.to_string(), Some("1"))]).await;
        eventually("the record to be compacted", || async {
            log_of(&broker).unwrap().compacted_end() > Some(offset)
        })
        .await;
    }
    eventually("the segments to be merged", || async {
        put(&cluster, key, &[("last", Some("1"))]).await;
        log_of(&broker).unwrap().segments().len() < 12
    })
    .await;
    eventually("every key", || async {
        rows(&broker).await.is_some_and(|rows| rows.len() == 13)
    })
    .await;
    drop(broker);
    cluster.stop().await;
}
