//! `floe log repair`: only unreadable data is lost, no aborted record appears, and nothing is lost afterwards.

use std::os::unix::fs::FileExt as _;

use floe_broker::api::{Claimant, Fetch, Isolation, OffsetSought};
use floe_broker::{Broker, NodeConfig, Repair, RepairError, repair, survive};
use floe_env::Env;
use floe_metadata::{offsets_partition_of, transaction_partition_of};
use floe_model::TransactionOutcome::{Abort, Commit};
use floe_model::{ErrorCode, NodeId, Offset, RaftGroupId};
use floe_rpc::PartitionKey;

use super::failures::unreplicated;
use super::producer::{Producer, Version, committed_values, id};
use crate::harness::{
    Cluster, batch, code, create_topic, eventually, fetch_request, key_of, produce,
};
use crate::members::{commit, group, somewhere, stored};
use crate::moves;
use crate::retention::create;
use crate::tiered::recovery::{put_back, take_objects_away};
use crate::tiered::{offset, tiered};

pub(crate) const PARTITION: RaftGroupId = RaftGroupId(1000);
pub(crate) const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// The keys of the two markers, with their lengths and that of the value.
pub(crate) const ABORT_MARKER: &[u8] = &[8, 0, 0, 0, 0, 28];
const COMMIT_MARKER: &[u8] = &[8, 0, 0, 0, 1, 28];

pub(super) fn small_segments(config: &mut NodeConfig) {
    config.journal.partition_segment_bytes = 64 << 10;
}

pub(crate) async fn started(count: u32) -> Cluster {
    Cluster::start_with(count, small_segments).await
}

/// Stops all nodes once they have applied the same entries.
pub(crate) async fn stop_all(cluster: &mut Cluster) {
    eventually("equal replicas", async || {
        let all: Vec<_> = cluster
            .brokers()
            .iter()
            .flat_map(Broker::replicas)
            .collect();
        all.iter().all(|one| {
            let mut same = all.iter().filter(|other| other.id() == one.id());
            same.all(|other| other.log().progress().applied == one.log().last_log_id())
        })
    })
    .await;
    for node in cluster.ids() {
        cluster.kill_node(node).await;
    }
}

pub(crate) async fn start_all(cluster: &mut Cluster, nodes: &[NodeId]) {
    for node in nodes {
        cluster.start_node(*node).await;
    }
}

/// Flips a bit in the first place at which the segments of a stopped node have `bytes`.
pub(crate) fn damage(cluster: &Cluster, node: NodeId, group: RaftGroupId, bytes: &[u8]) {
    for path in cluster.segments(node, group) {
        let content = std::fs::read(&path).unwrap();
        if let Some(at) = content
            .windows(bytes.len())
            .position(|found| found == bytes)
        {
            let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
            return file.write_all_at(&[content[at] ^ 1], at as u64).unwrap();
        }
    }
    panic!("no segment of group {group} has {bytes:?}");
}

pub(crate) async fn repaired(cluster: &Cluster, node: NodeId) -> Repair {
    let (dir, env) = (cluster.data_dir(node), Env::real().unwrap());
    Box::pin(repair(&dir, &env)).await.unwrap()
}

/// Closes the current segment, so that a state file follows what was written so far.
pub(super) async fn fill_segment(cluster: &Cluster, key: PartitionKey) {
    for _ in 0..2 {
        cluster
            .produce(key, &batch(&[&"x".repeat(70 << 10)], None))
            .await;
    }
}

pub(super) async fn values(cluster: &Cluster, key: PartitionKey) -> Vec<String> {
    let mut values = committed_values(cluster, key).await;
    values.retain(|value| value.len() < 100);
    values
}

