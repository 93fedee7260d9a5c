//! Serves the broker's view of committed offsets as the read-only topic `__consumer_offsets` (ADR 70).
//!
//! Invariants:
//! - The topic is found only by its name or id. No list of all topics has it, so no pattern matches it.
//! - A reader gets only the records of the groups that it may describe when the records are built.

mod records;

use floe_access::{Operation, Resource};
use floe_broker::api::{
    Error, FetchPart, FoundOffset, OffsetSought, OffsetsRecord, PartitionRead, TopicInfo,
};
use floe_model::{GroupName, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicName};
use floe_record::StampedBatch;

use crate::context::RequestContext;

pub(crate) const NAME: &str = "__consumer_offsets";
pub(crate) const ID: TopicId = floe_broker::api::OFFSETS_VIEW_ID;

/// The size limit for the records of one partition in a response. They are encoded for each request, so a client's
/// own limit must not decide how long that takes.
const PARTITION_BYTES_MAX: u32 = 256 << 10;

/// Describes the topic, once the cluster has created its offsets partitions.
pub(crate) fn info(cx: &RequestContext) -> Option<TopicInfo> {
    let partitions = Some(cx.broker().offsets_partitions()).filter(|all| !all.is_empty())?;
    Some(TopicInfo {
        name: TopicName::new(NAME).ok()?,
        topic_id: ID,
        metadata_version: cx.broker().metadata_state().version(),
        configs: Default::default(),
        partitions,
    })
}

/// Checks the permission on the topic too, because a node of an older release can create a topic with the id [`ID`].
fn sees(cx: &RequestContext, group: &GroupName) -> bool {
    let may = |operation, resource| cx.broker().sees(&cx.principal, operation, resource);
    may(Operation::Describe, Resource::Group(group.as_str()))
        && may(Operation::Read, Resource::Topic(NAME))
}

pub(crate) fn list_offset(
    cx: &RequestContext,
    index: PartitionIndex,
    sought: OffsetSought,
) -> Result<Option<FoundOffset>, Error> {
    cx.broker()
        .find_in_offsets_view(index, sought, |group| sees(cx, group))
}

/// Reads one partition, up to about `bytes_max`. Long polls call this periodically, because waking them for each commit
/// would slow down the commits.
pub(crate) async fn read(cx: &RequestContext, part: &FetchPart, bytes_max: u32) -> PartitionRead {
    let page = cx
        .broker()
        .read_offsets_view(part.key.partition, part.offset, |group| sees(cx, group))
        .await;

    let end = page.as_ref().map_or(Offset(-1), |page| page.end);
    let bytes_max = bytes_max.min(part.bytes_max).min(PARTITION_BYTES_MAX);
    PartitionRead {
        key: part.key,
        log_start_offset: Offset(0),
        high_watermark: end,
        last_stable_offset: end,
        aborted: Vec::new(),
        leader_epoch: page
            .as_ref()
            .map_or(LeaderEpoch(-1), |page| page.leader_epoch),
        outcome: page.and_then(|page| batches(cx, &page.records, bytes_max as usize)),
    }
}

/// Encodes the records that fit, and at least the first. Returns none if the node has no memory for the response.
fn batches(
    cx: &RequestContext,
    records: &[OffsetsRecord],
    bytes_max: usize,
) -> Result<Vec<StampedBatch>, Error> {
    let (mut batches, mut bytes) = (Vec::new(), 0);
    for record in records {
        let batch = records::batch_of(record).ok_or(Error::Internal)?;
        if bytes > 0 && bytes + batch.size_bytes() > bytes_max {
            break;
        }
        bytes += batch.size_bytes();
        batches.push(batch);
    }
    match (batches.pop(), cx.broker().try_reserve_fetch(bytes)) {
        (Some(last), Some(memory)) => batches.push(last.with_companion(memory)),
        _ => batches.clear(),
    }
    Ok(batches)
}
