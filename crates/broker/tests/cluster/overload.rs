//! Overload slows native producers down, and does not fail them.

use std::time::Duration;

use floe_model::{Acks, NodeId, Offset};
use floe_rpc::{Produce, ProducePart};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesOrdered;

use crate::harness::{Cluster, PATIENCE, batch, create_topic, key_of};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_beyond_the_memory_of_a_slow_node_wait_and_keep_their_order() {
    const REQUESTS: i64 = 40;
    let cluster = Cluster::start_with(1, |config| {
        config.produce_bytes_max = 256 << 10;
        config.journal.tail_bytes = 256 << 10;
    })
    .await;
    let topic = create_topic(&cluster.broker(1), "orders", 3).await;
    let value = batch(&[&"x".repeat(100 << 10)], None);
    cluster.slow_disks(Duration::from_millis(2));
    let flood = async |partition| {
        let key = key_of(&topic, partition);
        cluster.leader(key).await;
        let client = cluster.connect(NodeId(1)).await;
        let produce = |_| {
            let request = Produce {
                acks: Acks::Quorum,
                timeout_ms: 30_000,
                parts: vec![ProducePart {
                    key,
                    batches: vec![value.clone().into()],
                }],
            };
            client.call(PATIENCE, |api, context| async move {
                api.produce(context, request).await
            })
        };
        let mut replies = (0..REQUESTS).map(produce).collect::<FuturesOrdered<_>>();
        for expected in 0..REQUESTS {
            let reply = replies.next().await.unwrap();
            let receipt = reply.unwrap().unwrap().remove(0).outcome.unwrap();
            assert_eq!(receipt.base_offsets, [Offset(expected)]);
        }
    };
    join_all([0, 1, 2].map(&flood)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_producer_does_not_wait_for_the_whole_backlog_of_a_large_one() {
    const REQUESTS: usize = 32;
    const ANSWERED: usize = 8;
    let cluster = Cluster::start(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let small = batch(&["x"], None);
    cluster.produce(key, &small).await;
    let client = cluster.connect(NodeId(1)).await;
    let request = Produce {
        acks: Acks::Quorum,
        timeout_ms: 30_000,
        parts: vec![ProducePart {
            key,
            batches: vec![batch(&[&"x".repeat(1_000_000)], None).into()],
        }],
    };
    cluster.slow_disks(Duration::from_millis(100));
    let produce = |request| {
        client.call(PATIENCE, |api, context| async move {
            api.produce(context, request).await
        })
    };
    let requests = std::iter::repeat_n(request, REQUESTS);
    let mut replies = requests.map(produce).collect::<FuturesOrdered<_>>();
    replies.by_ref().take(ANSWERED).count().await;
    cluster.produce(key, &small).await;
    cluster.heal();
    let last = replies.collect::<Vec<_>>().await.pop().unwrap();
    let receipt = last.unwrap().unwrap().remove(0).outcome.unwrap();
    assert_eq!(
        receipt.base_offsets,
        [Offset(REQUESTS as i64 + 1)],
        "both small records precede the last large one"
    );
    cluster.stop().await;
}
