//! The outage after a repair of every metadata replica is visible.

use std::path::PathBuf;

use floe_broker::repair;
use floe_env::Env;
use floe_model::{NodeId, RaftGroupId};

use super::{rot, small_segments};
use crate::harness::{Cluster, create_topic, eventually};

/// The first segment of a node's metadata that contains `bytes`, and their position.
fn find(cluster: &Cluster, node: NodeId, bytes: &[u8]) -> Option<(PathBuf, u64)> {
    let mut segments = cluster.segments(node, RaftGroupId::METADATA).into_iter();
    segments.find_map(|path| {
        let content = std::fs::read(&path).ok()?;
        let position = content.windows(bytes.len()).position(|it| it == bytes)?;
        Some((path, position as u64))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_names_a_controller_while_the_repaired_metadata_waits_for_a_peer() {
    let mut cluster = Cluster::start_with(3, small_segments).await;
    for name in ["rotten", "later"] {
        create_topic(&cluster.broker(1), name, 1).await;
    }
    eventually("every node to store both topics", async || {
        cluster
            .ids()
            .into_iter()
            .all(|node| find(&cluster, node, b"later").is_some())
    })
    .await;
    let former = cluster.broker(1).controller().unwrap();
    let (follower, last) = (NodeId(former.0 % 3 + 1), NodeId((former.0 + 1) % 3 + 1));
    // A stopping controller would hand its role to a node that still runs.
    let (nodes, env) = ([follower, last, former], Env::real().unwrap());
    for node in nodes {
        cluster.kill_node(node).await;
    }
    for node in nodes {
        let (path, position) = find(&cluster, node, b"rotten").unwrap();
        rot(&path, position);
        let repaired = Box::pin(repair(&cluster.data_dir(node), &env))
            .await
            .unwrap();
        assert_eq!(repaired.groups[0].group, RaftGroupId::METADATA);
    }
    for node in [former, follower] {
        cluster.start_node(node).await;
    }
    eventually("the follower to load its vote", async || {
        let replicas = cluster.broker(follower.0).replicas();
        replicas
            .iter()
            .any(|one| one.id() == RaftGroupId::METADATA && one.role().leader.is_some())
    })
    .await;
    for broker in cluster.brokers() {
        assert_eq!(broker.controller(), None);
    }
    cluster.start_node(last).await;
    eventually("a controller", async || {
        cluster
            .brokers()
            .iter()
            .all(|one| one.controller().is_some())
    })
    .await;
    cluster.stop().await;
}
