//! Which versions are advertised and what becomes of the others.

use floe_kafka_codec::messages::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest, ApiVersionsRequest,
    ApiVersionsResponse, DescribeConfigsRequest, DescribeConfigsResource, DescribeLogDirsRequest,
    FeatureUpdateKey, MetadataRequest, UpdateFeaturesRequest,
};
use floe_kafka_codec::{APIS, ApiKey, KafkaError, Request};

use crate::server::{Client, Server};

fn request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "test".to_owned(),
        client_software_version: "1.0".to_owned(),
        ..Default::default()
    }
}

fn range(response: &ApiVersionsResponse, api: ApiKey) -> Option<(i16, i16)> {
    let mut keys = response.api_keys.iter();
    let found = keys.find(|one| one.api_key == api.number())?;
    Some((found.min_version, found.max_version))
}

/// A request header by hand, with an empty client id.
fn header(api_key: i16, version: i16, correlation_id: i32) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.extend(api_key.to_be_bytes());
    bytes.extend(version.to_be_bytes());
    bytes.extend(correlation_id.to_be_bytes());
    bytes.extend(0i16.to_be_bytes());
    bytes
}

fn framed(body: &[u8]) -> Vec<u8> {
    let mut frame = i32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
    frame.extend(body);
    frame
}

#[tokio::test]
async fn an_unknown_version_of_api_versions_is_answered_in_version_0() {
    let server = Server::start().await;
    for version in [6, 99, i16::MAX] {
        let mut client = server.connect().await;
        let mut bytes = header(18, version, 7);
        // Tagged fields of the header, then the two names: what a newer client sends.
        bytes.extend([0, 2, b'a', 2, b'1', 0]);
        client.send_bytes(&framed(&bytes)).await;
        let frame = client.frame().await.unwrap();
        let mut expected = 7i32.to_be_bytes().to_vec();
        expected.extend(35i16.to_be_bytes());
        expected.extend(1i32.to_be_bytes());
        expected.extend([0, 18, 0, 0, 0, 5]);
        assert_eq!(frame, expected);
        // The client asks again at once, on the same connection.
        let again = client.call(4, &request()).await;
        assert_eq!(again.error_code, KafkaError::NONE);
    }
    server.stop().await;
}

#[tokio::test]
async fn every_version_of_api_versions_lists_the_same() {
    let server = Server::start().await;
    let mut client = server.connect().await;
    let newest = client.call(5, &request()).await.api_keys;
    for version in 0..=4 {
        assert_eq!(client.call(version, &request()).await.api_keys, newest);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_client_that_meant_another_cluster_or_node_is_told_to_bootstrap_again() {
    let server = Server::start().await;
    let own = server.broker().cluster_id().unwrap().to_string();
    let misrouted = KafkaError::REBOOTSTRAP_REQUIRED;

    for (cluster_id, node_id, expected) in [
        (Some(own.as_str()), 1, KafkaError::NONE),
        (None, -1, KafkaError::NONE),
        (Some(own.as_str()), 2, misrouted),
        (Some("another"), 1, misrouted),
        (Some(own.as_str()), -1, KafkaError::INVALID_REQUEST),
        (None, 1, KafkaError::INVALID_REQUEST),
    ] {
        let intended = ApiVersionsRequest {
            cluster_id: cluster_id.map(str::to_owned),
            node_id,
            ..request()
        };
        let response = server.connect().await.call(5, &intended).await;
        assert_eq!(response.error_code, expected, "{cluster_id:?} {node_id}");
    }
    server.stop().await;
}

/// Web consoles find a release by it, and change single settings only where they find one.
#[tokio::test]
async fn a_release_of_kafka_is_told_as_a_feature_and_as_a_setting() {
    let server = Server::start().await;
    let mut client = server.connect().await;
    for version in [3, 4] {
        let told = client.call(version, &request()).await;
        let (supported, finalized) = (&told.supported_features, &told.finalized_features);
        assert_eq!(supported[0].name.as_str(), "metadata.version");
        assert_eq!(finalized[0].name, "metadata.version");
        assert_eq!(
            finalized[0].min_version_level,
            finalized[0].max_version_level
        );
        let known = supported[0].min_version..=supported[0].max_version;
        assert!(known.contains(&finalized[0].max_version_level));
        assert!(told.finalized_features_epoch >= 0, "what is told counts");
    }
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: 4,
            resource_name: "1".to_owned(),
            configuration_keys: Some(vec!["inter.broker.protocol.version".to_owned()]),
        }],
        ..DescribeConfigsRequest::default()
    };
    let found = client.call(4, &request).await.results.remove(0).configs;
    assert!(found[0].value.as_ref().unwrap().starts_with("4."));
    server.stop().await;
}

