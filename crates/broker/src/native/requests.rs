//! Converts between the native protocol's produce, fetch and list-offsets messages and the broker's own.
//!
//! The wire messages are frozen. When a broker request gets a new field, this file decides its value for
//! native clients.
//!
//! Invariant: native clients read committed records only. Their reads end at the last stable offset, and the
//! leader replaces aborted batches with empty control batches, which every released client skips.

use ::floe_rpc as wire;
use floe_rpc::{Failure, OffsetAt, WireBatch};
use futures::{StreamExt as _, stream};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::fetch::{Fetch, FetchPart, Isolation, Ownership, PartitionRead};
use crate::features::list_offsets::{ListOffset, OffsetSought};
use crate::features::produce::{Produce, ProducePart, ProducePartReply, ProduceReceipt};

/// The size of all record batches in a produce request.
pub(super) fn produced_bytes(parts: &[wire::ProducePart]) -> usize {
    let batches = parts.iter().flat_map(|part| &part.batches);
    batches.map(|batch| batch.len()).sum()
}

impl From<wire::Produce> for Produce {
    fn from(request: wire::Produce) -> Self {
        let part = |part: wire::ProducePart| ProducePart {
            key: part.key,
            batches: part.batches.into_iter().map(|batch| batch.0).collect(),
        };
        Self {
            acks: request.acks,
            timeout_ms: request.timeout_ms,
            transaction: None,
            parts: request.parts.into_iter().map(part).collect(),
        }
    }
}

impl From<ProducePartReply> for wire::ProducePartReply {
    fn from(reply: ProducePartReply) -> Self {
        let receipt = |receipt: ProduceReceipt| wire::ProduceReceipt {
            base_offsets: receipt.base_offsets,
            leader_epoch: receipt.leader_epoch,
            append_time_ms: receipt.append_time_ms,
        };
        Self {
            key: reply.key,
            outcome: reply.outcome.map(receipt).map_err(Failure::from),
        }
    }
}

impl From<wire::Fetch> for Fetch {
    fn from(request: wire::Fetch) -> Self {
        let part = |part: wire::FetchPart| FetchPart {
            key: part.key,
            offset: part.offset,
            bytes_max: part.bytes_max,
            owner: part.owner.map(|owner| Ownership {
                group: owner.group,
                token: owner.token,
            }),
        };
        Self {
            wait_ms_max: request.wait_ms_max,
            min_bytes: request.min_bytes,
            bytes_max: request.bytes_max,
            isolation: Isolation::HideAborted,
            parts: request.parts.into_iter().map(part).collect(),
        }
    }
}

impl From<PartitionRead> for wire::FetchPartReply {
    fn from(read: PartitionRead) -> Self {
        let packed = |batches: Vec<_>| batches.iter().map(WireBatch::from_batch).collect();
        Self {
            key: read.key,
            log_start_offset: read.log_start_offset,
            high_watermark: read.last_stable_offset,
            leader_epoch: read.leader_epoch,
            outcome: read.outcome.map(packed).map_err(Failure::from),
        }
    }
}

/// How many partitions of a request share the round trips that confirm leadership, which are long on slow disks.
const CONCURRENT_LOOKUPS: usize = 512;
/// Replaces `CONCURRENT_LOOKUPS` for searches by timestamp, each of which holds records in memory.
const CONCURRENT_SEARCHES: usize = 4;

/// Serves a list-offsets request of Floe's own (native) protocol.
pub(super) async fn list_offsets(
    broker: &Broker,
    parts: Vec<wire::ListOffsetsPart>,
) -> Result<Vec<wire::ListedOffset>, Error> {
    broker.core().check_serving()?;
    let concurrent = match parts
        .iter()
        .any(|part| matches!(part.at, OffsetAt::Timestamp(_)))
    {
        true => CONCURRENT_SEARCHES,
        false => CONCURRENT_LOOKUPS,
    };
    let lookups = stream::iter(parts).map(|wire::ListOffsetsPart { key, at }| async move {
        let request = ListOffset {
            key,
            current_epoch: None,
            isolation: match at {
                OffsetAt::HighWatermark => Isolation::ReadUncommitted,
                OffsetAt::Start | OffsetAt::End | OffsetAt::Timestamp(_) => Isolation::HideAborted,
            },
            sought: match at {
                OffsetAt::Start => OffsetSought::Start,
                OffsetAt::End | OffsetAt::HighWatermark => OffsetSought::End,
                OffsetAt::Timestamp(at_ms) => OffsetSought::Timestamp(at_ms),
            },
        };
        let found = broker.list_offset(request).await.map_err(Failure::from);
        let outcome = found.map(|found| found.map(|found| found.offset));
        wire::ListedOffset { key, outcome }
    });
    Ok(lookups.buffered(concurrent).collect().await)
}
