//! Share groups in raw frames: the requests that no well-behaved client sends.

use floe_access::{Operation, Resource};
use floe_kafka_codec::messages::*;
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::TopicId;
use floe_testkit::eventually;

use crate::access::{ADMIN, allow};
use crate::server::{Client, Server, batch, fetch_request};

const GROUP: &str = "mailer";

/// The first offset, the last offset and the types of an acknowledgement.
pub(crate) type Range<'a> = (i64, i64, &'a [i8]);

pub(crate) fn fetch(group: &str, epoch: i32, topics: Vec<ShareTopic>) -> ShareFetchRequest {
    ShareFetchRequest {
        group_id: Some(group.to_owned()),
        member_id: Some("m".to_owned()),
        share_session_epoch: epoch,
        max_records: 10,
        max_wait_ms: 20,
        topics,
        ..ShareFetchRequest::default()
    }
}

fn acknowledge(group: &str, epoch: i32, topics: Vec<ShareTopic>) -> ShareAcknowledgeRequest {
    ShareAcknowledgeRequest {
        group_id: Some(group.to_owned()),
        member_id: Some("m".to_owned()),
        share_session_epoch: epoch,
        topics,
        ..ShareAcknowledgeRequest::default()
    }
}

pub(crate) fn join(group: &str, topic: &str) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: "m".to_owned(),
        subscribed_topic_names: Some(vec![topic.to_owned()]),
        ..ShareGroupHeartbeatRequest::default()
    }
}

