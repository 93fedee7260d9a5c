//! Idempotent producers: every batch once and in order, whatever is sent again.

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{InitProducerIdRequest, ProduceRequest};
use floe_record::Compression;

use crate::server::{Client, Server, batch_with, produce_request, produced};

async fn identity(client: &mut Client) -> (i64, i16) {
    let answer = client.call(4, &InitProducerIdRequest::default()).await;
    assert_eq!(answer.error_code, KafkaError::NONE);
    (answer.producer_id, answer.producer_epoch)
}

fn one((id, epoch): (i64, i16), sequence: i32) -> bytes::Bytes {
    batch_with(&["v"], Compression::None, Some((id, epoch, sequence)))
}

#[tokio::test]
async fn every_producer_gets_an_id_of_its_own() {
    let server = Server::start().await;
    let mut client = server.connect().await;
    let mut ids = Vec::new();
    for version in 0..=5 {
        let answer = client
            .call(version, &InitProducerIdRequest::default())
            .await;
        assert_eq!(
            (answer.error_code, answer.producer_epoch),
            (KafkaError::NONE, 0)
        );
        assert!(!ids.contains(&answer.producer_id));
        ids.push(answer.producer_id);
    }
    server.stop().await;
}

#[tokio::test]
async fn each_of_the_last_five_batches_sent_again_gets_its_first_offset() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let me = identity(&mut client).await;
    for sequence in 0..8 {
        let sent = client.produce("t", one(me, sequence)).await;
        assert_eq!(sent, (KafkaError::NONE, sequence.into()));
    }
    for sequence in 3..8 {
        let again = client.produce("t", one(me, sequence)).await;
        assert_eq!(again, (KafkaError::NONE, sequence.into()));
    }
    // And nothing was appended twice.
    assert_eq!(client.produce("t", one(me, 8)).await, (KafkaError::NONE, 8));
    server.stop().await;
}

#[tokio::test]
async fn a_batch_sent_again_while_it_is_in_flight_is_appended_once() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let me = identity(&mut client).await;
    for _ in 0..3 {
        client.send(9, &produce_request("t", -1, one(me, 0))).await;
    }
    for _ in 0..3 {
        let (_, response) = client.answer::<ProduceRequest>(9).await;
        assert_eq!(produced(&response), (KafkaError::NONE, 0));
    }
    assert_eq!(client.produce("t", one(me, 1)).await, (KafkaError::NONE, 1));
    server.stop().await;
}

#[tokio::test]
async fn a_gap_an_old_epoch_and_a_new_one_are_told_apart() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let (id, _) = identity(&mut client).await;
    assert_eq!(
        client.produce("t", one((id, 0), 0)).await.0,
        KafkaError::NONE
    );
    let gap = client.produce("t", one((id, 0), 5)).await;
    assert_eq!(gap.0, KafkaError::OUT_OF_ORDER_SEQUENCE_NUMBER);
    let begins_late = client.produce("t", one((id, 1), 3)).await;
    assert_eq!(begins_late.0, KafkaError::OUT_OF_ORDER_SEQUENCE_NUMBER);
    assert_eq!(
        client.produce("t", one((id, 1), 0)).await,
        (KafkaError::NONE, 1)
    );
    let old = client.produce("t", one((id, 0), 1)).await;
    assert_eq!(old.0, KafkaError::INVALID_PRODUCER_EPOCH);
    server.stop().await;
}

#[tokio::test]
async fn the_second_batch_of_a_new_producer_never_overtakes_the_first() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let me = identity(&mut client).await;
    // The first one is on its way elsewhere: not a gap, and not to be appended.
    let early = client.produce("t", one(me, 1)).await;
    assert_eq!(early.0, KafkaError::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(client.produce("t", one(me, 0)).await, (KafkaError::NONE, 0));
    assert_eq!(client.produce("t", one(me, 1)).await, (KafkaError::NONE, 1));
    server.stop().await;
}

#[tokio::test]
async fn a_leader_that_waits_for_an_earlier_batch_says_so_and_counts_it() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let me = identity(&mut client).await;

    let response = client.call(9, &produce_request("t", -1, one(me, 1))).await;

    let refusal = &response.responses[0].partition_responses[0];
    assert_eq!(refusal.error_code, KafkaError::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(
        refusal.error_message.as_deref(),
        Some("the leader is waiting for an earlier batch of this producer")
    );
    let series = r#"floe_retriable_refusals_total{cause="earlier_batch_missing"} 1"#;
    assert!(server.broker().metrics_text().contains(series));
    server.stop().await;
}

#[tokio::test]
async fn a_forgotten_java_producer_continues_with_its_first_resend() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let hello = floe_kafka_codec::messages::ApiVersionsRequest {
        client_software_name: "apache-kafka-java".to_owned(),
        client_software_version: "4.1.0".to_owned(),
        ..Default::default()
    };
    client.call(3, &hello).await;
    let me = identity(&mut client).await;
    for sequence in [70, 71] {
        let refused = client.produce("t", one(me, sequence)).await;
        assert_eq!(refused.0, KafkaError::NOT_LEADER_OR_FOLLOWER);
    }
    assert_eq!(
        client.produce("t", one(me, 70)).await,
        (KafkaError::NONE, 0)
    );
    assert_eq!(
        client.produce("t", one(me, 71)).await,
        (KafkaError::NONE, 1)
    );
    server.stop().await;
}
