//! Frames byte by byte, written down from the protocol's rules. They must never change.

use bytes::Bytes;
use floe_model::TopicId;

use crate::messages::{
    AclCreationResult, AclDescription, ApiVersion, ApiVersionsRequest, ApiVersionsResponse,
    CreatableTopicResult, CreateAclsRequest, CreateAclsResponse, CreateTopicsRequest,
    CreateTopicsResponse, DeletableTopicResult, DeleteAclsFilterResult, DeleteAclsMatchingAcl,
    DeleteAclsRequest, DeleteAclsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse, DescribeConfigsRequest,
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
    DescribeLogDirsRequest, DescribeLogDirsResponse, FetchPartitionResponse, FetchRequest,
    FetchResponse, FetchTopicResponse, JoinGroupRequest, JoinGroupRequestProtocol,
    LeaderIdAndEpoch, MetadataRequest, NodeEndpoint, OffsetCommitRequest, OffsetCommitResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic, ProduceRequest, ProduceResponse,
};
use crate::tests::{body_of, from_hex, sample_of};
use crate::writer::SIZE_PREFIX_BYTES;
use crate::{KafkaError, Message, Request, RequestHeader};

/// The frame encodes to `hex`, size included, and its body decodes to the request again.
pub(super) fn check_request<R: Request + PartialEq + std::fmt::Debug>(
    request: &R,
    version: i16,
    hex: &str,
) {
    let frame = request
        .to_frame(version, 1, Some("rdkafka"))
        .unwrap()
        .to_bytes();
    assert_eq!(frame, from_hex(hex), "{frame:02x}");
    let (header, body) = RequestHeader::decode(&frame.slice(SIZE_PREFIX_BYTES..)).unwrap();
    assert_eq!(header.client_id.as_deref(), Some("rdkafka"));
    assert_eq!(R::decode(&body, header.api_version).as_ref(), Ok(request));
}

pub(super) fn check_response<R: Request>(response: &R::Response, version: i16, hex: &str)
where
    R::Response: PartialEq + std::fmt::Debug,
{
    let frame = R::response_frame(response, version, 1).unwrap().to_bytes();
    assert_eq!(frame, from_hex(hex), "{frame:02x}");
    let frame = frame.slice(SIZE_PREFIX_BYTES..);
    let (header, decoded) = R::decode_response(&frame, version).unwrap();
    assert_eq!((header.correlation_id, &decoded), (1, response));
}

#[test]
fn first_request_of_librdkafka() {
    let request = ApiVersionsRequest {
        client_software_name: "librdkafka".into(),
        client_software_version: "2.0.2".into(),
        ..ApiVersionsRequest::default()
    };
    let hex = "00000024 0012 0003 00000001 0007 72646b61666b61 00
        0b 6c696272646b61666b61 06 322e302e32 00";
    check_request(&request, 3, hex);
}

#[test]
fn api_versions_5_names_the_intended_cluster_and_node() {
    let request = ApiVersionsRequest {
        client_software_name: "a".into(),
        client_software_version: "1".into(),
        cluster_id: Some("id".into()),
        node_id: 2,
    };
    let hex = "0000001e 0012 0005 00000001 0007 72646b61666b61 00
        02 61 02 31 03 6964 00000002 00";
    check_request(&request, 5, hex);
}

#[test]
fn reply_to_an_unknown_version_of_api_versions_has_a_32_bit_count() {
    let response = ApiVersionsResponse {
        error_code: KafkaError::UNSUPPORTED_VERSION,
        api_keys: vec![ApiVersion {
            api_key: 18,
            min_version: 0,
            max_version: 4,
        }],
        ..Default::default()
    };
    let hex = "00000010 00000001 0023 00000001 0012 0000 0004";
    check_response::<ApiVersionsRequest>(&response, 0, hex);
}

#[test]
fn api_versions_response_has_no_tags_in_its_header() {
    let response = ApiVersionsResponse {
        api_keys: vec![ApiVersion {
            api_key: 18,
            min_version: 0,
            max_version: 4,
        }],
        finalized_features_epoch: 5,
        ..Default::default()
    };
    let hex = "0000001d 00000001 0000 02 0012 0000 0004 00 00000000
        01 01 08 0000000000000005";
    check_response::<ApiVersionsRequest>(&response, 3, hex);
}