pub(super) async fn transact(
    cluster: &Cluster,
    producer: &mut Producer,
    key: PartitionKey,
    value: &str,
) {
    producer.write(cluster, key, value).await.unwrap();
    let outcome = if value.starts_with("aborted") {
        Abort
    } else {
        Commit
    };
    producer.end(cluster, outcome).await.unwrap();
    committed_values(cluster, key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_hides_only_what_is_unreadable_from_a_new_replica_too() {
    let mut cluster = started(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    moves::order(&cluster, Some(&ALL[..1])).await.unwrap();
    moves::settled(&cluster, &ALL[..1]).await;
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    cluster.produce(key, &batch(&["rotten", "too"], None)).await;
    for value in ["aborted", "first", "second"] {
        transact(&cluster, &mut producer, key, value).await;
    }
    fill_segment(&cluster, key).await;
    stop_all(&mut cluster).await;
    for bytes in [&b"rotten"[..], ABORT_MARKER, COMMIT_MARKER] {
        damage(&cluster, ALL[0], PARTITION, bytes);
    }
    let lost = repaired(&cluster, ALL[0]).await.groups.remove(0);
    let gaps: Vec<_> = lost
        .gaps
        .iter()
        .map(|gap| (gap.start.0, gap.end.0))
        .collect();
    assert_eq!(gaps, [(0, 2), (3, 4), (5, 6)]);
    assert_eq!((lost.lost_from, lost.hidden), (None, Vec::new()));
    start_all(&mut cluster, &ALL).await;
    assert_eq!(values(&cluster, key).await, ["first", "second"]);

    // A Kafka consumer would skip the producer's next transaction if it were in the same response.
    let request = Fetch {
        isolation: Isolation::ReadCommitted,
        ..Fetch::from(fetch_request(key, Offset(2), 0))
    };
    let read = cluster.broker(1).fetch(request).await.unwrap().remove(0);
    let last = read.outcome.unwrap().pop().unwrap();
    assert_eq!((read.aborted.len(), last.next_offset()), (1, Offset(4)));
    assert!(!last.header().is_control() && last.payload().is_empty());

    moves::order(&cluster, Some(&ALL[1..2])).await.unwrap();
    moves::settled(&cluster, &ALL[1..2]).await;
    // After a restart, the coordinator asks the partition whether the transaction is older than the repair.
    producer.write(&cluster, key, "third").await.unwrap();
    stop_all(&mut cluster).await;
    start_all(&mut cluster, &ALL).await;
    cluster.leader(key).await;
    producer.end(&cluster, Commit).await.unwrap();
    assert_eq!(values(&cluster, key).await, ["first", "second", "third"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_whose_marker_no_state_remembers_stays_hidden() {
    let mut cluster = started(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    for value in ["aborted", "committed"] {
        transact(&cluster, &mut producer, key, value).await;
    }
    stop_all(&mut cluster).await;
    damage(&cluster, ALL[0], PARTITION, ABORT_MARKER);
    let hidden = repaired(&cluster, ALL[0]).await.groups.remove(0).hidden;
    let hidden: Vec<_> = hidden
        .into_iter()
        .map(|one| (one.offsets.start, one.offsets.end))
        .collect();
    assert_eq!(hidden, [(Offset(0), Offset(1))]);
    start_all(&mut cluster, &ALL[..1]).await;
    assert_eq!(values(&cluster, key).await, ["committed"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_of_a_clean_stop_remembers_markers_that_become_unreadable() {
    let mut cluster = started(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    for value in ["aborted", "committed"] {
        transact(&cluster, &mut producer, key, value).await;
    }
    cluster.stop_node(ALL[0]).await;

    for marker in [ABORT_MARKER, COMMIT_MARKER] {
        damage(&cluster, ALL[0], PARTITION, marker);
    }
    assert_eq!(repaired(&cluster, ALL[0]).await.groups[0].hidden.len(), 0);

    start_all(&mut cluster, &ALL[..1]).await;
    assert_eq!(values(&cluster, key).await, ["committed"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_only_the_bucket_knows_is_not_skipped_while_the_bucket_fails() {
    let mut cluster = Cluster::start_with(1, |config| {
        tiered(config);
        small_segments(config);
    })
    .await;
    let settings = [("remote.storage.enable", "true"), ("retention.ms", "-1")];
    let key = key_of(&create(&cluster.broker(1), "orders", &settings).await, 0);
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    cluster.produce(key, &batch(&["plain"], None)).await;
    transact(&cluster, &mut producer, key, "committed").await;
    cluster.produce(key, &batch(&["later"], None)).await;
    super::backups::back_up(&cluster).await;
    assert_eq!(
        offset(&cluster, key, OffsetSought::LastUploaded).await,
        Some(3)
    );

    stop_all(&mut cluster).await;
    damage(&cluster, ALL[0], PARTITION, COMMIT_MARKER);
    assert_eq!(repaired(&cluster, ALL[0]).await.groups[0].hidden.len(), 1);
    let objects = take_objects_away(&cluster);
    start_all(&mut cluster, &ALL[..1]).await;

    let end_of_read = async |from| {
        let request = Fetch {
            isolation: Isolation::HideAborted,
            ..Fetch::from(fetch_request(key, Offset(from), 0))
        };
        let read = cluster.broker(1).fetch(request).await.ok()?.remove(0);
        Some(read.outcome.ok()?.last()?.next_offset())
    };
    eventually("a read from the log", async || {
        end_of_read(0).await.is_some()
    })
    .await;
    assert_eq!(end_of_read(0).await, Some(Offset(1)));
    assert_eq!(end_of_read(1).await, None);

    put_back(&objects);
    assert_eq!(values(&cluster, key).await, ["plain", "committed", "later"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_survives_the_loss_of_its_state_files() {
    let mut cluster = started(1).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &[]).await, 0);
    fill_segment(&cluster, key).await;
    let first = cluster.produce(key, &batch(&["kept"], None)).await;
    cluster.produce(key, &batch(&["rotten"], None)).await;
    fill_segment(&cluster, key).await;
    stop_all(&mut cluster).await;
    damage(&cluster, ALL[0], PARTITION, b"rotten");
    for segment in cluster.segments(ALL[0], PARTITION).iter().skip(1) {
        std::fs::write(segment.with_extension("state"), b"garbage").unwrap();
    }
    let gaps = repaired(&cluster, ALL[0]).await.groups.remove(0).gaps;
    assert_eq!((gaps.len(), gaps[0].start), (1, first + 1));
    start_all(&mut cluster, &ALL[..1]).await;
    assert_eq!(values(&cluster, key).await, ["kept"]);
    cluster.stop().await;
}

/// The first entry of the second producer is unreadable on every node.
async fn commits_are_stored_after_the_coordinator_was_shortened(nodes: &[NodeId]) {
    let mut cluster = started(nodes.len().try_into().unwrap()).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let coordinator = RaftGroupId::offsets(transaction_partition_of(&id("t")));
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    transact(&cluster, &mut producer, key, "first").await;
    let mut names = (0..).map(|number| format!("neighbor-{number}"));
    let neighbor =
        names.find(|name| RaftGroupId::offsets(transaction_partition_of(&id(name))) == coordinator);
    Producer::start(&cluster, &neighbor.unwrap(), Version::One).await;
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    transact(&cluster, &mut producer, key, "second").await;
    producer.stage(&cluster, None, (key, 1)).await.unwrap();
    stop_all(&mut cluster).await;
    for node in nodes {
        damage(&cluster, *node, coordinator, b"neighbor");
        assert_eq!(repaired(&cluster, *node).await.groups[0].group, coordinator);
    }
    start_all(&mut cluster, nodes).await;
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    transact(&cluster, &mut producer, key, "third").await;
    assert_eq!(values(&cluster, key).await, ["first", "second", "third"]);
    eventually("the staged offset to end", async || {
        let ask = |broker: Broker| async move { broker.stable_offsets(&group(), None).await };
        let offsets = somewhere(&cluster, ask).await.unwrap();
        offsets.staged.is_empty() && offsets.committed.is_empty()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_stores_commits_after_its_coordinator_was_shortened() {
    commits_are_stored_after_the_coordinator_was_shortened(&ALL[..1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_stores_commits_after_all_replicas_of_a_coordinator_were_shortened() {
    commits_are_stored_after_the_coordinator_was_shortened(&ALL).await;
}

/// Waits until the running nodes have elected every leader that they can, and checks that `held` has none.
async fn only_one_group_waits(cluster: &Cluster, held: RaftGroupId) {
    let leaderless = || {
        let all: Vec<_> = cluster
            .brokers()
            .iter()
            .flat_map(Broker::replicas)
            .collect();
        let is_led = |group| {
            all.iter()
                .any(|one| one.id() == group && one.role().serving_epoch().is_some())
        };
        let groups = (0..8).map(RaftGroupId::offsets).chain([PARTITION]);
        groups.filter(|group| !is_led(*group)).collect::<Vec<_>>()
    };
    eventually("the other elections", async || {
        leaderless().iter().all(|group| *group == held)
    })
    .await;
    create_topic(&cluster.brokers()[0], "later", 1).await;
    assert_eq!(leaderless(), [held]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shortened_replica_does_not_elect_one_that_lacks_a_commit() {
    let mut cluster = started(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    cluster
        .produce(key_of(&topic, 0), &batch(&["a"], None))
        .await;
    cluster.stop_node(ALL[2]).await;
    commit(&cluster, &topic, Claimant::Standalone, 1)
        .await
        .unwrap();
    stop_all(&mut cluster).await;
    let offsets = RaftGroupId::offsets(offsets_partition_of(&group()));
    damage(&cluster, ALL[0], offsets, &topic.topic_id.0);
    assert!(repaired(&cluster, ALL[0]).await.has_peers);
    start_all(&mut cluster, &[ALL[0], ALL[2]]).await;
    only_one_group_waits(&cluster, offsets).await;
    cluster.start_node(ALL[1]).await;
    assert_eq!(stored(&cluster).await[0].1.offset, Offset(1));
    // Nothing was lost, so nobody is fenced, and the repaired replica counts again.
    eventually("the mark to go", async || {
        !cluster.data_dir(ALL[0]).join("repaired").exists()
    })
    .await;
    cluster.stop_node(ALL[1]).await;
    assert_eq!(stored(&cluster).await[0].1.offset, Offset(1));
    transact(&cluster, &mut producer, key_of(&topic, 0), "b").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_does_not_override_an_intact_replica() {
    let mut cluster = started(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    cluster.produce(key, &batch(&["rotten"], None)).await;
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    transact(&cluster, &mut producer, key, "committed").await;
    stop_all(&mut cluster).await;
    for node in &ALL[..2] {
        damage(&cluster, *node, PARTITION, b"rotten");
        damage(&cluster, *node, PARTITION, COMMIT_MARKER);
        assert_eq!(repaired(&cluster, *node).await.groups[0].gaps.len(), 2);
    }
    start_all(&mut cluster, &ALL[..2]).await;
    only_one_group_waits(&cluster, PARTITION).await;
    cluster.start_node(ALL[2]).await;
    eventually("the marks to go", async || {
        ALL.iter()
            .all(|node| !cluster.data_dir(*node).join("repaired").exists())
    })
    .await;
    cluster.stop_node(ALL[2]).await;
    assert_eq!(values(&cluster, key).await, ["rotten", "committed"]);
    cluster.stop().await;
}

/// Cuts the partition's log on a stopped node before its first abort marker, as if the node had lagged.
async fn cut_before_abort(cluster: &Cluster, node: NodeId) {
    damage(cluster, node, PARTITION, ABORT_MARKER);
    let (dir, env) = (cluster.data_dir(node), Env::real().unwrap());
    floe_journal::repair::repair(&dir, &env).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_end_of_all_replicas_exposes_nothing_and_reuses_no_offset() {
    // The repaired replicas must not wait for a seed that has left the cluster.
    let (mut cluster, removed) = (started(4).await, NodeId(4));
    crate::nodes::ordered(&cluster.broker(1), removed, floe_rpc::NodeOrder::Remove).await;
    cluster.failed(removed.0).await;
    cluster.kill_node(removed).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let mut producer = Producer::start(&cluster, "t", Version::Two).await;
    transact(&cluster, &mut producer, key, "aborted").await;
    let lost = cluster.produce(key, &batch(&["lost"], None)).await;
    stop_all(&mut cluster).await;
    for node in ALL {
        cut_before_abort(&cluster, node).await;
    }
    start_all(&mut cluster, &ALL).await;
    assert!(cluster.produce(key, &batch(&["new"], None)).await > lost);
    transact(&cluster, &mut producer, key, "committed").await;
    assert_eq!(values(&cluster, key).await, ["new", "committed"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_end_of_an_only_replica_exposes_nothing_and_reuses_no_offset() {
    let mut cluster = started(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    moves::order(&cluster, Some(&ALL[..1])).await.unwrap();
    moves::settled(&cluster, &ALL[..1]).await;
    let mut producer = Producer::start(&cluster, "t", Version::Two).await;
    transact(&cluster, &mut producer, key, "aborted").await;
    let lost = cluster.produce(key, &batch(&["lost"], None)).await;
    stop_all(&mut cluster).await;
    cut_before_abort(&cluster, ALL[0]).await;
    for _ in 0..2 {
        assert!(
            repaired(&cluster, ALL[0]).await.groups[0]
                .lost_from
                .is_some()
        );
    }
    start_all(&mut cluster, &ALL).await;
    assert!(cluster.produce(key, &batch(&["new"], None)).await > lost);
    transact(&cluster, &mut producer, key, "committed").await;
    assert_eq!(values(&cluster, key).await, ["new", "committed"]);

    // A second loss also takes the gap of the first.
    let lost = cluster.produce(key, &batch(&["lost"], None)).await;
    stop_all(&mut cluster).await;
    damage(&cluster, ALL[0], PARTITION, b"aborted");
    let (dir, env) = (cluster.data_dir(ALL[0]), Env::real().unwrap());
    floe_journal::repair::repair(&dir, &env).await.unwrap();
    repaired(&cluster, ALL[0]).await;
    start_all(&mut cluster, &ALL).await;
    assert!(cluster.produce(key, &batch(&["newest"], None)).await > lost);
    assert_eq!(values(&cluster, key).await, ["newest"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pending_commit_does_not_expose_an_earlier_transaction_after_a_disaster() {
    let mut cluster = started(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let (fragile, down) = unreplicated(&cluster).await;
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    transact(&cluster, &mut producer, key, "aborted").await;
    producer.write(&cluster, key, "lost").await.unwrap();
    producer.write(&cluster, fragile, "lost").await.unwrap();
    cluster.stop_node(down).await;
    producer.end(&cluster, Commit).await.unwrap();
    let survivor = cluster.ids()[0];
    stop_all(&mut cluster).await;
    cut_before_abort(&cluster, survivor).await;
    let (dir, env) = (cluster.data_dir(survivor), Env::real().unwrap());
    assert_eq!(survive(&dir, &env, false).await.unwrap().hidden.len(), 1);
    cluster.start_node(survivor).await;
    cluster.produce(key, &batch(&["new"], None)).await;
    assert_eq!(values(&cluster, key).await, ["new"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_continue_after_their_memberships_were_lost_with_all_segments() {
    let mut cluster = started(3).await;
    let moved = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    moves::order(&cluster, Some(&ALL[..1])).await.unwrap();
    moves::settled(&cluster, &ALL[..1]).await;
    let replicated = key_of(&create_topic(&cluster.broker(1), "other", 1).await, 0);
    for key in [moved, replicated] {
        cluster.produce(key, &batch(&["lost"], None)).await;
    }
    stop_all(&mut cluster).await;
    for node in ALL {
        for group in [PARTITION, RaftGroupId(PARTITION.0 + 1)] {
            for segment in cluster.segments(node, group) {
                std::fs::remove_file(segment).unwrap();
            }
        }
        repaired(&cluster, node).await;
    }
    start_all(&mut cluster, &ALL).await;
    for key in [moved, replicated] {
        assert!(cluster.produce(key, &batch(&["new"], None)).await > Offset(0));
        assert_eq!(values(&cluster, key).await, ["new"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_continue_across_a_gap() {
    let mut cluster = started(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let identity = cluster.broker(1).init_producer().await.unwrap();
    let numbered = |values: &[&str], sequence| batch(values, Some((identity, sequence)));
    cluster.produce(key, &numbered(&["first"], 0)).await;
    cluster.produce(key, &numbered(&["rotten", "too"], 1)).await;
    stop_all(&mut cluster).await;
    damage(&cluster, ALL[0], PARTITION, b"rotten");
    repaired(&cluster, ALL[0]).await;
    start_all(&mut cluster, &ALL[..1]).await;
    for (value, sequence) in [("first", 0), ("next", 3), ("next", 3)] {
        let offset = cluster.produce(key, &numbered(&[value], sequence)).await;
        assert_eq!(offset, Offset(sequence.into()));
    }
    let skipping = produce(&cluster.broker(1), key, numbered(&["early"], 9)).await;
    assert_eq!(code(skipping), ErrorCode::OutOfOrderSequence);

    // KafkaJS repeats a fetch whose response has no record.
    for bytes_max in [1, 1 << 20] {
        let mut request = fetch_request(key, Offset(1), 0);
        request.parts[0].bytes_max = bytes_max;
        let request = Fetch {
            isolation: Isolation::ReadCommitted,
            ..Fetch::from(request)
        };
        let read = cluster.broker(1).fetch(request).await.unwrap().remove(0);
        let last = read.outcome.unwrap().pop().unwrap();
        assert!(last.header().record_count == 1 && last.base_offset() >= Offset(2));
    }
    cluster.stop().await;
}

/// The values that the first node serves when it has become the only replica.
async fn values_of_first_node(mut cluster: Cluster, key: PartitionKey) -> Vec<String> {
    for node in ALL {
        repaired(&cluster, node).await;
    }
    start_all(&mut cluster, &ALL).await;
    cluster.leader(key).await;
    cluster.ready().await;
    moves::order(&cluster, Some(&ALL[..1])).await.unwrap();
    moves::settled(&cluster, &ALL[..1]).await;
    let values = values(&cluster, key).await;
    cluster.stop().await;
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_fetched_into_a_gap_stay_hidden_if_their_abort_marker_is_lost() {
    let mut cluster = started(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    producer.write(&cluster, key, "aborted").await.unwrap();
    cluster.produce(key, &batch(&["between"], None)).await;
    producer.end(&cluster, Abort).await.unwrap();
    transact(&cluster, &mut producer, key, "last").await;
    stop_all(&mut cluster).await;
    damage(&cluster, ALL[0], PARTITION, b"aborted");
    for node in ALL {
        damage(&cluster, node, PARTITION, ABORT_MARKER);
    }
    assert_eq!(
        values_of_first_node(cluster, key).await,
        ["between", "last"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repaired_replica_learns_the_outcome_that_a_peer_has_saved() {
    let mut cluster = started(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    transact(&cluster, &mut producer, key, "first").await;
    fill_segment(&cluster, key).await;
    stop_all(&mut cluster).await;
    for node in ALL {
        damage(&cluster, node, PARTITION, COMMIT_MARKER);
    }
    for segment in cluster.segments(ALL[0], PARTITION).iter().skip(1) {
        std::fs::write(segment.with_extension("state"), b"garbage").unwrap();
    }
    assert_eq!(values_of_first_node(cluster, key).await, ["first"]);
}

fn remove_segments(cluster: &Cluster, node: NodeId) {
    for segment in cluster.segments(node, PARTITION) {
        std::fs::remove_file(segment).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_shrinks_to_what_no_replica_has() {
    let mut cluster = started(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    for value in ["first", "rotten", "second", "spoiled"] {
        cluster.produce(key, &batch(&[value], None)).await;
    }
    stop_all(&mut cluster).await;
    for node in ALL {
        damage(&cluster, node, PARTITION, b"rotten");
        damage(&cluster, node, PARTITION, b"spoiled");
    }
    remove_segments(&cluster, ALL[0]);
    // The third replica is not repaired, and takes the gaps of the others.
    for node in &ALL[..2] {
        repaired(&cluster, *node).await;
    }
    start_all(&mut cluster, &ALL).await;
    cluster.produce(key, &batch(&["new"], None)).await;
    moves::order(&cluster, Some(&ALL[..1])).await.unwrap();
    moves::settled(&cluster, &ALL[..1]).await;
    stop_all(&mut cluster).await;
    start_all(&mut cluster, &ALL).await;
    assert_eq!(values(&cluster, key).await, ["first", "second", "new"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_that_have_lost_their_membership_do_not_wait_for_the_founders() {
    let mut cluster = started(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    for nodes in [&ALL[..1], &ALL[1..]] {
        moves::order(&cluster, Some(nodes)).await.unwrap();
        moves::settled(&cluster, nodes).await;
    }
    cluster.produce(key, &batch(&["lost"], None)).await;
    stop_all(&mut cluster).await;
    for node in &ALL[1..] {
        remove_segments(&cluster, *node);
        repaired(&cluster, *node).await;
    }
    start_all(&mut cluster, &ALL).await;
    cluster.produce(key, &batch(&["first"], None)).await;
    stop_all(&mut cluster).await;
    start_all(&mut cluster, &ALL).await;
    cluster.produce(key, &batch(&["second"], None)).await;
    assert_eq!(values(&cluster, key).await, ["first", "second"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shortened_founder_does_not_take_itself_for_the_only_voter() {
    let mut cluster = started(1).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let offsets = RaftGroupId::offsets(offsets_partition_of(&group()));
    commit(&cluster, &topic, Claimant::Standalone, 1)
        .await
        .unwrap();
    cluster.join_node().await;
    cluster.join_node().await;
    eventually("three voters", async || {
        let state = cluster.broker(1).metadata_state();
        [offsets, RaftGroupId::offsets(0)].iter().all(|id| {
            let reported = &state.replica_set(*id).unwrap().membership;
            reported.as_ref().is_some_and(|it| it.voters.len() == 3)
        })
    })
    .await;
    commit(&cluster, &topic, Claimant::Standalone, 9)
        .await
        .unwrap();
    stop_all(&mut cluster).await;
    damage(&cluster, ALL[0], offsets, &topic.topic_id.0);
    repaired(&cluster, ALL[0]).await;
    cluster.start_node(ALL[0]).await;
    eventually("the replica to know its peers", async || {
        let replicas = cluster.broker(1).replicas();
        replicas
            .iter()
            .any(|one| one.id() == offsets && one.voters().len() == 3)
    })
    .await;
    start_all(&mut cluster, &ALL[1..]).await;
    assert_eq!(stored(&cluster).await[0].1.offset, Offset(9));

    // No readable entry of the metadata shows that the cluster has grown.
    stop_all(&mut cluster).await;
    for segment in cluster.segments(ALL[0], RaftGroupId::METADATA) {
        std::fs::remove_file(segment).unwrap();
    }
    let (dir, env) = (cluster.data_dir(ALL[0]), Env::real().unwrap());
    let refused = Box::pin(repair(&dir, &env)).await;
    assert!(
        matches!(refused, Err(RepairError::PeersForgotten)),
        "{refused:?}"
    );
    cluster.stop().await;
}
