//! Clients that take more than their quota.

use std::time::{Duration, Instant};

use floe_broker::NodeConfig;
use floe_kafka::GatewayLimits;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    AlterClientQuotasRequest, AlteredClientQuota, ApiVersionsRequest, ClientQuotaEntity,
    ClientQuotaOp, DescribeClientQuotasRequest, MetadataRequest, QuotaFilterComponent,
};

use crate::access::password;
use crate::server::{Client, Server, batch, fetch_request, produce_request, produced};

pub(crate) fn entity(entity_type: &str, name: Option<&str>) -> ClientQuotaEntity {
    ClientQuotaEntity {
        entity_type: entity_type.to_owned(),
        entity_name: name.map(str::to_owned),
    }
}

pub(crate) async fn limit(
    client: &mut Client,
    entity: ClientQuotaEntity,
    key: &str,
    value: f64,
) -> KafkaError {
    let request = AlterClientQuotasRequest {
        entries: vec![AlteredClientQuota {
            entity: vec![entity],
            ops: vec![ClientQuotaOp {
                key: key.to_owned(),
                value: value.into(),
                remove: false,
            }],
        }],
        validate_only: false,
    };
    client.call(1, &request).await.entries[0].error_code
}

/// A node on which there can be quotas: its level has risen.
async fn start() -> Server {
    let server = Server::start().await;
    server.alter(password("somebody", "x")).await;
    server
}

/// A batch larger than the quota must arrive all the same.
#[tokio::test]
async fn a_large_batch_arrives_and_then_its_client_waits() {
    let server = start().await;
    server.topic("t", 1, &[]).await;
    let mut admin = server.connect().await;
    // The clients of these tests call themselves so. In an open cluster anybody sets quotas.
    let whom = || entity("client-id", Some("test"));
    let value = "x".repeat(1_000_000);
    for (key, rate) in [
        ("producer_byte_rate", 77_000.0),
        ("consumer_byte_rate", 77_000.0),
    ] {
        assert_eq!(limit(&mut admin, whom(), key, rate).await, KafkaError::NONE);
    }
    let mut client = server.connect().await;
    let request = produce_request("t", -1, batch(&[&value]));
    let answer = client.call(12, &request).await;
    let answered = Instant::now();
    assert_eq!(produced(&answer), (KafkaError::NONE, 0));
    let told = Duration::from_millis(answer.throttle_time_ms.try_into().unwrap());
    assert!(told > Duration::from_millis(1000), "{told:?}");
    client.call(0, &ApiVersionsRequest::default()).await;
    let waited = answered.elapsed();
    assert!(waited > told / 2, "waited {waited:?} instead of {told:?}");

    let mut reader = server.connect().await;
    let first = reader.call(12, &fetch_request("t", 0)).await;
    assert!(first.throttle_time_ms > 1000, "{}", first.throttle_time_ms);
    assert_eq!(first.responses.len(), 1, "what is read is read");
    // Another connection of the same client shares the quota: it is told at once, and gets nothing yet.
    let mut other = server.connect().await;
    let second = other.call(12, &fetch_request("t", 0)).await;
    assert!(second.throttle_time_ms > 0 && second.responses.is_empty());
    server.stop().await;
}

#[tokio::test]
async fn quotas_are_listed_as_they_were_set_and_nonsense_is_refused() {
    let server = start().await;
    let mut client = server.connect().await;
    let set = [
        (entity("user", Some("a,b=c")), "producer_byte_rate", 1024.0),
        (entity("user", None), "request_percentage", 12.5),
        (
            entity("ip", Some("10.0.0.1")),
            "connection_creation_rate",
            5.0,
        ),
    ];
    for (whom, key, rate) in &set {
        let error = limit(&mut client, whom.clone(), key, *rate).await;
        assert_eq!(error, KafkaError::NONE);
    }
    let all = client
        .call(1, &DescribeClientQuotasRequest::default())
        .await;
    assert_eq!(all.entries.unwrap().len(), 3);
    let request = DescribeClientQuotasRequest {
        components: vec![QuotaFilterComponent {
            entity_type: "user".to_owned(),
            match_type: 0,
            r#match: Some("a,b=c".to_owned()),
        }],
        strict: true,
    };
    let found = client.call(1, &request).await.entries.unwrap();
    assert_eq!((found.len(), found[0].values[0].value.get()), (1, 1024.0));
    for (whom, key, rate) in [
        (entity("user", None), "controller_mutation_rate", 1.0),
        (entity("user", None), "connection_creation_rate", 1.0),
        (
            entity("ip", Some("db1.example")),
            "connection_creation_rate",
            1.0,
        ),
        (entity("user", None), "producer_byte_rate", -1.0),
        (entity("team", None), "producer_byte_rate", 1.0),
    ] {
        let error = limit(&mut client, whom, key, rate).await;
        assert_eq!(error, KafkaError::INVALID_REQUEST, "{key}");
    }
    server.stop().await;
}

