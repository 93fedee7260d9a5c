//! The order of requests and answers on one connection, and the end of connections.

use std::time::Duration;

use floe_broker::NodeConfig;
use floe_env::{DiskFault, Env, Faults};
use floe_kafka::GatewayLimits;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    ApiVersionsRequest, FetchRequest, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
    MetadataRequest, OffsetFetchRequest, OffsetFetchRequestTopic, ProduceRequest,
};

use crate::cluster::{Cluster, eventually};
use crate::server::{PATIENCE, Server, batch, fetch_request, produce_request, produced};

#[tokio::test]
async fn answers_leave_in_the_order_of_requests() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let mut waiting = fetch_request("t", 0);
    waiting.max_wait_ms = 200;
    let long = client.send(12, &waiting).await;
    let quick = client.send(0, &ApiVersionsRequest::default()).await;
    let other = client.send(1, &MetadataRequest::default()).await;
    assert_eq!(client.answer::<FetchRequest>(12).await.0, long);
    assert_eq!(client.answer::<ApiVersionsRequest>(0).await.0, quick);
    assert_eq!(client.answer::<MetadataRequest>(1).await.0, other);
    server.stop().await;
}

#[tokio::test]
async fn pipelined_produces_are_appended_in_the_order_sent_and_without_gaps() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    for number in 0..50 {
        let value = number.to_string();
        client
            .send(9, &produce_request("t", -1, batch(&[&value, &value])))
            .await;
    }
    for number in 0..50 {
        let (_, response) = client.answer::<ProduceRequest>(9).await;
        assert_eq!(produced(&response), (KafkaError::NONE, 2 * number));
    }
    server.stop().await;
}

#[tokio::test]
async fn an_overloaded_node_delays_produce_requests_and_refuses_none() {
    const REQUESTS: i64 = 40;
    let (env, faults) = Faults::around(&Env::real().unwrap(), None);
    let tune = |config: &mut NodeConfig| {
        config.produce_bytes_max = 256 << 10;
        config.journal.tail_bytes = 256 << 10;
    };
    let dir = tempfile::tempdir().unwrap();
    let server = Server::on(dir, GatewayLimits::default(), tune, env).await;
    let value = "x".repeat(100 << 10);
    let flood = async |topic| {
        server.topic(topic, 1, &[]).await;
        faults.break_disk(DiskFault::Slow(Duration::from_millis(2)), PATIENCE);
        let mut client = server.connect().await;
        for _ in 0..REQUESTS {
            let request = produce_request(topic, -1, batch(&[&value]));
            client.send(9, &request).await;
        }
        for offset in 0..REQUESTS {
            let (_, response) = client.answer::<ProduceRequest>(9).await;
            assert_eq!(produced(&response), (KafkaError::NONE, offset));
        }
    };
    tokio::join!(flood("a"), flood("b"), flood("c"));
    server.stop().await;
}

#[tokio::test]
async fn acks_0_has_no_answer_and_a_refusal_closes() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    client
        .send(9, &produce_request("t", 0, batch(&["quiet"])))
        .await;
    // The next answer is that of the next request.
    let (error, offset) = client.produce("t", batch(&["loud"])).await;
    assert_eq!((error, offset), (KafkaError::NONE, 1));
    client
        .send(9, &produce_request("nowhere", 0, batch(&["lost"])))
        .await;
    assert!(client.is_closed().await);
    server.stop().await;
}

#[tokio::test]
async fn a_stop_answers_what_was_read_and_closes() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let mut waiting = fetch_request("t", 0);
    waiting.max_wait_ms = 300;
    // Answered at once, so the long poll behind it has been read by then or is on its way.
    client.call(0, &ApiVersionsRequest::default()).await;
    client.send(12, &waiting).await;
    let produce = client
        .send(9, &produce_request("t", -1, batch(&["v"])))
        .await;
    let (_, fetched) = client.answer::<FetchRequest>(12).await;
    assert_eq!(fetched.error_code, KafkaError::NONE);
    assert_eq!(client.answer::<ProduceRequest>(9).await.0, produce);
    server.stop().await;
    assert!(client.is_closed().await);
}

fn end_offset_request(topic: &str) -> ListOffsetsRequest {
    ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: topic.to_owned(),
            partitions: vec![ListOffsetsPartition {
                partition_index: 0,
                current_leader_epoch: -1,
                timestamp: -1,
            }],
        }],
        ..ListOffsetsRequest::default()
    }
}

#[tokio::test]
async fn pipelined_queries_see_earlier_writes_and_each_needs_a_majority() {
    let mut cluster = Cluster::start(3).await;
    cluster.make("t", 1).await;
    let (_, leader) = cluster.leader("t", 0).await;
    let mut client = cluster.connect(leader).await;
    let query = end_offset_request("t");

    for written in 1..=3 {
        client.send(6, &query).await;
        let write = client
            .send(9, &produce_request("t", -1, batch(&["v"])))
            .await;
        for _ in 0..100 {
            client.send(6, &query).await;
        }

        client.answer::<ListOffsetsRequest>(6).await;
        assert_eq!(client.answer::<ProduceRequest>(9).await.0, write);
        for number in 1..=100 {
            let (id, response) = client.answer::<ListOffsetsRequest>(6).await;
            assert_eq!(id, write + number);
            assert_eq!(response.topics[0].partitions[0].offset, written);
        }
    }

    for follower in (1..=3).filter(|&id| id != leader) {
        cluster.kill_node(follower).await;
    }
    for _ in 0..10 {
        client.send(6, &query).await;
    }
    for _ in 0..10 {
        let (_, response) = client.answer::<ListOffsetsRequest>(6).await;
        let error = response.topics[0].partitions[0].error_code;
        assert_eq!(error, KafkaError::NOT_LEADER_OR_FOLLOWER);
    }
    cluster.kill_node(leader).await;
}

#[tokio::test]
async fn pipelined_queries_with_large_responses_are_all_answered() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let query = OffsetFetchRequest {
        group_id: "g".to_owned(),
        topics: Some(vec![OffsetFetchRequestTopic {
            name: "t".to_owned(),
            partition_indexes: (0..1_000).collect(),
        }]),
        ..OffsetFetchRequest::default()
    };
    eventually("the coordinator", async || {
        client.call(5, &query).await.error_code == KafkaError::NONE
    })
    .await;

    let mut sent = Vec::new();
    for _ in 0..10 {
        sent.push(client.send(5, &query).await);
    }
    for expected in sent {
        let (id, response) = client.answer::<OffsetFetchRequest>(5).await;
        assert_eq!(id, expected);
        assert_eq!(response.topics[0].partitions.len(), 1_000);
    }
    server.stop().await;
}