#[test]
fn metadata_of_all_topics() {
    let request = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    check_request(
        &request,
        1,
        "00000015 0003 0001 00000001 0007 72646b61666b61 ffffffff",
    );
    let hex = "00000016 0003 000c 00000001 0007 72646b61666b61 00 00 01 00 00";
    check_request(&request, 12, hex);
}

#[test]
fn produce_request_of_version_3() {
    let hex = "0000002f 0000 0003 00000001 0007 72646b61666b61
        ffff ffff 00007530 00000001 0001 74 00000001 00000002 00000003 616263";
    let body = from_hex(hex).slice(4 + 17..);
    let request = ProduceRequest::decode(&body, 3).unwrap();
    assert_eq!(
        (request.transactional_id.as_deref(), request.acks),
        (None, -1)
    );
    assert_eq!(
        (request.timeout_ms, request.topic_data[0].name.as_str()),
        (30_000, "t")
    );
    let partition = &request.topic_data[0].partition_data[0];
    assert_eq!(
        (partition.index, partition.records.as_deref()),
        (2, Some(&b"abc"[..]))
    );
    check_request(&request, 3, hex);
}

#[test]
fn leader_hint_in_a_fetch_response() {
    let partition = FetchPartitionResponse {
        partition_index: 1,
        error_code: KafkaError::NOT_LEADER_OR_FOLLOWER,
        high_watermark: -1,
        current_leader: LeaderIdAndEpoch {
            leader_id: 2,
            leader_epoch: 9,
        },
        records: Some(Bytes::new().into()),
        ..Default::default()
    };
    let response = FetchResponse {
        responses: vec![FetchTopicResponse {
            topic_id: TopicId([0xab; 16]),
            partitions: vec![partition],
            ..Default::default()
        }],
        node_endpoints: vec![NodeEndpoint {
            node_id: 2,
            host: "h".into(),
            port: 9092,
            rack: None,
        }],
        ..Default::default()
    };
    let hex = "00000062 00000001 00
        00000000 0000 00000000
        02 abababababababababababababababab
        02 00000001 0006 ffffffffffffffff ffffffffffffffff ffffffffffffffff 00 ffffffff 01
        01 01 09 00000002 00000009 00
        00
        01 00 0d 02 00000002 02 68 00002384 00 00";
    check_response::<FetchRequest>(&response, 16, hex);
}

#[test]
fn produce_response_of_version_10_without_topics() {
    let response = ProduceResponse {
        throttle_time_ms: 7,
        ..Default::default()
    };
    check_response::<ProduceRequest>(&response, 10, "0000000b 00000001 00 01 00000007 00");
}

#[test]
fn join_group_of_version_5() {
    let request = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 300_000,
        group_instance_id: Some("i".into()),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: Bytes::from_static(b"\x00\x01"),
        }],
        ..Default::default()
    };
    let hex = "0000003c 000b 0005 00000001 0007 72646b61666b61
        0001 67 00002710 000493e0 0000 0001 69 0008 636f6e73756d6572
        00000001 0005 72616e6765 00000002 0001";
    check_request(&request, 5, hex);
}

