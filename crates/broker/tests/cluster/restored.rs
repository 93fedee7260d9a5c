//! A node on a restored disk does not vote, and rebuilds its replicas (ADR 63).

use std::collections::BTreeMap;
use std::time::Duration;

use floe_broker::{Bootstrap, Broker, NodeConfig, NotReadyReason, start_node};
use floe_env::{Env, Faults};
use floe_model::{Level, NodeId};
use floe_rpc::{CreateTopic, PartitionKey, Severity};
use tempfile::TempDir;

use crate::findings::{finding, found};
use crate::harness::{
    Cluster, PATIENCE, batch, copy_dir, create_topic, eventually, key_of, production_timeouts,
    read_all, topic_name,
};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

/// A cluster with one record in one partition.
async fn cluster_with_a_record(nodes: u32) -> (Cluster, PartitionKey) {
    let cluster = Cluster::start(nodes).await;
    let key = key_of(&create_topic(&cluster.broker(1), "t", 1).await, 0);
    cluster.produce(key, &batch(&["before"], None)).await;
    (cluster, key)
}

/// Copies the disk of a stopped node, and starts the node again. Every running node then knows of the new start.
async fn snapshot(cluster: &mut Cluster, id: NodeId) -> TempDir {
    cluster.stop_node(id).await;
    let snapshot = tempfile::tempdir().unwrap();
    copy_dir(&cluster.data_dir(id), snapshot.path());
    cluster.start_node(id).await;
    cluster.ready().await;
    for broker in cluster.brokers() {
        // This waits until the node has applied all committed metadata.
        broker.node_states().await.unwrap();
    }
    snapshot
}

fn restore(cluster: &Cluster, id: NodeId, snapshot: &TempDir) {
    cluster.wipe(id);
    copy_dir(snapshot.path(), &cluster.data_dir(id));
}

async fn values(cluster: &Cluster, key: PartitionKey) -> Vec<String> {
    let mut values: Vec<_> = read_all(cluster, key)
        .await
        .into_iter()
        .map(|record| record.1)
        .collect();
    // The harness retries without a producer id.
    values.dedup();
    values
}

async fn awaits_controller(broker: &Broker) {
    found(broker, "node_restored", Severity::Error, &["does not vote"]).await;
    let is_restored = |reason: &NotReadyReason| matches!(reason, NotReadyReason::Restored { .. });
    assert!(broker.readiness().iter().any(is_restored));
}

async fn accept_restore(cluster: &Cluster, id: NodeId) {
    let (dir, env) = (cluster.data_dir(id), Env::real().unwrap());
    let journal = floe_journal::repair::open_stopped(&dir, &env)
        .await
        .unwrap();
    floe_broker::accept_restore(&journal).await.unwrap();
    journal.shutdown().await.unwrap();
}

