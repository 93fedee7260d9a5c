//! `floe cluster recover` aborts the open transactions of a partition, and reports no success for them.

use floe_model::TransactionOutcome::{Abort, Commit};
use floe_model::{NodeId, Offset};
use floe_rpc::RecoveryOrigin;

use super::producer::{Producer, Version, committed_values};
use crate::harness::{Cluster, batch, create_topic, key_of};
use crate::lost_disks::{origin_of, place, recover, replicated};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_is_neither_confirmed_nor_committed() {
    // With two replicas, one lost disk takes the partition's majority, but no coordinator's.
    let [survivor, lost] = [1, 2].map(NodeId);
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    place(&cluster, &topic, &[survivor, lost]).await;

    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    cluster.produce(key, &batch(&["before"], None)).await;
    producer.write(&cluster, key, "open").await.unwrap();
    cluster.produce(key, &batch(&["after"], None)).await;
    replicated(&cluster).await;

    cluster.kill_node(lost).await;
    let plan = recover(&cluster, &[lost]).await;
    let Some(RecoveryOrigin::Replica(log)) = origin_of(&plan, "orders", 0) else {
        panic!("{plan:?}");
    };
    assert_eq!(log.confirmed_end, Some(Offset(1)));
    assert_eq!(log.end, Some(Offset(3)));

    cluster.leader(key).await;
    assert!(producer.end(&cluster, Commit).await.is_err());
    drop(producer.end(&cluster, Abort).await);

    let mut producer = Producer::start(&cluster, "t", Version::One).await;
    producer.write(&cluster, key, "next").await.unwrap();
    producer.end(&cluster, Commit).await.unwrap();
    let values = committed_values(&cluster, key).await;
    assert_eq!(values, ["before", "after", "next"]);
    cluster.stop().await;
}
