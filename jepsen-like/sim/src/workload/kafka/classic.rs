//! Membership in a classic group: JoinGroup, SyncGroup, Heartbeat, LeaveGroup.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_env::Rng;
use floe_kafka_codec::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
    LeaveGroupMember, LeaveGroupRequest, SyncGroupRequest, SyncGroupRequestAssignment,
};
use floe_kafka_codec::{
    ConsumerProtocol as _, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    ConsumerProtocolTopic, KafkaError,
};

use super::member::{GROUP, Member, MembershipEnd, SESSION};
use super::tally::Tally;
use super::wire::TIMEOUT;

const JOIN_VERSION: i16 = 9;
const SYNC_VERSION: i16 = 5;
const HEARTBEAT_VERSION: i16 = 4;
const LEAVE_VERSION: i16 = 5;
const PROTOCOL_TYPE: &str = "consumer";
const ASSIGNOR: &str = "in-turn";
/// Whoever joins waits for the others.
const JOIN_LIMIT: Duration = Duration::from_secs(8);

/// One membership, from joining to leaving.
pub async fn live(
    member: &mut Member<'_>,
    rng: &Rng,
    tally: &mut Tally,
) -> Result<(), MembershipEnd> {
    join(member, rng).await?;
    let turns = 20 + rng.below(150);
    for _ in 0..turns {
        if member.workload.is_over() {
            break;
        }
        match heartbeat(member).await {
            KafkaError::NONE => {}
            KafkaError::REBALANCE_IN_PROGRESS => {
                member.commit(tally).await?;
                join(member, rng).await?;
            }
            KafkaError::NOT_COORDINATOR | KafkaError::COORDINATOR_NOT_AVAILABLE => {
                member.lose_coordinator().await;
            }
            _ => return Err(MembershipEnd),
        }
        member.work(rng, tally).await?;
    }
    if rng.chance(0.5) {
        leave(member).await;
    }
    Ok(())
}

/// Joins the next generation and receives this member's assignment.
async fn join(member: &mut Member<'_>, rng: &Rng) -> Result<(), MembershipEnd> {
    while !member.workload.is_over() {
        let Some(coordinator) = member.coordinator().await else {
            member.lose_coordinator().await;
            continue;
        };
        let request = join_request(member);
        let joined = member
            .wire
            .call(coordinator, JOIN_VERSION, &request, JOIN_LIMIT);
        let Ok(joined) = joined.await else {
            return Err(MembershipEnd);
        };
        match joined.error_code {
            KafkaError::NONE => {}
            KafkaError::MEMBER_ID_REQUIRED => {
                member.id = joined.member_id;
                continue;
            }
            KafkaError::UNKNOWN_MEMBER_ID => return Err(MembershipEnd),
            _ => {
                member.lose_coordinator().await;
                continue;
            }
        }
        member.id.clone_from(&joined.member_id);
        let request = sync_request(member, &joined);
        let synced = member
            .wire
            .call(coordinator, SYNC_VERSION, &request, JOIN_LIMIT);
        let Ok(synced) = synced.await else {
            return Err(MembershipEnd);
        };
        match synced.error_code {
            KafkaError::NONE => {
                let given = ConsumerProtocolAssignment::decode(&synced.assignment);
                let given = given
                    .map_err(|_| MembershipEnd)?
                    .assigned_partitions
                    .into_iter();
                let given = given.flat_map(|topic| topic.partitions);
                let held = given.filter_map(|index| u32::try_from(index).ok());
                let generation = joined.generation_id;
                member.is_given(generation, held.collect(), rng).await;
                // Others may have had the partitions meanwhile.
                member.forget_positions();
                return Ok(());
            }
            KafkaError::UNKNOWN_MEMBER_ID => return Err(MembershipEnd),
            _ => member.lose_coordinator().await,
        }
    }
    Err(MembershipEnd)
}

fn join_request(member: &Member<'_>) -> JoinGroupRequest {
    let subscription = ConsumerProtocolSubscription {
        topics: vec![member.workload.topic.name.to_owned()],
        ..ConsumerProtocolSubscription::default()
    };
    let session_ms = i32::try_from(SESSION.as_millis()).unwrap_or(i32::MAX);
    JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: session_ms,
        rebalance_timeout_ms: session_ms,
        member_id: member.id.clone(),
        protocol_type: PROTOCOL_TYPE.to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: ASSIGNOR.to_owned(),
            metadata: subscription.encode().unwrap_or_default(),
        }],
        ..JoinGroupRequest::default()
    }
}

/// Builds the SyncGroup request, in which the leader assigns partitions round-robin.
fn sync_request(member: &Member<'_>, joined: &JoinGroupResponse) -> SyncGroupRequest {
    let members = joined.members.iter().map(|one| one.member_id.as_str());
    let members: BTreeSet<&str> = members.collect();
    let count = members.len();
    let topic = &member.workload.topic;
    let of_place = |place: usize| ConsumerProtocolAssignment {
        assigned_partitions: vec![ConsumerProtocolTopic {
            topic: topic.name.to_owned(),
            partitions: (0..topic.partitions)
                .filter(|index| *index as usize % count == place)
                .filter_map(|index| i32::try_from(index).ok())
                .collect(),
        }],
        user_data: None,
    };
    let assignments = members.iter().enumerate();
    let assignments = assignments.map(|(place, member_id)| SyncGroupRequestAssignment {
        member_id: (*member_id).to_owned(),
        assignment: of_place(place).encode().unwrap_or_default(),
    });
    SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: joined.generation_id,
        member_id: member.id.clone(),
        protocol_type: Some(PROTOCOL_TYPE.to_owned()),
        protocol_name: Some(ASSIGNOR.to_owned()),
        assignments: assignments.collect(),
        ..SyncGroupRequest::default()
    }
}

async fn heartbeat(member: &mut Member<'_>) -> KafkaError {
    let Some(coordinator) = member.coordinator().await else {
        return KafkaError::COORDINATOR_NOT_AVAILABLE;
    };
    let request = HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation_id: member.generation,
        member_id: member.id.clone(),
        ..HeartbeatRequest::default()
    };
    let answer = member
        .wire
        .call(coordinator, HEARTBEAT_VERSION, &request, TIMEOUT);
    match answer.await {
        Ok(answer) => answer.error_code,
        Err(_) => KafkaError::COORDINATOR_NOT_AVAILABLE,
    }
}

async fn leave(member: &mut Member<'_>) {
    let Some(coordinator) = member.coordinator().await else {
        return;
    };
    let request = LeaveGroupRequest {
        group_id: GROUP.to_owned(),
        members: vec![LeaveGroupMember {
            member_id: member.id.clone(),
            ..LeaveGroupMember::default()
        }],
        ..LeaveGroupRequest::default()
    };
    let answer = member
        .wire
        .call(coordinator, LEAVE_VERSION, &request, TIMEOUT);
    if let Err(error) = answer.await {
        tracing::debug!(%error, "its session ends it");
    }
}
