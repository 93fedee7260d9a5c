//! Changes that the gateway refuses before they reach the broker must still appear in the audit log, and so must the
//! offsets that a request replaces.

#![allow(
    clippy::needless_update,
    reason = "the macro does not know the other fields"
)]

use std::sync::Arc;

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::*;
use tempfile::NamedTempFile;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber};

use crate::access::ADMIN;
use crate::cluster::eventually;
use crate::server::{Client, Server};

/// Builds a message from the given fields, with defaults for the others.
macro_rules! message {
    ($type:ident { $($field:ident: $value:expr),* }) => {
        $type { $($field: $value.into(),)* ..$type::default() }
    };
}

async fn send_invalid_config_changes(client: &mut Client) {
    let config = message!(IncrementalAlterableConfig {
        name: "ssl.key.password",
        value: "hunter2".to_owned()
    });
    let resource = message!(IncrementalAlterConfigsResource {
        resource_type: 4_i8,
        resource_name: "1",
        configs: [config]
    });
    for is_dry_run in [true, false] {
        client
            .call(
                1,
                &message!(IncrementalAlterConfigsRequest {
                    resources: [resource.clone()],
                    validate_only: is_dry_run
                }),
            )
            .await;
    }
    let resource = message!(AlterConfigsResource {
        resource_type: 4_i8,
        resource_name: "9"
    });
    client
        .call(
            1,
            &message!(AlterConfigsRequest {
                resources: [resource]
            }),
        )
        .await;
}

async fn send_invalid_topic_changes(client: &mut Client) {
    let topic = message!(CreatableTopic { name: "a b" });
    client
        .call(5, &message!(CreateTopicsRequest { topics: [topic] }))
        .await;
    let topic = message!(CreatePartitionsTopic {
        name: "t",
        count: -1
    });
    client
        .call(1, &message!(CreatePartitionsRequest { topics: [topic] }))
        .await;
    client
        .call(
            4,
            &message!(DeleteTopicsRequest {
                topic_names: ["a b".to_owned()]
            }),
        )
        .await;
    let topic = message!(DeleteRecordsTopic { name: "t" });
    client
        .call(1, &message!(DeleteRecordsRequest { topics: [topic] }))
        .await;
    let topic = message!(ElectLeadersTopic {
        topic: "t",
        partitions: [0]
    });
    client
        .call(
            1,
            &message!(ElectLeadersRequest {
                topic_partitions: vec![topic]
            }),
        )
        .await;
    let topic = message!(ReassignableTopic {
        name: "a b",
        partitions: [ReassignablePartition::default()]
    });
    client
        .call(
            0,
            &message!(AlterPartitionReassignmentsRequest { topics: [topic] }),
        )
        .await;
}

async fn send_other_invalid_changes(client: &mut Client) {
    client
        .call(0, &message!(OffsetDeleteRequest { group_id: "g" }))
        .await;
    client
        .call(0, &message!(UnregisterBrokerRequest { broker_id: 9 }))
        .await;
    client
        .call(
            3,
            &message!(CreateAclsRequest {
                creations: [AclCreation::default()]
            }),
        )
        .await;
    let filter = message!(DeleteAclsFilter { operation: 0_i8 });
    client
        .call(3, &message!(DeleteAclsRequest { filters: [filter] }))
        .await;
    client
        .call(
            1,
            &message!(AlterClientQuotasRequest {
                entries: [AlteredClientQuota::default()]
            }),
        )
        .await;
    let upsertion = message!(ScramCredentialUpsertion { name: "eve" });
    client
        .call(
            0,
            &message!(AlterUserScramCredentialsRequest {
                upsertions: [upsertion]
            }),
        )
        .await;
}

/// The audit log of a node that runs on this thread.
struct CapturedLog {
    file: NamedTempFile,
    /// While only one subscriber exists, tracing lets the thread of another test disable a log statement for all.
    _second: Dispatch,
    _logging: DefaultGuard,
}

impl CapturedLog {
    fn start() -> Self {
        let file = NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter("audit=info")
            .with_ansi(false)
            .with_writer(Arc::new(file.reopen().unwrap()));

        Self {
            file,
            _second: Dispatch::new(NoSubscriber::default()),
            _logging: tracing::subscriber::set_default(subscriber.finish()),
        }
    }

    fn text(&self) -> String {
        std::fs::read_to_string(self.file.path()).unwrap()
    }
}

#[tokio::test]
async fn every_refused_change_is_audited_once_as_a_failure() {
    let log = CapturedLog::start();
    let server = Server::start().await;
    server.close(&[]).await;
    let mut admin = server.connect_as(ADMIN).await;
    send_invalid_config_changes(&mut admin).await;
    send_invalid_topic_changes(&mut admin).await;
    send_other_invalid_changes(&mut admin).await;
    server.stop().await;

    let log = log.text();
    let failures = log
        .lines()
        .filter(|line| line.contains("outcome=\"failure\""));
    let actions = failures.map(|line| {
        line.split("action=\"")
            .nth(1)
            .unwrap()
            .split('"')
            .next()
            .unwrap()
    });
    let expected = "alter_config alter_config create_topic alter_topic delete_topic delete_records elect_leaders \
                    reassign_replicas delete_offsets remove_node create_acl delete_acl set_quota set_password";
    assert_eq!(actions.collect::<Vec<_>>().join(" "), expected, "{log}");
    assert!(!log.contains("hunter2"), "{log}");
}

/// Commits without being a member, as both a tool and a consumer with assigned partitions do.
async fn commit(client: &mut Client, offset: i64) {
    let partition = message!(OffsetCommitRequestPartition {
        committed_offset: offset
    });
    let topic = message!(OffsetCommitRequestTopic {
        name: "orders",
        partitions: [partition]
    });
    let request = message!(OffsetCommitRequest {
        group_id: "g",
        generation_id_or_member_epoch: -1_i32,
        topics: [topic]
    });

    eventually("the commit", async || {
        let response = client.call(8, &request).await;
        response.topics[0].partitions[0].error_code == KafkaError::NONE
    })
    .await;
}

#[tokio::test]
async fn resets_and_deletions_log_the_former_offsets_but_steady_commits_do_not() {
    let log = CapturedLog::start();
    let server = Server::start().await;
    server.topic("orders", 1, &[]).await;

    let mut consumer = server.connect().await;
    for offset in 1..=9 {
        commit(&mut consumer, offset).await;
    }

    let mut tool = server.connect().await;
    commit(&mut tool, 20).await;
    let topic = message!(OffsetDeleteRequestTopic {
        name: "orders",
        partitions: [OffsetDeleteRequestPartition::default()]
    });
    tool.call(
        0,
        &message!(OffsetDeleteRequest {
            group_id: "g",
            topics: [topic]
        }),
    )
    .await;
    commit(&mut tool, 30).await;
    tool.call(
        2,
        &message!(DeleteGroupsRequest {
            groups_names: ["g".to_owned()]
        }),
    )
    .await;
    server.stop().await;

    let log = log.text();
    let lines = log.lines().filter(|it| it.contains("replaced_offsets"));
    let details = lines.filter_map(|line| line.split("details=\"").nth(1)?.split('"').next());
    let expected = ["orders,0,9", "orders,0,20", "orders,0,30"];
    assert_eq!(details.collect::<Vec<_>>(), expected, "{log}");
}