/// The request with which the Java client lists all topic ACLs, as MirrorMaker does.
#[test]
fn acls_of_all_topics_and_the_answer_of_a_broker_without_any() {
    let request = DescribeAclsRequest {
        resource_type_filter: 2,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let hex = "0000001a 001d 0003 00000001 0007 72646b61666b61 00 02 00 01 00 00 01 01 00";
    check_request(&request, 3, hex);
    let response = DescribeAclsResponse {
        error_code: KafkaError::SECURITY_DISABLED,
        error_message: Some("no".into()),
        ..Default::default()
    };
    let hex = "00000010 00000001 00 00000000 0036 03 6e6f 01 00";
    check_response::<DescribeAclsRequest>(&response, 3, hex);
}

/// Versions that Kafka 4 dropped and older clients still speak. The bytes are those that
/// kafka-python 2.0.2 writes for the same values; its requests are in the corpus.
#[test]
fn answers_to_older_clients_about_topics() {
    let topic = |error_message: Option<&str>| CreateTopicsResponse {
        topics: vec![CreatableTopicResult {
            name: "orders".into(),
            error_code: KafkaError::TOPIC_ALREADY_EXISTS,
            error_message: error_message.map(str::to_owned),
            ..Default::default()
        }],
        ..Default::default()
    };
    let hex = "00000012 00000001 00000001 0006 6f7264657273 0024";
    check_response::<CreateTopicsRequest>(&topic(None), 0, hex);
    let hex = "0000001c 00000001 00000001 0006 6f7264657273 0024 0008 6973207468657265";
    check_response::<CreateTopicsRequest>(&topic(Some("is there")), 1, hex);

    let deleted = DeleteTopicsResponse {
        responses: vec![DeletableTopicResult {
            name: Some("a".into()),
            error_code: KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
            ..Default::default()
        }],
        ..Default::default()
    };
    let hex = "0000000d 00000001 00000001 0001 61 0003";
    check_response::<DeleteTopicsRequest>(&deleted, 0, hex);

    let entry = DescribeConfigsResourceResult {
        name: "retention.ms".into(),
        value: Some("1000".into()),
        is_default: true,
        ..Default::default()
    };
    let described = DescribeConfigsResponse {
        results: vec![DescribeConfigsResult {
            resource_type: 2,
            resource_name: "orders".into(),
            configs: vec![entry],
            ..Default::default()
        }],
        ..Default::default()
    };
    let hex = "00000034 00000001 00000000 00000001 0000 ffff 02 0006 6f7264657273
        00000001 000c 726574656e74696f6e2e6d73 0004 31303030 00 01 00";
    check_response::<DescribeConfigsRequest>(&described, 0, hex);
}

#[test]
fn answers_to_older_clients_about_offsets_and_acls() {
    let outcome = |partition_index, error_code| OffsetCommitResponsePartition {
        partition_index,
        error_code,
    };
    let committed = OffsetCommitResponse {
        topics: vec![OffsetCommitResponseTopic {
            name: "orders".into(),
            partitions: vec![
                outcome(0, KafkaError::NONE),
                outcome(2, KafkaError::OFFSET_METADATA_TOO_LARGE),
            ],
        }],
        ..Default::default()
    };
    let hex = "00000020 00000001 00000001 0006 6f7264657273
        00000002 00000000 0000 00000002 000c";
    check_response::<OffsetCommitRequest>(&committed, 1, hex);

    let (error_code, error_message) = (KafkaError::SECURITY_DISABLED, Some("off".to_owned()));
    let rules = DescribeAclsResponse {
        error_code,
        error_message: error_message.clone(),
        resources: vec![DescribeAclsResource {
            resource_type: 2,
            resource_name: "orders".into(),
            acls: vec![AclDescription {
                principal: "User:a".into(),
                host: "*".into(),
                operation: 3,
                permission_type: 3,
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let hex = "0000002d 00000001 00000000 0036 0003 6f6666 00000001 02 0006 6f7264657273
        00000001 0006 557365723a61 0001 2a 03 03";
    check_response::<DescribeAclsRequest>(&rules, 0, hex);

    let made = CreateAclsResponse {
        results: vec![AclCreationResult {
            error_code,
            error_message: error_message.clone(),
        }],
        ..Default::default()
    };
    let hex = "00000013 00000001 00000000 00000001 0036 0003 6f6666";
    check_response::<CreateAclsRequest>(&made, 0, hex);

    let removed = DeleteAclsResponse {
        filter_results: vec![DeleteAclsFilterResult {
            error_code,
            error_message,
            matching_acls: vec![DeleteAclsMatchingAcl {
                resource_type: 2,
                resource_name: "orders".into(),
                principal: "User:a".into(),
                host: "*".into(),
                operation: 3,
                permission_type: 3,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    let hex = "00000031 00000001 00000000 00000001 0036 0003 6f6666
        00000001 0000 ffff 02 0006 6f7264657273 0006 557365723a61 0001 2a 03 03";
    check_response::<DeleteAclsRequest>(&removed, 0, hex);
}

/// This version only signals that the broker responds before it throttles.
#[test]
fn describe_log_dirs_of_version_0_has_the_bytes_of_version_1() {
    for seed in 0..20 {
        let request: DescribeLogDirsRequest = sample_of(0, seed);
        assert_eq!(body_of(&request, 0), body_of(&request, 1));
        let response: DescribeLogDirsResponse = sample_of(0, seed);
        assert_eq!(body_of(&response, 0), body_of(&response, 1));
    }
}
