//! What users may do by the rules of a closed cluster, API by API.

use floe_access::{AccessEdit, Operation, Resource, ResourceKind};
use floe_kafka_codec::messages::*;
use floe_kafka_codec::{APIS, ApiKey, KafkaError, Request};

use crate::access::{ADMIN, allow, every};
use crate::server::{Client, Server, batch, fetch_request, produce_request, produced};
use crate::transactions::Producer;
use crate::versions::move_replica;

const TOPIC: KafkaError = KafkaError::TOPIC_AUTHORIZATION_FAILED;
const GROUP: KafkaError = KafkaError::GROUP_AUTHORIZATION_FAILED;
const CLUSTER: KafkaError = KafkaError::CLUSTER_AUTHORIZATION_FAILED;

async fn ask<R: Request>(client: &mut Client, request: R) -> R::Response {
    client.call(R::API.versions().max, &request).await
}

/// What a user without a rule is answered about a topic or group of this name. A new API does not compile until
/// somebody decides.
#[expect(clippy::too_many_lines, reason = "a table")]
async fn refusal(client: &mut Client, api: ApiKey, name: &str) -> (KafkaError, KafkaError) {
    let name = || name.to_owned();
    let none = KafkaError::NONE;
    match api {
        ApiKey::ApiVersions | ApiKey::ListTransactions | ApiKey::ListGroups => (none, none),
        ApiKey::AddPartitionsToTxn
        | ApiKey::AddOffsetsToTxn
        | ApiKey::EndTxn
        | ApiKey::TxnOffsetCommit
        | ApiKey::DescribeTransactions => {
            let producer = Producer::made_up(&name());
            let expected = KafkaError::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
            (producer.try_api(client, api).await, expected)
        }
        // There is one login on a connection.
        ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => (none, none),
        ApiKey::DescribeCluster => {
            let request = DescribeClusterRequest {
                include_cluster_authorized_operations: true,
                ..DescribeClusterRequest::default()
            };
            let answer = ask(client, request).await;
            assert_eq!(answer.cluster_authorized_operations, 0);
            (answer.error_code, none)
        }
        ApiKey::Produce => {
            let request = produce_request(&name(), -1, batch(&["x"]));
            (produced(&ask(client, request).await).0, TOPIC)
        }
        ApiKey::Fetch => {
            let answer = client.call(12, &fetch_request(&name(), 0)).await;
            (answer.responses[0].partitions[0].error_code, TOPIC)
        }
        ApiKey::ListOffsets => {
            let topics = vec![ListOffsetsTopic {
                name: name(),
                partitions: vec![ListOffsetsPartition::default()],
            }];
            let request = ListOffsetsRequest {
                topics,
                ..ListOffsetsRequest::default()
            };
            let answer = ask(client, request).await;
            (answer.topics[0].partitions[0].error_code, TOPIC)
        }
        ApiKey::Metadata => {
            let topics = vec![MetadataRequestTopic {
                name: Some(name()),
                ..MetadataRequestTopic::default()
            }];
            let request = MetadataRequest {
                topics: Some(topics),
                ..MetadataRequest::default()
            };
            let answer = ask(client, request).await;
            assert_eq!(answer.topics[0].partitions.len(), 0);
            (answer.topics[0].error_code, TOPIC)
        }
        ApiKey::OffsetCommit => {
            let topics = vec![OffsetCommitRequestTopic {
                name: name(),
                partitions: vec![OffsetCommitRequestPartition::default()],
            }];
            let request = OffsetCommitRequest {
                group_id: name(),
                topics,
                ..OffsetCommitRequest::default()
            };
            let answer = ask(client, request).await;
            (answer.topics[0].partitions[0].error_code, GROUP)
        }
        ApiKey::OffsetFetch => {
            let request = OffsetFetchRequest {
                groups: vec![OffsetFetchRequestGroup {
                    group_id: name(),
                    ..OffsetFetchRequestGroup::default()
                }],
                ..OffsetFetchRequest::default()
            };
            (ask(client, request).await.groups[0].error_code, GROUP)
        }
        ApiKey::FindCoordinator => {
            let request = FindCoordinatorRequest {
                coordinator_keys: vec![name()],
                ..FindCoordinatorRequest::default()
            };
            (ask(client, request).await.coordinators[0].error_code, GROUP)
        }
        ApiKey::JoinGroup => {
            let request = JoinGroupRequest {
                group_id: name(),
                ..JoinGroupRequest::default()
            };
            (ask(client, request).await.error_code, GROUP)
        }
        ApiKey::Heartbeat => {
            let request = HeartbeatRequest {
                group_id: name(),
                ..HeartbeatRequest::default()
            };
            (ask(client, request).await.error_code, GROUP)
        }
        ApiKey::LeaveGroup => {
            let request = LeaveGroupRequest {
                group_id: name(),
                ..LeaveGroupRequest::default()
            };
            (ask(client, request).await.error_code, GROUP)
        }
        ApiKey::SyncGroup => {
            let request = SyncGroupRequest {
                group_id: name(),
                ..SyncGroupRequest::default()
            };
            (ask(client, request).await.error_code, GROUP)
        }
        ApiKey::DescribeGroups => {
            let request = DescribeGroupsRequest {
                groups: vec![name()],
                ..DescribeGroupsRequest::default()
            };
            (ask(client, request).await.groups[0].error_code, GROUP)
        }
        ApiKey::CreateTopics => {
            let topics = vec![CreatableTopic {
                name: name(),
                num_partitions: 1,
                replication_factor: 1,
                ..CreatableTopic::default()
            }];
            let request = CreateTopicsRequest {
                topics,
                ..CreateTopicsRequest::default()
            };
            (ask(client, request).await.topics[0].error_code, TOPIC)
        }
        ApiKey::DeleteTopics => {
            let topics = vec![DeleteTopicState {
                name: Some(name()),
                ..DeleteTopicState::default()
            }];
            let request = DeleteTopicsRequest {
                topics,
                ..DeleteTopicsRequest::default()
            };
            (ask(client, request).await.responses[0].error_code, TOPIC)
        }
        ApiKey::DeleteRecords => {
            let topics = vec![DeleteRecordsTopic {
                name: name(),
                partitions: vec![DeleteRecordsPartition::default()],
            }];
            let request = DeleteRecordsRequest {
                topics,
                ..DeleteRecordsRequest::default()
            };
            let answer = ask(client, request).await;
            (answer.topics[0].partitions[0].error_code, TOPIC)
        }
        ApiKey::InitProducerId => {
            let answer = ask(client, InitProducerIdRequest::default()).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::OffsetForLeaderEpoch => {
            let topics = vec![OffsetForLeaderTopic {
                topic: name(),
                partitions: vec![OffsetForLeaderPartition::default()],
            }];
            let request = OffsetForLeaderEpochRequest {
                topics,
                ..OffsetForLeaderEpochRequest::default()
            };
            let answer = ask(client, request).await;
            (answer.topics[0].partitions[0].error_code, TOPIC)
        }
        ApiKey::DescribeAcls => {
            let answer = ask(client, DescribeAclsRequest::default()).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::CreateAcls => {
            let creations = vec![AclCreation::default()];
            let answer = ask(client, CreateAclsRequest { creations }).await;
            (answer.results[0].error_code, CLUSTER)
        }
        ApiKey::DeleteAcls => {
            let filters = vec![DeleteAclsFilter::default()];
            let answer = ask(client, DeleteAclsRequest { filters }).await;
            (answer.filter_results[0].error_code, CLUSTER)
        }
        ApiKey::DescribeConfigs => {
            let resource = |resource_type, resource_name| DescribeConfigsResource {
                resource_type,
                resource_name,
                configuration_keys: None,
            };
            let request = DescribeConfigsRequest {
                resources: vec![resource(4, "1".to_owned()), resource(2, name())],
                ..DescribeConfigsRequest::default()
            };
            let answer = ask(client, request).await;
            assert_eq!(answer.results[0].error_code, CLUSTER);
            (answer.results[1].error_code, TOPIC)
        }
        ApiKey::AlterConfigs => {
            let resources = vec![AlterConfigsResource {
                resource_type: 2,
                resource_name: name(),
                ..AlterConfigsResource::default()
            }];
            let request = AlterConfigsRequest {
                resources,
                ..AlterConfigsRequest::default()
            };
            (ask(client, request).await.responses[0].error_code, TOPIC)
        }
        ApiKey::IncrementalAlterConfigs => {
            let resources = vec![IncrementalAlterConfigsResource {
                resource_type: 2,
                resource_name: name(),
                ..IncrementalAlterConfigsResource::default()
            }];
            let request = IncrementalAlterConfigsRequest {
                resources,
                ..IncrementalAlterConfigsRequest::default()
            };
            (ask(client, request).await.responses[0].error_code, TOPIC)
        }
        ApiKey::DescribeLogDirs => {
            let answer = ask(client, DescribeLogDirsRequest::default()).await;
            assert_eq!(answer.results.len(), 0);
            (answer.error_code, CLUSTER)
        }
        ApiKey::CreatePartitions => {
            let topics = vec![CreatePartitionsTopic {
                name: name(),
                count: 2,
                ..CreatePartitionsTopic::default()
            }];
            let request = CreatePartitionsRequest {
                topics,
                ..CreatePartitionsRequest::default()
            };
            (ask(client, request).await.results[0].error_code, TOPIC)
        }
        ApiKey::DeleteGroups => {
            let groups_names = vec![name()];
            let answer = ask(client, DeleteGroupsRequest { groups_names }).await;
            (answer.results[0].error_code, GROUP)
        }
        ApiKey::ElectLeaders => {
            let answer = ask(client, ElectLeadersRequest::default()).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::AlterPartitionReassignments => {
            let answer = ask(client, AlterPartitionReassignmentsRequest::default()).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::ListPartitionReassignments => {
            let answer = ask(client, ListPartitionReassignmentsRequest::default()).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::OffsetDelete => {
            let request = OffsetDeleteRequest {
                group_id: name(),
                ..OffsetDeleteRequest::default()
            };
            (ask(client, request).await.error_code, GROUP)
        }
        ApiKey::DescribeClientQuotas => {
            let answer = ask(client, DescribeClientQuotasRequest::default()).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::AlterClientQuotas => {
            let request = AlterClientQuotasRequest {
                entries: vec![AlteredClientQuota::default()],
                ..AlterClientQuotasRequest::default()
            };
            (ask(client, request).await.entries[0].error_code, CLUSTER)
        }
        ApiKey::DescribeUserScramCredentials => {
            let answer = ask(client, DescribeUserScramCredentialsRequest::default()).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::AlterUserScramCredentials => {
            let deletions = vec![ScramCredentialDeletion {
                name: ADMIN.to_owned(),
                mechanism: 1,
            }];
            let request = AlterUserScramCredentialsRequest {
                deletions,
                ..AlterUserScramCredentialsRequest::default()
            };
            (ask(client, request).await.results[0].error_code, CLUSTER)
        }
        ApiKey::DescribeQuorum => {
            let answer = ask(client, DescribeQuorumRequest::default()).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::DescribeProducers => {
            let topics = vec![DescribeProducersTopic {
                name: name(),
                partition_indexes: vec![0],
            }];
            let answer = ask(client, DescribeProducersRequest { topics }).await;
            (answer.topics[0].partitions[0].error_code, TOPIC)
        }
        ApiKey::CreateDelegationToken => {
            let answer = ask(client, CreateDelegationTokenRequest::default()).await;
            (
                answer.error_code,
                KafkaError::DELEGATION_TOKEN_AUTH_DISABLED,
            )
        }
        ApiKey::RenewDelegationToken => {
            let answer = ask(client, RenewDelegationTokenRequest::default()).await;
            (
                answer.error_code,
                KafkaError::DELEGATION_TOKEN_AUTH_DISABLED,
            )
        }
        ApiKey::ExpireDelegationToken => {
            let answer = ask(client, ExpireDelegationTokenRequest::default()).await;
            (
                answer.error_code,
                KafkaError::DELEGATION_TOKEN_AUTH_DISABLED,
            )
        }
        ApiKey::DescribeDelegationToken => {
            let answer = ask(client, DescribeDelegationTokenRequest::default()).await;
            (
                answer.error_code,
                KafkaError::DELEGATION_TOKEN_AUTH_DISABLED,
            )
        }
        ApiKey::UpdateFeatures => {
            let answer = ask(client, UpdateFeaturesRequest::default()).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::AlterReplicaLogDirs => (move_replica(client, &name(), "/").await, CLUSTER),
        ApiKey::UnregisterBroker => {
            let answer = ask(client, UnregisterBrokerRequest { broker_id: 1 }).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::ConsumerGroupHeartbeat => {
            let request = ConsumerGroupHeartbeatRequest {
                group_id: name(),
                ..ConsumerGroupHeartbeatRequest::default()
            };
            (ask(client, request).await.error_code, GROUP)
        }
        ApiKey::ConsumerGroupDescribe => {
            let request = ConsumerGroupDescribeRequest {
                group_ids: vec![name()],
                ..ConsumerGroupDescribeRequest::default()
            };
            (ask(client, request).await.groups[0].error_code, GROUP)
        }
        ApiKey::ShareGroupHeartbeat
        | ApiKey::ShareGroupDescribe
        | ApiKey::ShareFetch
        | ApiKey::ShareAcknowledge
        | ApiKey::DescribeShareGroupOffsets
        | ApiKey::AlterShareGroupOffsets
        | ApiKey::DeleteShareGroupOffsets => (
            crate::share_groups::try_api(client, api, &name()).await,
            GROUP,
        ),
        ApiKey::ListConfigResources => {
            let answer = ask(client, ListConfigResourcesRequest::default()).await;
            (answer.error_code, CLUSTER)
        }
        ApiKey::DescribeTopicPartitions => {
            let topics = vec![DescribeTopicPartitionsTopic { name: name() }];
            let request = DescribeTopicPartitionsRequest {
                topics,
                ..DescribeTopicPartitionsRequest::default()
            };
            (ask(client, request).await.topics[0].error_code, TOPIC)
        }
    }
}

#[tokio::test]
async fn each_api_refuses_a_user_without_acls_whatever_the_name() {
    let server = Server::start().await;
    server.topic("exists", 1, &[]).await;
    server.close(&["alice"]).await;
    let mut client = server.connect_as("alice").await;
    for served in APIS {
        for name in ["exists", "missing", "no/topic", ""] {
            let (found, expected) = refusal(&mut client, served.key, name).await;
            assert_eq!(found, expected, "{:?} '{name}'", served.key);
        }
    }
    let text = server.broker().metrics_text();
    assert!(text.contains("floe_access_denied_total{operation=\"Write\"}"));
    server.stop().await;
}

#[tokio::test]
async fn acls_allow_what_they_name_and_lists_show_nothing_else() {
    let server = Server::start().await;
    for topic in ["orders", "payments"] {
        server.topic(topic, 1, &[]).await;
    }
    server.close(&["alice", "bob"]).await;
    server
        .alter(vec![
            allow("alice", Operation::Write, Resource::Topic("orders")),
            allow("bob", Operation::Read, Resource::Topic("orders")),
            allow("bob", Operation::Read, Resource::Group("readers")),
        ])
        .await;
    let mut alice = server.connect_as("alice").await;
    // A rule counts at once, also on connections that are open already.
    assert_eq!(
        alice.produce("orders", batch(&["x"])).await.0,
        KafkaError::NONE
    );
    assert_eq!(alice.produce("payments", batch(&["x"])).await.0, TOPIC);
    let identity = ask(&mut alice, InitProducerIdRequest::default()).await;
    assert_eq!(
        identity.error_code,
        KafkaError::NONE,
        "she may write to a topic"
    );
    let mut bob = server.connect_as("bob").await;
    let read = bob.call(12, &fetch_request("orders", 0)).await;
    assert_eq!(read.responses[0].partitions[0].error_code, KafkaError::NONE);
    for client in [&mut alice, &mut bob] {
        let request = MetadataRequest {
            topics: None,
            include_topic_authorized_operations: true,
            ..MetadataRequest::default()
        };
        let seen = ask(client, request).await.topics;
        let names: Vec<_> = seen.iter().map(|topic| topic.name.as_deref()).collect();
        assert_eq!(names, [Some("orders")]);
    }
    // One that it may not see is made for nobody who only asks for it.
    let (error, _) = refusal(&mut bob, ApiKey::Metadata, "new").await;
    assert_eq!(error, TOPIC);
    let group = FindCoordinatorRequest {
        coordinator_keys: vec!["readers".to_owned(), "others".to_owned()],
        ..FindCoordinatorRequest::default()
    };
    let found = ask(&mut bob, group).await.coordinators;
    assert_eq!(
        (found[0].error_code, found[1].error_code),
        (KafkaError::NONE, GROUP)
    );
    server.stop().await;
}

/// A missing topic is made for whoever asks only if he may make it.
#[tokio::test]
async fn asking_for_a_topic_makes_it_only_for_those_who_may() {
    let server = Server::start().await;
    server.close(&["alice"]).await;
    let topics = every(ResourceKind::Topic);
    server
        .alter(vec![allow("alice", Operation::Describe, topics)])
        .await;
    let mut alice = server.connect_as("alice").await;
    assert_eq!(refusal(&mut alice, ApiKey::Metadata, "new").await.0, TOPIC);
    assert_eq!(server.broker().all_topics().len(), 0);
    server
        .alter(vec![allow("alice", Operation::Create, topics)])
        .await;
    let asked = refusal(&mut alice, ApiKey::Metadata, "new").await.0;
    assert_eq!(asked, KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(server.broker().all_topics().len(), 1);
    server.stop().await;
}

#[tokio::test]
async fn a_prepared_cluster_serves_everybody_and_lists_what_it_would_refuse() {
    let server = Server::start().await;
    server.topic("orders", 1, &[]).await;
    server.prepare(&["alice"]).await;
    let mut anonymous = server.connect().await;
    let written = anonymous.produce("orders", batch(&["x"])).await;
    assert_eq!(written.0, KafkaError::NONE);
    let mut alice = server.connect_as("alice").await;
    let read = alice.call(12, &fetch_request("orders", 0)).await;
    assert_eq!(read.responses[0].partitions[0].error_code, KafkaError::NONE);
    let listed = server.broker().let_through();
    let has = |principal: &str, operation| {
        let mut listed = listed.iter();
        listed.any(|one| {
            let resource = one.resource == "topic 'orders'";
            one.principal == principal && one.operation == operation && resource
        })
    };
    assert!(has("User:ANONYMOUS", Operation::Write) && has("User:alice", Operation::Read));
    // Nobody leaves a back door before it is closed.
    let creations = vec![AclCreation {
        resource_type: 2,
        resource_name: "*".to_owned(),
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: 2,
        permission_type: 3,
        ..AclCreation::default()
    }];
    let refused = ask(&mut alice, CreateAclsRequest { creations }).await;
    assert_eq!(refused.results[0].error_code, CLUSTER);
    server.stop().await;
}

#[tokio::test]
async fn acls_are_created_listed_and_deleted_by_kafka_requests() {
    let server = Server::start().await;
    server.close(&["alice"]).await;
    let mut admin = server.connect_as(ADMIN).await;
    let creation = |name: &str, principal: &str| AclCreation {
        resource_type: 2,
        resource_name: name.to_owned(),
        resource_pattern_type: 4,
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation: 4,
        permission_type: 3,
    };
    let creations = vec![creation("ord", "User:alice"), creation("ord", "Team:a")];
    let made = ask(&mut admin, CreateAclsRequest { creations })
        .await
        .results;
    assert_eq!(made[0].error_code, KafkaError::NONE);
    assert_eq!(made[1].error_code, KafkaError::INVALID_REQUEST);
    server.topic("orders", 1, &[]).await;
    let mut alice = server.connect_as("alice").await;
    assert_eq!(
        alice.produce("orders", batch(&["x"])).await.0,
        KafkaError::NONE
    );
    let any = DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..DescribeAclsRequest::default()
    };
    let listed = ask(&mut admin, any.clone()).await.resources;
    assert_eq!((listed.len(), listed[0].resource_name.as_str()), (1, "ord"));
    assert_eq!(listed[0].acls[0].principal, "User:alice");
    let filters = vec![DeleteAclsFilter {
        resource_type_filter: 1,
        pattern_type_filter: 2,
        resource_name_filter: Some("orders".to_owned()),
        operation: 1,
        permission_type: 1,
        ..DeleteAclsFilter::default()
    }];
    let deleted = ask(&mut admin, DeleteAclsRequest { filters })
        .await
        .filter_results;
    assert_eq!(deleted[0].matching_acls.len(), 1);
    assert_eq!(ask(&mut admin, any).await.resources.len(), 0);
    assert_eq!(alice.produce("orders", batch(&["x"])).await.0, TOPIC);
    server.stop().await;
}

/// Kafka's tools salt the password themselves.
#[tokio::test]
async fn users_are_made_and_deleted_by_kafkas_requests() {
    let server = Server::start().await;
    server.close(&["bob"]).await;
    let mut admin = server.connect_as(ADMIN).await;
    let (salt, iterations) = (b"salt".to_vec(), 8192);
    // PBKDF2-HMAC-SHA-256 of "pencil".
    let salted = pbkdf2_of_pencil();
    let upsertion = |name: &str, iterations| ScramCredentialUpsertion {
        name: name.to_owned(),
        mechanism: 1,
        iterations,
        salt: salt.clone().into(),
        salted_password: salted.clone().into(),
    };
    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion("carol", iterations), upsertion("dave", 1)],
        deletions: vec![ScramCredentialDeletion {
            name: "nobody".to_owned(),
            mechanism: 1,
        }],
    };
    let results = ask(&mut admin, request).await.results;
    let codes: Vec<_> = results
        .iter()
        .map(|one| (one.user.as_str(), one.error_code))
        .collect();
    assert_eq!(
        codes,
        [
            ("carol", KafkaError::NONE),
            ("dave", KafkaError::UNACCEPTABLE_CREDENTIAL),
            ("nobody", KafkaError::RESOURCE_NOT_FOUND),
        ]
    );
    let mut carol = server.connect().await;
    let mechanism = floe_access::Mechanism::ScramSha256;
    assert_eq!(carol.log_in(mechanism, "carol", "pencil").await, None);
    let described = ask(&mut admin, DescribeUserScramCredentialsRequest::default()).await;
    let users: Vec<_> = described
        .results
        .iter()
        .map(|one| one.user.as_str())
        .collect();
    assert_eq!(users, [ADMIN, "bob", "carol"]);
    assert_eq!(
        described.results[2].credential_infos[0].iterations,
        iterations
    );
    // Who may alter the cluster makes users, but does not become a superuser that way.
    server
        .alter(vec![allow("bob", Operation::Alter, Resource::Cluster)])
        .await;
    let mut bob = server.connect_as("bob").await;
    for (name, expected) in [("erin", KafkaError::NONE), (ADMIN, CLUSTER)] {
        let request = AlterUserScramCredentialsRequest {
            upsertions: vec![upsertion(name, iterations)],
            ..AlterUserScramCredentialsRequest::default()
        };
        assert_eq!(ask(&mut bob, request).await.results[0].error_code, expected);
    }
    server.stop().await;
}

/// `hashlib.pbkdf2_hmac("sha256", b"pencil", b"salt", 8192)`
pub(crate) fn pbkdf2_of_pencil() -> Vec<u8> {
    floe_model::from_hex::<32>("764bbc6a77f20f9ae603da11a0409e5d5a625c9d3b308f90b2ffd305028bfaed")
        .unwrap()
        .to_vec()
}

#[tokio::test]
async fn an_open_cluster_has_no_acls_and_anonymous_clients_cannot_create_users() {
    let server = Server::start().await;
    let mut client = server.connect().await;
    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![ScramCredentialUpsertion {
            name: "eve".to_owned(),
            mechanism: 1,
            iterations: 4096,
            salt: b"salt".to_vec().into(),
            salted_password: vec![1; 32].into(),
        }],
        ..AlterUserScramCredentialsRequest::default()
    };
    let refused = ask(&mut client, request).await.results.remove(0);
    assert_eq!(refused.error_code, CLUSTER);
    let text = refused.error_message.unwrap();
    assert!(text.contains("floe user create"), "{text}");
    server
        .alter(vec![AccessEdit::SetWithoutRules { is_allowed: false }])
        .await;
    let acls = ask(&mut client, DescribeAclsRequest::default()).await;
    assert_eq!(acls.error_code, KafkaError::SECURITY_DISABLED);
    server.stop().await;
}
