//! A slow disk slows only its own node, and a cluster that depends on slow disks keeps working.

use std::time::Duration;

use floe_broker::{Broker, NodeConfig};
use floe_model::{LeaderEpoch, NodeId, Offset};
use floe_rpc::{ElectLeaders, Severity};

use crate::availability::{create_replicated, has_metric};
use crate::findings::{finding, found};
use crate::harness::{
    Cluster, batch, create_topic, eventually, key_of, production_timeouts, read_all, topic_name,
};

/// Longer than the usual timeout of an append, and than the usual interval between elections.
const SLOW: Duration = Duration::from_millis(1100);

fn quick_recovery(config: &mut NodeConfig) {
    config.controller.leaders_return_after = Duration::from_millis(250);
}

fn leaders(broker: &Broker, topic: &str) -> Vec<(Option<NodeId>, LeaderEpoch)> {
    let partitions = broker.topic_named(&topic_name(topic)).unwrap().partitions;
    let leaders = partitions.iter().map(|one| (one.leader, one.leader_epoch));
    leaders.collect()
}

async fn await_preferred_leaders(broker: &Broker, topic: &str) {
    eventually("the preferred leaders lead", || async {
        let topic = broker.topic_named(&topic_name(topic));
        topic.is_some_and(|topic| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|one| one.leader == one.replicas.first().copied())
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_node_hands_over_what_a_fast_majority_can_lead_until_it_recovers() {
    let cluster = Cluster::start_with(3, quick_recovery).await;
    let slow = cluster.broker(1).controller().unwrap();
    let (broker, other) = (cluster.broker(slow.0), cluster.broker(slow.0 % 3 + 1));
    let topic = create_topic(&broker, "orders", 3).await;
    create_replicated(&broker, "pairs", 3, 2).await;
    await_preferred_leaders(&other, "orders").await;
    await_preferred_leaders(&other, "pairs").await;
    let pairs = leaders(&other, "pairs");

    cluster.slow_disk(slow, SLOW);
    // One write reveals the slow disk. After that, only probes measure it.
    cluster
        .produce(key_of(&topic, 0), &batch(&["a"], None))
        .await;
    let is_led_elsewhere = |leader: Option<NodeId>| leader.is_some_and(|node| node != slow);
    for broker in cluster.brokers() {
        eventually("other nodes have taken over every role", || async {
            let info = broker.describe_cluster().await.unwrap();
            let partitions = leaders(&broker, "orders").into_iter().map(|it| it.0);
            let mut roles = partitions.chain(info.coordinators).chain([info.controller]);
            roles.all(is_led_elsewhere)
        })
        .await;
    }
    let name = format!("node {slow}'s disk");
    found(&broker, "disk_slow", Severity::Warning, &[&name]).await;
    assert!(has_metric(&broker, "floe_storage_slow 1"));
    assert!(has_metric(&other, "floe_storage_slow 0"));
    for to in [None, Some(slow)] {
        let election = ElectLeaders {
            topic: None,
            partition: None,
            to,
        };
        assert_eq!(other.elect_leaders(election).await.unwrap(), 0);
    }
    assert_eq!(
        leaders(&other, "pairs"),
        pairs,
        "they need the slow disk anyway"
    );

    cluster.heal();
    await_preferred_leaders(&other, "orders").await;
    assert_eq!(finding(&broker, "disk_slow"), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_stay_and_commit_when_all_disks_are_slow() {
    let cluster = Cluster::start_with(3, production_timeouts).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 3).await;
    await_preferred_leaders(&broker, "orders").await;
    let before = leaders(&broker, "orders");
    cluster.slow_disks(SLOW);
    let producers = (0..3).map(async |partition| {
        for _ in 0..3 {
            let key = key_of(&topic, partition);
            cluster.produce(key, &batch(&["a"], None)).await;
        }
    });
    futures::future::join_all(producers).await;
    for broker in cluster.brokers() {
        assert_eq!(leaders(&broker, "orders"), before);
        assert_eq!(finding(&broker, "disk_slow"), None);
    }
    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_impatient_client_gets_a_producer_id_when_all_disks_are_slow() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(cluster.broker(1).controller().unwrap().0 % 3 + 1);
    for node in cluster.ids() {
        cluster.slow_disk(node, SLOW);
    }
    eventually("a producer id", || async {
        let attempt = tokio::time::timeout(SLOW / 2, broker.init_producer());
        matches!(attempt.await, Ok(Ok(_)))
    })
    .await;
    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_that_needs_the_vote_of_a_slow_node_succeeds() {
    let mut cluster = Cluster::start_with(3, production_timeouts).await;
    let failed = cluster.broker(1).controller().unwrap();
    let (slow, fast) = (NodeId(failed.0 % 3 + 1), NodeId((failed.0 + 1) % 3 + 1));
    let broker = cluster.broker(fast.0);
    let topic = create_topic(&broker, "orders", 3).await;
    await_preferred_leaders(&broker, "orders").await;
    let mut partitions = topic.partitions.iter();
    let orphaned = partitions.find(|one| one.replicas[0] == failed).unwrap();
    let key = key_of(&topic, orphaned.partition.0);
    cluster.slow_disk(slow, SLOW);
    cluster.produce(key, &batch(&["a"], None)).await;
    let slow_broker = cluster.broker(slow.0);
    found(&slow_broker, "disk_slow", Severity::Warning, &[]).await;

    cluster.kill_node(failed).await;
    cluster.produce(key, &batch(&["b"], None)).await;
    assert_eq!(cluster.leader(key).await.0, fast);
    eventually("a new controller", || async {
        broker.controller().is_some()
    })
    .await;
    assert!(
        finding(&slow_broker, "disk_slow").is_some(),
        "the fault has not expired"
    );
    cluster.heal();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_stay_when_all_disks_stall_and_resume_a_second_apart() {
    let cluster = Cluster::start_with(3, production_timeouts).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 3).await;
    await_preferred_leaders(&broker, "orders").await;
    let roles = |broker: &Broker| (leaders(broker, "orders"), broker.controller());
    let before = roles(&broker);
    for node in cluster.ids() {
        cluster.slow_disk(node, Duration::from_secs(9 + u64::from(node.0)));
    }
    let record = batch(&["a"], None);
    let observe = async {
        for broker in cluster.brokers() {
            found(&broker, "disk_hangs", Severity::Error, &[]).await;
            found(
                &broker,
                "cannot_commit",
                Severity::Error,
                &["disk writes hang"],
            )
            .await;
            assert_eq!(roles(&broker), before);
            assert!(!broker.is_metadata_frozen());
        }
        // The writes in progress still take their full time.
        cluster.heal();
    };
    tokio::join!(cluster.produce(key_of(&topic, 0), &record), observe);
    for broker in cluster.brokers() {
        let has_resumed = async || finding(&broker, "disk_hangs").is_none();
        eventually("the disk to resume", has_resumed).await;
        assert_eq!(roles(&broker), before);
    }
    cluster.stop().await;
}

/// Most tests count the records that they wrote with `Cluster::produce`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_harness_does_not_repeat_a_batch_that_commits_after_its_timeout() {
    let cluster = Cluster::start(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let record = batch(&["same"], None);
    cluster.produce(key, &record).await;

    let request_timeout = Duration::from_secs(5);
    cluster.slow_disks(request_timeout + SLOW / 2);
    let heal = async {
        tokio::time::sleep(request_timeout).await;
        cluster.heal();
    };
    let (offset, ()) = tokio::join!(cluster.produce(key, &record), heal);

    assert_eq!(offset, Offset(1));
    assert_eq!(read_all(&cluster, key).await.len(), 2);
    cluster.stop().await;
}
