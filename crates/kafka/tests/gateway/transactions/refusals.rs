//! The error codes of requests that are invalid, out of order, or from a fenced producer.

use floe_kafka::GatewayLimits;
use floe_kafka_codec::messages::{
    ApiVersionsRequest, FindCoordinatorRequest, ListTransactionsRequest, ProduceRequest,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::Level;

use super::producer::{WRITING_APIS, commit_offset};
use super::{ID, NONE, Producer, READ_COMMITTED, TV1, TV2, fetch, start, until_stable};
use crate::server::{Client, Server, batch, produce_request, produced};

const OLD_EPOCH: KafkaError = KafkaError::INVALID_PRODUCER_EPOCH;
const FENCED: KafkaError = KafkaError::PRODUCER_FENCED;
const INVALID_STATE: KafkaError = KafkaError::INVALID_TXN_STATE;
const ABORTABLE: KafkaError = KafkaError::TRANSACTION_ABORTABLE;

/// The finalized `transaction.version`, and the epoch of the features.
async fn transaction_version(client: &mut Client) -> (Option<i16>, i64) {
    let request = ApiVersionsRequest {
        client_software_name: "test".to_owned(),
        client_software_version: "1".to_owned(),
        ..Default::default()
    };
    let response = client.call(4, &request).await;
    let mut features = response.finalized_features.iter();
    let found = features.find(|feature| feature.name == "transaction.version");
    (
        found.map(|feature| feature.max_version_level),
        response.finalized_features_epoch,
    )
}

#[tokio::test]
async fn the_feature_level_finalizes_transaction_version_2() {
    let (server, mut client) = start().await;
    let (version, epoch) = transaction_version(&mut client).await;
    assert!(version == Some(2) && epoch >= 8, "{version:?} in {epoch}");
    server.stop().await;
}

#[tokio::test]
async fn below_the_feature_level_every_request_gets_one_error_that_is_not_retried() {
    let refusal = KafkaError::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
    let server = Server::tuned(GatewayLimits::default(), |config| {
        config.level_newest = Level::TABLES
    })
    .await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let (version, epoch) = transaction_version(&mut client).await;
    assert!(version.is_none() && epoch < 8, "{version:?} in {epoch}");
    let mut producer = Producer::made_up(ID);
    (producer.producer_id, producer.epoch) = (1, 0);
    for api in WRITING_APIS.into_iter().chain([ApiKey::FindCoordinator]) {
        assert_eq!(producer.try_api(&mut client, api).await, refusal, "{api:?}");
    }
    assert_eq!(
        client.produce("t", producer.batch("t", true)).await.0,
        refusal
    );
    let listed = client.call(2, &ListTransactionsRequest::default()).await;
    assert_eq!(
        (listed.error_code, listed.transaction_states.len()),
        (NONE, 0)
    );
    server.stop().await;
}

#[tokio::test]
async fn an_invalid_id_or_timeout_is_refused() {
    let (server, mut client) = start().await;
    for id in [String::new(), "x".repeat(2_000)] {
        for api in WRITING_APIS {
            let refused = Producer::made_up(&id).try_api(&mut client, api).await;
            assert_eq!(refused, KafkaError::INVALID_REQUEST, "{api:?}");
        }
    }
    for timeout_ms in [i32::MIN, -1, 0, 900_001, i32::MAX] {
        let refused = Producer::made_up(ID).init(&mut client, 4, timeout_ms).await;
        assert_eq!(
            refused.error_code,
            KafkaError::INVALID_TRANSACTION_TIMEOUT,
            "{timeout_ms}"
        );
    }
    for timeout_ms in [1, 900_000] {
        let accepted = Producer::made_up(ID).init(&mut client, 4, timeout_ms).await;
        assert_eq!(accepted.error_code, NONE, "{timeout_ms}");
    }
    server.stop().await;
}

#[tokio::test]
async fn the_lookup_of_an_invalid_id_fails_for_good_and_states_the_rule() {
    let (server, mut client) = start().await;
    for id in [String::new(), "x".repeat(1_025), "a\nb".to_owned()] {
        let request = FindCoordinatorRequest {
            key_type: 1,
            key: id,
            ..FindCoordinatorRequest::default()
        };
        let response = client.call(2, &request).await;
        assert_eq!(
            response.error_code,
            KafkaError::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        );
        let message = response.error_message.unwrap();
        assert!(message.contains("1 to 1,024 bytes"), "{message}");
    }
    server.stop().await;
}

#[tokio::test]
async fn an_unknown_id_and_a_foreign_producer_id_are_not_mapped() {
    let (server, mut client) = start().await;
    let producer = Producer::start(&mut client, ID, TV2).await;
    let (mut unknown, mut foreign) = (producer.clone(), producer);
    unknown.id = "unknown".to_owned();
    foreign.producer_id += 1_000_000;
    for sender in [unknown, foreign] {
        for api in &WRITING_APIS[1..] {
            let refused = sender.try_api(&mut client, *api).await;
            assert_eq!(
                refused,
                KafkaError::INVALID_PRODUCER_ID_MAPPING,
                "{api:?} of {sender:?}"
            );
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn a_new_instance_aborts_the_open_transaction_and_fences_the_old_one_in_every_version() {
    let (server, mut client) = start().await;
    let mut old = Producer::start(&mut client, ID, TV1).await;
    old.send(&mut client, "t").await;
    let new = Producer::start(&mut client, ID, TV1).await;
    assert!(new.producer_id == old.producer_id && new.epoch > old.epoch);
    until_stable(&mut client, "t", 2).await;
    let read = fetch(&mut client, "t", 0, READ_COMMITTED).await;
    assert_eq!(read.aborted_transactions.map(|all| all.len()), Some(1));

    for (version, expected) in [(1, OLD_EPOCH), (2, FENCED)] {
        assert_eq!(old.add(&mut client, version, &["t"]).await, [expected]);
        assert_eq!(old.add_group(&mut client, version).await, expected);
        assert_eq!(old.end_with(&mut client, version, true).await, expected);
        assert_eq!(
            old.init(&mut client, version + 2, 60_000).await.error_code,
            expected
        );
    }
    assert_eq!(old.end_with(&mut client, 5, false).await, FENCED);
    // The epoch is judged before the transaction, also in a partition that has seen no marker.
    for (version, topic) in [(9, "t"), (12, "t"), (9, "u"), (11, "u"), (12, "u")] {
        assert_eq!(
            old.produce(&mut client, version, topic).await.0,
            OLD_EPOCH,
            "{version} {topic}"
        );
    }
    assert_eq!(client.produce("t", old.batch("t", true)).await.0, OLD_EPOCH);
    for version in 0..=5 {
        assert_eq!(
            commit_offset(&mut client, version, &old.offset_request(1)).await,
            OLD_EPOCH
        );
    }
    server.stop().await;
}

#[tokio::test]
async fn a_running_producer_gets_the_next_epoch_once_however_often_it_asks() {
    let (server, mut client) = start().await;
    let producer = Producer::start(&mut client, ID, TV1).await;
    for _ in 0..2 {
        let next = producer.init(&mut client, 4, 60_000).await;
        assert_eq!(
            (next.error_code, next.producer_id, next.producer_epoch),
            (NONE, producer.producer_id, 1)
        );
    }
    server.stop().await;
}

#[tokio::test]
async fn one_unknown_partition_keeps_all_out_of_the_transaction() {
    let (server, mut client) = start().await;
    let mut producer = Producer::start(&mut client, ID, TV1).await;
    let unknown = KafkaError::UNKNOWN_TOPIC_OR_PARTITION;
    let errors = producer
        .add(&mut client, 3, &["t", "missing", "no/name"])
        .await;
    assert_eq!(
        errors,
        [KafkaError::OPERATION_NOT_ATTEMPTED, unknown, unknown]
    );
    assert_eq!(
        producer.produce(&mut client, 10, "t").await.0,
        INVALID_STATE
    );
    assert_eq!(producer.produce(&mut client, 11, "t").await.0, ABORTABLE);
    let request = producer.offset_request(1);
    assert_eq!(commit_offset(&mut client, 3, &request).await, INVALID_STATE);
    assert_eq!(commit_offset(&mut client, 4, &request).await, ABORTABLE);
    for (version, committed) in [(4, true), (4, false), (5, true)] {
        assert_eq!(
            producer.end_with(&mut client, version, committed).await,
            INVALID_STATE
        );
    }
    assert_eq!(
        fetch(&mut client, "t", 0, READ_COMMITTED)
            .await
            .high_watermark,
        0
    );
    server.stop().await;
}

#[tokio::test]
async fn an_open_transaction_takes_no_batch_without_its_id_or_its_flag() {
    let (server, mut client) = start().await;
    let mut producer = Producer::start(&mut client, ID, TV2).await;
    producer.send(&mut client, "t").await;
    for is_transactional in [true, false] {
        let refused = client
            .produce("t", producer.batch("t", is_transactional))
            .await;
        assert_eq!(refused.0, INVALID_STATE, "{is_transactional}");
    }
    // A transactional batch that asks only for the leader's acknowledgement is served too.
    let request = ProduceRequest {
        transactional_id: Some(ID.to_owned()),
        ..produce_request("t", 1, producer.batch("t", true))
    };
    assert_eq!(produced(&client.call(12, &request).await), (NONE, 1));
    assert_eq!(client.produce("t", batch(&["plain"])).await, (NONE, 2));
    server.stop().await;
}

#[tokio::test]
async fn a_java_commit_that_overtakes_its_records_is_retried_once() {
    let (server, mut client) = start().await;
    let mut producer = Producer::start(&mut client, ID, TV2).await;
    assert_eq!(producer.refused_commit(&mut client).await, INVALID_STATE);
    let java = ApiVersionsRequest {
        client_software_name: "apache-kafka-java".to_owned(),
        client_software_version: "4.3.1".to_owned(),
        ..Default::default()
    };
    client.call(4, &java).await;
    let retry = KafkaError::CONCURRENT_TRANSACTIONS;
    for log_end in [2, 4] {
        assert_eq!(producer.refused_commit(&mut client).await, retry);
        producer.send(&mut client, "t").await;
        assert_eq!(producer.end(&mut client, true).await, NONE);
        until_stable(&mut client, "t", log_end).await;
    }
    // No records follow this commit.
    assert_eq!(producer.refused_commit(&mut client).await, retry);
    assert_eq!(producer.refused_commit(&mut client).await, INVALID_STATE);
    server.stop().await;
}
