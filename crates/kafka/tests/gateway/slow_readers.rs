//! Readers that ask for much and take nothing.

use std::time::Duration;

use floe_broker::ResponseKind;
use floe_kafka::GatewayLimits;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, FetchRequest, FetchResponse, MetadataRequest,
    MetadataRequestTopic,
};
use floe_testkit::eventually;

use crate::server::{PATIENCE, Server, batch, fetch_request};

const ANSWERS_MAX: usize = 8 << 20;
const RECORDS: i64 = 12;

fn held_bytes(server: &Server) -> usize {
    let text = server.broker().metrics_text();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("floe_fetch_in_progress_bytes "));
    line.unwrap().parse().unwrap()
}

async fn until(server: &Server, holds: impl Fn(usize) -> bool) {
    eventually("the expected memory usage", async || {
        holds(held_bytes(server))
    })
    .await;
}

fn request(offset: i64, max_wait_ms: i32) -> FetchRequest {
    let mut request = fetch_request("t", offset);
    request.max_wait_ms = max_wait_ms;
    request.topics[0].partitions[0].partition_max_bytes = 8 << 20;
    request
}

/// Limits under which no client is disconnected during a test.
fn patient_limits() -> GatewayLimits {
    GatewayLimits {
        stall_limit: PATIENCE * 10,
        taking_limit: PATIENCE * 10,
        response_wait_limit: PATIENCE * 10,
        ..GatewayLimits::default()
    }
}

fn record_bytes(response: &FetchResponse) -> usize {
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, KafkaError::NONE);
    partition.records.as_ref().unwrap().size_bytes()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_that_take_nothing_share_a_bounded_memory_and_others_still_read() {
    let limits = GatewayLimits {
        taking_limit: Duration::from_secs(1),
        ..GatewayLimits::default()
    };
    let server = Server::tuned(limits, |config| config.answer_bytes_max = ANSWERS_MAX).await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let value = "x".repeat(1_000_000);
    for offset in 0..RECORDS {
        let produced = client.produce("t", batch(&[&value])).await;
        assert_eq!(produced, (KafkaError::NONE, offset));
    }
    let mut idlers = Vec::new();
    for _ in 0..20 {
        let mut idler = server.connect().await;
        // More than the sockets hold.
        for _ in 0..8 {
            idler.send(12, &request(0, 0)).await;
        }
        idlers.push(idler);
    }
    until(&server, |held| held > ANSWERS_MAX * 3 / 4).await;
    assert!(held_bytes(&server) <= ANSWERS_MAX);

    let begun = std::time::Instant::now();
    let mut offset = 0;
    while offset < RECORDS {
        let response = client.call(12, &request(offset, 500)).await;
        offset += (record_bytes(&response) / value.len()) as i64;
        assert!(held_bytes(&server) <= ANSWERS_MAX);
        assert!(begun.elapsed() < PATIENCE, "at offset {offset}");
    }
    drop(idlers);
    until(&server, |held| held == 0).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_description_waits_for_memory_and_a_small_one_does_not() {
    let server = Server::tuned(patient_limits(), |_| {}).await;
    let replicas: Vec<_> = (0..4000).map(|n| format!("{n}:1")).collect();
    let replicas = replicas.join(",");
    let setting = ("leader.replication.throttled.replicas", replicas.as_str());
    server.topic("large", 1, &[setting]).await;
    server.topic("small", 1, &[]).await;
    let describe = |topic: &str| DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: 2,
            resource_name: topic.to_owned(),
            configuration_keys: None,
        }],
        ..DescribeConfigsRequest::default()
    };
    let broker = server.broker();
    let all = broker
        .reserve_response(ResponseKind::Description, usize::MAX)
        .await;
    let (mut waiting, mut other) = (server.connect().await, server.connect().await);
    waiting.send(4, &describe("large")).await;
    let exhausted = tokio::time::timeout(
        PATIENCE,
        broker.response_budget_exhausted(ResponseKind::Description),
    );
    exhausted.await.unwrap();
    let small = other.call(4, &describe("small")).await;
    assert_eq!(small.results[0].error_code, KafkaError::NONE);

    drop(all);
    let (_, large) = waiting.answer::<DescribeConfigsRequest>(4).await;
    let mut settings = large.results[0].configs.iter();
    assert!(settings.any(|one| one.value.as_deref() == Some(replicas.as_str())));
    let released = broker.reserve_response(ResponseKind::Description, usize::MAX);
    drop(tokio::time::timeout(PATIENCE, released).await.unwrap());
    server.stop().await;
}

/// A request whose response has about 2 MiB, which is more than one stalled fetch leaves free.
fn large_lookup() -> MetadataRequest {
    let topics = (0..8000).map(|n| MetadataRequestTopic {
        // An invalid name is answered without asking the controller.
        name: Some(format!("?{n:0240}")),
        ..MetadataRequestTopic::default()
    });
    MetadataRequest {
        topics: Some(topics.collect()),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_fetches_and_descriptions_do_not_delay_large_metadata() {
    let server = Server::tuned(patient_limits(), |config| config.answer_bytes_max = 1 << 20).await;
    server.topic("t", 1, &[]).await;
    let (broker, mut client) = (server.broker(), server.connect().await);
    client.produce("t", batch(&[&"x".repeat(1_000_000)])).await;
    let mut idlers = [server.connect().await, server.connect().await];
    for idler in &mut idlers {
        // More than the sockets hold.
        for _ in 0..40 {
            idler.send(12, &request(0, 30_000)).await;
        }
    }
    let exhausted = tokio::time::timeout(PATIENCE, broker.fetch_budget_exhausted());
    exhausted.await.unwrap();
    let _all = broker
        .reserve_response(ResponseKind::Description, usize::MAX)
        .await;
    assert_eq!(client.call(9, &large_lookup()).await.topics.len(), 8000);
    drop(idlers);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_that_gets_no_memory_closes_its_connection_and_is_reported() {
    let server = Server::with(GatewayLimits {
        response_wait_limit: Duration::from_millis(50),
        ..GatewayLimits::default()
    })
    .await;
    let (broker, mut client) = (server.broker(), server.connect().await);
    let all = broker
        .reserve_response(ResponseKind::Lookup, usize::MAX)
        .await;
    client.send(9, &large_lookup()).await;
    assert!(client.is_closed().await);
    let findings = broker.findings().findings;
    assert!(
        findings
            .iter()
            .any(|one| one.what.contains("unsent Kafka metadata"))
    );
    drop(all);
    let retried = server.connect().await.call(9, &large_lookup()).await;
    assert_eq!(retried.topics.len(), 8000);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metrics_show_the_budgets_that_readers_use() {
    let server = Server::tuned(GatewayLimits::default(), |config| {
        config.bound_memory(512 << 20)
    })
    .await;
    server.topic("t", 1, &[]).await;
    let opening = FetchRequest {
        session_epoch: 0,
        ..request(0, 0)
    };
    server.connect().await.call(12, &opening).await;
    let metrics = server.broker().metrics_text();
    for (name, kind, value) in [
        ("used", "fetch_sessions", 1),
        ("used", "fetch_session_partitions", 1),
        ("limit", "fetch_session_partitions", 43_690),
        ("limit", "sockets", 8192),
        ("limit", "resident_bytes", 512 << 20),
    ] {
        let line = format!("floe_budget_{name}{{kind=\"{kind}\"}} {value}\n");
        assert!(metrics.contains(&line), "{line}");
    }
    server.stop().await;
}
