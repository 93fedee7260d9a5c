//! The work that follows a metadata change does not depend on the size of the metadata.

use floe_broker::Broker;
use futures::future::join_all;

use crate::harness::{Cluster, create_topic, eventually, topic_name};

const EXISTING: usize = 100;
const CHANGES: usize = 10;

/// Creates and deletes topics one after the other, and returns how many items the node examined for that.
async fn work_of_changes(broker: &Broker) -> usize {
    let before = broker.examined();
    for number in 0..CHANGES {
        let name = format!("probe-{number}");
        create_topic(broker, &name, 1).await;
        broker.delete_topic(topic_name(&name)).await.unwrap();
        eventually("the deletion is confirmed", || async {
            broker.metadata_state().tombstones().next().is_none()
        })
        .await;
    }
    broker.examined() - before
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_costs_the_same_among_many_topics() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let alone = work_of_changes(&broker).await;
    let names: Vec<String> = (0..EXISTING).map(|n| format!("existing-{n}")).collect();
    join_all(names.iter().map(|name| create_topic(&broker, name, 1))).await;
    // This round also absorbs the work that is left from the existing topics.
    work_of_changes(&broker).await;
    let among_many = work_of_changes(&broker).await;
    assert!(
        among_many <= 2 * alone && among_many < EXISTING * CHANGES,
        "examined {alone} items without other topics and {among_many} among {EXISTING}"
    );
    let node = &broker.describe_cluster().await.unwrap().nodes[0];
    assert_eq!(node.leaders as usize, EXISTING);
    assert_eq!(node.replicas as usize, EXISTING);
    cluster.stop().await;
}
