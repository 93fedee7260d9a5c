//! Nodes that are not who they are configured to be: they say so and end, and harm nobody.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use floe_broker::{Node, NodeConfig, NodeFailure, NotReadyReason, StartError, start_node};
use floe_env::Env;
use floe_model::NodeId;

use crate::harness::{Cluster, PATIENCE, eventually};

/// The configuration of `id` on another directory and on free ports.
fn elsewhere(cluster: &Cluster, id: u32, dir: &str) -> NodeConfig {
    let mut config = cluster.config(NodeId(id));
    config.data_dir.set_file_name(dir);
    config.peer_listen = "127.0.0.1:0".to_owned();
    config
}

async fn start(config: NodeConfig) -> Node {
    start_node(config, Env::real().unwrap()).await.unwrap()
}

/// Every file below `dir`.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => files.extend(contents(&path)),
            false => drop(files.insert(path.clone(), std::fs::read(path).unwrap())),
        }
    }
    files
}

/// Runs a node until it gives up.
async fn failure_of(config: NodeConfig) -> NodeFailure {
    let node = start(config).await;
    let failed = tokio::time::timeout(PATIENCE, node.failed()).await;
    let failure = failed.unwrap_or_else(|_| panic!("it waits: {:?}", node.broker().readiness()));
    drop(node.shutdown(Duration::from_secs(9)).await);
    failure
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_node_of_the_same_id_gives_up_and_the_first_one_stays() {
    let cluster = Cluster::start(3).await;
    let failure = failure_of(elsewhere(&cluster, 3, "second")).await;
    assert!(
        matches!(
            failure,
            NodeFailure::NodeIdTaken {
                node_id: NodeId(3),
                ..
            }
        ),
        "{failure}"
    );
    cluster.ready().await;
    let nodes = cluster.broker(1).describe_cluster().await.unwrap().nodes;
    let third = nodes.iter().find(|node| node.node == NodeId(3)).unwrap();
    assert_eq!(third.client_addr, cluster.client_addr(NodeId(3)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copied_configuration_does_not_take_over_while_the_original_restarts() {
    let mut cluster = Cluster::start(3).await;
    let third = NodeId(3);
    failure_of(elsewhere(&cluster, 3, "copy")).await;

    cluster.stop_node(third).await;
    let failure = failure_of(elsewhere(&cluster, 3, "copy")).await;
    assert!(
        matches!(failure, NodeFailure::NodeIdTaken { .. }),
        "{failure}"
    );

    cluster.start_node(third).await;
    cluster.ready().await;
    cluster.stop().await;
}

/// Both have the identity of the disk, and both were started once since they were equal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_running_nodes_disk_gives_up_and_the_node_stays() {
    let mut cluster = Cluster::start(3).await;
    let third = NodeId(3);
    cluster.stop_node(third).await;
    let home = cluster.config(third).data_dir;
    copy(&home, &home.with_file_name("copy"));
    cluster.start_node(third).await;
    cluster.ready().await;

    let failure = failure_of(elsewhere(&cluster, 3, "copy")).await;
    assert!(
        matches!(failure, NodeFailure::DiskInUse { node_id } if node_id == third),
        "{failure}"
    );
    cluster.ready().await;
    let nodes = cluster.broker(1).describe_cluster().await.unwrap().nodes;
    let described = nodes.iter().find(|node| node.node == third).unwrap();
    assert_eq!(described.client_addr, cluster.client_addr(third));
    cluster.stop().await;
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let (from, to) = (
            entry.as_ref().unwrap(),
            to.join(entry.as_ref().unwrap().file_name()),
        );
        match from.file_type().unwrap().is_dir() {
            true => copy(&from.path(), &to),
            false => drop(std::fs::copy(from.path(), to).unwrap()),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_was_replaced_is_told_so_whether_its_successor_runs_or_not() {
    let mut cluster = Cluster::start(3).await;
    let third = NodeId(3);
    cluster.stop_node(third).await;
    let home = cluster.config(third).data_dir;
    std::fs::rename(&home, home.with_file_name("former")).unwrap();
    cluster.start_node(third).await;
    cluster.ready().await;

    let failure = failure_of(elsewhere(&cluster, 3, "former")).await;
    let NodeFailure::DiskReplaced { ours, theirs, .. } = failure else {
        panic!("{failure}")
    };
    assert_ne!(ours, theirs);
    cluster.ready().await;
    cluster.stop_node(third).await;
    let failure = failure_of(elsewhere(&cluster, 3, "former")).await;
    let NodeFailure::DiskReplaced {
        theirs: again,
        since_ms: Some(since_ms),
        ..
    } = failure
    else {
        panic!("{failure}")
    };
    assert_eq!(again, theirs);
    assert!(since_ms > 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_of_another_cluster_is_told_so_also_when_that_one_is_gone() {
    let mut other = Cluster::start(3).await;
    for id in [1, 2, 3] {
        other.stop_node(NodeId(id)).await;
    }
    let mut cluster = Cluster::start(3).await;
    cluster.stop_node(NodeId(3)).await;
    let mut config = cluster.config(NodeId(3));
    config.data_dir = other.config(NodeId(3)).data_dir;
    let before = contents(&config.data_dir);
    match start_node(config.clone(), Env::real().unwrap()).await {
        Err(refused) => {
            let is_refused = matches!(refused, StartError::WrongCluster { .. });
            assert!(is_refused, "{refused}");
            let is_untouched = contents(&config.data_dir) == before;
            assert!(is_untouched, "it must be able to go back");
        }
        // Peers that are slow to answer do not hold up a start.
        Ok(node) => {
            let failed = tokio::time::timeout(PATIENCE, node.failed()).await;
            assert!(matches!(failed, Ok(NodeFailure::WrongCluster { .. })));
            drop(node.shutdown(Duration::from_secs(9)).await);
        }
    }

    // The same when the others come later than this node.
    for id in [1, 2] {
        cluster.stop_node(NodeId(id)).await;
    }
    let early = start(config).await;
    for id in [1, 2] {
        cluster.start_node(NodeId(id)).await;
    }
    let failure = tokio::time::timeout(PATIENCE, early.failed())
        .await
        .unwrap();
    assert!(
        matches!(failure, NodeFailure::WrongCluster { .. }),
        "{failure}"
    );
    drop(early.shutdown(Duration::from_secs(9)).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_cluster_name_is_refused_with_the_name_that_counts() {
    for nodes in [1, 3] {
        let mut cluster = Cluster::start(nodes).await;
        cluster.stop_node(NodeId(1)).await;
        let mut config = cluster.config(NodeId(1));
        let founded_as = std::mem::replace(&mut config.cluster_name, "renamed".to_owned());
        let before = contents(&config.data_dir);
        match start_node(config.clone(), Env::real().unwrap()).await.err() {
            Some(StartError::ClusterRenamed { stored, .. }) => assert_eq!(stored, founded_as),
            other => panic!("{other:?}"),
        }
        assert!(contents(&config.data_dir) == before, "it was touched");
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_one_seed_says_is_no_reason_to_stop_but_to_be_told() {
    let mut cluster = Cluster::start(3).await;
    for id in [2, 3] {
        cluster.stop_node(NodeId(id)).await;
    }
    let mut config = elsewhere(&cluster, 1, "4");
    config.node_id = NodeId(4);
    config.cluster_name = "misspelt".to_owned();
    let node = start(config).await;
    let broker = node.broker();
    eventually("readiness names the seed and what it says", || async {
        broker.readiness().iter().any(|reason| {
            matches!(reason, NotReadyReason::Refused { seed: NodeId(1), why } if why.contains("misspelt"))
        })
    })
    .await;
    assert!(broker.is_alive());
    drop(node.shutdown(Duration::from_secs(9)).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_disk_joins_no_cluster_when_its_seeds_are_of_two() {
    let (one, other) = (Cluster::start(1).await, Cluster::start(3).await);
    let mut config = elsewhere(&one, 1, "4");
    config.node_id = NodeId(4);
    let (first, second) = (one.config(NodeId(1)).seeds, other.config(NodeId(2)).seeds);
    config.seeds = vec![first[0].clone(), second[1].clone()];
    let failure = failure_of(config).await;
    assert!(
        matches!(failure, NodeFailure::TwoClusters { .. }),
        "{failure}"
    );
    one.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_seeds_stays_when_the_other_is_on_a_foreign_disk() {
    let mut other = Cluster::start(2).await;
    for id in [1, 2] {
        other.stop_node(NodeId(id)).await;
    }
    let mut cluster = Cluster::start(2).await;
    cluster.stop_node(NodeId(2)).await;
    let mut config = cluster.config(NodeId(2));
    config.data_dir = other.config(NodeId(2)).data_dir;
    let foreign = start(config).await;
    cluster.stop_node(NodeId(1)).await;
    cluster.start_node(NodeId(1)).await;
    let broker = cluster.broker(1);
    eventually("the sound one controls", || async {
        broker.controller() == Some(NodeId(1))
            && !broker.readiness().contains(&NotReadyReason::NotJoined)
    })
    .await;
    assert!(broker.is_alive());
    drop(foreign.shutdown(Duration::from_secs(9)).await);
    cluster.stop().await;
}
