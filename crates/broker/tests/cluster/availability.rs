//! Every node and every interface of the broker agree on which partitions are available.
//!
//! `tests/processes/views.rs` compares the command line, the console and the Kafka protocol too.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use floe_broker::Broker;
use floe_model::{NodeId, Offset, RaftGroupId};
use floe_rpc::{CreateTopic, PartitionKey, Severity, TopicInfo, TopicsRequest};

use crate::findings::{finding, found};
use crate::harness::{Cluster, batch, create_topic, eventually, key_of, topic_name};

/// The Raft group of the first partition.
const PARTITION: RaftGroupId = RaftGroupId(1000);

pub(crate) fn has_metric(broker: &Broker, line: &str) -> bool {
    broker.metrics_text().lines().any(|one| one == line)
}

pub(crate) async fn create_replicated(
    broker: &Broker,
    name: &str,
    partitions: u32,
    replication: u32,
) -> TopicInfo {
    let request = CreateTopic {
        name: topic_name(name),
        partitions,
        replication: Some(replication),
        configs: BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 30_000,
        topic_id: None,
    };
    broker.create_topic(request).await.unwrap()
}

/// Waits until a node has opened its replica and committed up to `end`. An acknowledgement proves that only of a majority.
pub(crate) async fn await_replica(broker: &Broker, key: PartitionKey, end: Offset) {
    eventually("the replica to catch up", || async {
        let ends = broker.log_ends(key);
        ends.is_some_and(|ends| ends.high_watermark >= end)
    })
    .await;
}

fn leaderless(topics: &[TopicInfo]) -> Vec<String> {
    let mut names = Vec::new();
    for topic in topics {
        let partitions = topic.partitions.iter().filter(|one| one.leader.is_none());
        names.extend(partitions.map(|one| format!("{}-{}", topic.name, one.partition)));
    }
    names
}

async fn native_topics(broker: &Broker) -> Vec<TopicInfo> {
    let request = TopicsRequest {
        names: None,
        auto_create: false,
    };
    broker.topics(request).await.unwrap().topics
}

/// Waits until every view of every running node shows exactly these partitions as unavailable.
async fn assert_unavailable(cluster: &Cluster, expected: &[&str]) {
    for broker in cluster.brokers() {
        let what = format!(
            "node {} shows {expected:?} as unavailable",
            broker.node_id()
        );
        eventually(&what, || async {
            let findings = broker.findings().findings.into_iter();
            let findings = findings.filter(|one| one.name == "without_leader");
            let text: String = findings.map(|one| one.what).collect();
            let metric = format!("floe_partitions_without_leader {}", expected.len());
            let status = broker.status().partitions;
            leaderless(&broker.all_topics()) == expected
                && leaderless(&native_topics(&broker).await) == expected
                && has_metric(&broker, &metric)
                && expected.iter().all(|name| text.contains(name))
                && status.iter().all(|one| {
                    let name = format!("{}-{}", one.topic, one.partition);
                    one.leader.is_none() == expected.contains(&name.as_str())
                })
        })
        .await;
    }
}

