//! What a node that lacks its majority tells people who look for the reason.

use floe_access::{AccessEdit, Operation, Phase, Principal, Resource, UserName};
use floe_broker::NodeConfig;
use floe_model::{Level, NodeId, RaftGroupId};

use crate::harness::{Cluster, create_topic, eventually};

const DAY_MS: i64 = 86_400_000;

fn begins_closed(config: &mut NodeConfig) {
    config.starts_closed = true;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_restarted_alone_tells_everybody_how_the_cluster_is_and_serves_nothing() {
    let mut cluster = Cluster::start(3).await;
    let anonymous = Principal::anonymous([127, 0, 0, 1].into());
    let owner = Principal {
        is_local_administrator: true,
        ..anonymous.clone()
    };
    // Where there are users, the node never guesses that the cluster is open.
    let superuser = AccessEdit::SetSuperuser {
        user: UserName::new("admin").unwrap(),
        is_superuser: true,
    };
    let broker = cluster.broker(1);
    let made = broker.alter_access(&owner, vec![superuser]).await;
    made.unwrap();
    drop(broker);
    create_topic(&cluster.broker(1), "orders", 1).await;
    eventually("the node knows the user", || async {
        cluster.broker(1).access_phase() == Some(Phase::Prepared)
    })
    .await;
    for id in 1..=3 {
        cluster.kill_node(NodeId(id)).await;
    }

    cluster.start_node(NodeId(1)).await;
    let broker = cluster.broker(1);
    assert_eq!(broker.access_phase(), None, "it may be closed by now");

    // During the replay, the metadata can be from before the cluster was closed, so the node shows nothing.
    eventually("the end of the replay", async || {
        let is_open = broker
            .replicas()
            .iter()
            .any(|replica| replica.id() == RaftGroupId::METADATA);
        is_open && broker.sees(&anonymous, Operation::Describe, Resource::Cluster)
    })
    .await;

    let orders = Resource::Topic("orders");
    for seen in [Resource::Cluster, orders] {
        let may_look = broker
            .authorize(&anonymous, Operation::Describe, seen)
            .await;
        may_look.unwrap();
        assert!(broker.sees(&anonymous, Operation::Describe, seen));
    }
    let denied = broker.authorize(&anonymous, Operation::Write, orders).await;
    assert!(!denied.unwrap_err().is_certain);
    drop(broker);
    cluster.kill_node(NodeId(1)).await;

    cluster.tune(begins_closed);
    cluster.start_node(NodeId(1)).await;
    let broker = cluster.broker(1);
    let cluster_state = Resource::Cluster;
    let looked = broker.authorize(&anonymous, Operation::Describe, cluster_state);
    assert!(!looked.await.unwrap_err().is_certain);
    assert!(!broker.sees(&anonymous, Operation::Describe, orders));
    drop(broker);
    cluster.kill_node(NodeId(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_configured_as_closed_never_guesses_that_its_cluster_is_open() {
    let mut clusters = [Cluster::start(3).await, Cluster::start(3).await];
    clusters[0].tune(begins_closed);
    for cluster in &mut clusters {
        create_topic(&cluster.broker(1), "orders", 1).await;
        for id in cluster.ids() {
            cluster.stop_node(id).await;
        }
        cluster.start_node_with_clock(NodeId(1), DAY_MS).await;
    }
    eventually("the guess of the node that started later", || async {
        clusters[1].broker(1).access_phase() == Some(Phase::Open)
    })
    .await;
    assert_eq!(clusters[0].broker(1).access_phase(), None);
    for cluster in &mut clusters {
        cluster.kill_node(NodeId(1)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unfinished_setup_closes_the_cluster_a_day_later_unless_it_is_in_use() {
    for (is_in_use, expected) in [(false, Phase::Closed), (true, Phase::Open)] {
        let mut cluster = Cluster::start_with(1, |it| it.level_newest = Level::FIRST).await;
        if is_in_use {
            create_topic(&cluster.broker(1), "orders", 1).await;
        }
        cluster.stop_node(NodeId(1)).await;
        cluster.tune(begins_closed);
        cluster.start_node_with_clock(NodeId(1), DAY_MS).await;
        let is_known = || async { cluster.broker(1).access_phase().is_some() };
        eventually("the phase", is_known).await;
        assert_eq!(cluster.broker(1).access_phase(), Some(expected));
        cluster.stop().await;
    }
}
