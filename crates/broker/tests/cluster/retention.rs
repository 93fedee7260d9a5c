//! Old records go, on every replica, and never come back.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use floe_broker::{Broker, NodeConfig, PartitionStatus};
use floe_env::{Clock as _, RealClock};
use floe_model::{ErrorCode, NodeId, Offset, RequestId};
use floe_rpc::{
    AlterTopic, CreateTopic, ElectLeaders, Failure, FailureDetail, PartitionKey, TopicInfo,
};

use crate::harness::{Cluster, batch, batch_of, eventually, fetch, key_of, topic_name};

const MIB: u64 = 1 << 20;

pub(crate) fn often(config: &mut NodeConfig) {
    config.retention_check = Duration::from_millis(50);
    // Only what is synced may go.
    config.journal.checkpoint_interval_ms = 200;
}

pub(crate) async fn create(broker: &Broker, name: &str, configs: &[(&str, &str)]) -> TopicInfo {
    let configs = configs
        .iter()
        .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    let request = CreateTopic {
        name: topic_name(name),
        partitions: 1,
        replication: None,
        configs: configs.collect::<BTreeMap<_, _>>(),
        if_not_exists: false,
        timeout_ms: 30_000,
        topic_id: None,
    };
    broker.create_topic(request).await.unwrap()
}

/// Appends `mib` MiB of the year 1970 in batches of a quarter.
async fn fill(cluster: &Cluster, key: PartitionKey, mib: usize) {
    fill_of(cluster, key, mib, 1_000).await;
}

/// The same with records that were made at `timestamp_ms`.
pub(crate) async fn fill_of(cluster: &Cluster, key: PartitionKey, mib: usize, timestamp_ms: i64) {
    let quarter = "x".repeat(256 << 10);
    let batch = batch_of(timestamp_ms, &[&quarter], None);
    for _ in 0..4 * mib {
        cluster.produce(key, &batch).await;
    }
}

/// What a clock that is right shows.
pub(crate) fn now_ms() -> i64 {
    RealClock::new().wall_ms()
}

/// Has a node lead everything; `false` when that is not possible now.
pub(crate) async fn lead(broker: &Broker, to: NodeId) -> bool {
    let moved = ElectLeaders {
        topic: None,
        partition: None,
        to: Some(to),
    };
    broker.elect_leaders(moved).await.is_ok()
}

/// The only partition on every running node.
pub(crate) fn replicas(cluster: &Cluster) -> Vec<PartitionStatus> {
    let brokers = cluster.brokers();
    let statuses = brokers.iter().map(|one| one.status().partitions.remove(0));
    statuses.collect()
}

/// Waits until every running node has opened its replica. A topic is created and written to once a majority has.
async fn all_open(cluster: &Cluster) {
    eventually("a replica on every node", || async {
        let is_open = |broker: &Broker| !broker.status().partitions.is_empty();
        cluster.brokers().iter().all(is_open)
    })
    .await;
}

