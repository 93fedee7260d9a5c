//! Log compaction in a cluster: every replica keeps the newest record of each key, and no deleted key returns.

use std::collections::BTreeMap;

use bytes::Bytes;
use floe_broker::api::{Error, Fetch, ListOffset, OffsetSought};
use floe_broker::{Broker, NodeConfig};
use floe_journal::RaftGroupLog;
use floe_model::{Level, NodeId, Offset, RequestId, Sequence};
use floe_record::{BatchBuilder, Compression, Limits, Record, records};
use floe_rpc::{AlterTopic, PartitionKey, Severity, UpgradeCluster};

use crate::findings::{finding, found};
use crate::harness::{
    Cluster, batch, batch_of, end_of, eventually, fetch, fetch_request, key_of, topic_name,
};
use crate::retention::{create, lead, now_ms, often};
use crate::survival::{back_up, recover, restore, start};

mod cleaners;
mod full_disk;
mod overload;

/// Compacts every record within a moment, and removes its tombstones a moment later.
pub(crate) const EAGER: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("max.compaction.lag.ms", "200"),
    ("delete.retention.ms", "200"),
];

/// The offset, key and value of a record.
type Row = (i64, String, Option<String>);

fn row(offset: i64, key: &str, value: Option<&str>) -> Row {
    (offset, key.to_owned(), value.map(str::to_owned))
}

pub(crate) fn builder(timestamp_ms: i64, pairs: &[(&str, Option<&str>)]) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None);
    for (key, value) in pairs {
        builder.push(&Record {
            timestamp_ms,
            key: Some(Bytes::copy_from_slice(key.as_bytes())),
            value: value.map(|value| Bytes::copy_from_slice(value.as_bytes())),
            headers: Vec::new(),
        });
    }
    builder
}

async fn put(cluster: &Cluster, key: PartitionKey, pairs: &[(&str, Option<&str>)]) -> Offset {
    cluster
        .produce(key, &builder(now_ms(), pairs).build())
        .await
}

/// The log of the only partition on a node.
pub(crate) fn log_of(broker: &Broker) -> Option<RaftGroupLog> {
    let group = broker.status().partitions.first()?.raft_group;
    let replica = broker
        .replicas()
        .into_iter()
        .find(|replica| replica.id() == group)?;
    Some(replica.log().clone())
}

/// The readable records of a node's replica. Returns `None` if a reader cannot reach the high watermark now.
async fn rows(broker: &Broker) -> Option<Vec<Row>> {
    let limits = Limits {
        batch_bytes_max: 8 << 20,
        decompressed_bytes_max: 64 << 20,
    };
    let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    let (log, start) = (
        log_of(broker)?,
        broker.status().partitions.first()?.log_start_offset,
    );
    let (mut rows, mut from) = (Vec::new(), start);
    while from < log.high_watermark() {
        let batches = log.fetch(from, 1 << 20, log.high_watermark()).await.ok()?;
        from = batches.last()?.next_offset();
        let all = batches
            .iter()
            .flat_map(|batch| records(batch, &limits).unwrap());
        rows.extend(
            all.filter(|(offset, _)| *offset >= start)
                .map(|(offset, record)| {
                    (
                        offset.0,
                        text(record.key.unwrap_or_default()),
                        record.value.map(text),
                    )
                }),
        );
    }
    Some(rows)
}

/// Waits until all running replicas hold exactly `expected`.
async fn all_hold(cluster: &Cluster, expected: &[Row]) {
    for broker in cluster.brokers() {
        eventually("the expected records on a replica", || async {
            rows(&broker).await.is_some_and(|rows| rows == expected)
        })
        .await;
    }
}

/// Waits until no running replica has any of the records below `offset` in its Raft log.
async fn all_purged(cluster: &Cluster, offset: Offset) {
    eventually("the Raft logs to be purged", || async {
        let is_purged = |log: RaftGroupLog| {
            log.compacted_end() >= Some(offset) && log.purgeable_bytes(offset).is_none()
        };
        cluster
            .brokers()
            .iter()
            .all(|broker| log_of(broker).is_some_and(is_purged))
    })
    .await;
}

