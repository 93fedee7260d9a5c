//! OffsetCommit: commits offsets for a group, with a separate result for each partition.
//!
//! An unknown partition or oversized metadata fails individually. The other offsets are committed
//! atomically, provided that the sender is a member of the current generation or the group is
//! empty.

pub(crate) mod standalone;

use std::collections::BTreeMap;

use floe_broker::api::{Claim, Claimant, CommittedOffset};
use floe_kafka_codec::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::limits::OFFSET_METADATA_BYTES_MAX;
use floe_model::{Generation, GroupName, LeaderEpoch, Offset, TopicIdPartition};

use crate::context::RequestContext;
use crate::errors::group::{group_error, group_name, member_id};
use crate::lookup::topic_lookup::{self, TopicExtent};
use crate::share::refuse_share_group;

/// From this version on, the generation field can hold the member epoch of the consumer protocol.
const EPOCHS_FROM: i16 = 9;

/// The lowest offset that a client may commit. Some clients commit -1 (latest) or -2 (earliest) to reset their
/// position, and expect to read the same value back.
const ANEW_FROM: i64 = -2;

/// The errors of the offsets that fail individually, by the positions of their topic and partition in the request.
pub(crate) type Refusals = BTreeMap<(usize, usize), KafkaError>;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let api = ApiKey::OffsetCommit;
    if let Err(error) = cx.may_use_group(api, &request.group_id).await {
        return OffsetCommitResponse {
            topics: outcomes(request.topics, &Refusals::new(), error),
            ..OffsetCommitResponse::default()
        };
    }
    let claimed = claimant(cx, &request);
    let (stored, refusals) = check_offsets(cx, api, &request.topics).await;
    let outcome = match claimed {
        Ok((group, claimant)) if !stored.is_empty() => {
            let offsets = stored.iter().map(|(id, committed)| (*id, committed.offset));
            let commits = &cx.connection.standalone_commits;
            let is_reset = matches!(claimant, Claimant::Standalone)
                && commits.is_reset(&group, offsets, cx.env().clock.now());
            let stored = match is_reset {
                true => cx.admin().reset_offsets(group, stored).await,
                false => cx.broker().store_offsets(group, claimant, stored).await,
            };
            stored.map_err(|failure| error_for_version(version, group_error(&failure)))
        }
        Ok(_) => Ok(()),
        Err(error) => Err(error),
    };
    let otherwise = outcome.err().unwrap_or(KafkaError::NONE);
    OffsetCommitResponse {
        topics: outcomes(request.topics, &refusals, otherwise),
        ..OffsetCommitResponse::default()
    }
}

/// Separates the offsets that can be committed from those that fail individually.
pub(crate) async fn check_offsets(
    cx: &RequestContext,
    api: ApiKey,
    topics: &[OffsetCommitRequestTopic],
) -> (Vec<(TopicIdPartition, CommittedOffset)>, Refusals) {
    let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let extents = topic_lookup::allowed_extents(cx, api, names).await;
    let (mut offsets, mut refusals) = (Vec::new(), Refusals::new());
    for (topic_position, topic) in topics.iter().enumerate() {
        let found = extents.get(topic.name.as_str()).copied();
        let found = found.unwrap_or(Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION));
        for (position, partition) in topic.partitions.iter().enumerate() {
            match found.and_then(|found| offset(found, partition)) {
                Ok(one) => offsets.push(one),
                Err(error) => {
                    refusals.insert((topic_position, position), error);
                }
            }
        }
    }
    (offsets, refusals)
}

/// Returns the outcome of each partition: its own error if it has one, and `otherwise` if not.
pub(crate) fn outcomes(
    topics: Vec<OffsetCommitRequestTopic>,
    refusals: &Refusals,
    otherwise: KafkaError,
) -> Vec<OffsetCommitResponseTopic> {
    let topics = topics.into_iter().enumerate();
    let answer = |topic_position, (position, partition): (usize, OffsetCommitRequestPartition)| {
        let refused = refusals.get(&(topic_position, position));
        OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: refused.copied().unwrap_or(otherwise),
        }
    };
    let topics = topics.map(|(topic_position, topic)| OffsetCommitResponseTopic {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .enumerate()
            .map(|partition| answer(topic_position, partition))
            .collect(),
    });
    topics.collect()
}

/// Replaces the error `STALE_MEMBER_EPOCH` with `UNSUPPORTED_VERSION` in request versions that predate member
/// epochs.
fn error_for_version(version: i16, error: KafkaError) -> KafkaError {
    match error == KafkaError::STALE_MEMBER_EPOCH && version < EPOCHS_FROM {
        true => KafkaError::UNSUPPORTED_VERSION,
        false => error,
    }
}

/// Identifies the committer. A consumer that assigns its own partitions sends no generation,
/// although it may still send a member id or instance id.
fn claimant(
    cx: &RequestContext,
    request: &OffsetCommitRequest,
) -> Result<(GroupName, Claimant), KafkaError> {
    let group = group_name(&request.group_id)?;
    refuse_share_group(cx, &group)?;

    let generation = request.generation_id_or_member_epoch;
    if generation < 0 {
        return Ok((group, Claimant::Standalone));
    }
    let claim = Claim {
        member_id: member_id(&request.member_id)?,
        instance_id: request.group_instance_id.clone(),
        generation: Generation(generation),
    };
    Ok((group, Claimant::Member(claim)))
}

fn offset(
    topic: TopicExtent,
    partition: &OffsetCommitRequestPartition,
) -> Result<(TopicIdPartition, CommittedOffset), KafkaError> {
    let id = topic.partition(partition.partition_index)?;
    let metadata = partition.committed_metadata.clone().unwrap_or_default();
    if metadata.len() > OFFSET_METADATA_BYTES_MAX {
        return Err(KafkaError::OFFSET_METADATA_TOO_LARGE);
    }
    if partition.committed_offset < ANEW_FROM {
        return Err(KafkaError::OFFSET_OUT_OF_RANGE);
    }
    let leader_epoch = LeaderEpoch(partition.committed_leader_epoch);
    let committed = CommittedOffset {
        offset: Offset(partition.committed_offset),
        leader_epoch: Some(leader_epoch).filter(|epoch| epoch.0 >= 0),
        metadata,
    };
    Ok((id, committed))
}
