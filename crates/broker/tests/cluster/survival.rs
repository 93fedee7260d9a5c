//! Disaster recovery: afterwards no id, generation or offset refers to the data that was lost.

use std::collections::BTreeMap;
use std::path::Path;

use floe_broker::api::Claimant;
use floe_broker::{Survival, survive};
use floe_env::Env;
use floe_model::{GroupName, NodeId, Offset, RaftGroupId};
use floe_rpc::{CreateTopic, TopicInfo};

use crate::harness::{Cluster, batch, copy_dir, create_topic, key_of, read_all, topic_name};
use crate::members::{claim, commit, commit_to, join, joined, stored, synced};

const NODE: NodeId = NodeId(1);

pub(crate) async fn start(cluster: &mut Cluster) {
    cluster.start_node(NODE).await;
    cluster.ready().await;
}

/// Copies the node's disk and starts the node again.
pub(crate) async fn back_up(cluster: &mut Cluster) -> tempfile::TempDir {
    let backup = tempfile::tempdir().unwrap();
    cluster.stop_node(NODE).await;
    copy_dir(&cluster.data_dir(NODE), backup.path());
    start(cluster).await;
    backup
}

/// Stops the node and loses everything that it did after the backup.
pub(crate) async fn restore(cluster: &mut Cluster, backup: &Path) {
    cluster.stop_node(NODE).await;
    cluster.wipe(NODE);
    copy_dir(backup, &cluster.data_dir(NODE));
}

pub(crate) async fn recover(cluster: &Cluster, is_question: bool) -> Survival {
    let (dir, env) = (cluster.data_dir(NODE), Env::real().unwrap());
    survive(&dir, &env, is_question).await.unwrap()
}

fn raft_group(cluster: &Cluster, topic: &TopicInfo) -> RaftGroupId {
    let state = cluster.broker(1).metadata_state();
    let partition = state.partition(&key_of(topic, 0)).unwrap();
    partition.replica_set.raft_group
}

