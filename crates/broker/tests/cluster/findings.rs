//! What nodes find wrong: each fault is planted and must be named, with who has it.

use std::time::Duration;

use bytes::Bytes;
use floe_broker::api::OffsetSought;
use floe_broker::{Broker, NodeConfig, NotReadyReason};
use floe_model::{Level, NodeId, Offset};
use floe_record::{BatchBuilder, Compression, Record};
use floe_rpc::{CreateTopic, FindingReport, NodeOrder, Severity};

use crate::harness::{
    Cluster, batch, batch_of, create_topic, eventually, key_of, produce, topic_name,
};
use crate::nodes::{ordered, soon};
use crate::retention::{create, now_ms, often};
use crate::tiered::offset;

/// The finding of this name, as the node has it now.
pub(crate) fn finding(broker: &Broker, name: &str) -> Option<FindingReport> {
    let mut findings = broker.findings().findings.into_iter();
    findings.find(|one| one.name == name)
}

/// Waits until the node tells of it with all these words.
pub(crate) async fn found(broker: &Broker, name: &str, severity: Severity, words: &[&str]) {
    eventually(name, || async {
        finding(broker, name).is_some_and(|one| {
            one.severity == severity && words.iter().all(|word| one.what.contains(word))
        })
    })
    .await;
}

