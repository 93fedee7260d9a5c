//! TxnOffsetCommit: stages a group's offsets, which become its committed offsets when the transaction commits.
//!
//! As in OffsetCommit, an unknown partition or oversized metadata fails individually. A request that names a member
//! must come from the group's current generation (KIP-447), or state no generation while the group is empty. A request
//! without a generation, a member id and an instance id is always accepted.

use floe_broker::api::{Claim, Claimant, TransactionalProducer};
use floe_kafka_codec::messages::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{Generation, GroupName};

use crate::api::offset_commit::{Refusals, check_offsets, outcomes};
use crate::context::RequestContext;
use crate::errors::group::{group_name, member_id};
use crate::errors::transaction::{coordinator_error, for_version};
use crate::lookup::transactional_producer::identity;
use crate::share::refuse_share_group;

const API: ApiKey = ApiKey::TxnOffsetCommit;
/// From this version on, the request adds the group to the transaction, without an AddOffsetsToTxn before it.
const ADDS_GROUP_FROM: i16 = 5;

pub(crate) async fn handle(
    cx: &RequestContext,
    version: i16,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let topics = std::mem::take(&mut request.topics);
    let topics: Vec<OffsetCommitRequestTopic> = topics.into_iter().map(plain_topic).collect();

    let (refusals, outcome) = match committer(cx, &request).await {
        Ok((producer, group, member)) => {
            let (offsets, refusals) = check_offsets(cx, API, &topics).await;
            let staged = if offsets.is_empty() {
                Ok(())
            } else {
                let adds_group = version >= ADDS_GROUP_FROM;
                cx.broker()
                    .stage_offsets(producer, adds_group, group, member, offsets)
                    .await
            };
            (
                refusals,
                cx.counted(staged)
                    .map_err(|failure| coordinator_error(&failure)),
            )
        }
        Err(error) => (Refusals::new(), Err(error)),
    };

    let mut topics = outcomes(topics, &refusals, outcome.err().unwrap_or(KafkaError::NONE));
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        partition.error_code = for_version(partition.error_code, API, version);
    }
    TxnOffsetCommitResponse {
        throttle_time_ms: 0,
        topics,
    }
}

/// Authorizes and identifies the producer, the group, and the member on whose behalf the producer commits.
async fn committer(
    cx: &RequestContext,
    request: &TxnOffsetCommitRequest,
) -> Result<(TransactionalProducer, GroupName, Option<Claimant>), KafkaError> {
    let identity = identity(request.producer_id, request.producer_epoch);
    let producer = cx
        .transactional_producer(API, &request.transactional_id, identity)
        .await?;
    cx.may_use_group(API, &request.group_id).await?;
    let group = group_name(&request.group_id)?;
    refuse_share_group(cx, &group)?;

    if request.generation_id < 0 {
        // A librdkafka consumer of KIP-848 has a member id even if it assigns its own partitions.
        let is_named = !request.member_id.is_empty() || request.group_instance_id.is_some();
        return Ok((producer, group, is_named.then_some(Claimant::Standalone)));
    }
    let claim = Claim {
        member_id: member_id(&request.member_id)?,
        instance_id: request.group_instance_id.clone(),
        generation: Generation(request.generation_id),
    };
    Ok((producer, group, Some(Claimant::Member(claim))))
}

/// Converts a topic's offsets to the form that they have in OffsetCommit.
fn plain_topic(topic: TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partition = |one: TxnOffsetCommitRequestPartition| OffsetCommitRequestPartition {
        partition_index: one.partition_index,
        committed_offset: one.committed_offset,
        committed_leader_epoch: one.committed_leader_epoch,
        committed_metadata: one.committed_metadata,
        ..OffsetCommitRequestPartition::default()
    };
    OffsetCommitRequestTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    }
}
