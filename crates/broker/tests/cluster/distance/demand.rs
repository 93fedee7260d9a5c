//! Using or naming a leaderless partition raises the priority of its election for a while, but listing it does not.

use floe_broker::Broker;
use floe_model::{NodeId, RaftGroupId};
use floe_rpc::TopicsRequest;

use super::{ROUND_TRIP, start};
use crate::harness::{batch, create_topic, eventually, key_of, produce};

/// The requested partitions, numbered in the order of their creation.
fn requested(broker: &Broker) -> Vec<u64> {
    let replicas = broker.replicas().into_iter();
    replicas
        .filter(|raft| raft.is_requested())
        .filter_map(|raft| raft.id().0.checked_sub(RaftGroupId::PARTITIONS_FIRST.0))
        .collect()
}

async fn expiry(broker: &Broker) {
    eventually("no request", async || requested(broker).is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_requests_only_the_leaders_that_it_needs() {
    let (mut cluster, _) = start(ROUND_TRIP).await;
    let broker = cluster.broker(1);
    let orders = create_topic(&broker, "orders", 2).await;
    create_topic(&broker, "unused", 1).await;

    cluster.stop_node(NodeId(2)).await;
    cluster.stop_node(NodeId(3)).await;
    eventually("a request by name", async || {
        assert!(broker.topic_named(&orders.name).is_some());
        requested(&broker) == [0, 1]
    })
    .await;

    expiry(&broker).await;
    assert!(broker.topic_with_id(&orders.topic_id).is_some());
    assert_eq!(requested(&broker), [0, 1]);

    expiry(&broker).await;
    let listing = TopicsRequest {
        names: None,
        auto_create: false,
    };
    assert_eq!(broker.topics(listing).await.unwrap().topics.len(), 2);
    assert_eq!(broker.led_topics().await.len(), 2);
    assert!(requested(&broker).is_empty());

    let naming = TopicsRequest {
        names: Some(vec![orders.name.clone()]),
        auto_create: false,
    };
    broker.topics(naming).await.unwrap();
    assert_eq!(requested(&broker), [0, 1]);

    expiry(&broker).await;
    let refused = produce(&broker, key_of(&orders, 1), batch(&["a"], None)).await;
    assert!(refused.is_err());
    assert_eq!(requested(&broker), [1]);
    cluster.stop().await;
}
