//! One look at the partitions of a fetch: what can be read of them now.

use std::sync::Arc;

use floe_model::{LeaderEpoch, Offset};
use floe_record::StampedBatch;
use tokio::sync::OwnedSemaphorePermit;

use super::{Fetch, FetchPart, PartitionRead, read_failure};
use crate::core::{Core, hold};
use crate::error::{Error, out_of_range};
use crate::partition::Partition;

/// Most bytes in one answer, whatever is asked: it must fit a frame.
const BYTES_MAX: usize = 12 << 20;

/// What a look gave.
pub(super) struct ReadPass {
    pub(super) replies: Vec<PartitionRead>,
    pub(super) bytes: usize,
    /// What is worth an answer.
    min_bytes: usize,
    failed: bool,
    /// Room that the next batch needs and did not find.
    pub(super) lacking_bytes: Option<usize>,
}

impl ReadPass {
    /// Looks at all partitions. `waited_for` is the room that the look before this one lacked:
    /// it is for one batch.
    pub(super) async fn at(
        core: &Core,
        request: &Fetch,
        found: &[Result<Arc<Partition>, Error>],
        mut waited_for: Option<OwnedSemaphorePermit>,
        last: bool,
    ) -> Self {
        let share_bytes = match waited_for {
            Some(_) => 0,
            None => core.fetch_budget.share_bytes(),
        };
        let bytes_max = BYTES_MAX.min(request.bytes_max as usize).min(share_bytes);
        let mut look = Self {
            replies: Vec::with_capacity(found.len()),
            bytes: 0,
            // Cap the minimum at half the maximum: whole batches seldom fill an answer, so the fetch would
            // wait in vain.
            min_bytes: (bytes_max / 2).max(1).min(request.min_bytes as usize),
            failed: false,
            lacking_bytes: None,
        };
        for (part, found) in request.parts.iter().zip(found) {
            let left = bytes_max.saturating_sub(look.bytes);
            // One batch is always allowed, or a batch larger than the limit could never be read.
            let left = if look.bytes == 0 { left.max(1) } else { left };
            let reply = match found {
                Ok(partition) => {
                    let asked = left.min((part.bytes_max as usize).max(1));
                    let room = look.room(core, partition, part, asked, &mut waited_for);
                    let asked = if room.is_some() { asked } else { 0 };
                    let mut reply = read(partition, part, asked, last).await;
                    if let Some((room, batches)) = room.zip(reply.outcome.as_mut().ok()) {
                        hold(room, batches);
                    }
                    reply
                }
                Err(failure) => failed(part, failure.clone()),
            };
            match &reply.outcome {
                Ok(batches) => {
                    look.bytes += batches.iter().map(StampedBatch::size_bytes).sum::<usize>()
                }
                Err(_) => look.failed = true,
            }
            look.replies.push(reply);
        }
        look
    }

    /// Whether to answer with it at once.
    pub(super) fn is_enough(&self) -> bool {
        let is_full = self.lacking_bytes.is_some() && self.bytes > 0;
        self.failed || is_full || self.bytes >= self.min_bytes
    }

    /// Room for what is to be read of a partition, if there is anything to read and room.
    fn room(
        &mut self,
        core: &Core,
        partition: &Partition,
        part: &FetchPart,
        asked: usize,
        waited_for: &mut Option<OwnedSemaphorePermit>,
    ) -> Option<OwnedSemaphorePermit> {
        let has_more = part.offset < partition.log().high_watermark();
        if asked == 0 || !has_more || self.lacking_bytes.is_some() {
            return None;
        }
        let rules = partition.produce_policy(&core.metadata.state());
        let batch_bytes_max = rules.limits.batch_bytes_max;
        let bytes = asked.max(batch_bytes_max);
        let room = core.fetch_budget.take(waited_for.take(), bytes);
        self.lacking_bytes = room.is_none().then_some(batch_bytes_max);
        room
    }
}

/// Reads a partition: no more than `asked` bytes but for one batch, and nothing for none.
async fn read(partition: &Partition, part: &FetchPart, asked: usize, last: bool) -> PartitionRead {
    let leader_epoch = match partition.serving_epoch() {
        Ok(epoch) => epoch,
        Err(failure) => return failed(part, failure),
    };
    let log = partition.log();
    let high_watermark = log.high_watermark();
    let mut log_start_offset = partition.log_start_offset();
    let outcome = if part.offset < log_start_offset {
        let end = log.next_offset();
        Err(out_of_range(part.offset, log_start_offset, end))
    } else if part.offset > log.next_offset() {
        // A leader that was replaced unnoticed may lack what its successor has.
        let certain = partition.leads_for_certain(leader_epoch).await;
        let end = log.next_offset();
        Err(if certain && part.offset > end {
            out_of_range(part.offset, log_start_offset, end)
        } else {
            Error::OffsetNotAvailable
        })
    } else if part.offset > high_watermark {
        // The offset is appended but not committed: it will either be committed soon or be truncated.
        if last {
            Err(Error::OffsetNotAvailable)
        } else {
            Ok(Vec::new())
        }
    } else if part.offset == high_watermark || asked == 0 {
        Ok(Vec::new())
    } else {
        let read = log.fetch(part.offset, asked, high_watermark).await;
        read.map_err(|error| {
            // The records may have been removed meanwhile, so tell the reader the current log start.
            log_start_offset = partition.log_start_offset();
            read_failure(partition, &error)
        })
    };
    PartitionRead {
        key: part.key,
        log_start_offset,
        high_watermark,
        leader_epoch,
        outcome,
    }
}

fn failed(part: &FetchPart, failure: Error) -> PartitionRead {
    let leader_epoch = failure.leader().map_or(LeaderEpoch(-1), |hint| hint.epoch);
    let unknown = Offset(-1);
    PartitionRead {
        key: part.key,
        log_start_offset: unknown,
        high_watermark: unknown,
        leader_epoch,
        outcome: Err(failure),
    }
}
