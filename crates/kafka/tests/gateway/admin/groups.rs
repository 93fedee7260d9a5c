//! Classic groups and their offsets as clients of every age ask for them.

use bytes::Bytes;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    ApiVersionsRequest, DeleteGroupsRequest, DescribeGroupsRequest, EndTxnRequest,
    FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol,
    JoinGroupResponse, LeaveGroupMember, LeaveGroupRequest, ListGroupsRequest, OffsetCommitRequest,
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetDeleteRequest,
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic, OffsetFetchRequest,
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, SyncGroupRequest, SyncGroupRequestAssignment,
};

use crate::cluster::{Client, Cluster};

const GROUP: &str = "billing";

fn join(member_id: &str) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        member_id: member_id.to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".to_owned(),
            metadata: Bytes::from_static(b"\0\0\0\0\0\x01\0\x06orders\xff\xff\xff\xff"),
        }],
        ..JoinGroupRequest::default()
    }
}

fn commit(
    generation: i32,
    member_id: &str,
    partition_index: i32,
    text: &str,
) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        generation_id_or_member_epoch: generation,
        member_id: member_id.to_owned(),
        topics: vec![OffsetCommitRequestTopic {
            name: "orders".to_owned(),
            partitions: vec![OffsetCommitRequestPartition {
                partition_index,
                committed_offset: 42,
                committed_leader_epoch: 3,
                committed_metadata: Some(text.to_owned()),
                ..OffsetCommitRequestPartition::default()
            }],
        }],
        ..OffsetCommitRequest::default()
    }
}

async fn committed(client: &mut Client, version: i16, request: &OffsetCommitRequest) -> KafkaError {
    let response = client.call(version, request).await;
    response.topics[0].partitions[0].error_code
}

fn fetched(partition_indexes: Vec<i32>) -> Vec<OffsetFetchRequestTopic> {
    vec![OffsetFetchRequestTopic {
        name: "orders".to_owned(),
        partition_indexes,
    }]
}

fn fetch(topics: Option<Vec<OffsetFetchRequestTopic>>) -> OffsetFetchRequest {
    OffsetFetchRequest {
        group_id: GROUP.to_owned(),
        topics,
        ..OffsetFetchRequest::default()
    }
}

async fn coordinator(cluster: &Cluster) -> u32 {
    let request = FindCoordinatorRequest {
        coordinator_keys: vec![GROUP.to_owned()],
        ..FindCoordinatorRequest::default()
    };
    let mut client = cluster.connect(1).await;
    loop {
        let response = client.call(4, &request).await;
        let found = &response.coordinators[0];
        match found.error_code {
            KafkaError::NONE => return u32::try_from(found.node_id).unwrap(),
            KafkaError::COORDINATOR_NOT_AVAILABLE => {}
            other => panic!("{other}"),
        }
    }
}

