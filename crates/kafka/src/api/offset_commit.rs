//! OffsetCommit: commits offsets for a group, with a separate result for each partition.
//!
//! An unknown partition or oversized metadata fails individually. The other offsets are committed
//! atomically, provided that the sender is a member of the current generation or the group is
//! empty.
//!
//! Consecutive commits of one sender are merged into one log entry, so that they share a sync (ADR 85).
//!
//! Invariant: a commit is sent to the coordinator together with the earlier ones of its batch, or after they have ended.

pub(crate) mod former_member;
pub(crate) mod standalone;

use std::collections::BTreeMap;

use floe_broker::api::{Claim, Claimant, CommittedOffset, Error};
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

/// One request of a batch.
pub(crate) struct CommitRequest<'a> {
    pub(crate) cx: &'a RequestContext,
    pub(crate) version: i16,
    pub(crate) request: OffsetCommitRequest,
}

/// The offsets of a request that are to be stored.
struct Commit {
    group: GroupName,
    claimant: Claimant,
    offsets: Vec<(TopicIdPartition, CommittedOffset)>,
    /// A reset is stored alone, because it has its own audit record.
    is_reset: bool,
}

/// A request that has been authorized and validated.
struct Checked<'a> {
    cx: &'a RequestContext,
    version: i16,
    topics: Vec<OffsetCommitRequestTopic>,
    /// The group, if the sender has a generation in it.
    member_of: Option<String>,
    refusals: Refusals,
    /// `None` if the request has nothing to store.
    commit: Option<Commit>,
    /// The result of the partitions that are not in `refusals`.
    error: KafkaError,
}

impl Checked<'_> {
    fn can_merge_with(&self, next: &Self) -> bool {
        let (Some(one), Some(next)) = (&self.commit, &next.commit) else {
            return false;
        };
        let is_same_sender = one.group == next.group && one.claimant == next.claimant;
        is_same_sender && !one.is_reset && !next.is_reset
    }

    fn record(&mut self, stored: &Result<(), Error>) {
        if let Err(failure) = stored {
            self.cx.broker().count_refusal(failure);
            self.error = error_for_version(self.version, group_error(failure));
            if let Some(group) = &self.member_of {
                self.cx.note_member_error(group, self.error);
            }
        }
    }
}

/// Handles consecutive requests of one connection, and returns their responses in order.
pub(crate) async fn handle(batch: Vec<CommitRequest<'_>>) -> Vec<OffsetCommitResponse> {
    let mut checked = Vec::with_capacity(batch.len());
    for request in batch {
        checked.push(check(request).await);
    }

    let runs: Vec<_> = checked.chunk_by_mut(Checked::can_merge_with).collect();
    for run in runs {
        if !store_merged(run).await {
            for request in run {
                store_alone(request).await;
            }
        }
    }

    let response = |request: Checked<'_>| OffsetCommitResponse {
        topics: outcomes(request.topics, &request.refusals, request.error),
        ..OffsetCommitResponse::default()
    };
    checked.into_iter().map(response).collect()
}

async fn check(received: CommitRequest<'_>) -> Checked<'_> {
    let (cx, mut request) = (received.cx, received.request);
    let mut checked = Checked {
        cx,
        version: received.version,
        topics: std::mem::take(&mut request.topics),
        member_of: None,
        refusals: Refusals::new(),
        commit: None,
        error: KafkaError::NONE,
    };

    let api = ApiKey::OffsetCommit;
    if let Err(error) = cx.may_use_group(api, &request.group_id).await {
        checked.error = error;
        return checked;
    }

    let is_member = request.generation_id_or_member_epoch >= 0;
    checked.member_of = is_member.then(|| request.group_id.clone());
    // This precedes the lookup of the topics, because the client would repeat its commit until a restored topic exists.
    if !is_member && cx.is_former_member(&request.group_id) {
        checked.error = KafkaError::UNKNOWN_MEMBER_ID;
        return checked;
    }

    let claimed = claimant(cx, &request);
    let (offsets, refusals) = check_offsets(cx, api, &checked.topics).await;
    checked.refusals = refusals;

    match claimed {
        Err(error) => checked.error = error,
        Ok(_) if offsets.is_empty() => {}
        Ok((group, claimant)) => {
            let positions = offsets.iter().map(|(id, to)| (*id, to.offset));
            let series = &cx.connection.standalone_commits;
            let is_reset = matches!(claimant, Claimant::Standalone)
                && series.is_reset(&group, positions, cx.env().clock.now());
            checked.commit = Some(Commit {
                group,
                claimant,
                offsets,
                is_reset,
            });
        }
    }
    checked
}

/// Stores several commits of one sender as one. Returns whether that has decided all of them.
async fn store_merged(run: &mut [Checked<'_>]) -> bool {
    let [first, _, ..] = &*run else {
        return false;
    };
    let Some(sender) = &first.commit else {
        return false;
    };

    let mut offsets = Vec::new();
    for commit in run.iter().filter_map(|request| request.commit.as_ref()) {
        offsets.extend_from_slice(&commit.offsets);
    }
    let (group, claimant) = (sender.group.clone(), sender.claimant.clone());
    let broker = first.cx.broker();
    let stored = broker.store_offsets(group, claimant, offsets).await;

    // A refusal may concern the partitions or the size of only some of the commits.
    if let Err(Error::Group(_) | Error::Offsets(_) | Error::OverBudget(_)) = stored {
        return false;
    }

    for request in run {
        request.record(&stored);
    }
    true
}

async fn store_alone(request: &mut Checked<'_>) {
    let Some(commit) = request.commit.take() else {
        return;
    };

    let cx = request.cx;
    let stored = if commit.is_reset {
        cx.admin().reset_offsets(commit.group, commit.offsets).await
    } else {
        cx.broker()
            .store_offsets(commit.group, commit.claimant, commit.offsets)
            .await
    };
    request.record(&stored);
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