/// The leader of the first partition of `topic`, followed by its followers.
async fn leader_first(cluster: &Cluster, topic: &TopicInfo) -> Vec<NodeId> {
    let (leader, _) = cluster.leader(key_of(topic, 0)).await;
    let mut nodes = topic.partitions[0].replicas.clone();
    nodes.sort_by_key(|&node| node != leader);
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_link_makes_only_the_partitions_unavailable_that_need_it() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(1);
    let pairs = create_replicated(&broker, "pairs", 1, 2).await;
    create_replicated(&broker, "singles", 3, 1).await;
    create_topic(&broker, "orders", 3).await;
    assert_unavailable(&cluster, &[]).await;
    let ends = leader_first(&cluster, &pairs).await;
    cluster.cut_link(ends[0], ends[1]);
    assert_unavailable(&cluster, &["pairs-0"]).await;
    cluster.heal();
    assert_unavailable(&cluster, &[]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_on_a_replaced_disk_does_not_count_towards_the_majority() {
    let mut cluster = Cluster::start(4).await;
    let topic = create_replicated(&cluster.broker(1), "pairs", 1, 2).await;
    let follower = leader_first(&cluster, &topic).await[1];
    cluster.kill_node(follower).await;
    cluster.wipe(follower);
    cluster.start_node(follower).await;
    for broker in cluster.brokers() {
        let words = ["pairs-0", "incomplete"];
        found(&broker, "without_leader", Severity::Error, &words).await;
        let advice = finding(&broker, "without_leader").unwrap().advice;
        assert!(!advice.contains("wait until"), "{advice}");
    }
    assert_unavailable(&cluster, &["pairs-0"]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_disk_is_recognized_without_a_metadata_quorum() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    cluster
        .produce(key_of(&topic, 0), &batch(&["a"], None))
        .await;
    let nodes = leader_first(&cluster, &topic).await;
    let survivor = cluster.broker(nodes[1].0);
    eventually("the survivor knows the leader", || async {
        survivor
            .all_topics()
            .iter()
            .any(|one| one.partitions[0].leader == Some(nodes[0]))
    })
    .await;
    cluster.kill_node(nodes[2]).await;
    cluster.kill_node(nodes[0]).await;
    cluster.wipe(nodes[0]);
    cluster.start_node(nodes[0]).await;
    eventually("the empty node is running and leads nothing", || async {
        let info = survivor.describe_cluster().await.unwrap();
        let is_running = info
            .nodes
            .iter()
            .any(|node| node.node == nodes[0] && node.alive);
        is_running && leaderless(&survivor.all_topics()) == ["orders-0"]
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_replica_does_not_count_towards_the_majority() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    cluster
        .produce(key_of(&topic, 0), &batch(&["a"], None))
        .await;
    let nodes = leader_first(&cluster, &topic).await;
    let (damaged, failed) = (nodes[1], nodes[2]);
    await_replica(&cluster.broker(damaged.0), key_of(&topic, 0), Offset(1)).await;
    cluster.stop_node(damaged).await;
    let segment = cluster.segments(damaged, PARTITION).pop().unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(segment);
    file.unwrap().write_all_at(b"not a header", 4).unwrap();
    cluster.kill_node(failed).await;
    cluster.start_node(damaged).await;
    for broker in cluster.brokers() {
        let words = ["orders-0", "damaged"];
        found(&broker, "without_leader", Severity::Error, &words).await;
    }
    assert_unavailable(&cluster, &["orders-0"]).await;
    cluster.start_node(failed).await;
    assert_unavailable(&cluster, &[]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_node_still_directs_kafka_clients_to_the_other_nodes() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    assert_unavailable(&cluster, &[]).await;
    let nodes = leader_first(&cluster, &topic).await;
    let isolated = cluster.broker(nodes[1].0);
    // A node that does not know the topic yet also shows nothing as unavailable.
    eventually("the follower to know the leader", || async {
        let known = isolated.topic_named(&topic.name);
        known.is_some_and(|known| known.partitions[0].leader == Some(nodes[0]))
    })
    .await;
    cluster.cut_off(nodes[1]);
    // The peers time out one after the other, and the node counts as isolated only after the second.
    eventually("only Kafka clients to be given a leader", || async {
        leaderless(&native_topics(&isolated).await) == ["orders-0"]
            && isolated.all_topics()[0].partitions[0].leader == Some(nodes[0])
    })
    .await;
    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_partition_that_needs_a_hanging_disk_is_reported() {
    let cluster = Cluster::start_with(3, |config| {
        config.raft.disk_hangs_after = Duration::from_secs(2);
    })
    .await;
    let idle = create_replicated(&cluster.broker(1), "idle", 1, 2).await;
    let busy = create_topic(&cluster.broker(1), "busy", 1).await;
    cluster
        .produce(key_of(&idle, 0), &batch(&["a"], None))
        .await;
    let nodes = leader_first(&cluster, &idle).await;
    cluster.slow_disk(nodes[1], Duration::from_secs(5));
    cluster
        .produce(key_of(&busy, 0), &batch(&["a"], None))
        .await;
    let leader = cluster.broker(nodes[0].0);
    found(&leader, "cannot_commit", Severity::Error, &["idle-0"]).await;
    cluster.heal();
    let has_recovered = async || finding(&leader, "cannot_commit").is_none();
    eventually("the finding to end", has_recovered).await;
    cluster.stop().await;
}