async fn committed(cluster: &Cluster) -> Offset {
    stored(cluster).await[0].1.offset
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_id_is_not_issued_again_after_a_restore() {
    let mut cluster = Cluster::start(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let backup = back_up(&mut cluster).await;
    let old = cluster.broker(1).init_producer().await.unwrap();
    restore(&mut cluster, backup.path()).await;
    start(&mut cluster).await;
    let new = cluster.broker(1).init_producer().await.unwrap();
    for (value, producer) in [("new", new), ("old", old)] {
        cluster
            .produce(key, &batch(&[value], Some((producer, 0))))
            .await;
    }
    assert_eq!(read_all(&cluster, key).await.len(), 2);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ids_and_generations_continue_above_those_that_were_lost() {
    let mut cluster = Cluster::start(1).await;
    let orders = create_topic(&cluster.broker(1), "orders", 1).await;
    let first = joined(&cluster, &join(None, "a", None)).await.generation;
    synced(&cluster, claim("a", first), &[("a", 1)])
        .await
        .unwrap();
    let backup = back_up(&mut cluster).await;
    let lost_generation = joined(&cluster, &join(Some("a"), "a", None))
        .await
        .generation;
    let lost = create_topic(&cluster.broker(1), "lost", 1).await;
    let lost_group = raft_group(&cluster, &lost);
    restore(&mut cluster, backup.path()).await;
    recover(&cluster, false).await;
    start(&mut cluster).await;

    let new = create_topic(&cluster.broker(1), "new", 1).await;
    assert!(raft_group(&cluster, &new) > lost_group);
    assert!(new.metadata_version > lost.metadata_version);
    // The member kept running, and its position is in lost records.
    let stale = commit(&cluster, &orders, Claimant::Member(claim("a", first)), 500);
    stale.await.unwrap_err();
    let rejoined = joined(&cluster, &join(None, "b", None)).await;
    assert!(rejoined.generation > lost_generation);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_committed_offset_stays_beyond_the_surviving_log() {
    let mut cluster = Cluster::start(1).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    cluster.produce(key, &batch(&["a", "b"], None)).await;
    commit(&cluster, &topic, Claimant::Standalone, 4)
        .await
        .unwrap();
    cluster.stop_node(NODE).await;
    for is_question in [true, false] {
        let reset = recover(&cluster, is_question).await.reset_offsets;
        let reset: Vec<_> = reset.iter().map(|one| (one.committed, one.end)).collect();
        assert_eq!(reset, [(Offset(4), Offset(2))]);
    }
    start(&mut cluster).await;
    assert_eq!(committed(&cluster).await, Offset(2));
    // A consumer that kept running commits its old position again, before and after the log grows past it.
    for _ in 0..2 {
        commit(&cluster, &topic, Claimant::Standalone, 4)
            .await
            .unwrap();
        assert_eq!(committed(&cluster).await, Offset(2));
        cluster.produce(key, &batch(&["c", "d", "e"], None)).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_that_the_survivor_lacks_start_again_empty() {
    // With four nodes, each node lacks some of the offsets partitions.
    let mut cluster = Cluster::start(4).await;
    let request = CreateTopic {
        name: topic_name("orders"),
        partitions: 4,
        replication: Some(1),
        configs: BTreeMap::new(),
        if_not_exists: false,
        timeout_ms: 30_000,
        topic_id: None,
    };
    let topic = cluster.broker(1).create_topic(request).await.unwrap();
    for partition in 0..4 {
        cluster
            .produce(key_of(&topic, partition), &batch(&["old"], None))
            .await;
    }
    for id in cluster.ids() {
        cluster.kill_node(id).await;
    }
    let survival = recover(&cluster, false).await;
    assert_eq!((survival.kept.len(), survival.lost.len()), (1, 3));
    assert!(survival.coordinators_lost > 0);
    start(&mut cluster).await;
    for partition in 0..4 {
        let is_kept = survival.kept[0].partition.0 == partition;
        let offset = cluster
            .produce(key_of(&topic, partition), &batch(&["new"], None))
            .await;
        assert_eq!(offset, Offset(is_kept.into()));
    }
    for number in 0..24 {
        let group = GroupName::new(format!("readers-{number}")).unwrap();
        commit_to(&cluster, &group, (&topic, 0), Claimant::Standalone, 1)
            .await
            .unwrap();
    }
    for id in [2, 3, 4].map(NodeId) {
        cluster.wipe(id);
        cluster.start_node(id).await;
    }
    cluster.ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_replica_on_the_survivor_starts_again_empty() {
    let mut cluster = Cluster::start(1).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let (key, group) = (key_of(&topic, 0), raft_group(&cluster, &topic));
    cluster.produce(key, &batch(&["old"], None)).await;
    cluster.stop_node(NODE).await;
    std::fs::remove_file(&cluster.segments(NODE, group)[0]).unwrap();
    assert_eq!(recover(&cluster, false).await.lost.len(), 1);
    start(&mut cluster).await;
    assert_eq!(
        cluster.produce(key, &batch(&["new"], None)).await,
        Offset(0)
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_seeds_rejoin_a_survivor_that_is_added_to_their_list() {
    let mut cluster = Cluster::start(3).await;
    create_topic(&cluster.broker(1), "orders", 1).await;
    let seeds = cluster.ids();
    let survivor = cluster.join_node().await;
    cluster.ready().await;
    cluster.stop_node(survivor).await;
    for &seed in &seeds {
        cluster.kill_node(seed).await;
        cluster.wipe(seed);
    }
    let (dir, env) = (cluster.data_dir(survivor), Env::real().unwrap());
    survive(&dir, &env, false).await.unwrap();
    cluster.start_node(survivor).await;
    cluster.add_joined_to_seeds();
    for seed in seeds {
        cluster.start_node(seed).await;
    }
    cluster.ready().await;
    let known = cluster.broker(1).metadata_state();
    assert_eq!((known.nodes().count(), known.topics().count()), (4, 1));
    cluster.stop().await;
}
