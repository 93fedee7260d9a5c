//! Clusters that grow from one node, and lose any of them.

use std::time::Duration;

use floe_broker::api::Claimant;
use floe_broker::{NodeConfig, NodeFailure};
use floe_model::{GroupName, NodeId};
use floe_rpc::{NodeOrder, SetReplication};
use futures::FutureExt as _;

use crate::harness::{Cluster, batch, create_topic, eventually, key_of};
use crate::members::commit_to;
use crate::moves::Writer;
use crate::nodes::{ordered, state_of};

fn impatient(config: &mut NodeConfig) {
    config.controller.succeeded_after = Duration::from_millis(300);
}

fn voters(cluster: &Cluster, asked: u32) -> Vec<u32> {
    let state = cluster.broker(asked).metadata_state();
    let set = state
        .replica_set(floe_model::RaftGroupId::METADATA)
        .unwrap();
    let votes = &set.membership.as_ref().map(|reported| &reported.voters);
    let replicas = set.replicas.iter();
    let voting = replicas.filter(|one| votes.is_some_and(|votes| votes.contains(&one.replica_id)));
    voting.map(|one| one.node_id.0).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_began_as_one_node_survives_its_founder() {
    let mut cluster = Cluster::start_with(1, impatient).await;
    for _ in 0..2 {
        cluster.join_node().await;
    }
    cluster.ready().await;
    eventually("three voters", || async { voters(&cluster, 2).len() == 3 }).await;
    let topic = create_topic(&cluster.broker(2), "orders", 3).await;
    cluster.kill_node(NodeId(1)).await;
    for partition in 0..3 {
        cluster
            .produce(key_of(&topic, partition), &batch(&["x"], None))
            .await;
    }
    create_topic(&cluster.broker(2), "more", 1).await;
    cluster.stop().await;
}

/// The same at an address that other machines could reach.
fn abroad(config: &mut NodeConfig) {
    impatient(config);
    let (_, port) = config.peer_listen.rsplit_once(':').unwrap();
    config.peer_advertised = Some(format!("[::ffff:127.0.0.1]:{port}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_on_an_empty_disk_returns_to_its_cluster() {
    let mut cluster = Cluster::start_with(1, abroad).await;
    for _ in 0..2 {
        cluster.join_node().await;
    }
    cluster.ready().await;
    eventually("three voters", || async { voters(&cluster, 2).len() == 3 }).await;
    create_topic(&cluster.broker(2), "orders", 3).await;
    eventually("three copies of the coordinators", || async {
        let state = cluster.broker(2).metadata_state();
        let mut sets = state.offsets_partitions().map(|one| &one.replica_set);
        sets.all(|set| set.replicas.len() == 3 && set.moving.is_none())
    })
    .await;
    let founder = NodeId(1);
    cluster.kill_node(founder).await;
    cluster.wipe(founder);
    cluster.start_node(founder).await;
    cluster.ready().await;
    let known = cluster.broker(1).metadata_state();
    assert_eq!((known.nodes().count(), known.topics().count()), (3, 1));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_on_an_empty_disk_founds_no_second_cluster_where_nobody_waits_for_calls() {
    let mut cluster = Cluster::start_with(1, impatient).await;
    for _ in 0..2 {
        cluster.join_node().await;
    }
    cluster.ready().await;
    eventually("three voters", || async { voters(&cluster, 2).len() == 3 }).await;
    let (founder, cluster_id) = (NodeId(1), cluster.broker(2).cluster_id());
    cluster.kill_node(founder).await;
    cluster.wipe(founder);
    cluster.start_node(founder).await;
    // If a member calls before the node has founded anything, the node returns to its cluster instead.
    let returned = eventually("a failure or a return", || async {
        cluster.broker(1).cluster_id() == cluster_id
    });
    tokio::select! {
        failure = cluster.failed(1) => assert!(matches!(failure, NodeFailure::SecondCluster { .. }), "{failure:?}"),
        () = returned => {}
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_stays_away_is_succeeded() {
    let mut cluster = Cluster::start_with(3, impatient).await;
    let fourth = cluster.join_node().await;
    cluster.ready().await;
    cluster.kill_node(NodeId(2)).await;
    eventually("a successor", || async {
        let now = voters(&cluster, 1);
        now.len() == 3 && now.contains(&fourth.0) && !now.contains(&2)
    })
    .await;
    // With the successor's vote two of three are a majority.
    cluster.kill_node(NodeId(3)).await;
    eventually("a controller", || async {
        let status = cluster.broker(1).status();
        status.controller.is_some()
    })
    .await;
    cluster.stop().await;
}

/// Groups of all coordinators: the eight of them share the names.
fn groups() -> impl Iterator<Item = GroupName> {
    (0..24).map(|n| GroupName::new(format!("readers-{n}")).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_whose_machines_were_all_replaced_survives_any_of_the_new_ones() {
    let mut cluster = Cluster::start_with(1, impatient).await;
    let topic = create_topic(&cluster.broker(1), "orders", 3).await;
    let mut writer = Writer::new(&cluster, &topic).await;
    for _ in 0..4 {
        cluster.join_node().await;
        writer.write(&cluster).await;
    }
    cluster.ready().await;
    eventually("five voters", || async { voters(&cluster, 5).len() == 5 }).await;
    let grown = SetReplication {
        topic: topic.name.clone(),
        replication: 3,
    };
    assert_eq!(cluster.broker(5).set_replication(grown).await.unwrap(), 3);
    for original in [1, 2] {
        let node = NodeId(original);
        let work = async {
            ordered(&cluster.broker(5), node, NodeOrder::Remove).await;
            eventually("the node to be forgotten", async || {
                state_of(&cluster.broker(5), node).await.is_none()
            })
            .await;
        };
        writer.write_while(&cluster, work.boxed_local()).await;
        cluster.kill_node(node).await;
    }
    eventually("three voters", || async { voters(&cluster, 5).len() == 3 }).await;
    cluster.kill_node(NodeId(3)).await;
    for _ in 0..20 {
        writer.write(&cluster).await;
    }
    for group in groups() {
        eventually("a coordinator for every group", || async {
            let commit = commit_to(&cluster, &group, (&topic, 0), Claimant::Standalone, 1);
            commit.await.is_ok()
        })
        .await;
    }
    create_topic(&cluster.broker(4), "more", 1).await;
    writer.check(&cluster).await;
    cluster.stop().await;
}
