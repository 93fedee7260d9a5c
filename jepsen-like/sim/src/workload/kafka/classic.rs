//! A member that uses the classic protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.
//!
//! Its group may be a KIP-848 group, which the member recognizes by a JoinGroup response without a leader. A cooperative
//! member keeps its partitions during a rebalance, and works on the revoked ones for a while before it rejoins.
//!
//! Invariant: a static member keeps neither positions nor revoked partitions across a rebalance. It can miss a whole
//! generation without being removed, so another member may have owned them meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_env::Rng;
use floe_kafka_codec::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
    LeaveGroupMember, LeaveGroupRequest, SyncGroupRequest,
};
use floe_kafka_codec::{
    ConsumerProtocol as _, ConsumerProtocolAssignment, ConsumerProtocolSubscription, KafkaError,
};

use super::GroupProtocol;
use super::assignor::{assign, indexes_in, listed};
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
/// The probability that a cooperative member finishes its revocation in one turn.
const RELEASE_CHANCE: f64 = 0.4;

/// One membership, from joining to leaving.
pub async fn live(
    member: &mut Member<'_>,
    rng: &Rng,
    tally: &mut Tally,
) -> Result<(), MembershipEnd> {
    let mut to_release = join(member, rng).await?;
    if member.instance.is_cooperative && member.instance.id.is_some() {
        // A static member inherits without a rebalance, and its predecessor may have owed the group a second round.
        to_release = Some(BTreeSet::new());
    }

    let turns = 20 + rng.below(150);
    for _ in 0..turns {
        if member.must_stop() {
            break;
        }

        let is_rebalancing = match heartbeat(member).await {
            KafkaError::NONE => false,
            KafkaError::REBALANCE_IN_PROGRESS => true,
            KafkaError::NOT_COORDINATOR
            | KafkaError::COORDINATOR_NOT_AVAILABLE
            | KafkaError::COORDINATOR_LOAD_IN_PROGRESS => {
                member.lose_coordinator().await;
                false
            }
            _ => return Err(MembershipEnd),
        };
        let rejoins = match to_release {
            Some(_) => rng.chance(RELEASE_CHANCE),
            None => is_rebalancing,
        };

        if rejoins {
            member.commit(tally).await?;
            if let Some(revoked) = to_release {
                let held = &member.held - &revoked;
                member.is_given(member.generation, held, rng).await;
            }
            to_release = join(member, rng).await?;
        }
        member.work(rng, tally).await?;
    }

    // As in Kafka's clients, a static member never leaves.
    if member.instance.id.is_none() && member.stops_gracefully(rng) {
        leave(member).await;
    }
    Ok(())
}

/// Joins the next generation and takes its assignment. If the member must join again, returns the partitions that it has
/// to release first.
async fn join(member: &mut Member<'_>, rng: &Rng) -> Result<Option<BTreeSet<u32>>, MembershipEnd> {
    while !member.must_stop() {
        let Some(coordinator) = member.coordinator().await else {
            member.lose_coordinator().await;
            continue;
        };

        let request = join_request(member);
        let joined = member
            .wire
            .call(coordinator, JOIN_VERSION, &request, JOIN_LIMIT);
        let joined = joined.await.map_err(|_| MembershipEnd)?;
        match joined.error_code {
            // A deposed coordinator can still answer with an earlier generation.
            KafkaError::NONE if joined.generation_id >= member.generation => {}
            KafkaError::MEMBER_ID_REQUIRED => {
                member.id = joined.member_id;
                continue;
            }
            KafkaError::INCONSISTENT_GROUP_PROTOCOL => return Err(member.roll_back()),
            KafkaError::UNKNOWN_MEMBER_ID | KafkaError::FENCED_INSTANCE_ID => {
                return Err(MembershipEnd);
            }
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
        let synced = synced.await.map_err(|_| MembershipEnd)?;
        match synced.error_code {
            KafkaError::NONE => {
                let assignment = ConsumerProtocolAssignment::decode(&synced.assignment);
                let assignment = assignment.map_err(|_| MembershipEnd)?;
                let assigned = indexes_in(&assignment.assigned_partitions);
                return Ok(take_assignment(member, &joined, assigned, rng).await);
            }
            KafkaError::UNKNOWN_MEMBER_ID => return Err(MembershipEnd),
            _ => member.lose_coordinator().await,
        }
    }
    Err(MembershipEnd)
}

/// Enters the generation of `joined`. The result is that of [`join`].
async fn take_assignment(
    member: &mut Member<'_>,
    joined: &JoinGroupResponse,
    assigned: BTreeSet<u32>,
    rng: &Rng,
) -> Option<BTreeSet<u32>> {
    let group_protocol = if joined.leader.is_empty() {
        GroupProtocol::Consumer
    } else {
        GroupProtocol::Classic
    };
    let rollout = &member.workload.rollout;
    rollout.note_group(group_protocol);
    if member.generation > 0 && group_protocol != member.group_protocol {
        match group_protocol {
            GroupProtocol::Consumer => rollout.note_upgrade(member.generation),
            GroupProtocol::Classic => rollout.note_downgrade(joined.generation_id),
        }
    }
    member.group_protocol = group_protocol;

    let revoked = &member.held - &assigned;
    if member.instance.is_cooperative && member.instance.id.is_none() {
        let held = &assigned | &revoked;
        member.is_given(joined.generation_id, held, rng).await;
    } else {
        member.is_given(joined.generation_id, assigned, rng).await;
        member.forget_positions();
    }

    let needs_second_round = member.instance.is_cooperative && !revoked.is_empty();
    needs_second_round.then_some(revoked)
}

fn join_request(member: &Member<'_>) -> JoinGroupRequest {
    let topic = &member.workload.topic;
    let mut subscription = ConsumerProtocolSubscription {
        topics: vec![topic.name.to_owned()],
        ..ConsumerProtocolSubscription::default()
    };
    if member.instance.is_cooperative && member.generation > 0 {
        subscription.owned_partitions = listed(topic, member.held.iter().copied());
        subscription.generation_id = member.generation;
    }

    let session_ms = i32::try_from(SESSION.as_millis()).unwrap_or(i32::MAX);
    JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: session_ms,
        rebalance_timeout_ms: session_ms,
        member_id: member.id.clone(),
        group_instance_id: member.instance.id.clone(),
        protocol_type: PROTOCOL_TYPE.to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: ASSIGNOR.to_owned(),
            metadata: subscription.encode().unwrap_or_default(),
        }],
        ..JoinGroupRequest::default()
    }
}

fn sync_request(member: &Member<'_>, joined: &JoinGroupResponse) -> SyncGroupRequest {
    SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: joined.generation_id,
        member_id: member.id.clone(),
        group_instance_id: member.instance.id.clone(),
        protocol_type: Some(PROTOCOL_TYPE.to_owned()),
        protocol_name: Some(ASSIGNOR.to_owned()),
        assignments: assign(&member.workload.topic, joined),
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
        group_instance_id: member.instance.id.clone(),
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