pub(crate) fn ranges(topic_id: TopicId, batches: &[Range<'_>]) -> Vec<ShareTopic> {
    let batch = |&(first_offset, last_offset, types): &(_, _, &[i8])| AcknowledgementBatch {
        first_offset,
        last_offset,
        acknowledge_types: types.to_vec(),
    };
    let partitions = vec![SharePartition {
        partition_index: 0,
        acknowledgement_batches: batches.iter().map(batch).collect(),
    }];
    vec![ShareTopic {
        topic_id,
        partitions,
    }]
}

/// The error with which a request about `group` is answered.
pub(crate) async fn try_api(client: &mut Client, api: ApiKey, group: &str) -> KafkaError {
    let (version, group_id) = (api.versions().max, group.to_owned());
    match api {
        ApiKey::ShareGroupHeartbeat => client.call(version, &join(group, group)).await.error_code,
        ApiKey::ShareFetch => {
            client
                .call(version, &fetch(group, 0, Vec::new()))
                .await
                .error_code
        }
        ApiKey::ShareAcknowledge => {
            client
                .call(version, &acknowledge(group, 1, Vec::new()))
                .await
                .error_code
        }
        ApiKey::ShareGroupDescribe => {
            let request = ShareGroupDescribeRequest {
                group_ids: vec![group_id],
                include_authorized_operations: false,
            };
            client.call(version, &request).await.groups[0].error_code
        }
        ApiKey::DescribeShareGroupOffsets => {
            let groups = vec![ShareOffsetsGroupQuery {
                group_id,
                topics: None,
            }];
            client
                .call(version, &DescribeShareGroupOffsetsRequest { groups })
                .await
                .groups[0]
                .error_code
        }
        ApiKey::AlterShareGroupOffsets => {
            client
                .call(
                    version,
                    &AlterShareGroupOffsetsRequest {
                        group_id,
                        topics: Vec::new(),
                    },
                )
                .await
                .error_code
        }
        ApiKey::DeleteShareGroupOffsets => {
            client
                .call(
                    version,
                    &DeleteShareGroupOffsetsRequest {
                        group_id,
                        topics: Vec::new(),
                    },
                )
                .await
                .error_code
        }
        _ => panic!("{api:?} is no API of share groups"),
    }
}

#[tokio::test]
async fn only_the_first_batch_exceeds_the_size_limit_and_the_others_stay_available() {
    let server = Server::start().await;
    let mut client = server.connect().await;
    let mut topics = Vec::new();
    for name in ["emails", "letters"] {
        topics.extend(ranges(server.topic(name, 1, &[]).await, &[]));
        let reset = AlterShareGroupOffsetsRequest {
            group_id: GROUP.to_owned(),
            topics: vec![AlterShareOffsetsTopic {
                topic_name: name.to_owned(),
                partitions: vec![AlterShareOffsetsPartition::default()],
            }],
        };
        eventually("the group", async || {
            client.call(0, &reset).await.error_code == KafkaError::NONE
        })
        .await;

        for _ in 0..2 {
            client.produce(name, batch(&["a"])).await;
        }
    }

    let batch_bytes = batch(&["a"]).len();
    let mut request = fetch(GROUP, 0, topics);
    request.max_bytes = i32::try_from(2 * batch_bytes - 1).unwrap();
    request.max_wait_ms = 60_000;
    for _ in 0..4 {
        let response = client.call(2, &request).await;
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        let bytes: usize = partitions.map(|it| it.records.size_bytes()).sum();
        assert_eq!(bytes, batch_bytes, "{response:?}");
        request.share_session_epoch += 1;
    }
    server.stop().await;
}

#[tokio::test]
async fn a_malformed_acknowledgement_gets_kafkas_error_and_changes_nothing() {
    let server = Server::start().await;
    let (topic, mut client) = (server.topic("emails", 1, &[]).await, server.connect().await);
    let reset = AlterShareGroupOffsetsRequest {
        group_id: GROUP.to_owned(),
        topics: vec![AlterShareOffsetsTopic {
            topic_name: "emails".to_owned(),
            partitions: vec![AlterShareOffsetsPartition::default()],
        }],
    };
    eventually("the group", async || {
        client.call(0, &reset).await.error_code == KafkaError::NONE
    })
    .await;
    client.produce("emails", batch(&["a", "b", "c"])).await;
    let early = client
        .call(2, &fetch(GROUP, 0, ranges(topic, &[(0, 0, &[1])])))
        .await;
    assert_eq!(early.error_code, KafkaError::INVALID_REQUEST);
    assert_eq!(
        client
            .call(2, &acknowledge(GROUP, 1, Vec::new()))
            .await
            .error_code,
        KafkaError::SHARE_SESSION_NOT_FOUND
    );
    let mut epoch = -1;
    eventually("the records", async || {
        epoch += 1;
        let fetched = client
            .call(2, &fetch(GROUP, epoch, ranges(topic, &[])))
            .await;
        !fetched.responses[0].partitions[0]
            .acquired_records
            .is_empty()
    })
    .await;
    let skipped = client
        .call(2, &acknowledge(GROUP, epoch + 5, Vec::new()))
        .await;
    assert_eq!(skipped.error_code, KafkaError::INVALID_SHARE_SESSION_EPOCH);
    let (invalid, not_locked) = (
        KafkaError::INVALID_REQUEST,
        KafkaError::INVALID_RECORD_STATE,
    );
    let cases: [(&[Range<'_>], _); 11] = [
        (&[(0, 1, &[1]), (1, 2, &[1])], invalid),
        (&[(2, 0, &[1])], invalid),
        (&[(0, 2, &[1, 1])], invalid),
        (&[(0, 2, &[])], invalid),
        (&[(0, 0, &[1]), (1, 1, &[9])], invalid),
        (&[(0, i64::MAX, &[1])], invalid),
        (&[(0, 1 << 62, &[1])], not_locked),
        (&[(0, 2, &[1]), (3, 3, &[1])], not_locked),
        (&[(1, 2, &[1])], KafkaError::NONE),
        (&[(1, 1, &[2])], not_locked),
        (&[(0, 0, &[1])], KafkaError::NONE),
    ];
    for (batches, expected) in cases {
        epoch += 1;
        let response = client
            .call(2, &acknowledge(GROUP, epoch, ranges(topic, batches)))
            .await;
        assert_eq!(
            response.responses[0].partitions[0].error_code, expected,
            "{batches:?}"
        );
    }
    server.stop().await;
}

async fn let_mallory_choose_the_dead_letters(server: &Server) {
    server
        .topic(
            "dead",
            1,
            &[("errors.deadletterqueue.group.enable", "true")],
        )
        .await;
    server.close(&["mallory"]).await;
    server
        .alter(vec![
            allow("mallory", Operation::AlterConfigs, Resource::Group(GROUP)),
            allow("mallory", Operation::Write, Resource::Topic("dead")),
        ])
        .await;
    let mut mallory = server.connect_as("mallory").await;
    let set = |(name, value): (&str, &str)| IncrementalAlterableConfig {
        name: format!("errors.deadletterqueue.{name}"),
        config_operation: 0,
        value: Some(value.to_owned()),
    };
    let configs = [("topic.name", "dead"), ("copy.record.enable", "true")]
        .map(set)
        .into();
    let resources = vec![IncrementalAlterConfigsResource {
        resource_type: 32,
        resource_name: GROUP.to_owned(),
        configs,
    }];
    let mut request = IncrementalAlterConfigsRequest {
        resources,
        validate_only: false,
    };
    eventually("the settings", async || {
        mallory.call(1, &request).await.responses[0].error_code == KafkaError::NONE
    })
    .await;
    // A superuser who only makes dead letters include the records has not approved their destination.
    request.resources[0].configs.remove(0);
    let response = server.connect_as(ADMIN).await.call(1, &request).await;
    assert_eq!(response.responses[0].error_code, KafkaError::NONE);
}

#[tokio::test]
async fn dead_letters_disclose_no_topic_that_their_owner_may_not_read() {
    let server = Server::start().await;
    let topic = server.topic("secret", 1, &[]).await;
    let_mallory_choose_the_dead_letters(&server).await;
    let mut admin = server.connect_as(ADMIN).await;
    let topics = vec![AlterShareOffsetsTopic {
        topic_name: "secret".to_owned(),
        partitions: vec![AlterShareOffsetsPartition::default()],
    }];
    let reset = AlterShareGroupOffsetsRequest {
        group_id: GROUP.to_owned(),
        topics,
    };
    eventually("the group", async || {
        admin.call(0, &reset).await.error_code == KafkaError::NONE
    })
    .await;
    admin
        .produce("secret", batch(&["first value", "second value"]))
        .await;
    let mut epoch = -1;
    eventually("the records", async || {
        epoch += 1;
        let fetched = admin
            .call(2, &fetch(GROUP, epoch, ranges(topic, &[])))
            .await;
        !fetched.responses[0].partitions[0]
            .acquired_records
            .is_empty()
    })
    .await;
    for (offset, expected) in [(0, "floe.record.omitted"), (1, "second value")] {
        epoch += 1;
        admin
            .call(
                2,
                &acknowledge(GROUP, epoch, ranges(topic, &[(offset, offset, &[3])])),
            )
            .await;
        eventually(expected, async || {
            admin.send(12, &fetch_request("dead", 0)).await;
            let letters = String::from_utf8_lossy(&admin.frame().await.unwrap()).into_owned();
            assert!(!letters.contains("first value"));
            letters.contains(expected)
        })
        .await;
        let is_reported = server
            .broker()
            .findings()
            .findings
            .iter()
            .any(|it| it.name == "dead_letters_without_records");
        assert_eq!(is_reported, offset == 0);
        server
            .alter(vec![allow(
                "mallory",
                Operation::Read,
                Resource::Topic("secret"),
            )])
            .await;
    }
    server.stop().await;
}