/// Asks again while the coordinator takes office.
async fn joined(
    client: &mut Client,
    version: i16,
    request: &JoinGroupRequest,
) -> JoinGroupResponse {
    loop {
        let response = client.call(version, request).await;
        match response.error_code {
            KafkaError::COORDINATOR_LOAD_IN_PROGRESS | KafkaError::NOT_COORDINATOR => {}
            _ => return response,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "one case after another")]
async fn members_of_every_age_join_sync_beat_commit_and_leave() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 2).await;
    let mut client = cluster.connect(coordinator(&cluster).await).await;

    // From version 4 on the id comes first.
    let first = joined(&mut client, 4, &join("")).await;
    assert_eq!(first.error_code, KafkaError::MEMBER_ID_REQUIRED);
    assert!(first.member_id.starts_with("test-"));
    let second = joined(&mut client, 4, &join(&first.member_id)).await;
    assert_eq!(second.error_code, KafkaError::NONE);
    assert_eq!(
        (second.member_id.as_str(), second.generation_id),
        (first.member_id.as_str(), 1)
    );
    let leave = LeaveGroupRequest {
        group_id: GROUP.to_owned(),
        member_id: second.member_id.clone(),
        ..LeaveGroupRequest::default()
    };
    assert_eq!(client.call(2, &leave).await.error_code, KafkaError::NONE);
    assert_eq!(
        client.call(2, &leave).await.error_code,
        KafkaError::UNKNOWN_MEMBER_ID
    );

    // Before, a member joins at once.
    let mut generation = 0;
    let mut member_id = String::new();
    for version in [0, 1, 3, 9] {
        let asked = match version {
            9 => join(&member_id),
            _ => join(""),
        };
        let response = joined(&mut client, version, &asked).await;
        assert_eq!(response.error_code, KafkaError::NONE, "version {version}");
        assert!(response.generation_id > generation, "version {version}");
        (generation, member_id) = (response.generation_id, response.member_id);
        let sync = SyncGroupRequest {
            group_id: GROUP.to_owned(),
            generation_id: generation,
            member_id: member_id.clone(),
            assignments: vec![SyncGroupRequestAssignment {
                member_id: member_id.clone(),
                assignment: Bytes::from_static(b"yours"),
            }],
            ..SyncGroupRequest::default()
        };
        let synced = client.call(0, &sync).await;
        assert_eq!(
            (synced.error_code, &synced.assignment[..]),
            (KafkaError::NONE, &b"yours"[..])
        );
        if version == 9 {
            break;
        }
        let leave = LeaveGroupRequest {
            group_id: GROUP.to_owned(),
            members: vec![LeaveGroupMember {
                member_id: member_id.clone(),
                ..LeaveGroupMember::default()
            }],
            ..LeaveGroupRequest::default()
        };
        if version < 3 {
            let left = client.call(3, &leave).await;
            assert_eq!(left.members[0].error_code, KafkaError::NONE);
        }
    }
    let beat = |generation_id, member_id: &str| HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation_id,
        member_id: member_id.to_owned(),
        ..HeartbeatRequest::default()
    };
    for (asked, expected) in [
        (beat(generation, &member_id), KafkaError::NONE),
        (
            beat(generation - 1, &member_id),
            KafkaError::ILLEGAL_GENERATION,
        ),
        (beat(generation, "outsider"), KafkaError::UNKNOWN_MEMBER_ID),
    ] {
        assert_eq!(client.call(4, &asked).await.error_code, expected);
    }
    for (asked, expected) in [
        (commit(generation, &member_id, 0, "note"), KafkaError::NONE),
        (
            commit(generation - 1, &member_id, 0, ""),
            KafkaError::ILLEGAL_GENERATION,
        ),
        (
            commit(generation, "outsider", 0, ""),
            KafkaError::UNKNOWN_MEMBER_ID,
        ),
        (commit(-1, "", 0, ""), KafkaError::UNKNOWN_MEMBER_ID),
        (
            commit(generation, &member_id, 9, ""),
            KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
        ),
        (
            commit(generation, &member_id, 0, &"x".repeat(5_000)),
            KafkaError::OFFSET_METADATA_TOO_LARGE,
        ),
    ] {
        assert_eq!(committed(&mut client, 6, &asked).await, expected);
    }
    let hasty = JoinGroupRequest {
        session_timeout_ms: 1_000,
        ..join("")
    };
    assert_eq!(
        joined(&mut client, 5, &hasty).await.error_code,
        KafkaError::INVALID_SESSION_TIMEOUT
    );
    let connect = JoinGroupRequest {
        protocol_type: "connect".to_owned(),
        ..join("")
    };
    let clash = joined(&mut client, 5, &connect).await;
    assert_eq!(clash.error_code, KafkaError::INCONSISTENT_GROUP_PROTOCOL);
    let nameless = JoinGroupRequest {
        group_id: String::new(),
        ..join("")
    };
    assert_eq!(
        joined(&mut client, 5, &nameless).await.error_code,
        KafkaError::INVALID_GROUP_ID
    );

    let described = DescribeGroupsRequest {
        groups: vec![GROUP.to_owned()],
        ..DescribeGroupsRequest::default()
    };
    let group = client.call(5, &described).await.groups.remove(0);
    assert_eq!(
        (group.group_state.as_str(), group.protocol_data.as_str()),
        ("Stable", "range")
    );
    assert_eq!(&group.members[0].member_assignment[..], b"yours");
    assert_eq!(group.members[0].client_host, "/127.0.0.1");
    let delete = DeleteGroupsRequest {
        groups_names: vec![GROUP.to_owned(), "none".to_owned()],
    };
    let codes = client.call(2, &delete).await.results;
    let codes: Vec<_> = codes.into_iter().map(|one| one.error_code).collect();
    assert_eq!(
        codes,
        [KafkaError::NON_EMPTY_GROUP, KafkaError::GROUP_ID_NOT_FOUND]
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_whose_members_left_still_says_what_they_were() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 1).await;
    let mut client = cluster.connect(coordinator(&cluster).await).await;
    let member_id = joined(&mut client, 3, &join("")).await.member_id;
    let leave = LeaveGroupRequest {
        group_id: GROUP.to_owned(),
        member_id,
        ..LeaveGroupRequest::default()
    };
    let left = client.call(1, &leave).await;
    assert_eq!(left.error_code, KafkaError::NONE);
    let listed = client.call(5, &ListGroupsRequest::default()).await.groups;
    assert_eq!(
        (
            listed[0].protocol_type.as_str(),
            listed[0].group_state.as_str()
        ),
        ("consumer", "Empty")
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manually_assigned_consumer_commits_under_any_ids() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 1).await;
    let mut client = cluster.connect(coordinator(&cluster).await).await;
    while committed(&mut client, 6, &commit(-1, "", 0, "")).await != KafkaError::NONE {}
    for (member_id, instance_id) in [
        ("", Some("till 1")),
        ("5b0c", None),
        ("5b0c", Some("till 1")),
    ] {
        let named = OffsetCommitRequest {
            group_instance_id: instance_id.map(str::to_owned),
            ..commit(-1, member_id, 0, "")
        };
        assert_eq!(committed(&mut client, 8, &named).await, KafkaError::NONE);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_has_lost_its_membership_commits_nothing_until_it_has_joined_again() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 1).await;
    let mut tool = cluster.connect(coordinator(&cluster).await).await;
    let as_outsider = commit(-1, "", 0, "");
    while committed(&mut tool, 6, &as_outsider).await != KafkaError::NONE {}

    let mut consumer = cluster.connect(1).await;
    let unknown = KafkaError::UNKNOWN_MEMBER_ID;
    let heartbeat = HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation_id: 1,
        member_id: "expelled".to_owned(),
        ..HeartbeatRequest::default()
    };
    assert_eq!(consumer.call(1, &heartbeat).await.error_code, unknown);

    assert_eq!(committed(&mut consumer, 2, &as_outsider).await, unknown);
    assert_eq!(
        committed(&mut tool, 2, &as_outsider).await,
        KafkaError::NONE
    );
    let elsewhere = OffsetCommitRequest {
        group_id: "audit".to_owned(),
        ..as_outsider.clone()
    };
    assert_ne!(committed(&mut consumer, 2, &elsewhere).await, unknown);

    let member = joined(&mut consumer, 2, &join("")).await;
    let sync = SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: member.generation_id,
        member_id: member.member_id.clone(),
        ..SyncGroupRequest::default()
    };
    assert_eq!(consumer.call(1, &sync).await.error_code, KafkaError::NONE);
    let leave = LeaveGroupRequest {
        group_id: GROUP.to_owned(),
        member_id: member.member_id,
        ..LeaveGroupRequest::default()
    };
    assert_eq!(consumer.call(1, &leave).await.error_code, KafkaError::NONE);

    let error = committed(&mut consumer, 2, &as_outsider).await;
    assert_eq!(error, KafkaError::NONE);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn franz_go_must_give_up_its_partitions_before_it_joins_as_a_new_member() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 1).await;
    coordinator(&cluster).await;

    let mut owner = join("");
    owner.protocols[0].metadata = Bytes::from_static(
        b"\0\x01\0\0\0\x01\0\x06orders\xff\xff\xff\xff\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0",
    );
    for (software, request, expected) in [
        ("kgo", &owner, KafkaError::ILLEGAL_GENERATION),
        ("kgo", &join(""), KafkaError::MEMBER_ID_REQUIRED),
        ("librdkafka", &owner, KafkaError::MEMBER_ID_REQUIRED),
    ] {
        let mut client = cluster.connect(1).await;
        let introduction = ApiVersionsRequest {
            client_software_name: software.to_owned(),
            client_software_version: "1".to_owned(),
            ..ApiVersionsRequest::default()
        };
        client.call(4, &introduction).await;

        let response = joined(&mut client, 5, request).await;
        assert_eq!(response.error_code, expected, "{software}");
    }
    cluster.stop().await;
}