/// Waits until all replicas begin at one offset beyond `after` and are smaller than `bytes`.
async fn trimmed(cluster: &Cluster, after: Offset, bytes: u64) -> Offset {
    all_open(cluster).await;
    eventually("a trim on all replicas", || async {
        let found = replicas(cluster);
        let start = found[0].log_start_offset;
        let same = |one: &PartitionStatus| one.log_start_offset == start && one.size_bytes < bytes;
        start > after && found.iter().all(same)
    })
    .await;
    replicas(cluster)[0].log_start_offset
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_exceeds_the_size_of_a_topic_goes_on_all_replicas_and_stays_gone() {
    let mut cluster = Cluster::start_with(3, often).await;
    // The records are of the year 1970, and their age is not to count.
    let small = [
        ("segment.bytes", "1048576"),
        ("retention.bytes", "1048576"),
        ("retention.ms", "-1"),
    ];
    let topic = create(&cluster.broker(1), "orders", &small).await;
    let key = key_of(&topic, 0);
    fill(&cluster, key, 6).await;
    // To the end: one segment is as much as is kept.
    let start = trimmed(&cluster, Offset(8), 2 * MIB).await;

    let (leader, broker) = cluster.leader(key).await;
    let gone = fetch(&broker, key, Offset(0), 0).await.unwrap_err();
    assert_eq!(gone.code(), ErrorCode::OffsetOutOfRange);
    let facts = FailureDetail::OffsetRange {
        offset: Offset(0),
        log_start_offset: start,
        log_end_offset: Offset(24),
    };
    assert_eq!(Failure::from(gone).detail.as_deref(), Some(&facts));
    assert_eq!(fetch(&broker, key, start, 0).await.unwrap()[0].0, start);

    // Another leader, and the former one after a restart, begin no earlier.
    let next = cluster.ids().into_iter().find(|&id| id != leader).unwrap();
    assert!(lead(&broker, next).await);
    // A node's services hold its store, which is to be opened again.
    drop(broker);
    let (_, broker) = cluster.leader(key).await;
    assert!(fetch(&broker, key, Offset(0), 0).await.is_err());
    drop(broker);
    cluster.stop_node(leader).await;
    assert!(
        replicas(&cluster)
            .iter()
            .all(|one| one.log_start_offset >= start)
    );
    fill(&cluster, key, 3).await;
    let later = trimmed(&cluster, start, 4 * MIB).await;
    cluster.start_node(leader).await;
    cluster.ready().await;
    let same = trimmed(&cluster, start, 4 * MIB).await;
    assert!(same >= later);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_too_old_goes_and_the_segment_of_a_young_record_stays() {
    let cluster = Cluster::start_with(3, often).await;
    let all = [("segment.bytes", "1048576"), ("retention.ms", "-1")];
    let topic = create(&cluster.broker(1), "orders", &all).await;
    let key = key_of(&topic, 0);
    // Records of the year 1970: whole segments, and one that is still written.
    fill(&cluster, key, 4).await;
    let newest = batch_of(now_ms(), &["newest"], None);
    cluster.produce(key, &newest).await;
    all_open(&cluster).await;
    assert!(
        replicas(&cluster)
            .iter()
            .all(|one| one.log_start_offset == Offset(0))
    );
    let age = AlterTopic {
        name: topic_name("orders"),
        configs: BTreeMap::from([("retention.ms".to_owned(), Some("3600000".to_owned()))]),
        partitions: None,
        request_id: RequestId([1; 16]),
    };
    cluster.broker(2).alter_topic(age).await.unwrap();
    let start = trimmed(&cluster, Offset(8), 3 * MIB).await;
    let (_, broker) = cluster.leader(key).await;
    // A second trim can still remove older records.
    let kept = fetch(&broker, key, Offset(16), 0).await.unwrap();
    assert!(
        start <= Offset(16) && !kept.is_empty(),
        "the last segment stays"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_that_nobody_writes_to_any_more_is_emptied_on_all_replicas() {
    let mut cluster = Cluster::start_with(3, often).await;
    let topic = create(&cluster.broker(1), "visits", &[("retention.ms", "1000")]).await;
    let key = key_of(&topic, 0);
    let visits = batch_of(now_ms(), &["Ada", "Grace", "Barbara"], None);
    cluster.produce(key, &visits).await;
    all_open(&cluster).await;
    let group = replicas(&cluster)[0].raft_group;
    let is_named = |file: &PathBuf| {
        // One that is dropped right now names nobody.
        let bytes = std::fs::read(file).unwrap_or_default();
        bytes.windows(5).any(|part| part == b"Grace")
    };
    eventually("nothing to be left on any disk", || async {
        let mut files = cluster.ids().into_iter();
        let is_forgotten = files.all(|id| !cluster.segments(id, group).iter().any(is_named));
        let mut starts = replicas(&cluster).into_iter();
        starts.all(|one| one.log_start_offset == Offset(3)) && is_forgotten
    })
    .await;

    // It goes on where it was, also on a node that starts again.
    let (leader, _) = cluster.leader(key).await;
    cluster.stop_node(leader).await;
    let visit = batch_of(now_ms(), &["Edsger"], None);
    assert_eq!(cluster.produce(key, &visit).await, Offset(3));
    cluster.start_node(leader).await;
    cluster.ready().await;
    let mut starts = replicas(&cluster).into_iter();
    assert!(starts.all(|one| one.log_start_offset >= Offset(3)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_dated_in_the_future_keeps_nothing_that_is_older() {
    let cluster = Cluster::start_with(1, often).await;
    let settings = [("segment.bytes", "1048576"), ("retention.ms", "1000")];
    let topic = create(&cluster.broker(1), "metrics", &settings).await;
    let key = key_of(&topic, 0);
    let microseconds = batch_of(now_ms() * 1_000, &["wrong unit"], None);
    cluster.produce(key, &microseconds).await;
    fill_of(&cluster, key, 2, now_ms()).await;
    eventually("all records to go", || async {
        replicas(&cluster)[0].log_start_offset == Offset(9)
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_segment_bytes_reaches_the_replicas_that_are_open() {
    let cluster = Cluster::start_with(1, often).await;
    let topic = create(&cluster.broker(1), "orders", &[("retention.bytes", "0")]).await;
    let key = key_of(&topic, 0);
    fill(&cluster, key, 2).await;
    let smaller = AlterTopic {
        name: topic_name("orders"),
        configs: BTreeMap::from([("segment.bytes".to_owned(), Some("1048576".to_owned()))]),
        partitions: None,
        request_id: RequestId([1; 16]),
    };
    cluster.broker(1).alter_topic(smaller).await.unwrap();
    // With segments of the node's 128 MiB nothing would ever be closed, and so nothing go.
    eventually("a closed segment", || async {
        cluster.produce(key, &batch(&["y"], None)).await;
        replicas(&cluster)[0].log_start_offset >= Offset(8)
    })
    .await;
    assert_eq!(cluster.ids(), [NodeId(1)]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_deletes_the_records_that_it_received_as_a_follower() {
    let mut cluster = Cluster::start_with(3, often).await;
    let topic = create(&cluster.broker(1), "orders", &[("retention.ms", "2000")]).await;
    let key = key_of(&topic, 0);
    all_open(&cluster).await;
    cluster
        .produce(key, &batch_of(now_ms(), &["a"], None))
        .await;
    eventually("the record on all replicas", || async {
        replicas(&cluster)
            .iter()
            .all(|one| one.high_watermark > Offset(0))
    })
    .await;
    let leader = cluster.leader(key).await.0;
    cluster.kill_node(leader).await;
    trimmed(&cluster, Offset(0), MIB).await;
    cluster.stop().await;
}