/// Whether metrics count a finding of this severity.
fn is_counted(broker: &Broker, severity: &str) -> bool {
    let text = broker.metrics_text();
    let start = format!("floe_finding{{severity=\"{severity}\"}} ");
    let mut counts = text.lines().filter_map(|line| line.strip_prefix(&start));
    counts.next().unwrap().parse::<u32>().unwrap() > 0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_failed_node_is_reported_with_what_it_makes_unavailable_or_puts_at_risk() {
    let mut cluster = Cluster::start(3).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 1).await;
    cluster
        .produce(key_of(&topic, 0), &batch(&["a"], None))
        .await;
    eventually("nothing is missing", || async {
        let names = [
            "nodes_silent",
            "at_risk",
            "without_leader",
            "metadata_at_risk",
        ];
        names.iter().all(|name| finding(&broker, name).is_none())
    })
    .await;
    assert!(!is_counted(&broker, "error"));

    cluster.kill_node(NodeId(3)).await;
    found(&broker, "nodes_silent", Severity::Warning, &["node 3 is"]).await;
    let stops = "one more failure would make orders-0";
    let why = "node 3 has 1 of";
    found(&broker, "at_risk", Severity::Warning, &[stops, why]).await;
    let votes = ["node 3 is a voter", "cannot tolerate another"];
    found(&broker, "metadata_at_risk", Severity::Warning, &votes).await;
    assert!(is_counted(&broker, "warning"));

    cluster.kill_node(NodeId(2)).await;
    let why = "nodes 2 and 3 have 2 of";
    let orders = ["orders-0", "no leader", why];
    found(&broker, "without_leader", Severity::Error, &orders).await;
    found(&broker, "without_controller", Severity::Error, &[why]).await;
    assert!(is_counted(&broker, "error"));
    assert!(!broker.findings().hears_controller);
    let worst = &broker.findings().findings[0];
    assert_eq!(worst.severity, Severity::Error);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_with_one_replica_is_reported_while_there_are_nodes_for_more() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(1);
    create_topic(&broker, "orders", 1).await;
    let single = CreateTopic {
        name: topic_name("drafts"),
        partitions: 1,
        replication: Some(1),
        configs: std::collections::BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 30_000,
        topic_id: None,
    };
    broker.create_topic(single).await.unwrap();
    let few = ["topic 'drafts' has replication factor 1"];
    found(&broker, "few_replicas", Severity::Warning, &few).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_under_a_follower_is_a_warning() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let (leader, _) = cluster.leader(key).await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let broker = cluster.broker(follower.0);
    cluster.fill_disk(follower);
    let full = format!("node {follower}'s disk is full");
    eventually("the disk of a follower is full", || async {
        // A disk is looked at when something is written.
        cluster.produce(key, &batch(&["a"], None)).await;
        finding(&broker, "disk_full").is_some_and(|one| one.what == full)
    })
    .await;
    let severity = finding(&broker, "disk_full").unwrap().severity;
    assert_eq!(severity, Severity::Warning);
    cluster.ready().await;
    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_under_a_leader_is_an_error_but_the_node_stays_ready() {
    // Only a journal that is written ahead goes on when files cannot grow.
    let cluster = Cluster::start_with(1, |config| config.journal.prewrite = true).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 1).await;
    let key = key_of(&topic, 0);
    // On a full disk, the partition might not get a leader, and an admitted record may wait for space.
    produce(&broker, key, batch(&["a"], None)).await.unwrap();
    cluster.fill_disk(NodeId(1));
    eventually("the disk is full", || async {
        let produced = produce(&broker, key, batch(&["a"], None));
        drop(tokio::time::timeout(Duration::from_millis(100), produced).await);
        finding(&broker, "disk_full").is_some()
    })
    .await;
    let severity = finding(&broker, "disk_full").unwrap().severity;
    assert_eq!(severity, Severity::Error);
    assert_eq!(broker.readiness(), []);
    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_with_records_from_the_future_is_named() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 1).await;
    let key = key_of(&topic, 0);
    produce(&broker, key, batch(&["a"], None)).await.unwrap();
    assert_eq!(finding(&broker, "dated_ahead"), None);
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        // Microseconds, as some producers send them.
        timestamp_ms: 1_700_000_000_000_000,
        key: None,
        value: Some(Bytes::from_static(b"b")),
        headers: Vec::new(),
    });
    let placed = produce(&broker, key, builder.build()).await;
    assert_eq!(placed.unwrap(), Offset(1));
    let ahead = ["topic 'orders' has records with timestamps in the future"];
    found(&broker, "dated_ahead", Severity::Warning, &ahead).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_whose_records_expire_on_arrival_is_named_but_not_one_with_a_short_retention() {
    let cluster = Cluster::start_with(1, often).await;
    let broker = cluster.broker(1);

    let brief = key_of(&create(&broker, "brief", &[("retention.ms", "1")]).await, 0);
    cluster
        .produce(brief, &batch_of(now_ms(), &["a"], None))
        .await;
    eventually("retention", async || {
        offset(&cluster, brief, OffsetSought::Start).await == Some(1)
    })
    .await;
    assert_eq!(finding(&broker, "expired_on_arrival"), None);

    let orders = key_of(&create(&broker, "orders", &[]).await, 0);
    let in_seconds = now_ms() / 1000;
    cluster
        .produce(orders, &batch_of(in_seconds, &["a"], None))
        .await;
    found(
        &broker,
        "expired_on_arrival",
        Severity::Warning,
        &["topic 'orders'"],
    )
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_differs_from_the_others_is_named_by_its_node_only() {
    let cluster = Cluster::start(3).await;
    let off = cluster.broker(2);
    cluster.shift_wall_clock(NodeId(2), 3 * 86_400_000);
    let ahead = ["node 2's clock is", "ahead"];
    found(&off, "clock_off", Severity::Warning, &ahead).await;
    for other in [1, 3] {
        assert_eq!(finding(&cluster.broker(other), "clock_off"), None);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_build_holds_the_level_is_named() {
    let one_is_old = |config: &mut NodeConfig| {
        if config.node_id == NodeId(3) {
            config.level_newest = Level::FIRST;
        }
    };
    let cluster = Cluster::start_with(3, one_is_old).await;
    let broker = cluster.broker(1);
    let older = ["node 3 runs an older build", "level 1"];
    found(&broker, "old_builds", Severity::Warning, &older).await;
    assert_eq!(finding(&cluster.broker(3), "old_builds"), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_disk_hangs_reports_it_and_sends_clients_to_other_nodes() {
    let tune = |config: &mut NodeConfig| config.raft.disk_hangs_after = Duration::from_secs(2);
    let cluster = Cluster::start_with(3, tune).await;
    let controller = cluster.broker(1).controller().unwrap();
    let victim = cluster.ids().into_iter().find(|id| *id != controller);
    let victim = victim.unwrap();
    let (hung, healthy) = (cluster.broker(victim.0), cluster.broker(controller.0));
    let topic = create_topic(&healthy, "orders", 1).await;
    let key = key_of(&topic, 0);
    cluster.slow_disk(victim, Duration::from_secs(5));
    let write = async { cluster.produce(key, &batch(&["a"], None)).await };
    let observe = async {
        found(&hung, "disk_hangs", Severity::Error, &["disk has stopped"]).await;
        eventually("the node refuses metadata requests", || async {
            hung.status().not_ready.contains(&NotReadyReason::DiskHangs)
                && hung.is_metadata_frozen()
                && hung
                    .describe_cluster()
                    .await
                    .is_err_and(|error| error.is_retriable())
        })
        .await;
        assert!(healthy.describe_cluster().await.is_ok());
        cluster.heal();
    };
    tokio::join!(write, observe);
    eventually("the node answers again", || async {
        hung.describe_cluster().await.is_ok()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_replica_reports_a_leader_that_has_lost_its_majority() {
    let mut cluster = Cluster::start(4).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let (leader, _) = cluster.leader(key).await;
    let replicas = &topic.partitions[0].replicas;
    let other = cluster.ids().into_iter().find(|id| !replicas.contains(id));
    let broker = cluster.broker(other.unwrap().0);
    eventually("the leader to be known", || async {
        broker.metadata_state().partition(&key).is_some()
            && finding(&broker, "without_leader").is_none()
    })
    .await;
    for &follower in replicas.iter().filter(|&&id| id != leader) {
        cluster.kill_node(follower).await;
    }
    eventually("the partition to be reported as offline", || async {
        let mut findings = broker.findings().findings.into_iter();
        findings.any(|one| one.name == "without_leader" && one.what.contains("orders-0"))
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_whose_only_disk_was_replaced_is_reported_as_offline() {
    let mut cluster = Cluster::start(3).await;
    let request = CreateTopic {
        name: topic_name("single"),
        partitions: 1,
        replication: Some(1),
        configs: std::collections::BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 30_000,
        topic_id: None,
    };
    let topic = cluster.broker(1).create_topic(request).await.unwrap();
    let (leader, _) = cluster.leader(key_of(&topic, 0)).await;
    cluster.kill_node(leader).await;
    cluster.wipe(leader);
    cluster.start_node(leader).await;
    for broker in cluster.brokers() {
        let words = ["single-0", "incomplete"];
        found(&broker, "without_leader", Severity::Error, &words).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seed_that_was_removed_is_named() {
    let mut cluster = Cluster::start_with(4, soon).await;
    let broker = cluster.broker(1);
    assert_eq!(finding(&broker, "seeds_removed"), None);

    cluster.stop_node(NodeId(4)).await;
    assert_eq!(finding(&broker, "seeds_removed"), None, "it is only down");

    ordered(&broker, NodeId(4), NodeOrder::Remove).await;
    let removed = ["cluster.seeds names node 4, which is not"];
    found(&broker, "seeds_removed", Severity::Warning, &removed).await;
    cluster.stop().await;
}
