//! Large batches are validated on the compute threads, completely and in the order of their connection.

use bytes::Bytes;
use floe_broker::NodeConfig;
use floe_env::Env;
use floe_kafka::GatewayLimits;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::ProduceRequest;
use floe_record::{BatchBuilder, Compression, Record};

use crate::server::{Server, batch, batch_with, produce_request, produced};

#[tokio::test]
async fn heavy_requests_wait_for_a_compute_thread_and_hold_up_only_their_own_connection() {
    const LIGHT_REQUESTS: i64 = 20;
    let env = Env::real().unwrap();
    let spawn = env.spawn.clone();
    spawn.use_compute_threads(1);
    let dir = tempfile::tempdir().unwrap();
    let server = Server::on(dir, GatewayLimits::default(), |_: &mut NodeConfig| (), env).await;
    server.topic("t", 1, &[]).await;

    let zstd = |size_bytes| batch_with(&[&"x".repeat(size_bytes)], Compression::Zstd, None);
    let mut bulk = server.connect().await;
    let mut other = server.connect().await;
    let mut next = 0;

    for (batch_count, size_bytes) in [(1, 4 << 20), (200, 100 << 10)] {
        let (release, released) = std::sync::mpsc::sync_channel(1);
        let mut occupying = Box::pin(spawn.compute(move || released.recv()));
        assert!(futures::poll!(&mut occupying).is_pending());

        let mut heavy = produce_request("t", -1, zstd(size_bytes));
        let parts = &mut heavy.topic_data[0].partition_data;
        parts.resize(batch_count, parts[0].clone());
        bulk.send(9, &heavy).await;
        bulk.send(9, &produce_request("t", -1, batch(&["after"])))
            .await;

        for _ in 0..LIGHT_REQUESTS {
            assert_eq!(
                other.produce("t", zstd(1000)).await,
                (KafkaError::NONE, next)
            );
            next += 1;
        }

        release.send(()).unwrap();
        occupying.await.unwrap().unwrap();
        for record_count in [batch_count as i64, 1] {
            let (_, response) = bulk.answer::<ProduceRequest>(9).await;
            assert_eq!(produced(&response), (KafkaError::NONE, next));
            next += record_count;
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn the_last_record_of_a_heavy_batch_is_validated() {
    let server = Server::start().await;
    server.topic("t", 1, &[("cleanup.policy", "compact")]).await;
    let mut client = server.connect().await;

    let mut builder = BatchBuilder::new(Compression::Zstd);
    for key in [Some("a"), Some("b"), None] {
        builder.push(&Record {
            key: key.map(Bytes::from),
            value: Some(vec![0; 2 << 20].into()),
            ..Record::default()
        });
    }
    let response = client
        .call(9, &produce_request("t", -1, builder.build()))
        .await;

    let partition = &response.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, KafkaError::INVALID_RECORD);
    assert_eq!(partition.record_errors[0].batch_index, 2);
    server.stop().await;
}
