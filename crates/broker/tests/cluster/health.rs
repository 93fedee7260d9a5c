//! Degraded clusters must look degraded: lagging replicas, broken links, missing seeds, and unsafe layouts.

use floe_broker::api::ClientListener;
use floe_broker::{Broker, NodeConfig, NotReadyReason, Seed, start_node};
use floe_env::{Env, ReservedPort, ResolvingNet};
use floe_model::{GroupName, Level, NodeId, Offset};
use floe_rpc::{CommitOffsets, CommittedOffset, Severity};

use crate::availability::has_metric;
use crate::findings::{finding, found};
use crate::harness::{
    Cluster, PATIENCE, batch, create_topic, eventually, key_of, no_epoch, produce, topic_name,
};

pub(crate) fn in_sync(broker: &Broker) -> Vec<NodeId> {
    let mut topic = broker.topic_named(&topic_name("orders")).unwrap();
    topic.partitions.remove(0).alive_replicas
}

/// Sets the limit for replica recovery, in bytes per second.
pub(crate) async fn throttle(broker: &Broker, limit: Option<u64>) {
    eventually("the throttle is set", || async {
        let edited = broker.edit_copy_rate(None, |rate| rate.sent_bytes = limit);
        edited.await.is_ok()
    })
    .await;
    assert_eq!(broker.replication_throttle(), limit);
}

/// Only records that have left the leader's memory are throttled.
pub(crate) fn small_tail(config: &mut NodeConfig) {
    config.journal.tail_bytes = 4 << 20;
    config.journal.uncommitted_group_bytes = 512 << 10;
}

/// A tiny limit lets one chunk pass and delays the next one for days. On a busy machine, that chunk may time out or go
/// to the other follower. Each change of the limit lets one more chunk pass.
async fn await_first_chunk(leader: &Broker, returned: &Broker) {
    let has_records = async || {
        let partitions = returned.status().partitions;
        partitions.iter().any(|one| one.high_watermark > Offset(0))
    };
    for limit in 2..8 {
        let arrival = eventually("the first chunk", &has_records);
        if tokio::time::timeout(PATIENCE / 3, arrival).await.is_ok() {
            return;
        }
        throttle(leader, Some(limit)).await;
    }
    panic!("recovery has not begun: {:?}", returned.readiness());
}

