//! A node that connects to its peers, but that they cannot reach, as while DNS still has its previous address.

use std::net::TcpListener;

use floe_env::Env;
use floe_model::NodeId;
use floe_rpc::Severity;

use crate::findings::found;
use crate::harness::{Cluster, batch, create_topic, eventually, key_of};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_node_gets_no_partitions_and_blocks_no_election() {
    let mut cluster = Cluster::start(3).await;
    let unreachable = cluster.join_node().await;
    cluster.ready().await;
    cluster.stop_node(unreachable).await;

    // A restarted node wants every running peer to check its logs before it votes.
    for id in [1, 2, 3].map(NodeId) {
        cluster.stop_node(id).await;
        cluster.start_node(id).await;
        cluster.ready().await;
    }

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut config = cluster.config(unreachable);
    config.peer_listen = "127.0.0.1:0".to_owned();
    config.peer_advertised = Some(silent.local_addr().unwrap().to_string());
    cluster.start_node_in(config, Env::real().unwrap()).await;
    found(&cluster.broker(1), "link_down", Severity::Warning, &[]).await;

    let topic = create_topic(&cluster.broker(1), "orders", 4).await;
    for id in 1..=3 {
        let has_all = async || cluster.broker(id).status().partitions.len() == 4;
        eventually("every replica is on a reachable node", has_all).await;
    }

    let key = key_of(&topic, 0);
    let (leader, _) = cluster.leader(key).await;
    cluster.kill_node(leader).await;
    cluster.produce(key, &batch(&["a"], None)).await;
    cluster.stop().await;
}