async fn create_with_replicas(
    broker: &Broker,
    name: &str,
    partitions: u32,
    replicas: u32,
) -> Vec<PartitionKey> {
    let request = CreateTopic {
        name: topic_name(name),
        partitions,
        replication: Some(replicas),
        configs: BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 30_000,
        topic_id: None,
    };
    let topic = broker.create_topic(request).await.unwrap();
    (0..partitions).map(|index| key_of(&topic, index)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_does_not_help_to_erase_what_it_acknowledged() {
    let (mut cluster, key) = cluster_with_a_record(3).await;
    let snapshot = snapshot(&mut cluster, TWO).await;
    // The restored disk has no replica of this topic at all.
    let later = key_of(&create_topic(&cluster.broker(3), "later", 1).await, 0);
    cluster.stop_node(THREE).await;
    for key in [key, later] {
        cluster.produce(key, &batch(&["after"], None)).await;
    }
    cluster.kill_node(ONE).await;
    cluster.kill_node(TWO).await;
    restore(&cluster, TWO, &snapshot);
    // These starts almost certainly raise the incarnation above the forgotten one.
    for _ in 0..6 {
        cluster.start_node(TWO).await;
        cluster.kill_node(TWO).await;
    }
    cluster.start_node(TWO).await;
    cluster.start_node(THREE).await;
    awaits_controller(&cluster.broker(2)).await;

    // The node remembers the verdict without any peer.
    cluster.kill_node(TWO).await;
    cluster.kill_node(THREE).await;
    cluster.start_node(TWO).await;
    awaits_controller(&cluster.broker(2)).await;

    cluster.start_node(THREE).await;
    cluster.start_node(ONE).await;
    cluster.ready().await;
    assert_eq!(finding(&cluster.broker(2), "node_restored"), None);
    // The rebuilt replicas vote, also after a restart, which finds no further restore.
    cluster.stop_node(TWO).await;
    cluster.start_node(TWO).await;
    cluster.ready().await;
    cluster.stop_node(ONE).await;
    assert_eq!(values(&cluster, key).await, ["before", "after"]);
    assert_eq!(values(&cluster, later).await, ["after"]);
    create_topic(&cluster.broker(2), "without-node-1", 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_only_replica_continues_in_a_higher_epoch_and_one_of_two_waits_for_the_operator() {
    let (mut cluster, _) = cluster_with_a_record(3).await;
    let single = create_with_replicas(&cluster.broker(1), "single", 3, 1).await;
    for &key in &single {
        cluster.produce(key, &batch(&["before"], None)).await;
    }
    let pairs = create_with_replicas(&cluster.broker(1), "pairs", 3, 2).await;
    let snapshot = snapshot(&mut cluster, TWO).await;
    let absent = create_with_replicas(&cluster.broker(1), "absent", 3, 1).await;
    for &key in single.iter().chain(&absent).chain(&pairs) {
        cluster.produce(key, &batch(&["after"], None)).await;
    }
    cluster.stop_node(TWO).await;
    restore(&cluster, TWO, &snapshot);
    cluster.start_node(TWO).await;

    let broker = cluster.broker(2);
    let reports = |words: &'static [&'static str]| {
        let findings = broker.findings().findings;
        std::future::ready(
            findings
                .iter()
                .any(|one| words.iter().all(|word| one.what.contains(word))),
        )
    };
    eventually("the lost records", || {
        reports(&["only replica", "single-", "absent-"])
    })
    .await;
    eventually("the missing majority", || {
        reports(&["no majority", "pairs-"])
    })
    .await;
    let mut rewound = Vec::new();
    for &key in single.iter().chain(&absent) {
        let offset = cluster.produce(key, &batch(&["new"], None)).await;
        if cluster.leader(key).await.0 == TWO {
            assert!(offset.0 >= 1 << 30, "a lost offset was used again");
            let records = read_all(&cluster, key).await.into_iter();
            let old = records.filter(|(at, _)| *at < offset);
            rewound.push(old.map(|(_, value)| value).collect::<Vec<_>>());
        }
    }
    assert_eq!(rewound, [vec!["before"], vec![]]);
    let mut only = broker.status().partitions;
    only.retain(|one| ["single", "absent"].contains(&one.topic.as_str()));
    assert!(only.len() == 2 && only.iter().all(|one| one.leader_epoch.0 > 100_000));

    drop(broker);
    cluster.stop_node(TWO).await;
    accept_restore(&cluster, TWO).await;
    for id in [ONE, THREE] {
        cluster.kill_node(id).await;
    }
    for id in [ONE, TWO, THREE] {
        cluster.start_node(id).await;
    }
    cluster.ready().await;
    for key in pairs {
        assert_eq!(values(&cluster, key).await, ["after"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_the_latest_start_is_found_by_the_metadata_leader_and_can_be_restored_twice()
{
    let (mut cluster, key) = cluster_with_a_record(3).await;
    let id = TWO;
    // Any node can win the election, but the restored node must be a follower.
    let (snapshot, controller, other) = loop {
        let snapshot = snapshot(&mut cluster, id).await;
        match cluster.broker(id.0).status().controller {
            Some(ONE) => break (snapshot, ONE, THREE),
            Some(THREE) => break (snapshot, THREE, ONE),
            _ => {}
        }
    };
    // With the later history of starts, the copy is like a snapshot of the running node.
    std::fs::copy(
        cluster.data_dir(id).join("starts"),
        snapshot.path().join("starts"),
    )
    .unwrap();
    for round in ["first", "second"] {
        // Only the controller and this node acknowledge the new topic.
        cluster.stop_node(other).await;
        create_with_replicas(&cluster.broker(controller.0), round, 1, 3).await;
        cluster.produce(key, &batch(&[round], None)).await;
        cluster.kill_node(id).await;
        restore(&cluster, id, &snapshot);
        cluster.start_node(id).await;
        awaits_controller(&cluster.broker(id.0)).await;
        cluster.start_node(other).await;
        cluster.ready().await;
    }
    cluster.stop_node(controller).await;
    assert_eq!(values(&cluster, key).await, ["before", "first", "second"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restoring_all_disks_or_losing_the_history_causes_no_rebuild() {
    let (mut cluster, key) = cluster_with_a_record(3).await;
    let (all, mut backups) = ([ONE, TWO, THREE], Vec::new());
    for id in all {
        cluster.kill_node(id).await;
    }
    for id in all {
        backups.push(tempfile::tempdir().unwrap());
        copy_dir(&cluster.data_dir(id), backups.last().unwrap().path());
        cluster.start_node(id).await;
    }
    cluster.ready().await;
    // An older release starts without updating the history.
    let starts = cluster.data_dir(TWO).join("starts");
    for stale in [std::fs::read(&starts).unwrap(), b"damaged".to_vec()] {
        drop(snapshot(&mut cluster, TWO).await);
        std::fs::write(starts.with_extension("copy"), &stale).unwrap();
        std::fs::write(&starts, stale).unwrap();
        drop(snapshot(&mut cluster, TWO).await);
    }
    assert!(!cluster.data_dir(TWO).join("damaged").exists());
    for id in all {
        cluster.kill_node(id).await;
    }
    for (id, backup) in all.into_iter().zip(&backups) {
        restore(&cluster, id, backup);
        cluster.start_node(id).await;
    }
    cluster.ready().await;
    assert_eq!(values(&cluster, key).await, ["before"]);
    assert!(
        all.iter()
            .all(|&id| !cluster.data_dir(id).join("damaged").exists())
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_only_voter_waits_and_its_disk_can_be_the_survivor() {
    let (mut cluster, key) = cluster_with_a_record(2).await;
    let snapshot = snapshot(&mut cluster, ONE).await;
    // Node 2 takes over the partition, and so learns that node 1 has this record.
    cluster.produce(key, &batch(&["after"], None)).await;
    cluster.stop_node(ONE).await;
    restore(&cluster, ONE, &snapshot);
    cluster.start_node(ONE).await;
    // The replicas stay open while the restore is being recorded. They must not be marked as damaged meanwhile.
    cluster.slow_disk(ONE, Duration::from_millis(100));
    awaits_controller(&cluster.broker(1)).await;
    assert_eq!(cluster.broker(1).status().controller, None);
    cluster.heal();
    for id in [ONE, TWO] {
        cluster.kill_node(id).await;
    }
    let (dir, env) = (cluster.data_dir(ONE), Env::real().unwrap());
    floe_broker::survive(&dir, &env, false).await.unwrap();
    cluster.wipe(TWO);
    for id in [ONE, TWO] {
        cluster.start_node(id).await;
    }
    cluster.ready().await;
    assert_eq!(values(&cluster, key).await, ["before"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_only_voter_does_not_lead_before_a_slow_peer_has_answered() {
    let (mut cluster, _) = cluster_with_a_record(2).await;
    let snapshot = snapshot(&mut cluster, ONE).await;
    cluster.stop_node(ONE).await;
    restore(&cluster, ONE, &snapshot);
    cluster.tune(production_timeouts);
    let begun = tokio::time::Instant::now();
    let (env, faults) = Faults::around(&Env::real().unwrap(), None);
    faults.cut([cluster.config(TWO).peer_listen].into(), PATIENCE);
    cluster.deafen(ONE);
    let node = start_node(cluster.config(ONE), env).await.unwrap();
    let broker = node.broker();
    // The node gives up on its peer in the end, but much later than the failure detector does.
    eventually("a controller", || async {
        broker.status().controller.is_some()
    })
    .await;
    assert!(begun.elapsed() > 5 * cluster.config(ONE).raft.suspect_after);
    faults.heal();
    cluster.heal();
    awaits_controller(&broker).await;
    drop(node.shutdown(Duration::ZERO).await);
    cluster.kill_node(TWO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_joined_after_the_snapshot_detect_the_restore() {
    let (mut cluster, _) = cluster_with_a_record(1).await;
    let snapshot = snapshot(&mut cluster, ONE).await;
    crate::bootstrap::grow_to_three_voters(&mut cluster).await;
    let key = create_with_replicas(&cluster.broker(1), "later", 1, 3).await[0];
    cluster.produce(key, &batch(&["after"], None)).await;
    cluster.stop_node(ONE).await;
    restore(&cluster, ONE, &snapshot);
    cluster.tune(|config| config.bootstrap = Bootstrap::UnlessContacted);
    cluster.start_node(ONE).await;
    eventually("a replica of the later topic", || async {
        let partitions = cluster.broker(1).status().partitions;
        partitions.iter().any(|one| one.topic.as_str() == "later")
    })
    .await;
    assert_eq!(values(&cluster, key).await, ["after"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn among_older_releases_a_restored_node_still_stops_voting() {
    fn older(config: &mut NodeConfig) {
        if config.node_id != TWO {
            config.level_newest = Level::LISTENERS;
        }
    }
    let mut cluster = Cluster::start_with(3, older).await;
    create_topic(&cluster.broker(1), "t", 1).await;
    let snapshot = snapshot(&mut cluster, TWO).await;
    cluster.stop_node(TWO).await;
    restore(&cluster, TWO, &snapshot);
    cluster.start_node(TWO).await;
    found(
        &cluster.broker(2),
        "node_restored",
        Severity::Error,
        &["feature level"],
    )
    .await;
    cluster.stop().await;
}
