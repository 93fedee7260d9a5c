//! A cluster in three racks returns to tolerating the loss of any one, and new partitions avoid faulty nodes.

use std::time::Duration;

use floe_broker::{Broker, NodeConfig};
use floe_model::{NodeId, RequestId};
use floe_rpc::{AlterTopic, Severity};

use crate::findings::{finding, found};
use crate::harness::{Cluster, batch, create_topic, eventually, key_of, read_all, topic_name};

/// Nodes 1 to 3 are in rack a, node 4 is in b, and node 5 is in c.
fn seeds_in_one_rack(config: &mut NodeConfig) {
    let rack = ["a", "a", "a", "b", "c"][config.node_id.0 as usize - 1];
    config.rack = Some(rack.to_owned());
    config.controller.succeeded_after = Duration::from_secs(1);
}

/// Waits until exactly these racks may fail.
async fn await_dispensable(broker: &Broker, expected: &[&str]) {
    eventually("the racks that may fail", async || {
        let mut racks = broker.rack_tolerance().await.unwrap();
        racks.retain(|it| it.obstacles.is_empty());

        let names: Vec<&str> = racks.iter().map(|it| it.rack.as_str()).collect();
        names == expected
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_rack_may_fail_after_growth_and_after_an_outage_with_new_partitions() {
    let mut cluster = Cluster::start_with(3, seeds_in_one_rack).await;
    let in_b = cluster.join_node().await;
    let in_c = cluster.join_node().await;
    cluster.ready().await;
    let broker = cluster.broker(in_b.0);
    await_dispensable(&broker, &["a", "b", "c"]).await;

    cluster.kill_node(in_c).await;
    found(
        &broker,
        "rack_unreachable",
        Severity::Warning,
        &["rack 'c'"],
    )
    .await;
    await_dispensable(&broker, &["c"]).await;
    eventually("the vote to leave rack c", async || {
        !broker.metadata_state().votes_on_metadata(in_c)
    })
    .await;

    let topic = create_topic(&broker, "orders", 1).await;
    let extension = AlterTopic {
        name: topic_name("orders"),
        configs: [].into(),
        partitions: Some(2),
        request_id: RequestId([7; 16]),
    };
    broker.alter_topic(extension).await.unwrap();
    let keys = [key_of(&topic, 0), key_of(&topic, 1)];
    for key in keys {
        cluster.produce(key, &batch(&["during"], None)).await;
    }

    cluster.start_node(in_c).await;
    cluster.ready().await;
    await_dispensable(&broker, &["a", "b", "c"]).await;

    for id in 1..=3 {
        cluster.kill_node(NodeId(id)).await;
    }
    for key in keys {
        cluster.produce(key, &batch(&["after"], None)).await;
        assert_eq!(read_all(&cluster, key).await[0].1, "during");
    }
    assert_eq!(create_topic(&broker, "later", 1).await.partitions.len(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_rack_may_fail_while_a_node_has_none() {
    let mut cluster = Cluster::start_with(3, |config| {
        config.rack = Some(format!("zone-{}", config.node_id));
    })
    .await;
    let broker = cluster.broker(1);
    await_dispensable(&broker, &["zone-1", "zone-2", "zone-3"]).await;
    assert_eq!(finding(&broker, "rack_missing"), None);

    cluster.tune(|_| {});
    cluster.join_node().await;
    found(
        &broker,
        "rack_missing",
        Severity::Warning,
        &["node 4 has no rack"],
    )
    .await;

    let racks = broker.rack_tolerance().await.unwrap();
    assert_eq!(racks.len(), 3);
    for rack in racks {
        assert_eq!(rack.obstacles.last().unwrap(), "node 4 has no rack");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_topic_avoids_a_full_disk() {
    let cluster = Cluster::start(4).await;
    let old = create_topic(&cluster.broker(1), "old", 1).await;
    let key = key_of(&old, 0);
    let (full, _) = cluster.leader(key).await;

    // A node reports its full disk to its peers before it hands its partitions over.
    cluster.fill_disk(full);
    eventually("another leader", async || {
        cluster.leader(key).await.0 != full
    })
    .await;

    let (_, broker) = cluster.leader(key).await;
    let topic = create_topic(&broker, "new", 4).await;
    for partition in &topic.partitions {
        assert!(!partition.replicas.contains(&full), "{partition:?}");
    }

    cluster.heal();
    cluster.stop().await;
}
