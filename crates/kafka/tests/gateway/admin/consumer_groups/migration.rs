//! A group changes its protocol while a classic member keeps running.

use floe_kafka_codec::messages::{
    DescribedConsumerGroupMember, HeartbeatRequest, JoinGroupResponse, SyncGroupRequest,
    SyncGroupRequestAssignment,
};

use super::*;

const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x06orders\xff\xff\xff\xff";
const BOTH_PARTITIONS: &[u8] =
    b"\0\0\0\0\0\x01\0\x06orders\0\0\0\x02\0\0\0\0\0\0\0\x01\xff\xff\xff\xff";

/// Joins and syncs as an eager member, and returns the JoinGroup response and the assignment.
async fn rebalanced(client: &mut Client, member_id: &str) -> (JoinGroupResponse, Bytes) {
    let join = JoinGroupRequest {
        group_id: GROUP.to_owned(),
        member_id: member_id.to_owned(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".to_owned(),
            metadata: Bytes::from_static(SUBSCRIPTION),
        }],
        ..JoinGroupRequest::default()
    };
    let joined = loop {
        let joined = client.call(3, &join).await;
        match joined.error_code {
            KafkaError::NONE => break joined,
            KafkaError::COORDINATOR_LOAD_IN_PROGRESS | KafkaError::NOT_COORDINATOR => {}
            other => panic!("{other}"),
        }
    };

    let assignments = joined.members.iter().map(|one| SyncGroupRequestAssignment {
        member_id: one.member_id.clone(),
        assignment: Bytes::from_static(BOTH_PARTITIONS),
    });
    let sync = SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: assignments.collect(),
        ..SyncGroupRequest::default()
    };
    let synced = client.call(2, &sync).await;
    assert_eq!(synced.error_code, KafkaError::NONE);
    (joined, synced.assignment)
}

async fn heartbeat(client: &mut Client, joined: &JoinGroupResponse) -> KafkaError {
    let request = HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..HeartbeatRequest::default()
    };
    client.call(2, &request).await.error_code
}

async fn described(client: &mut Client, member_id: &str) -> DescribedConsumerGroupMember {
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec![GROUP.to_owned()],
        include_authorized_operations: false,
    };
    let members = client.call(1, &request).await.groups.remove(0).members;
    members
        .into_iter()
        .find(|one| one.member_id == member_id)
        .unwrap()
}

/// Commits without a pause until `change` has ended, so that commits are in flight when its fence is written.
async fn while_committing<T>(
    client: &mut Client,
    owner: &JoinGroupResponse,
    allowed: &[KafkaError],
    change: impl Future<Output = T>,
) -> T {
    let has_ended = std::cell::Cell::new(false);
    let request = commit(&owner.member_id, owner.generation_id);
    let committing = async {
        while !has_ended.get() {
            let outcome = committed(client, 7, &request).await;
            assert!(
                outcome == KafkaError::NONE || allowed.contains(&outcome),
                "{outcome}"
            );
        }
    };
    let changing = async {
        let outcome = change.await;
        has_ended.set(true);
        outcome
    };
    tokio::join!(committing, changing).1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_classic_member_keeps_committing_while_its_group_is_upgraded_and_downgraded() {
    let cluster = Cluster::start(1).await;
    cluster.make("orders", 2).await;
    let mut client = coordinator(&cluster).await;
    let mut committer = coordinator(&cluster).await;
    let loading = KafkaError::COORDINATOR_LOAD_IN_PROGRESS;
    let (first, _) = rebalanced(&mut client, "").await;
    let id = first.member_id.as_str();

    let joining = join("modern");
    let upgrade = said(&mut client, &joining);
    let modern = while_committing(&mut committer, &first, &[loading], upgrade).await;
    assert!(held(&modern).is_empty());
    assert_eq!(described(&mut client, id).await.member_type, 0);
    assert_eq!(described(&mut client, "modern").await.member_type, 1);

    // The classic member hands one partition over, and its first generation can no longer commit for both.
    assert_eq!(
        heartbeat(&mut client, &first).await,
        KafkaError::REBALANCE_IN_PROGRESS
    );
    let (mixed, _) = rebalanced(&mut client, id).await;
    assert_eq!((mixed.leader.as_str(), mixed.members.len()), ("", 0));
    assert_eq!(heartbeat(&mut client, &mixed).await, KafkaError::NONE);
    let moved = held(&said(&mut client, &beat("modern", modern.member_epoch)).await);
    let mut late = commit(id, first.generation_id);
    late.topics[0].partitions[0].partition_index = moved[0];
    assert_eq!(
        committed(&mut client, 7, &late).await,
        KafkaError::ILLEGAL_GENERATION
    );

    said(&mut client, &beat("modern", -1)).await;
    let (aligned, assignment) = rebalanced(&mut client, id).await;
    assert_eq!(assignment, BOTH_PARTITIONS);
    assert_eq!(
        heartbeat(&mut client, &aligned).await,
        KafkaError::REBALANCE_IN_PROGRESS
    );

    let downgrade = rebalanced(&mut client, id);
    let allowed = [loading, KafkaError::ILLEGAL_GENERATION];
    let (classic, _) = while_committing(&mut committer, &aligned, &allowed, downgrade).await;
    assert_eq!(classic.leader, id);
    let current = commit(id, classic.generation_id);
    assert_eq!(committed(&mut client, 7, &current).await, KafkaError::NONE);

    // An expelled member is told to rejoin, also once the group is empty.
    let expelled = beat("modern", modern.member_epoch);
    assert_eq!(
        said(&mut client, &expelled).await.error_code,
        KafkaError::UNKNOWN_MEMBER_ID
    );
    let leave = LeaveGroupRequest {
        group_id: GROUP.to_owned(),
        member_id: id.to_owned(),
        ..LeaveGroupRequest::default()
    };
    assert_eq!(client.call(2, &leave).await.error_code, KafkaError::NONE);
    assert_eq!(
        said(&mut client, &expelled).await.error_code,
        KafkaError::UNKNOWN_MEMBER_ID
    );
    cluster.stop().await;
}
