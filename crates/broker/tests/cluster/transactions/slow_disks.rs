//! Requests wait for disks that are slower than their usual time limits.

use std::time::Duration;

use floe_broker::api::{
    Isolation, ListOffset, OffsetSought, Produce, ProducePart, ProduceTransaction,
};
use floe_model::{Acks, Offset};

use super::producer::{Producer, Version};
use crate::harness::{Cluster, batch, create_topic, eventually, key_of, send_produce};

/// Longer than the usual limits for a verification, a parked request and the confirmation of a leader.
const SLOW: Duration = Duration::from_millis(2100);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verification_and_offset_lookups_need_no_retry_on_slow_disks() {
    let cluster = Cluster::start(3).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let producer = Producer::start(&cluster, "t", Version::Two).await;
    for node in cluster.ids() {
        cluster.slow_disk(node, SLOW);
    }
    // This write reveals the slow disks.
    cluster.produce(key, &batch(&["a"], None)).await;
    let leader = cluster.broker(cluster.leader(key).await.0.0);
    let request = Produce {
        acks: Acks::Quorum,
        timeout_ms: 30_000,
        parts: vec![ProducePart {
            key,
            batches: vec![producer.batch(key, "b")],
        }],
        transaction: Some(ProduceTransaction {
            transactional_id: producer.sender.transactional_id.clone(),
            adds_partitions: true,
        }),
    };
    let write = async {
        let mut replies = send_produce(&leader, request).await.unwrap();
        replies.remove(0).outcome.unwrap();
        cluster.heal();
    };
    let lookup = ListOffset {
        key,
        current_epoch: None,
        sought: OffsetSought::End,
        isolation: Isolation::ReadUncommitted,
    };
    let read = eventually("the second record", async || {
        leader.list_offset(lookup).await.unwrap().unwrap().offset >= Offset(2)
    });
    tokio::join!(write, read);
    cluster.stop().await;
}