async fn set(broker: &Broker, setting: &str, value: &str) {
    let request = AlterTopic {
        name: topic_name("table"),
        configs: BTreeMap::from([(setting.to_owned(), Some(value.to_owned()))]),
        partitions: None,
        request_id: RequestId(floe_env::Env::real().unwrap().rng.bytes16()),
    };
    broker.alter_topic(request).await.unwrap();
}

pub(crate) async fn make_leader(cluster: &Cluster, key: PartitionKey, node: NodeId) {
    eventually("the leadership to move", || async {
        lead(&cluster.leader(key).await.1, node).await && cluster.leader(key).await.0 == node
    })
    .await;
}

fn small_segments(config: &mut NodeConfig) {
    often(config);
    config.journal.partition_segment_bytes = 64 << 10;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_missed_a_tombstone_does_not_revive_the_key() {
    let mut cluster = Cluster::start_with(3, small_segments).await;
    let key = key_of(&create(&cluster.broker(1), "table", &EAGER).await, 0);
    put(
        &cluster,
        key,
        &[
            ("gone", Some("1")),
            ("kept", Some("0")),
            ("kept", Some("1")),
        ],
    )
    .await;
    all_hold(
        &cluster,
        &[row(0, "gone", Some("1")), row(2, "kept", Some("1"))],
    )
    .await;

    let away = NodeId(3);
    cluster.stop_node(away).await;
    // Write more than the leader keeps for an absent member, so that the member needs a snapshot.
    let large = "x".repeat(200 << 10);
    put(&cluster, key, &[("gone", Some(&large)), ("new", Some("2"))]).await;
    put(&cluster, key, &[("gone", None), ("new", Some("2"))]).await;
    let expected = [row(2, "kept", Some("1")), row(6, "new", Some("2"))];
    all_hold(&cluster, &expected).await;
    all_purged(&cluster, Offset(5)).await;

    cluster.start_node(away).await;
    cluster.ready().await;
    all_hold(&cluster, &expected).await;
    make_leader(&cluster, key, away).await;
    let broker = cluster.broker(away.0);
    assert_eq!(
        fetch(&broker, key, Offset(0), 0).await.unwrap()[0],
        (Offset(2), "1".to_owned())
    );
    assert_eq!(put(&cluster, key, &[("next", Some("3"))]).await, Offset(7));
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overwriting_keys_keeps_the_disk_flat_and_a_new_disk_gets_them_all() {
    let mut cluster = Cluster::start_with(3, small_segments).await;
    let key = key_of(&create(&cluster.broker(1), "table", &EAGER[..1]).await, 0);
    let (value, names) = ("x".repeat(10 << 10), ["a", "b", "c", "d", "e"]);
    let pairs = names.map(|name| (name, Some(value.as_str())));
    // The records are dated next year, which must not delay compaction.
    let overwrite = builder(now_ms() + 365 * 86_400_000, &pairs).build();
    put(&cluster, key, &[("first", Some("1"))]).await;
    for _ in 0..60 {
        cluster.produce(key, &overwrite).await;
    }
    let is_small = |broker: &Broker| {
        log_of(broker).is_some_and(|log| log.log_start().is_some() && log.size_bytes() < 400 << 10)
    };
    eventually("small replicas", || async {
        cluster.brokers().iter().all(is_small)
    })
    .await;

    cluster.stop_node(NodeId(2)).await;
    cluster.wipe(NodeId(2));
    cluster.start_node(NodeId(2)).await;
    let mut expected = vec![row(0, "first", Some("1"))];
    expected.extend(
        (296..)
            .zip(names)
            .map(|(offset, name)| row(offset, name, Some(&value))),
    );
    eventually("the new replica to have every key", || async {
        let rows = rows(&cluster.broker(2)).await.unwrap_or_default();
        rows.len() < 30 && expected.iter().all(|row| rows.contains(row))
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_stays_idempotent_after_all_its_records_are_gone() {
    let mut cluster = Cluster::start_with(3, often).await;
    let key = key_of(&create(&cluster.broker(1), "table", &EAGER).await, 0);
    let identity = cluster.broker(1).init_producer().await.unwrap();
    let numbered = |sequence| {
        let mut builder = builder(9000, &[("k", Some("old"))]);
        builder.producer(
            identity.producer_id,
            identity.producer_epoch,
            Sequence(sequence),
        );
        builder.build()
    };
    cluster.produce(key, &numbered(0)).await;
    cluster
        .produce(key, &builder(2000, &[("k", Some("new"))]).build())
        .await;
    all_hold(&cluster, &[row(1, "k", Some("new"))]).await;
    all_purged(&cluster, Offset(2)).await;
    let ids = cluster.ids();
    for &id in &ids {
        cluster.kill_node(id).await;
    }
    for &id in &ids {
        cluster.start_node(id).await;
    }
    assert_eq!(cluster.produce(key, &numbered(0)).await, Offset(0));

    let (_, broker) = cluster.leader(key).await;
    let find = async |sought| {
        let found = broker
            .list_offset(ListOffset {
                sought,
                ..end_of(key)
            })
            .await;
        found.unwrap().map(|found| found.offset)
    };
    assert_eq!(find(OffsetSought::Start).await, Some(Offset(0)));
    assert_eq!(find(OffsetSought::Timestamp(0)).await, Some(Offset(1)));
    assert_eq!(find(OffsetSought::Timestamp(3000)).await, None);
    assert_eq!(find(OffsetSought::LargestTimestamp).await, Some(Offset(1)));
    assert_eq!(cluster.produce(key, &numbered(1)).await, Offset(2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_policy_can_change_both_ways_and_retention_deletes_compacted_segments() {
    let cluster = Cluster::start_with(1, often).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "table", &EAGER[1..2]).await, 0);
    cluster.produce(key, &batch(&["without a key"], None)).await;
    put(
        &cluster,
        key,
        &[("a", Some("1")), ("a", Some("")), ("b", None)],
    )
    .await;
    set(&broker, "cleanup.policy", "compact,delete").await;
    // The tombstone stays for a day.
    let mut expected = vec![row(2, "a", Some("")), row(3, "b", None)];
    all_hold(&cluster, &expected).await;
    all_purged(&cluster, Offset(4)).await;

    set(&broker, "cleanup.policy", "delete").await;
    put(&cluster, key, &[("a", Some("2"))]).await;
    expected.push(row(4, "a", Some("2")));
    all_hold(&cluster, &expected).await;
    broker.delete_records(key, Some(Offset(3))).await.unwrap();
    all_hold(&cluster, &expected[1..]).await;

    set(&broker, "retention.ms", "1").await;
    all_hold(&cluster, &[]).await;
    eventually("the compacted segments to be deleted", || async {
        log_of(&broker).is_some_and(|log| !log.has_compacted_segments())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_from_before_level_7_is_compacted_only_after_an_opt_in() {
    let mut cluster =
        Cluster::start_with(1, |config| config.level_newest = Level::ACL_RANGES).await;
    let key = key_of(&create(&cluster.broker(1), "table", &EAGER).await, 0);
    put(&cluster, key, &[("a", Some("1")), ("a", Some("2"))]).await;
    cluster.stop_node(NodeId(1)).await;
    cluster.tune(often);
    cluster.start_node(NodeId(1)).await;
    cluster.ready().await;
    let broker = cluster.broker(1);
    let upgrade = UpgradeCluster {
        without: Vec::new(),
        is_question: false,
    };
    assert_eq!(
        broker.upgrade_cluster(upgrade).await.unwrap().level,
        Level::NEWEST
    );
    set(&broker, "cleanup.policy", "compact").await;
    found(&broker, "not_compacted", Severity::Warning, &["'table'"]).await;

    // A new topic with the same settings is compacted, so the old one has had its chance too.
    let young = create(&broker, "young", &EAGER).await;
    put(
        &cluster,
        key_of(&young, 0),
        &[("a", Some("1")), ("a", Some("2"))],
    )
    .await;
    let offsets = async |key| fetch(&broker, key, Offset(0), 0).await.unwrap().len();
    eventually("the new topic to be compacted", || async {
        offsets(key_of(&young, 0)).await == 1
    })
    .await;
    assert_eq!(offsets(key).await, 2);

    let command = finding(&broker, "not_compacted").unwrap().command;
    assert_eq!(
        command.unwrap(),
        "floe topic alter table --set compaction.opt.in=true"
    );
    set(&broker, "compaction.opt.in", "true").await;
    eventually("the old topic to be compacted", || async {
        offsets(key).await == 1
    })
    .await;
    assert_eq!(finding(&broker, "not_compacted"), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disaster_recovery_keeps_compacted_segments_even_beyond_the_end_of_the_log() {
    let (mut cluster, node) = (Cluster::start_with(1, often).await, NodeId(1));
    let key = key_of(&create(&cluster.broker(1), "table", &EAGER).await, 0);
    put(
        &cluster,
        key,
        &[("a", Some("0")), ("a", Some("1")), ("b", Some("1"))],
    )
    .await;
    all_purged(&cluster, Offset(3)).await;
    let backup = back_up(&mut cluster).await;
    put(
        &cluster,
        key,
        &[("a", Some("2")), ("b", None), ("c", Some("1"))],
    )
    .await;
    let mut expected = vec![row(3, "a", Some("2")), row(5, "c", Some("1"))];
    all_hold(&cluster, &expected).await;

    // The backup becomes a replica that has received the leader's compacted segments, and nothing else.
    let group = cluster.broker(1).status().partitions[0].raft_group;
    let dir = format!("p/{:016x}", group.0);
    cluster.stop_node(node).await;
    for file in std::fs::read_dir(cluster.data_dir(node).join(&dir)).unwrap() {
        let name = file.as_ref().unwrap().file_name().into_string().unwrap();
        if name == "manifest" || name.ends_with(".compacted") {
            std::fs::copy(file.unwrap().path(), backup.path().join(&dir).join(name)).unwrap();
        }
    }
    start(&mut cluster).await;
    restore(&mut cluster, backup.path()).await;

    // In the second recovery, the log reaches beyond the compacted segments.
    for (end, name) in [(6, "d"), (7, "e")] {
        assert_eq!(recover(&cluster, false).await.kept[0].end, Offset(end));
        start(&mut cluster).await;
        all_hold(&cluster, &expected).await;
        assert_eq!(put(&cluster, key, &[(name, Some("1"))]).await, Offset(end));
        expected.push(row(end, name, Some("1")));
        all_purged(&cluster, Offset(end + 1)).await;
        all_hold(&cluster, &expected).await;
        cluster.stop_node(node).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_on_one_replica_overrides_the_dirty_ratio() {
    let cluster = Cluster::start_with(3, small_segments).await;
    let settings = [EAGER[0], ("min.cleanable.dirty.ratio", "1")];
    let key = key_of(&create(&cluster.broker(1), "table", &settings).await, 0);
    let large = "x".repeat(100 << 10);
    put(&cluster, key, &[("a", Some(&large)), ("a", Some("1"))]).await;
    let (leader, broker) = cluster.leader(key).await;
    eventually("a closed segment", || async {
        log_of(&broker)
            .is_some_and(|log| log.dirty_ranges(Offset(0)).iter().any(|one| one.is_closed))
    })
    .await;
    assert_eq!(rows(&broker).await.unwrap().len(), 2);

    cluster.fill_disk(cluster.ids().into_iter().find(|id| *id != leader).unwrap());
    eventually("the leader to compact", || async {
        // A node checks its free space only while it writes.
        put(&cluster, key, &[("b", Some("1"))]).await;
        let rows = rows(&broker).await;
        rows.is_some_and(|rows| rows[0] == row(1, "a", Some("1")))
    })
    .await;
    cluster.heal();
    drop(broker);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_and_retention_pass_the_gaps_of_a_repair() {
    let (mut cluster, node) = (Cluster::start_with(1, often).await, NodeId(1));
    let topic = create(&cluster.broker(1), "table", &[]).await;
    let key = key_of(&topic, 0);
    for (name, value) in [("a", "old"), ("b", "rotten"), ("a", "new"), ("c", "rotten")] {
        put(&cluster, key, &[(name, Some(value))]).await;
    }
    cluster.stop_node(node).await;
    let segment = &cluster.segments(node, floe_model::RaftGroupId(1000))[0];
    let mut bytes = std::fs::read(segment).unwrap();
    while let Some(at) = bytes.windows(6).position(|found| found == b"rotten") {
        bytes[at] ^= 1;
    }
    std::fs::write(segment, bytes).unwrap();
    let (dir, env) = (cluster.data_dir(node), floe_env::Env::real().unwrap());
    Box::pin(floe_broker::repair(&dir, &env)).await.unwrap();
    start(&mut cluster).await;
    for (setting, value) in EAGER {
        set(&cluster.broker(1), setting, value).await;
    }
    all_purged(&cluster, Offset(4)).await;
    let (_, broker) = cluster.leader(key).await;
    let read = fetch(&broker, key, Offset(0), 0).await.unwrap();
    assert_eq!(read, [(Offset(2), "new".to_owned())]);
    set(&broker, "cleanup.policy", "delete").await;
    set(&broker, "retention.ms", "1").await;
    eventually("retention", || async {
        broker
            .log_ends(key)
            .is_some_and(|ends| ends.log_start_offset == Offset(4))
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_record_stays_until_another_one_follows() {
    let cluster = Cluster::start_with(1, often).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "table", &EAGER[1..]).await, 0);
    cluster
        .produce(key, &batch_of(now_ms(), &["no", "key"], None))
        .await;
    set(&broker, "cleanup.policy", "compact").await;
    all_hold(&cluster, &[row(1, "", Some("key"))]).await;
    put(&cluster, key, &[("a", None), ("b", None)]).await;
    all_hold(&cluster, &[row(3, "b", None)]).await;
    put(&cluster, key, &[("c", Some("1"))]).await;
    all_hold(&cluster, &[row(4, "c", Some("1"))]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_serves_no_record_that_it_has_yet_to_compact() {
    let mut cluster = Cluster::start_with(3, often).await;
    let key = key_of(&create(&cluster.broker(1), "table", &EAGER).await, 0);
    put(&cluster, key, &[("a", Some("0")), ("a", Some("1"))]).await;
    all_hold(&cluster, &[row(1, "a", Some("1"))]).await;
    // The preferred leader would not remain a follower.
    let state = cluster.broker(1).metadata_state();
    let preferred = state
        .partition(&key)
        .unwrap()
        .replica_set
        .preferred_leader();
    let slow = NodeId(preferred.unwrap().0 % 3 + 1);
    cluster.stop_node(slow).await;
    cluster.tune(|config| config.compaction_bytes_per_s = 1);
    cluster.start_node(slow).await;
    let is_served = async |offset| {
        let request = Fetch::from(fetch_request(key, Offset(offset), 0));
        let read = cluster.broker(slow.0).fetch_from_replicas(request).await;
        !matches!(read.unwrap()[0].outcome, Err(Error::NotLeader(_)))
    };
    cluster.ready().await;
    eventually("the compacted records", || is_served(0)).await;
    let large = "x".repeat(10 << 10);
    put(&cluster, key, &[("a", None), ("b", Some(&large))]).await;
    eventually("a referral for the old offsets only", || async {
        is_served(4).await && !is_served(0).await && is_served(4).await
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_compacts_the_records_that_it_received_as_a_follower() {
    let mut cluster = Cluster::start_with(3, often).await;
    let settings = [EAGER[0], ("max.compaction.lag.ms", "2000")];
    let key = key_of(&create(&cluster.broker(1), "table", &settings).await, 0);
    put(&cluster, key, &[("a", Some("1")), ("a", Some("2"))]).await;
    eventually("the records on all replicas", || async {
        let has_records =
            |one: &Broker| log_of(one).is_some_and(|log| log.high_watermark() > Offset(0));
        cluster.brokers().iter().all(has_records)
    })
    .await;
    let leader = cluster.leader(key).await.0;
    cluster.kill_node(leader).await;
    all_hold(&cluster, &[row(1, "a", Some("2"))]).await;
    cluster.stop().await;
}