/// Restarts a follower of `orders-0` that has missed megabytes and recovers very slowly. Returns the leader, that
/// follower, and the other one.
async fn restart_with_backlog(cluster: &mut Cluster) -> [NodeId; 3] {
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let (leader, broker) = cluster.leader(key).await;
    let mut followers = cluster.ids();
    followers.retain(|&node| node != leader);
    throttle(&broker, Some(1)).await;
    cluster.stop_node(followers[0]).await;
    let records = batch(&[&"x".repeat(16 << 10)], None);
    // More entries than older builds tolerate when they judge whether a node lags.
    for _ in 0..400 {
        cluster.produce(key, &records).await;
    }
    cluster.start_node(followers[0]).await;
    let returned = cluster.broker(followers[0].0);
    await_first_chunk(&broker, &returned).await;
    eventually(
        "only the recovery keeps the node from being ready",
        async || {
            matches!(
                returned.readiness()[..],
                [NotReadyReason::CatchingUp { .. }]
            )
        },
    )
    .await;
    let lags = format!("node {} is lagging", followers[0]);
    for broker in cluster.brokers() {
        found(&broker, "at_risk", Severity::Warning, &["orders-0", &lags]).await;
        assert!(!in_sync(&broker).contains(&followers[0]));
        assert!(has_metric(&broker, "floe_partitions_under_replicated 1"));
    }
    assert!(!returned.readiness().is_empty());
    [leader, followers[0], followers[1]]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_is_neither_ready_nor_in_sync_until_it_has_caught_up() {
    let mut cluster = Cluster::start_with(3, small_tail).await;
    let [leader, returned, other] = restart_with_backlog(&mut cluster).await;
    let lags = format!("node {returned} is lagging");

    let broker = cluster.broker(leader.0);
    let epoch = || broker.status().partitions[0].leader_epoch;
    let before = epoch();
    let election = floe_rpc::ElectLeaders {
        topic: None,
        partition: None,
        to: Some(returned),
    };
    assert_eq!(broker.elect_leaders(election).await.unwrap(), 0);
    assert_eq!(epoch(), before, "a lagging replica is not elected");

    // Commits now depend on the lagging replica.
    cluster.slow_disk(returned, std::time::Duration::from_secs(1));
    cluster.kill_node(other).await;
    found(
        &broker,
        "cannot_commit",
        Severity::Error,
        &["orders-0", &lags],
    )
    .await;

    cluster.heal();
    throttle(&broker, None).await;
    cluster.ready().await;
    let high_watermark = |broker: Broker| broker.status().partitions[0].high_watermark;
    eventually("the replica is in sync again", || async {
        in_sync(&broker).contains(&returned)
            && finding(&broker, "cannot_commit").is_none()
            && high_watermark(cluster.broker(returned.0)) == Offset(400)
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_also_waits_for_a_leader_of_the_previous_release() {
    let previous = |config: &mut NodeConfig| {
        small_tail(config);
        config.level_newest = Level::ACCESS;
    };
    let mut cluster = Cluster::start_with(3, previous).await;
    let [leader, ..] = restart_with_backlog(&mut cluster).await;
    throttle(&cluster.broker(leader.0), None).await;
    cluster.ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_without_a_leader_does_not_keep_a_restarted_node_from_being_ready() {
    let mut cluster = Cluster::start(3).await;
    let broker = cluster.broker(1);
    create_topic(&broker, "orders", 1).await;
    let request = floe_rpc::CreateTopic {
        name: topic_name("pairs"),
        partitions: 3,
        replication: Some(2),
        configs: std::collections::BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 30_000,
        topic_id: None,
    };
    broker.create_topic(request).await.unwrap();
    // The handle keeps the data directory locked.
    drop(broker);
    for node in cluster.ids() {
        cluster.stop_node(node).await;
    }
    cluster.start_node(NodeId(1)).await;
    cluster.start_node(NodeId(2)).await;
    cluster.ready().await;
    found(
        &cluster.broker(1),
        "without_leader",
        Severity::Error,
        &["pairs-"],
    )
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_link_is_named_and_clients_are_still_told_both_nodes_and_their_leaders() {
    let mut cluster = Cluster::start(3).await;
    create_topic(&cluster.broker(1), "orders", 3).await;
    let controller = cluster.broker(1).controller().unwrap();
    let mut ends = cluster.ids();
    ends.retain(|&node| node != controller);
    cluster.cut_link(ends[0], ends[1]);
    let link = format!("between nodes {} and {}", ends[0], ends[1]);
    for broker in cluster.brokers() {
        found(&broker, "link_down", Severity::Warning, &[&link]).await;
        eventually(
            "every node is running and every partition is led",
            || async {
                let info = broker.describe_cluster().await.unwrap();
                let false_findings = ["nodes_silent", "without_leader", "without_controller"];
                broker
                    .nodes(ClientListener::Kafka)
                    .iter()
                    .all(|node| node.is_alive)
                    && info.nodes.iter().all(|node| node.alive)
                    && info.nodes.iter().map(|node| node.leaders).sum::<u32>() == 3
                    && info.coordinators.iter().all(Option::is_some)
                    && false_findings
                        .iter()
                        .all(|name| finding(&broker, name).is_none())
            },
        )
        .await;
    }

    // Nobody vouches for a node that has really failed.
    cluster.kill_node(ends[1]).await;
    let broker = cluster.broker(ends[0].0);
    let failed = format!("node {} is", ends[1]);
    found(&broker, "nodes_silent", Severity::Warning, &[&failed]).await;
    assert_eq!(finding(&broker, "link_down"), None);
    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_in_one_rack_and_a_shared_kafka_address_are_warnings() {
    let careless = |config: &mut NodeConfig| {
        let is_third = config.node_id == NodeId(3);
        config.rack = Some(if is_third { "west" } else { "east" }.to_owned());
        let address = if is_third { "db3:9092" } else { "db:9092" };
        config.kafka_advertised = Some(address.to_owned());
    };
    let cluster = Cluster::start_with(3, careless).await;
    let broker = cluster.broker(3);
    let rack = ["rack 'east'", "the metadata"];
    found(&broker, "quorum_in_one_rack", Severity::Warning, &rack).await;
    let shared = ["nodes 1 and 2", "db:9092"];
    found(&broker, "duplicate_address", Severity::Warning, &shared).await;
    let findings = broker.findings().findings;
    assert!(!findings.iter().any(|one| one.what.contains("west")));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_on_tmpfs_is_a_warning() {
    if floe_env::is_portable_platform() {
        return floe_testkit::skip("only the Linux platform detects tmpfs");
    }

    let dir = tempfile::tempdir_in("/dev/shm").unwrap();
    // Containers often have a small /dev/shm.
    let cluster = Cluster::start_on(dir, 1, |config| config.journal.disk_reserve_bytes = 0).await;
    found(
        &cluster.broker(1),
        "data_in_memory",
        Severity::Warning,
        &["tmpfs"],
    )
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_committed_offset_beyond_the_end_is_reported_while_it_is_beyond_the_end() {
    let cluster = Cluster::start(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    cluster.produce(key, &batch(&["a"], None)).await;
    for (group, offset) in [("at-end", 1), ("billing", 2)] {
        let committed = CommittedOffset {
            key,
            offset: Offset(offset),
            leader_epoch: no_epoch(),
        };
        let request = CommitOffsets {
            group: GroupName::new(group).unwrap(),
            member_id: String::new(),
            number: 0,
            offsets: vec![(committed, None)],
        };
        crate::groups::commit(&cluster, request).await.unwrap();
    }
    let reported = || {
        let brokers = cluster.brokers().into_iter();
        let findings = brokers.filter_map(|broker| finding(&broker, "offsets_beyond_end"));
        findings.map(|one| one.what).collect::<String>()
    };
    eventually("the group is reported", || async {
        reported().contains("'billing'")
    })
    .await;
    assert!(!reported().contains("at-end"));
    cluster.produce(key, &batch(&["b"], None)).await;
    eventually("the finding ends", || async { reported().is_empty() }).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seed_whose_name_does_not_resolve_is_named_with_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let port = ReservedPort::any().unwrap();
    let mut config = NodeConfig::single(NodeId(1), dir.path().join("data"));
    config.journal.prewrite = false;
    config.peer_listen = port.addr().to_string();
    let addresses = [config.peer_listen.clone(), "db2.invalid:9292".to_owned()];
    let seed = |(id, peer_addr)| Seed {
        node_id: NodeId(id),
        peer_addr,
    };
    config.seeds = (1..).zip(addresses).map(seed).collect();
    let real = Env::real().unwrap();
    let net = ResolvingNet::new(real.net, |_| Err(std::io::Error::other("no such name")));
    let env = Env {
        net: std::sync::Arc::new(net),
        ..real
    };
    let node = start_node(config, env).await.unwrap();
    let words = ["db2.invalid:9292", "no such name"];
    found(&node.broker(), "peer_unresolved", Severity::Warning, &words).await;
    found(&node.broker(), "waiting_for_seed", Severity::Error, &words).await;
    node.shutdown(PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producers_that_keep_waiting_for_a_slow_disk_are_reported_as_back_pressure() {
    let cluster = Cluster::start_with(1, small_tail).await;
    let broker = &cluster.broker(1);
    let topic = create_topic(broker, "orders", 6).await;
    assert_eq!(finding(broker, "back_pressure"), None);
    cluster.slow_disk(NodeId(1), std::time::Duration::from_millis(200));
    // Two such batches use up the memory for uncommitted entries.
    let records = &batch(&[&"x".repeat(400 << 10)], None);
    let producers = (0..6).map(|partition| {
        let key = key_of(&topic, partition);
        async move {
            loop {
                drop(produce(broker, key, records.clone()).await);
                tokio::task::yield_now().await;
            }
        }
    });
    tokio::select! {
        _ = futures::future::join_all(producers) => unreachable!("the producers never stop"),
        () = found(broker, "back_pressure", Severity::Warning, &["node 1"]) => {}
    }
    cluster.heal();
    cluster.stop().await;
}