#[tokio::test]
async fn librdkafka_finds_every_version_that_its_features_need() {
    let server = Server::start().await;
    let listed = server.connect().await.call(3, &request()).await;
    let needed = [
        (ApiKey::Produce, 0),
        (ApiKey::Produce, 7),
        (ApiKey::Fetch, 4),
        (ApiKey::Fetch, 10),
        (ApiKey::ListOffsets, 1),
        (ApiKey::InitProducerId, 0),
        (ApiKey::FindCoordinator, 0),
        (ApiKey::OffsetCommit, 2),
        (ApiKey::OffsetFetch, 1),
        (ApiKey::JoinGroup, 0),
        (ApiKey::SyncGroup, 0),
        (ApiKey::Heartbeat, 0),
        (ApiKey::LeaveGroup, 0),
    ];
    for (api, version) in needed {
        let (min, max) = range(&listed, api).unwrap();
        assert!((min..=max).contains(&version), "{api:?} {version}");
    }
    server.stop().await;
}

#[tokio::test]
async fn no_version_is_advertised_early_and_no_api_that_only_brokers_send() {
    let server = Server::start().await;
    let listed = server.connect().await.call(3, &request()).await;
    assert_eq!(range(&listed, ApiKey::OffsetCommit), Some((1, 9)));
    assert_eq!(range(&listed, ApiKey::InitProducerId), Some((0, 5)));
    assert_eq!(range(&listed, ApiKey::AddPartitionsToTxn), Some((0, 5)));
    let write_txn_markers = 27;
    assert!(
        listed
            .api_keys
            .iter()
            .all(|one| one.api_key != write_txn_markers)
    );
    assert!(listed.api_keys.iter().all(|one| {
        let api = APIS.iter().find(|api| api.key.number() == one.api_key);
        api.is_some_and(|api| (api.advertised_min, api.max) == (one.min_version, one.max_version))
    }));
    server.stop().await;
}

#[tokio::test]
async fn other_unknown_versions_and_apis_close_the_connection() {
    let server = Server::start().await;
    for (api_key, version) in [
        (3, 99),
        (3, -1),
        (0, 2),
        (1, 18),
        (999, 0),
        (-1, 0),
        (24, 6),
        (27, 1),
    ] {
        let mut client = server.connect().await;
        client
            .send_bytes(&framed(&header(api_key, version, 1)))
            .await;
        assert!(client.is_closed().await, "{api_key} {version}");
    }
    // And nobody else notices.
    let mut client = server.connect().await;
    client.call(4, &request()).await;
    server.stop().await;
}

#[tokio::test]
async fn unknown_tagged_fields_are_skipped() {
    let server = Server::start().await;
    let mut client = server.connect().await;
    let frame = MetadataRequest::default()
        .to_frame(9, 1, None)
        .unwrap()
        .to_bytes();
    let mut bytes = frame[4..].to_vec();
    // The body ends with the count of its tagged fields: one, number 99, of three bytes.
    assert_eq!(bytes.pop(), Some(0));
    bytes.extend([1, 99, 3, 1, 2, 3]);
    client.send_bytes(&framed(&bytes)).await;
    let (_, response) = client.answer::<MetadataRequest>(9).await;
    assert_eq!(response.brokers.len(), 1);
    server.stop().await;
}

/// franz-go reports the newest release of which no client API is missing.
#[tokio::test]
async fn every_client_api_of_kafka_3_9_is_advertised() {
    let server = Server::start().await;
    let listed = server.connect().await.call(3, &request()).await.api_keys;
    for key in [0..=3, 8..=26, 28..=51, 60..=61, 65..=66, 68..=69]
        .into_iter()
        .flatten()
    {
        assert!(listed.iter().any(|one| one.api_key == key), "{key}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_feature_can_only_be_set_to_its_current_version() {
    let server = Server::start().await;
    let mut client = server.connect().await;
    let refused = KafkaError::INVALID_UPDATE_VERSION;
    for (feature, max_version_level, expected) in [
        ("group.version", 1, KafkaError::NONE),
        ("group.version", 0, refused),
        ("share.version", 1, refused),
    ] {
        let update = FeatureUpdateKey {
            feature: feature.to_owned(),
            max_version_level,
            ..FeatureUpdateKey::default()
        };
        let request = UpdateFeaturesRequest {
            feature_updates: vec![update],
            ..UpdateFeaturesRequest::default()
        };
        assert_eq!(
            client.call(0, &request).await.results[0].error_code,
            expected
        );
        assert_eq!(client.call(2, &request).await.error_code, expected);
    }
    server.stop().await;
}

pub(crate) async fn move_replica(client: &mut Client, topic: &str, path: &str) -> KafkaError {
    let topics = vec![AlterReplicaLogDirTopic {
        name: topic.to_owned(),
        partitions: vec![0],
    }];
    let dirs = vec![AlterReplicaLogDir {
        path: path.to_owned(),
        topics,
    }];
    let response = client.call(2, &AlterReplicaLogDirsRequest { dirs }).await;
    response.results[0].partitions[0].error_code
}

#[tokio::test]
async fn a_replica_can_only_stay_in_the_data_directory() {
    let server = Server::start().await;
    server.topic("t", 1, &[]).await;
    let mut client = server.connect().await;
    let dirs = client.call(4, &DescribeLogDirsRequest::default()).await;
    let stayed = move_replica(&mut client, "t", &dirs.results[0].log_dir).await;
    assert_eq!(stayed, KafkaError::NONE);
    let moved = move_replica(&mut client, "t", "/other").await;
    assert_eq!(moved, KafkaError::LOG_DIR_NOT_FOUND);
    server.stop().await;
}
