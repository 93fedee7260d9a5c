//! Who may stop: one node at a time, and only while the others have everything.

use std::time::Duration;

use floe_broker::NodeConfig;
use floe_model::{Level, NodeId};
use floe_rpc::StopVerdict;
use futures::future::join_all;

use crate::harness::{Cluster, PATIENCE, batch, create_topic, eventually, key_of};

async fn asks(cluster: &Cluster, node: u32, takes_turn: bool) -> Option<StopVerdict> {
    cluster.broker(node).may_stop(takes_turn).await.ok()
}

async fn may_stop(cluster: &Cluster, node: u32, takes_turn: bool) -> bool {
    let verdict = asks(cluster, node, takes_turn).await;
    verdict.is_some_and(|verdict| verdict.is_yes())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_three_nodes_that_want_to_stop_one_may_until_it_is_back() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 3).await;
    eventually("every node may stop", || async {
        let all = [1, 2, 3].map(|node| may_stop(&cluster, node, false));
        join_all(all).await.into_iter().all(|may| may)
    })
    .await;
    // Nobody may for as long as a node is slow to answer the others.
    let somebody_may = async {
        loop {
            let asked = [1, 2, 3].map(|node| may_stop(&cluster, node, true));
            let answers = join_all(asked).await;
            if answers.contains(&true) {
                return answers;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let answers = tokio::time::timeout(PATIENCE, somebody_may).await.unwrap();
    assert_eq!(answers.iter().filter(|may| **may).count(), 1, "{answers:?}");
    let chosen = 1 + answers.iter().position(|may| *may).unwrap() as u32;
    let others: Vec<u32> = (1..=3).filter(|node| *node != chosen).collect();
    let refused = asks(&cluster, others[0], false).await.unwrap();
    assert_eq!(refused.turn_of, Some(NodeId(chosen)));
    assert!(may_stop(&cluster, chosen, true).await, "it may ask again");

    cluster.stop_node(NodeId(chosen)).await;
    eventually("its absence speaks for itself", || async {
        let refused = asks(&cluster, others[0], true).await;
        refused.is_some_and(|refused| refused.behind == [NodeId(chosen)])
    })
    .await;
    cluster
        .produce(key_of(&topic, 0), &batch(&["a"], None))
        .await;
    cluster.start_node(NodeId(chosen)).await;
    eventually("the next one may stop", || async {
        may_stop(&cluster, others[0], true).await
    })
    .await;
    assert!(!may_stop(&cluster, others[1], true).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_is_safe_to_stop_while_an_older_build_cannot_be_queried() {
    let one_is_old = |config: &mut NodeConfig| {
        if config.node_id == NodeId(3) {
            config.level_newest = Level::FIRST;
        }
    };
    let cluster = Cluster::start_with(3, one_is_old).await;
    eventually("the old node is named", || async {
        let refused = asks(&cluster, 1, true).await;
        refused.is_some_and(|refused| refused.unasked == [NodeId(3)])
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_alone_may_always_stop() {
    let cluster = Cluster::start(1).await;
    create_topic(&cluster.broker(1), "orders", 1).await;
    assert!(may_stop(&cluster, 1, true).await);
    assert!(may_stop(&cluster, 1, true).await);
    cluster.stop().await;
}
