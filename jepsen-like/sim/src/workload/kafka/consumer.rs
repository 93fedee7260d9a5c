//! Membership in a KIP-848 group, in which the coordinator assigns partitions through heartbeats.

use std::collections::BTreeSet;

use floe_env::Rng;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicIdPartitions,
};
use floe_model::TopicId;

use super::member::{GROUP, Member, MembershipEnd, SESSION};
use super::tally::Tally;
use super::wire::TIMEOUT;

/// In which members make their own ids.
const VERSION: i16 = 1;
const LEAVE_EPOCH: i32 = -1;
/// A static member leaves with this epoch, which keeps its partitions for its successor.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// What the member has told its coordinator, and what it must tell next.
struct Talk {
    topic_id: TopicId,
    /// Whether the next heartbeat must carry the member's full state, because the coordinator may not know it.
    says_all: bool,
}

/// One membership, from joining to leaving.
pub async fn live(
    member: &mut Member<'_>,
    rng: &Rng,
    tally: &mut Tally,
) -> Result<(), MembershipEnd> {
    member.id = format!("member-{}", member.process);
    let mut talk = Talk {
        topic_id: TopicId::default(),
        says_all: true,
    };
    let turns = 20 + rng.below(150);
    for _ in 0..turns {
        if member.must_stop() {
            break;
        }
        heartbeat(member, &mut talk, rng, tally).await?;
        if member.generation > 0 {
            member.work(rng, tally).await?;
        }
    }
    if member.generation > 0 && member.stops_gracefully(rng) {
        leave(member).await;
    }
    Ok(())
}

/// Sends a heartbeat and applies the assignment in the response.
async fn heartbeat(
    member: &mut Member<'_>,
    talk: &mut Talk,
    rng: &Rng,
    tally: &mut Tally,
) -> Result<(), MembershipEnd> {
    let Some(coordinator) = member.coordinator().await else {
        member.lose_coordinator().await;
        return Ok(());
    };
    let request = request(member, talk);
    let answer = member.wire.call(coordinator, VERSION, &request, TIMEOUT);
    let Ok(answer) = answer.await else {
        talk.says_all = true;
        member.lose_coordinator().await;
        return Ok(());
    };
    match answer.error_code {
        KafkaError::NONE => {
            talk.says_all = false;
            let rollout = &member.workload.rollout;
            rollout.note_consumer_epoch(answer.member_epoch);
            follow(member, talk, &answer, rng, tally).await
        }
        KafkaError::NOT_COORDINATOR
        | KafkaError::COORDINATOR_NOT_AVAILABLE
        | KafkaError::COORDINATOR_LOAD_IN_PROGRESS => {
            talk.says_all = true;
            member.lose_coordinator().await;
            Ok(())
        }
        KafkaError::GROUP_ID_NOT_FOUND if member.generation == 0 => Err(member.roll_back()),
        _ => Err(MembershipEnd),
    }
}

/// Commits and releases the revoked partitions, and takes over the newly assigned ones.
async fn follow(
    member: &mut Member<'_>,
    talk: &mut Talk,
    answer: &ConsumerGroupHeartbeatResponse,
    rng: &Rng,
    tally: &mut Tally,
) -> Result<(), MembershipEnd> {
    let held = match &answer.assignment {
        None if answer.member_epoch == member.generation => return Ok(()),
        None => member.held.clone(),
        Some(assignment) => {
            let topics = assignment.topic_partitions.iter();
            if let Some(topic) = topics.clone().next() {
                talk.topic_id = topic.topic_id;
            }
            let indexes = topics.flat_map(|topic| &topic.partitions);
            indexes
                .filter_map(|index| u32::try_from(*index).ok())
                .collect()
        }
    };
    if !member.held.is_subset(&held) {
        // Use the epoch of the response, because the previous one has ended.
        member.generation = answer.member_epoch;
        member.commit(tally).await?;
    }
    talk.says_all |= member.held != held;
    member.is_given(answer.member_epoch, held, rng).await;
    Ok(())
}

fn request(member: &Member<'_>, talk: &Talk) -> ConsumerGroupHeartbeatRequest {
    let plain = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member.id.clone(),
        member_epoch: member.generation,
        instance_id: member.instance.id.clone(),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    if !talk.says_all {
        return plain;
    }
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: i32::try_from(SESSION.as_millis()).unwrap_or(i32::MAX),
        subscribed_topic_names: Some(vec![member.workload.topic.name.to_owned()]),
        topic_partitions: Some(owned(&member.held, talk.topic_id)),
        ..plain
    }
}

fn owned(held: &BTreeSet<u32>, topic_id: TopicId) -> Vec<TopicIdPartitions> {
    if held.is_empty() {
        return Vec::new();
    }
    let partitions = held.iter().filter_map(|one| i32::try_from(*one).ok());
    vec![TopicIdPartitions {
        topic_id,
        partitions: partitions.collect(),
    }]
}

async fn leave(member: &mut Member<'_>) {
    let Some(coordinator) = member.coordinator().await else {
        return;
    };
    let member_epoch = match member.instance.id {
        Some(_) => STATIC_LEAVE_EPOCH,
        None => LEAVE_EPOCH,
    };
    let request = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member.id.clone(),
        member_epoch,
        instance_id: member.instance.id.clone(),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let answer = member.wire.call(coordinator, VERSION, &request, TIMEOUT);
    if let Err(error) = answer.await {
        tracing::debug!(%error, "its session ends it");
    }
}
