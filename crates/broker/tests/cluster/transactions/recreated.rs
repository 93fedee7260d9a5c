//! Transactions whose topic is deleted and created again.

use floe_model::Offset;
use floe_model::TransactionError::NotInTransaction;
use floe_model::TransactionOutcome::Commit;

use super::producer::{Producer, Version, committed_values, refused};
use crate::harness::{Cluster, create_topic, key_of, topic_name};
use crate::members::{group, stored};
use crate::recreated_topics::{assigned, kept, recreate};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_one_continues_in_a_recreated_topic_until_the_transaction_ends() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let old = key_of(&create_topic(&broker, "orders", 1).await, 0);
    let other = key_of(&create_topic(&broker, "other", 1).await, 0);
    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    producer.write(&cluster, old, "old").await.unwrap();
    assert_eq!(
        producer.send(&cluster, other, "x").await,
        refused(NotInTransaction)
    );

    broker.delete_topic(topic_name("orders")).await.unwrap();
    let topic = create_topic(&broker, "orders", 2).await;
    let (new, not_added) = (key_of(&topic, 0), key_of(&topic, 1));
    assert_eq!(
        producer.send(&cluster, not_added, "x").await,
        refused(NotInTransaction)
    );
    producer.send(&cluster, new, "new").await.unwrap();
    producer.end(&cluster, Commit).await.unwrap();
    assert_eq!(committed_values(&cluster, new).await, ["new"]);
    assert_eq!(
        producer.send(&cluster, new, "late").await,
        refused(NotInTransaction)
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_within_a_recreated_topic_is_committed_without_a_rebalance() {
    let cluster = Cluster::start(1).await;
    let old = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let claim = assigned(&cluster, None).await;
    kept(&cluster, &claim, old, 2).await;
    let new = recreate(&cluster).await;
    let mut producer = Producer::start(&cluster, "t", Version::Two).await;
    for member in [None, Some(claim.clone())] {
        producer.stage(&cluster, member, (new, 3)).await.unwrap();
    }
    let beat = cluster.broker(1).classic_heartbeat(group(), claim).await;
    assert_eq!(beat, Ok(()));
    producer.end(&cluster, Commit).await.unwrap();
    floe_test_cluster::eventually("the committed position", async || {
        let mut all = stored(&cluster).await.into_iter();
        all.any(|(key, one)| key == new && one.offset == Offset(3))
    })
    .await;
    cluster.stop().await;
}
