//! Transactions together with retention, compaction, the key index, snapshots, a full disk and disaster recovery.

use std::time::Duration;

use floe_broker::api::{Error, Isolation};
use floe_broker::{Broker, NodeConfig};
use floe_model::TransactionOutcome::{Abort, Commit};
use floe_model::{NodeId, Offset, TransactionError};
use floe_rpc::{KeySelection, Latest, PartitionKey};

use super::writer::{Writer, committed, keyed, on_any, read, settled};
use crate::harness::{Cluster, eventually, key_of, produce};
use crate::retention::{create, fill_of, lead, now_ms, often};
use crate::survival::{recover, start};
use crate::transactions::repair::{ALL, PARTITION, damage, start_all, stop_all};

const COMPACTED: [(&str, &str); 2] = [
    ("cleanup.policy", "compact"),
    ("max.compaction.lag.ms", "200"),
];

fn small_segments(config: &mut NodeConfig) {
    often(config);
    config.journal.partition_segment_bytes = 64 << 10;
}

/// The newest values of all keys, or of those that have changed from `from` on.
async fn table(cluster: &Cluster, key: PartitionKey, from: Option<Offset>) -> Vec<String> {
    let everything = KeySelection::Prefix(Vec::<u8>::new().into());
    let request = Latest {
        from,
        ..Latest::new(key, everything)
    };
    let page = on_any(cluster, async |broker: Broker| {
        broker.latest(request.clone()).await
    })
    .await;
    let values = page
        .records
        .iter()
        .filter_map(|record| record.value.as_ref());
    values
        .map(|value| String::from_utf8(value.to_vec()).unwrap())
        .collect()
}

