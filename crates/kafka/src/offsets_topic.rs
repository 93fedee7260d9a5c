//! Serves the broker's view of committed offsets as the read-only topic `__consumer_offsets` (ADR 70).
//!
//! Invariants:
//! - The topic is found only by its name or id. No list of all topics has it, so no pattern matches it.
//! - A reader gets only the records of the groups that it may describe when the records are built.

mod records;

use std::collections::BTreeSet;
use std::time::Duration;

use floe_access::{Operation, Resource};
use floe_broker::api::{
    Error, Fetch, FetchPart, FoundOffset, OffsetSought, OffsetsRecord, PartitionRead, TopicInfo,
};
use floe_model::{GroupName, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicName};
use floe_record::StampedBatch;

use crate::context::RequestContext;

pub(crate) const NAME: &str = "__consumer_offsets";
pub(crate) const ID: TopicId = floe_broker::api::OFFSETS_VIEW_ID;

/// How often a long poll looks for new records. Waking it for each commit would slow down the commits.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The size limit for the records of one partition in a response.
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

pub(crate) fn is_part(part: &FetchPart) -> bool {
    part.key.topic_id == ID
}

/// Serves a fetch that includes partitions of this topic. `fetch_others` reads the remaining partitions, and its long
/// poll limits the wait even if there are none.
pub(crate) async fn fetch<F>(
    cx: &RequestContext,
    mut request: Fetch,
    fetch_others: impl Fn(Fetch) -> F,
) -> Result<Vec<PartitionRead>, Error>
where
    F: Future<Output = Result<Vec<PartitionRead>, Error>>,
{
    let are_own: Vec<bool> = request.parts.iter().map(is_part).collect();
    let own: Vec<_> = request.parts.extract_if(.., |part| is_part(part)).collect();
    let bytes_max = request.bytes_max / u32::try_from(are_own.len().max(1)).unwrap_or(u32::MAX);
    let is_empty = |read: &PartitionRead| read.outcome.as_ref().is_ok_and(Vec::is_empty);
    let polling = async {
        loop {
            let reads = read_all(cx, &own, bytes_max).await;
            if !reads.iter().all(is_empty) {
                return reads;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let at_once = Fetch {
        wait_ms_max: 0,
        ..request.clone()
    };
    let (own, others) = tokio::select! {
        biased;
        own = polling => (own, fetch_others(at_once).await?),
        others = fetch_others(request) => (read_all(cx, &own, bytes_max).await, others?),
    };
    let (mut own, mut others) = (own.into_iter(), others.into_iter());
    let next = |is_own| if is_own { own.next() } else { others.next() };
    Ok(are_own.into_iter().filter_map(next).collect())
}

async fn read_all(cx: &RequestContext, parts: &[FetchPart], bytes_max: u32) -> Vec<PartitionRead> {
    let (mut reads, mut seen) = (Vec::new(), BTreeSet::new());
    for part in parts {
        let (broker, index) = (cx.broker(), part.key.partition);
        // Repeating a partition must not multiply the work.
        let page = match seen.insert(index) {
            true => {
                broker
                    .read_offsets_view(index, part.offset, |group| sees(cx, group))
                    .await
            }
            false => Err(Error::InvalidRequest(None)),
        };
        let end = page.as_ref().map_or(Offset(-1), |page| page.end);
        let bytes_max = bytes_max.min(part.bytes_max).min(PARTITION_BYTES_MAX);
        reads.push(PartitionRead {
            key: part.key,
            log_start_offset: Offset(0),
            high_watermark: end,
            last_stable_offset: end,
            aborted: Vec::new(),
            leader_epoch: page
                .as_ref()
                .map_or(LeaderEpoch(-1), |page| page.leader_epoch),
            outcome: page.and_then(|page| batches(cx, &page.records, bytes_max as usize)),
        });
    }
    reads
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
