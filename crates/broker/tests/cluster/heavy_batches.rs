//! A request that takes seconds to validate does not delay heartbeats, and keeps its place on its connection.

use std::time::Instant;

use bytes::Bytes;
use floe_model::{Acks, NodeId};
use floe_record::{BatchBuilder, Compression, Header, Record};
use floe_rpc::{PartitionKey, Produce, ProducePart};
use tokio::runtime::Builder;

use crate::harness::{Cluster, PATIENCE, batch, create_topic, key_of, production_timeouts};

const HEADERS: usize = 200_000;
const RECORDS: usize = 10;

/// A batch of empty headers, which have two bytes each and are the most work per byte.
fn expanding_batch() -> Bytes {
    let header = Header {
        key: Bytes::new(),
        value: None,
    };
    let record = Record {
        headers: vec![header; HEADERS],
        ..Record::default()
    };

    let mut builder = BatchBuilder::new(Compression::Zstd);
    for _ in 0..RECORDS {
        builder.push(&record);
    }
    builder.build()
}

#[test]
fn a_request_that_expands_a_thousandfold_causes_no_election() {
    let heavy = expanding_batch();
    assert!(heavy.len() * 1000 < RECORDS * HEADERS * 2);

    // As on two cores, each node has one thread for its requests and heartbeats.
    let runtime = |()| {
        Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap()
    };
    let [clients, nodes @ ..] = [(); 4].map(runtime);
    let mut cluster = clients.block_on(async {
        Cluster::stopped_on(tempfile::tempdir().unwrap(), 3, production_timeouts)
    });
    for (id, runtime) in (1..).zip(&nodes) {
        runtime.block_on(cluster.start_node(NodeId(id)));
    }

    clients.block_on(async {
        cluster.ready().await;
        let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
        cluster.produce(key, &batch(&["first"], None)).await;

        send_growing_requests(&cluster, key, &heavy).await;
        cluster.stop().await;
    });
}

/// Doubles the request until it takes much longer than a leader may be unreachable.
async fn send_growing_requests(cluster: &Cluster, key: PartitionKey, heavy: &Bytes) {
    let (leader, broker) = cluster.leader(key).await;
    let client = cluster.connect(leader).await;
    let send = async |batch: &Bytes, count: usize| {
        let request = Produce {
            acks: Acks::Quorum,
            timeout_ms: 30_000,
            parts: vec![ProducePart {
                key,
                batches: vec![batch.clone().into(); count],
            }],
        };
        let replies = client.call(PATIENCE, |api, context| async move {
            api.produce(context, request).await
        });
        replies.await.unwrap().unwrap().remove(0).outcome.unwrap()
    };

    let light = batch(&["light"], None);
    let epoch = send(&light, 1).await.leader_epoch;

    // Validation has a low priority, so on a busy machine one batch can already take long enough.
    let mut count = 1;
    loop {
        let began = Instant::now();
        let (first, second) = futures::join!(send(heavy, count), send(&light, 1));

        assert_eq!([first.leader_epoch, second.leader_epoch], [epoch; 2]);
        assert_eq!(
            second.base_offsets,
            [first.base_offsets[0] + (count * RECORDS) as i64]
        );

        if began.elapsed() > 3 * broker.config().raft.fence_after {
            return;
        }
        count *= 2;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_times_out_during_its_validation_is_not_written() {
    let cluster = Cluster::start_with(1, |_| ()).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    cluster.produce(key, &batch(&["first"], None)).await;

    let client = cluster.connect(NodeId(1)).await;
    let send = async |batch: Bytes, count: usize, timeout_ms: u32| {
        let batches = vec![batch.into(); count];
        let request = Produce {
            acks: Acks::Quorum,
            timeout_ms,
            parts: vec![ProducePart { key, batches }],
        };
        let replies = client.call(PATIENCE, |api, context| async move {
            api.produce(context, request).await
        });
        replies.await.unwrap()
    };

    assert!(send(expanding_batch(), 200, 1).await.is_err());

    let mut replies = send(batch(&["second"], None), 1, 30_000).await.unwrap();
    assert_eq!(replies.remove(0).outcome.unwrap().base_offsets[0].0, 1);
    cluster.stop().await;
}