/// Waits until the leader stores no other records than `expected`.
async fn compacted_to(cluster: &Cluster, key: PartitionKey, expected: &[&str]) {
    eventually("a pass of the cleaner", || async {
        read(cluster, key, Isolation::ReadUncommitted).await == expected
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_waits_for_an_open_transaction_and_then_removes_what_was_aborted() {
    let cluster = Cluster::start_with(3, small_segments).await;
    let key = key_of(&create(&cluster.broker(1), "table", &COMPACTED).await, 0);
    let mut writer = Writer::init(&cluster, "a", key).await;
    writer.write(&cluster, &["a=1", "b=1"]).await;
    writer.write(&cluster, &["b=2"]).await;
    writer.end(&cluster, Commit).await;
    compacted_to(&cluster, key, &["a=1", "b=2"]).await;

    writer.write(&cluster, &["a=aborted", "c=aborted"]).await;
    let large = format!("d={}", "x".repeat(100 << 10));
    for text in [large.as_str(), large.as_str(), "d=1"] {
        cluster.produce(key, &keyed(&[text]).build()).await;
    }
    assert_eq!(committed(&cluster, key).await, ["a=1", "b=2"]);
    writer.end(&cluster, Abort).await;
    compacted_to(&cluster, key, &["a=1", "b=2", "d=1"]).await;

    writer.write(&cluster, &["e=1"]).await;
    writer.end(&cluster, Commit).await;
    eventually("empty aborted lists on all replicas", || async {
        let brokers = cluster.brokers();
        brokers
            .iter()
            .all(|broker| broker.partition_transactions().is_empty())
    })
    .await;
    assert_eq!(committed(&cluster, key).await, ["a=1", "b=2", "d=1", "e=1"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_keeps_what_a_repair_has_aborted_until_its_transaction_has_timed_out() {
    const TIMEOUT_MS: u16 = 20_000;
    let mut cluster = Cluster::start_with(3, |config| {
        small_segments(config);
        config.transaction_timeout_max = Duration::from_millis(TIMEOUT_MS.into());
    })
    .await;
    let key = key_of(&create(&cluster.broker(1), "table", &COMPACTED).await, 0);
    let mut writer = Writer::with_timeout(&cluster, "a", key, TIMEOUT_MS.into()).await;
    writer.write(&cluster, &["c=0"]).await;
    writer.end(&cluster, Commit).await;
    writer.write(&cluster, &["a=hidden"]).await;
    cluster.produce(key, &keyed(&["b=rotten"]).build()).await;
    stop_all(&mut cluster).await;
    for node in ALL {
        damage(&cluster, node, PARTITION, b"rotten");
        let (dir, env) = (cluster.data_dir(node), floe_env::Env::real().unwrap());
        floe_journal::repair::repair(&dir, &env).await.unwrap();
    }
    start_all(&mut cluster, &ALL).await;

    // Another table shows when compaction would have passed the gap.
    let witness = key_of(&create(&cluster.broker(1), "witness", &COMPACTED).await, 0);
    let large = format!("c={}", "x".repeat(100 << 10));
    for _ in 0..3 {
        for (text, to) in [large.as_str(), "c=1"]
            .iter()
            .flat_map(|text| [(text, key), (text, witness)])
        {
            cluster.produce(to, &keyed(&[text]).build()).await;
        }
        compacted_to(&cluster, witness, &["c=1"]).await;
    }
    writer.write(&cluster, &["d=continued"]).await;
    let fenced = Error::Transaction(TransactionError::Fenced);
    assert_eq!(writer.try_end(&cluster, Commit).await, Err(fenced));
    compacted_to(&cluster, key, &["c=1"]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_key_index_has_only_committed_records_also_after_a_restart() {
    let mut cluster = Cluster::start(1).await;
    let indexed = [("key.index.enable", "true")];
    let key = key_of(&create(&cluster.broker(1), "table", &indexed).await, 0);
    let mut writer = Writer::init(&cluster, "a", key).await;
    cluster.produce(key, &keyed(&["a=1"]).build()).await;
    let first = writer.write(&cluster, &["a=aborted", "b=aborted"]).await;
    cluster.produce(key, &keyed(&["c=1"]).build()).await;
    for _before_and_after_the_restart in 0..2 {
        assert_eq!(table(&cluster, key, None).await, ["a=1", "c=1"]);
        assert_eq!(table(&cluster, key, Some(first)).await, ["c=1"]);
        cluster.stop_node(NodeId(1)).await;
        start(&mut cluster).await;
    }
    writer.end(&cluster, Abort).await;
    writer.write(&cluster, &["b=2"]).await;
    assert_eq!(table(&cluster, key, None).await, ["a=1", "c=1"]);
    writer.end(&cluster, Commit).await;
    settled(&cluster, key).await;
    assert_eq!(table(&cluster, key, None).await, ["a=1", "b=2", "c=1"]);
    assert_eq!(table(&cluster, key, Some(first)).await, ["b=2", "c=1"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_has_the_open_transaction_whose_records_were_deleted() {
    let mut cluster = Cluster::start_with(3, small_segments).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &[]).await, 0);
    let mut writer = Writer::init(&cluster, "a", key).await;
    let away = NodeId(3);
    cluster.stop_node(away).await;
    writer.write(&cluster, &["deleted"]).await;
    fill_of(&cluster, key, 1, now_ms()).await;
    let end = on_any(&cluster, async |broker: Broker| {
        broker.delete_records(key, None).await
    })
    .await;
    writer.write(&cluster, &["aborted"]).await;
    cluster.produce(key, &keyed(&["plain"]).build()).await;
    eventually("purged logs", || async {
        cluster.brokers().iter().all(|broker| {
            let group = broker.status().partitions[0].raft_group;
            let replicas = broker.replicas();
            let mut replicas = replicas.iter().filter(|replica| replica.id() == group);
            replicas.any(|replica| replica.log().first_offset() > Offset(0))
        })
    })
    .await;

    cluster.start_node(away).await;
    cluster.ready().await;
    eventually("the leadership to move", || async {
        lead(&cluster.leader(key).await.1, away).await && cluster.leader(key).await.0 == away
    })
    .await;
    let known = cluster.broker(away.0).transactions_in(key).unwrap();
    assert_eq!(
        (known.open[0].first_offset, known.last_stable_offset),
        (Offset(0), end)
    );
    writer.end(&cluster, Abort).await;
    settled(&cluster, key).await;
    assert_eq!(committed(&cluster, key).await, ["plain"]);

    on_any(&cluster, async |broker: Broker| {
        broker.delete_records(key, None).await
    })
    .await;
    let (_, leader) = cluster.leader(key).await;
    assert!(leader.partition_transactions().is_empty());
    drop(leader);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_ends_on_a_full_disk() {
    let mut cluster = Cluster::start(1).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &[]).await, 0);
    let mut writer = Writer::init(&cluster, "a", key).await;
    writer.write(&cluster, &["one"]).await;
    cluster.stop_node(NodeId(1)).await;
    cluster.tune(|config| config.journal.disk_reserve_bytes = 1 << 60);
    cluster.start_node(NodeId(1)).await;
    eventually("a full disk", || async {
        let refused = produce(&cluster.broker(1), key, keyed(&["plain"]).build()).await;
        refused == Err(Error::DiskFull)
    })
    .await;
    writer.end(&cluster, Commit).await;
    settled(&cluster, key).await;
    assert_eq!(committed(&cluster, key).await[0], "one");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_aborts_a_transaction_in_one_partition_and_the_abort_survives_recovery() {
    let mut cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "orders", &[]).await, 0);
    let mut writer = Writer::init(&cluster, "a", key).await;
    let first = writer.write(&cluster, &["orphaned"]).await;
    cluster.produce(key, &keyed(&["plain"]).build()).await;
    let id = writer.identity().producer_id;
    for (offset, is_aborted) in [(first + 1, false), (first, true), (first, false)] {
        assert_eq!(
            broker.abort_in_partition(key, id, Some(offset)).await,
            Ok(is_aborted)
        );
    }
    assert_eq!(committed(&cluster, key).await, ["plain"]);

    drop(broker);
    cluster.stop_node(NodeId(1)).await;
    recover(&cluster, false).await;
    start(&mut cluster).await;
    assert_eq!(committed(&cluster, key).await, ["plain"]);
    cluster.stop().await;
}
