//! Offsets that are committed in a transaction.

use bytes::Bytes;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    JoinGroupRequest, JoinGroupRequestProtocol, OffsetFetchRequest, OffsetFetchRequestGroup,
    OffsetFetchRequestTopic, SyncGroupRequest, TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic,
};

use super::producer::{call, commit_offset};
use super::{GROUP, ID, NONE, Producer, TV1, TV2, eventually, start};
use crate::server::Client;

const UNSTABLE: (KafkaError, i64) = (KafkaError::UNSTABLE_OFFSET_COMMIT, -1);

/// The error and the offset for partition 0 of each topic. Without topics, it asks for all.
async fn committed(
    client: &mut Client,
    topics: &[&str],
    require_stable: bool,
) -> Vec<(KafkaError, i64)> {
    let asked = topics.iter().map(|&name| OffsetFetchRequestTopic {
        name: name.to_owned(),
        partition_indexes: vec![0],
    });
    let request = OffsetFetchRequest {
        groups: vec![OffsetFetchRequestGroup {
            group_id: GROUP.to_owned(),
            topics: (!topics.is_empty()).then(|| asked.collect()),
            ..OffsetFetchRequestGroup::default()
        }],
        require_stable,
        ..OffsetFetchRequest::default()
    };
    let response = call(client, 9, &request, |response| {
        response.groups[0].error_code
    })
    .await;
    let partitions = response.groups[0]
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions);
    partitions
        .map(|one| (one.error_code, one.committed_offset))
        .collect()
}

/// Joins the group as its only member, and returns the member id and the generation.
async fn join(client: &mut Client) -> (String, i32) {
    let request = JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        group_instance_id: Some("static".to_owned()),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".to_owned(),
            metadata: Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff"),
        }],
        ..JoinGroupRequest::default()
    };
    let joined = call(client, 5, &request, |response| response.error_code).await;
    let request = SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        group_instance_id: request.group_instance_id,
        ..SyncGroupRequest::default()
    };
    assert_eq!(client.call(3, &request).await.error_code, NONE);
    (joined.member_id, joined.generation_id)
}

#[tokio::test]
async fn a_staged_offset_is_unstable_until_its_transaction_commits_or_aborts() {
    for protocol in [TV1, TV2] {
        let (server, mut client) = start().await;
        let mut producer = Producer::start(&mut client, ID, protocol).await;
        for (offset, is_commit, before, after) in [(5, true, -1, 5), (9, false, 5, 5)] {
            producer.stage(&mut client, offset).await;
            assert_eq!(
                committed(&mut client, &["t", "u"], true).await,
                [UNSTABLE, (NONE, -1)]
            );
            assert_eq!(committed(&mut client, &[], true).await, [UNSTABLE]);
            assert_eq!(
                committed(&mut client, &["t"], false).await,
                [(NONE, before)]
            );
            assert_eq!(producer.end(&mut client, is_commit).await, NONE);
            eventually("stable offsets", async || {
                committed(&mut client, &["t"], true).await != [UNSTABLE]
            })
            .await;
            assert_eq!(committed(&mut client, &["t"], true).await, [(NONE, after)]);
        }
        server.stop().await;
    }
}

#[tokio::test]
async fn a_commit_that_names_a_member_must_come_from_the_current_generation() {
    let (server, mut client) = start().await;
    let (member, generation) = join(&mut client).await;
    let producer = Producer::start(&mut client, ID, TV2).await;
    let cases = [
        (
            member.as_str(),
            None,
            generation + 1,
            KafkaError::ILLEGAL_GENERATION,
        ),
        ("unknown", None, generation, KafkaError::UNKNOWN_MEMBER_ID),
        ("", None, generation, KafkaError::UNKNOWN_MEMBER_ID),
        (
            "unknown",
            Some("static"),
            generation,
            KafkaError::FENCED_INSTANCE_ID,
        ),
        (member.as_str(), Some("static"), generation, NONE),
        ("", None, -1, NONE),
        ("", Some("static"), -1, KafkaError::UNKNOWN_MEMBER_ID),
        ("invented", None, -1, KafkaError::UNKNOWN_MEMBER_ID),
    ];
    for (member_id, instance_id, generation_id, expected) in cases {
        let request = TxnOffsetCommitRequest {
            member_id: member_id.to_owned(),
            group_instance_id: instance_id.map(str::to_owned),
            generation_id,
            ..producer.offset_request(1)
        };
        assert_eq!(
            commit_offset(&mut client, 5, &request).await,
            expected,
            "{request:?}"
        );
    }
    server.stop().await;
}

#[tokio::test]
async fn a_consumer_that_assigns_its_own_partitions_may_have_a_member_id() {
    let (server, mut client) = start().await;
    let producer = Producer::start(&mut client, ID, TV2).await;
    let request = TxnOffsetCommitRequest {
        member_id: "invented".to_owned(),
        generation_id: -1,
        ..producer.offset_request(1)
    };
    assert_eq!(commit_offset(&mut client, 5, &request).await, NONE);
    server.stop().await;
}

#[tokio::test]
async fn an_unknown_partition_fails_alone() {
    let (server, mut client) = start().await;
    let producer = Producer::start(&mut client, ID, TV2).await;
    let mut request = producer.offset_request(3);
    let missing = TxnOffsetCommitRequestTopic {
        name: "missing".to_owned(),
        ..request.topics[0].clone()
    };
    request.topics.push(missing);
    let response = call(&mut client, 5, &request, |response| {
        response.topics[0].partitions[0].error_code
    })
    .await;
    let errors: Vec<_> = response
        .topics
        .iter()
        .map(|topic| topic.partitions[0].error_code)
        .collect();
    assert_eq!(errors, [NONE, KafkaError::UNKNOWN_TOPIC_OR_PARTITION]);
    assert_eq!(committed(&mut client, &["t"], true).await, [UNSTABLE]);
    server.stop().await;
}