#[tokio::test]
async fn requests_that_keep_a_processor_busy_are_paced_too() {
    let server = start().await;
    for number in 0..50 {
        server.topic(&format!("t{number}"), 20, &[]).await;
    }
    let mut client = server.connect().await;
    let whom = entity("client-id", Some("test"));
    let set = limit(&mut client, whom, "request_percentage", 0.01).await;
    assert_eq!(set, KafkaError::NONE);
    let all = MetadataRequest {
        topics: None,
        ..MetadataRequest::default()
    };
    let mut waits = 0;
    for _ in 0..100 {
        waits = client.call(12, &all).await.throttle_time_ms;
        if waits > 0 {
            break;
        }
    }
    assert!(waits > 0);
    server.stop().await;
}

#[tokio::test]
async fn an_address_has_no_more_connections_than_it_may() {
    let two = |config: &mut NodeConfig| config.connections_per_address = Some(2);
    let server = Server::tuned(GatewayLimits::default(), two).await;
    let mut clients = Vec::new();
    for _ in 0..2 {
        let mut client = server.connect().await;
        client.call(0, &ApiVersionsRequest::default()).await;
        clients.push(client);
    }
    assert!(server.connect().await.is_closed().await);
    server.stop().await;
}

#[tokio::test]
async fn one_fetch_does_not_bring_minutes_of_a_quota() {
    let server = start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let one = batch(&[&"x".repeat(5_000)]);
    for _ in 0..3 {
        client.produce("t", one.clone()).await;
    }
    let whom = entity("client-id", Some("test"));
    limit(&mut client, whom, "consumer_byte_rate", 100.0).await;
    let answer = client.call(12, &fetch_request("t", 0)).await;
    let records = answer.responses[0].partitions[0].records.as_ref();
    assert_eq!(records.unwrap().size_bytes(), one.len());
    server.stop().await;
}

#[tokio::test]
async fn an_anonymous_client_cannot_change_quotas_once_a_superuser_exists() {
    let server = Server::start().await;
    server.prepare(&[]).await;
    let mut client = server.connect().await;
    let error = limit(&mut client, entity("user", None), "producer_byte_rate", 1.0).await;
    assert_eq!(error, KafkaError::CLUSTER_AUTHORIZATION_FAILED);
    assert!(!server.broker().has_quotas());
    server.stop().await;
}

/// Strimzi's user operator removes every quota that it does not set.
#[tokio::test]
async fn removing_controller_mutation_rate_does_not_fail_the_other_changes() {
    let server = start().await;
    let op = |key: &str, remove| ClientQuotaOp {
        key: key.to_owned(),
        value: 1024.0.into(),
        remove,
    };
    let request = AlterClientQuotasRequest {
        entries: vec![AlteredClientQuota {
            entity: vec![entity("user", Some("app"))],
            ops: vec![
                op("producer_byte_rate", false),
                op("controller_mutation_rate", true),
            ],
        }],
        validate_only: false,
    };
    let response = server.connect().await.call(1, &request).await;
    assert_eq!(response.entries[0].error_code, KafkaError::NONE);
    assert!(server.broker().has_quotas());
    server.stop().await;
}

#[tokio::test]
async fn a_connection_above_the_creation_rate_is_closed() {
    let server = start().await;
    let mut admin = server.connect().await;
    let set = limit(
        &mut admin,
        entity("ip", None),
        "connection_creation_rate",
        1.0,
    )
    .await;
    assert_eq!(set, KafkaError::NONE);
    let mut served = 0;
    while served < 100 {
        let mut client = server.connect().await;
        client.send(0, &ApiVersionsRequest::default()).await;
        if client.frame().await.is_none() {
            break;
        }
        served += 1;
    }
    // The rate is measured over at least ten seconds.
    assert!((10..100).contains(&served), "{served}");
    server.stop().await;
}