/// The Java client of before Kafka 2.2, where a program names no group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_without_a_group_store_their_offsets_under_the_empty_name() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 1).await;
    let mut client = cluster.connect(1).await;
    let nameless = FindCoordinatorRequest::default();
    while client.call(1, &nameless).await.error_code != KafkaError::NONE {}
    let nameless = |request| OffsetCommitRequest {
        group_id: String::new(),
        ..request
    };
    let stored = nameless(commit(-1, "", 0, ""));
    while committed(&mut client, 3, &stored).await != KafkaError::NONE {}
    let found = OffsetFetchRequest {
        group_id: String::new(),
        ..fetch(Some(fetched(vec![0])))
    };
    let found = client.call(3, &found).await;
    assert_eq!(found.topics[0].partitions[0].committed_offset, 42);
    let member = JoinGroupRequest {
        group_id: String::new(),
        ..join("")
    };
    let refused = client.call(3, &member).await;
    assert_eq!(refused.error_code, KafkaError::INVALID_GROUP_ID);
    cluster.stop().await;
}

/// KafkaJS does when what it had committed was trimmed, and when it resets a group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_that_stand_for_a_new_beginning_are_stored_as_they_are() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 1).await;
    let mut client = cluster.connect(coordinator(&cluster).await).await;
    for committed_offset in [-1, -2] {
        let mut request = commit(-1, "", 0, "");
        request.topics[0].partitions[0].committed_offset = committed_offset;
        while committed(&mut client, 6, &request).await != KafkaError::NONE {}
        let found = client.call(5, &fetch(Some(fetched(vec![0])))).await;
        let stored = &found.topics[0].partitions[0];
        assert_eq!(stored.committed_offset, committed_offset);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_of_outsiders_are_stored_found_listed_and_forgotten() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 2).await;
    let mut client = cluster.connect(coordinator(&cluster).await).await;
    while committed(&mut client, 6, &commit(-1, "", 0, "note")).await != KafkaError::NONE {}

    let found = client.call(5, &fetch(Some(fetched(vec![0, 1])))).await;
    let [stored, missing] = &found.topics[0].partitions[..] else {
        panic!("{found:?}");
    };
    assert_eq!(
        (stored.committed_offset, stored.committed_leader_epoch),
        (42, 3)
    );
    assert_eq!(stored.metadata.as_deref(), Some("note"));
    assert_eq!(
        (missing.committed_offset, missing.error_code),
        (-1, KafkaError::NONE)
    );
    let all = client.call(7, &fetch(None)).await;
    assert_eq!(all.topics[0].partitions.len(), 1);
    let several = OffsetFetchRequest {
        groups: ["billing", "nobody", "no\tname"]
            .map(|group| OffsetFetchRequestGroup {
                group_id: group.to_owned(),
                topics: Some(fetched(vec![0])),
                ..OffsetFetchRequestGroup::default()
            })
            .into(),
        ..OffsetFetchRequest::default()
    };
    let groups = client.call(9, &several).await.groups;
    assert_eq!(groups[0].topics[0].partitions[0].committed_offset, 42);
    assert_eq!(groups[1].topics[0].partitions[0].committed_offset, -1);
    assert_eq!(groups[2].error_code, KafkaError::INVALID_GROUP_ID);

    let listed = client.call(5, &ListGroupsRequest::default()).await.groups;
    assert_eq!(
        (listed[0].group_id.as_str(), listed[0].group_state.as_str()),
        (GROUP, "Empty")
    );
    // By this, clients know a group that never had members.
    assert_eq!(listed[0].protocol_type, "");
    let stable = ListGroupsRequest {
        states_filter: vec!["stable".to_owned()],
        ..ListGroupsRequest::default()
    };
    assert!(client.call(5, &stable).await.groups.is_empty());

    let forget = OffsetDeleteRequest {
        group_id: GROUP.to_owned(),
        topics: vec![OffsetDeleteRequestTopic {
            name: "orders".to_owned(),
            partitions: vec![OffsetDeleteRequestPartition { partition_index: 0 }],
        }],
    };
    let forgotten = client.call(0, &forget).await;
    assert_eq!(forgotten.error_code, KafkaError::NONE);
    assert_eq!(
        forgotten.topics[0].partitions[0].error_code,
        KafkaError::NONE
    );
    assert!(client.call(7, &fetch(None)).await.topics.is_empty());

    let described = DescribeGroupsRequest {
        groups: vec!["none".to_owned(); 2],
        ..DescribeGroupsRequest::default()
    };
    let old = client.call(5, &described).await.groups.remove(0);
    assert_eq!(old.error_code, KafkaError::NONE);
    assert_eq!(old.group_state, "Dead");
    let new = client.call(6, &described).await.groups;
    assert_eq!(new.len(), 1);
    assert_eq!(new[0].error_code, KafkaError::GROUP_ID_NOT_FOUND);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_does_not_coordinate_says_so_where_each_version_looks() {
    let cluster = Cluster::start(3).await;
    cluster.make("orders", 1).await;
    let coordinator = coordinator(&cluster).await;
    let mut client = cluster.connect(coordinator % 3 + 1).await;
    let elsewhere = KafkaError::NOT_COORDINATOR;
    let old = client.call(1, &fetch(Some(fetched(vec![0])))).await;
    assert_eq!(old.topics[0].partitions[0].error_code, elsewhere);
    let newer = client.call(5, &fetch(Some(fetched(vec![0])))).await;
    assert_eq!((newer.error_code, newer.topics.len()), (elsewhere, 0));
    assert_eq!(
        joined(&mut cluster.connect(coordinator).await, 3, &join(""))
            .await
            .generation_id,
        1
    );
    assert_eq!(client.call(3, &join("")).await.error_code, elsewhere);
    assert_eq!(
        committed(&mut client, 6, &commit(-1, "", 0, "")).await,
        elsewhere
    );

    // This node may learn of the coordinator later than node 1.
    let broker = cluster.broker(coordinator % 3 + 1);
    crate::cluster::eventually("a known coordinator", async || {
        let group = floe_model::GroupName::new(GROUP).unwrap();
        broker.coordinator_of(group).await.is_ok()
    })
    .await;

    // A transactional id has the coordinator of the group with the same name.
    let transactional = FindCoordinatorRequest {
        key: GROUP.to_owned(),
        key_type: 1,
        ..FindCoordinatorRequest::default()
    };
    let found = client.call(2, &transactional).await;
    assert_eq!(u32::try_from(found.node_id), Ok(coordinator));
    let end = EndTxnRequest {
        transactional_id: GROUP.to_owned(),
        ..EndTxnRequest::default()
    };
    assert_eq!(client.call(3, &end).await.error_code, elsewhere);
    let old = FindCoordinatorRequest {
        key: GROUP.to_owned(),
        ..FindCoordinatorRequest::default()
    };
    let found = client.call(0, &old).await;
    assert_eq!(u32::try_from(found.node_id), Ok(coordinator));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_names_no_time_for_rebalances_has_that_of_its_session() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 1).await;
    let mut client = cluster.connect(coordinator(&cluster).await).await;
    let request = JoinGroupRequest {
        rebalance_timeout_ms: 0,
        ..join("")
    };
    let member = joined(&mut client, 3, &request).await;
    assert_eq!(member.error_code, KafkaError::NONE);
    // Long enough for the coordinator to look at its deadlines.
    let beat = HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation_id: member.generation_id,
        member_id: member.member_id.clone(),
        ..HeartbeatRequest::default()
    };
    for _ in 0..200 {
        client.call(3, &beat).await;
    }
    let sync = SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: member.generation_id,
        member_id: member.member_id.clone(),
        ..SyncGroupRequest::default()
    };
    assert_eq!(client.call(3, &sync).await.error_code, KafkaError::NONE);
    // Older clients commit with a time of their own, which counts for nothing.
    let commit = commit(member.generation_id, &member.member_id, 0, "note");
    assert_eq!(committed(&mut client, 1, &commit).await, KafkaError::NONE);
    cluster.stop().await;
}
