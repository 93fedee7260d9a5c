//! Nothing young is deleted, whatever the clock of a node says.

use std::time::Duration;

use floe_broker::api::{Claimant, Produce, ProducePart, ProduceReceipt};
use floe_broker::{Broker, PartitionStatus};
use floe_model::{Acks, NodeId, Offset};
use floe_rpc::PartitionKey;

use crate::harness::{Cluster, batch_of, eventually, key_of, send_produce, topic_name};
use crate::members::{commit, stored};
use crate::retention::{create, fill_of, lead, now_ms, often};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: i64 = 86_400_000;

/// The only partition of a topic on a node.
fn replica(broker: &Broker, topic: &str) -> PartitionStatus {
    let partitions = broker.status().partitions.into_iter();
    let mut named = partitions.filter(|one| one.topic == topic_name(topic));
    named.next().unwrap()
}

async fn produce(broker: &Broker, key: PartitionKey, timestamp_ms: i64) -> Option<ProduceReceipt> {
    let batches = vec![batch_of(timestamp_ms, &["value"], None)];
    let request = Produce {
        acks: Acks::Quorum,
        timeout_ms: 5_000,
        parts: vec![ProducePart { key, batches }],
        transaction: None,
    };
    let mut replies = send_produce(broker, request).await.ok()?;
    replies.remove(0).outcome.ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_clock_is_days_ahead_stamps_and_deletes_by_the_time_of_the_others() {
    let mut cluster = Cluster::start_with(3, often).await;
    let wrong = NodeId(3);
    cluster.stop_node(wrong).await;
    cluster.start_node_with_clock(wrong, 3 * DAY_MS).await;
    cluster.ready().await;
    let kept = [("segment.bytes", "1048576"), ("retention.ms", "86400000")];
    let orders = create(&cluster.broker(1), "orders", &kept).await;
    let stamped = [("message.timestamp.type", "LogAppendTime")];
    let stamped = create(&cluster.broker(1), "stamped", &stamped).await;
    let (broker, key) = (cluster.broker(wrong.0), key_of(&orders, 0));
    // An election can move one partition without the other. Only node 1 is certain to know both topics.
    eventually("the node to lead both topics", || async {
        lead(&cluster.broker(1), wrong).await
            && cluster.leader(key).await.0 == wrong
            && cluster.leader(key_of(&stamped, 0)).await.0 == wrong
    })
    .await;
    eventually("the node to stamp by the others' time", || async {
        let produced = produce(&broker, key_of(&stamped, 0), 0).await;
        let stamp_ms = produced.and_then(|produced| produced.append_time_ms);
        stamp_ms.is_some_and(|at_ms| at_ms.abs_diff(now_ms()) < MINUTE_MS)
    })
    .await;

    fill_of(&cluster, key, 2, now_ms() - 2 * DAY_MS).await;
    fill_of(&cluster, key, 2, now_ms() - DAY_MS / 2).await;
    eventually("the old records to go", || async {
        replica(&cluster.broker(1), "orders").log_start_offset > Offset(3)
    })
    .await;
    let (leader, _) = cluster.leader(key).await;
    assert_eq!(leader, wrong);
    let start = replica(&cluster.broker(wrong.0), "orders").log_start_offset;
    assert!(
        start <= Offset(8),
        "{start} is beyond the first young record"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_there_before_the_only_clock_jumped_is_not_older_for_it() {
    let cluster = Cluster::start_with(1, |config| {
        often(config);
        config.offsets_retention = Duration::from_secs(86_400);
    })
    .await;
    let kept = [("retention.ms", "86400000")];
    let orders = create(&cluster.broker(1), "orders", &kept).await;
    cluster
        .produce(key_of(&orders, 0), &batch_of(now_ms(), &["young"], None))
        .await;
    commit(&cluster, &orders, Claimant::Standalone, 1)
        .await
        .unwrap();
    let later = create(&cluster.broker(1), "later", &kept).await;
    let key = key_of(&later, 0);
    // Retention looks at both topics in one round, and at offsets behind them.
    let rounds = async |count: i64| {
        for round in 1..=count {
            let start = replica(&cluster.broker(1), "later").high_watermark + 1;
            produce(&cluster.broker(1), key, now_ms() + DAY_MS)
                .await
                .unwrap();
            eventually(&format!("round {round}"), || async {
                replica(&cluster.broker(1), "later").log_start_offset == start
            })
            .await;
        }
    };
    cluster.shift_wall_clock(NodeId(1), 3 * DAY_MS);
    rounds(2).await;
    assert_eq!(
        replica(&cluster.broker(1), "orders").log_start_offset,
        Offset(0)
    );
    assert_eq!(stored(&cluster).await.len(), 1);
    cluster.stop().await;
}
