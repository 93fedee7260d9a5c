//! One pass over the partitions of a fetch that are due, which reads the records that are available now.
//!
//! A long poll makes several passes and responds with the last one.
//!
//! Invariants:
//! - Records are read only after their memory has been reserved in the node's fetch budget.
//! - Only the first batch of a response may exceed the size limit of the response or of its partition (KIP-74).
//! - A partition whose first batch does not fit ends the response, so no further read is started in vain. It stays due,
//!   and keeps its turn ahead of the partitions that have returned records.

mod concurrent;

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::{LeaderEpoch, Offset};
use floe_record::StampedBatch;
use tokio::sync::OwnedSemaphorePermit;

use super::session::Place;
use super::{FetchOptions, FetchPart, Fetching, Isolation, PartitionRead, Source, follower};
use crate::core::remote::{Load, NotLoaded, RemoteLog, StoredRecords};
use crate::core::{Core, hold};
use crate::error::{Error, out_of_range};
use crate::partition::{Partition, StableView, read_failure, replace_gaps};

/// The size limit of a fetch response, whatever the client asks for. The response must fit into one network frame.
const BYTES_MAX: usize = 12 << 20;

/// A partition to read, with its local replica.
pub(super) struct Target {
    pub(super) part: FetchPart,
    pub(super) partition: Result<Arc<Partition>, Error>,
}

/// The result of one pass.
pub(super) struct ReadPass {
    pub(super) replies: Vec<PartitionRead>,
    pub(super) bytes: usize,
    /// The size limit of the response.
    bytes_max: usize,
    /// The part of `bytes` that was read from followers.
    pub(super) follower_bytes: usize,
    /// Once the response has this many bytes, it is sent without waiting for more records.
    min_bytes: usize,
    /// The bytes that partitions left unused of their size limits because their next batch did not fit. They count
    /// towards `min_bytes`, because waiting cannot fill them.
    unfillable_bytes: usize,
    /// Whether some partition was read up to its end, so that waiting can add records to the response.
    pub(super) can_grow: bool,
    /// Whether the first batch of some partition did not fit, after which no more records are read.
    is_closed: bool,
    failed: bool,
    /// The number of bytes that the next batch needs, if the node's memory limit for fetch responses prevented reading
    /// that batch.
    pub(super) lacking_bytes: Option<usize>,
    /// The loads from the bucket that partitions are waiting for.
    pub(super) loads: Vec<Load>,
}

/// The range of offsets that a replica may currently return from one partition.
pub(super) struct ReadBounds {
    pub(super) leader_epoch: LeaderEpoch,
    /// On a follower, the leader's high watermark at the last renewal of the read lease. `None` on the leader.
    leader_end: Option<Offset>,
    /// Records are returned up to this offset, exclusive. It is at most the high watermark.
    pub(super) end: Offset,
    isolation: Isolation,
    /// The state from before the read, when no concurrent trim can have removed an aborted transaction that it needs.
    pub(super) view: StableView,
}

impl ReadBounds {
    /// Fails unless the replica leads, or is a follower with a read lease that `source` allows.
    pub(super) fn of(
        fetching: &Fetching,
        partition: &Partition,
        isolation: Isolation,
        source: Source,
    ) -> Result<Self, Error> {
        // The epoch is read first, because only a serving leader has a current high watermark.
        let (leader_epoch, leader_end) = match (partition.serving_epoch(), source) {
            (Ok(epoch), _) => (epoch, None),
            (Err(error), Source::Leader | Source::LeaderOrRedirect) => return Err(error),
            (Err(error), Source::LeaderOrFollower) => {
                let (epoch, leader_end) = follower::lease(fetching, partition).ok_or(error)?;
                (epoch, Some(leader_end))
            }
        };

        let view = partition.stable_view();
        Ok(Self {
            leader_epoch,
            leader_end,
            end: match isolation {
                Isolation::ReadUncommitted => view.high_watermark,
                Isolation::ReadCommitted | Isolation::HideAborted => view.last_stable_offset,
            },
            isolation,
            view,
        })
    }

    fn is_follower(&self) -> bool {
        self.leader_end.is_some()
    }
}

impl Target {
    /// Plans a read that only checks the offset, if the replica can serve this fetch.
    fn plan(&self, fetching: &Fetching, request: FetchOptions) -> Result<PlannedRead<'_>, Error> {
        let partition = self.partition.as_deref().map_err(Error::clone)?;
        let bounds = ReadBounds::of(fetching, partition, request.isolation, request.source)?;

        if bounds.is_follower() {
            follower::check_compacted(partition, self.part.offset)?;
        }
        Ok(PlannedRead {
            part: &self.part,
            partition,
            bounds,
            asked: 0,
            permit: None,
        })
    }
}

/// The read of one partition.
struct PlannedRead<'a> {
    part: &'a FetchPart,
    partition: &'a Partition,
    bounds: ReadBounds,
    /// The size limit. With 0, only the offset is checked.
    asked: usize,
    /// The memory for the records, unless `asked` is 0.
    permit: Option<OwnedSemaphorePermit>,
}

/// The result of a [`PlannedRead`].
struct Found {
    reply: PartitionRead,
    is_remote: bool,
    /// The load from the bucket that the partition is waiting for.
    load: Option<Load>,
}

impl PlannedRead<'_> {
    fn has_new_records(&self) -> bool {
        self.part.offset < self.bounds.end
    }

    async fn run(&self, core: &Core, is_last: bool) -> Found {
        let (part, partition, bounds) = (self.part, self.partition, &self.bounds);
        let remote = bounds.remote_at(core, partition, part.offset).await;

        let mut load = None;
        let reply = match remote {
            Some(manifest) if self.asked > 0 => {
                let log = RemoteLog::new(core, partition.group(), manifest);
                reply_with(part, bounds, self.read_remote(log, is_last, &mut load))
            }
            Some(_) | None => read_local(partition, part, bounds, self.asked, is_last).await,
        };
        Found {
            reply,
            is_remote: remote.is_some(),
            load,
        }
    }

    /// Reads records from the bucket's cache, or notes the load to wait for. An error is reported only at the end of the
    /// fetch's wait, so that clients do not retry in a tight loop.
    fn read_remote(
        &self,
        log: RemoteLog<'_>,
        is_last: bool,
        awaited: &mut Option<Load>,
    ) -> Result<Option<StoredRecords>, Error> {
        let read = log.read(self.part.offset, self.asked);

        // Asking for a consumed block again would keep it in memory, in the place of the blocks ahead.
        let last = read
            .as_ref()
            .ok()
            .and_then(|records| records.batches.last());
        log.read_ahead(last.map_or(self.part.offset, StampedBatch::next_offset));

        match read {
            Ok(records) => Ok(Some(records)),
            Err(NotLoaded {
                has_failed: true, ..
            }) if is_last => Err(Error::StorageFailed),
            Err(NotLoaded { load, .. }) => {
                *awaited = load;
                Ok(None)
            }
        }
    }
}

impl ReadPass {
    /// Reads each of the targets once. `waited_for` is memory that is already reserved for one batch,
    /// if the previous attempt had to wait for memory. `is_last` means that the fetch's maximum wait time has passed.
    pub(super) async fn run(
        fetching: &Fetching,
        request: FetchOptions,
        targets: &BTreeMap<Place, Target>,
        mut waited_for: Option<OwnedSemaphorePermit>,
        is_last: bool,
    ) -> Self {
        let core = &fetching.core;
        let share_bytes = match waited_for {
            Some(_) => 0,
            None => core.fetch_budget.share_bytes(),
        };
        let bytes_max = BYTES_MAX.min(request.bytes_max as usize).min(share_bytes);
        let mut pass = Self::new(targets.len(), request.min_bytes as usize, bytes_max);

        let mut remaining = targets.values().peekable();
        while let Some(target) = remaining.next() {
            let mut read = match target.plan(fetching, request) {
                Ok(read) => read,
                Err(error) => {
                    pass.push(failed(&target.part, error));
                    continue;
                }
            };
            if read.has_new_records() {
                pass.reserve(core, &mut read, &mut waited_for);
            }

            if remaining.peek().is_some() && read.is_worth_overlapping() {
                let all = pass.read_concurrently(fetching, request, read, &mut remaining, is_last);
                Box::pin(all).await;
            } else {
                let found = read.run(core, is_last).await;
                pass.accept(fetching, read, found);
            }
        }
        pass
    }

    /// Adds the result of a read to the response, without its records if they do not fit.
    fn accept(&mut self, fetching: &Fetching, read: PlannedRead<'_>, found: Found) {
        let mut reply = found.reply;
        self.loads.extend(found.load);

        // The first batch of a concurrent read may have taken more room than was planned.
        let allowed = read.asked.min(self.allowed_bytes(read.part));
        if self.bytes > 0 && reply.size_bytes() > allowed {
            reply.drop_records();
            self.is_closed = true;
        }
        if let Some(permit) = read.permit
            && let Ok(batches) = &mut reply.outcome
        {
            hold(permit, batches);
        }

        if read.bounds.is_follower() {
            self.note_follower_read(fetching, read.partition, &mut reply, found.is_remote);
        }
        self.note_rest(read.part, &read.bounds, allowed, &reply);
        self.push(reply);
    }

    fn new(partition_count: usize, min_bytes: usize, bytes_max: usize) -> Self {
        Self {
            replies: Vec::with_capacity(partition_count),
            bytes: 0,
            bytes_max,
            follower_bytes: 0,
            // Cap `min_bytes` at half of the size limit. Whole batches seldom fill a response exactly, so a minimum
            // near the limit would never be reached.
            min_bytes: (bytes_max / 2).max(1).min(min_bytes),
            unfillable_bytes: 0,
            can_grow: false,
            is_closed: false,
            failed: false,
            lacking_bytes: None,
            loads: Vec::new(),
        }
    }

    /// How many bytes a partition may add to the response.
    fn allowed_bytes(&self, part: &FetchPart) -> usize {
        if self.is_closed {
            return 0;
        }

        let left_bytes = self.bytes_max.saturating_sub(self.bytes);
        let allowed_bytes = left_bytes.min(part.bytes_max as usize);
        if self.bytes == 0 {
            // The first batch is always allowed. Otherwise a batch larger than the limit could never be read.
            return allowed_bytes.max(1);
        }
        allowed_bytes
    }

    fn push(&mut self, reply: PartitionRead) {
        match &reply.outcome {
            Ok(batches) => self.bytes += size_bytes(batches),
            Err(_) => self.failed = true,
        }
        self.replies.push(reply);
    }

    /// Counts the bytes that a follower has read, or turns its failure into a referral to the leader.
    fn note_follower_read(
        &mut self,
        fetching: &Fetching,
        partition: &Partition,
        reply: &mut PartitionRead,
        is_remote: bool,
    ) {
        match &mut reply.outcome {
            Ok(batches) => self.follower_bytes += size_bytes(batches),
            // A failure of the bucket is no reason to give up the read lease.
            Err(failure) if is_remote => *failure = follower::referral(partition),
            Err(failure) => *failure = follower::refer_to_leader(fetching, partition, failure),
        }
    }

    /// Records whether a partition has committed records beyond those in `reply`, for which `asked` bytes were allowed.
    fn note_rest(
        &mut self,
        part: &FetchPart,
        bounds: &ReadBounds,
        asked: usize,
        reply: &PartitionRead,
    ) {
        let batches = reply.outcome.as_deref().unwrap_or_default();
        let read_until = batches
            .last()
            .map_or(part.offset, StampedBatch::next_offset);

        if read_until >= bounds.end {
            self.can_grow = true;
        } else if !batches.is_empty() {
            self.unfillable_bytes += asked.saturating_sub(size_bytes(batches));
        }
    }

    /// Whether to respond now instead of waiting for more records.
    pub(super) fn is_enough(&self) -> bool {
        let is_full = (self.lacking_bytes.is_some() || !self.can_grow) && self.bytes > 0;
        // As in Kafka, even a fetch that asks for no minimum waits for a read from the bucket.
        let min_bytes = self.min_bytes.max(usize::from(!self.loads.is_empty()));

        self.failed || self.is_closed || is_full || self.bytes + self.unfillable_bytes >= min_bytes
    }

    /// Gives `read` the room that is left in the response, if there is memory for it.
    fn reserve(
        &mut self,
        core: &Core,
        read: &mut PlannedRead<'_>,
        waited_for: &mut Option<OwnedSemaphorePermit>,
    ) {
        let allowed = self.allowed_bytes(read.part);
        if allowed == 0 || self.lacking_bytes.is_some() {
            return;
        }

        let bytes = reserved_bytes(core, read.partition, allowed);
        read.permit = core.fetch_budget.take(waited_for.take(), bytes);
        if read.permit.is_some() {
            read.asked = allowed;
        } else {
            self.lacking_bytes = Some(reserved_bytes(core, read.partition, 1));
        }
    }
}

/// The memory for reading `asked` bytes, and at least for the largest batch that the topic allows.
fn reserved_bytes(core: &Core, partition: &Partition, asked: usize) -> usize {
    let policy = partition.produce_policy(&core.metadata.state());
    asked.max(policy.limits.batch_bytes_max)
}

fn size_bytes(batches: &[StampedBatch]) -> usize {
    batches.iter().map(StampedBatch::size_bytes).sum()
}

/// Reads up to `asked` bytes of a partition, but at least one batch. If `asked` is 0, only checks the offset.
async fn read_local(
    partition: &Partition,
    part: &FetchPart,
    bounds: &ReadBounds,
    asked: usize,
    is_last: bool,
) -> PartitionRead {
    let log = partition.log();
    let mut log_start_offset = partition.log_start_offset();

    let outcome = if part.offset < log_start_offset {
        let end = log.next_offset();
        Err(out_of_range(part.offset, log_start_offset, end))
    } else if let Some(leader_end) = bounds.leader_end
        && part.offset > bounds.view.high_watermark
    {
        // The consumer has come from a replica that is ahead of this follower, so it waits for the follower. An offset
        // that the leader is not known to have reached may be out of range, which only the leader can decide.
        if is_last && part.offset > leader_end {
            Err(Error::OffsetNotAvailable)
        } else {
            Ok(Vec::new())
        }
    } else if part.offset > log.next_offset() {
        // A deposed leader may lack records that the new leader has, so confirm that this node still leads before
        // reporting the offset as out of range.
        let is_leader = partition.is_confirmed_leader(bounds.leader_epoch).await;
        let end = log.next_offset();
        if is_leader && part.offset > end {
            Err(out_of_range(part.offset, log_start_offset, end))
        } else {
            Err(Error::OffsetNotAvailable)
        }
    } else if part.offset > bounds.view.high_watermark {
        // The offset is appended but not committed: it will either be committed soon or be truncated.
        if is_last {
            Err(Error::OffsetNotAvailable)
        } else {
            Ok(Vec::new())
        }
    } else if part.offset >= bounds.end || asked == 0 {
        Ok(Vec::new())
    } else {
        match partition.read(part.offset, asked, bounds.end).await {
            Ok(batches) => Ok(bounds.before_uploaded_gap(partition, part.offset, batches)),
            Err(error) => {
                // Retention may have removed the records in the meantime, so report the current log start offset.
                log_start_offset = partition.log_start_offset();
                Err(read_failure(partition, &error))
            }
        }
    };

    let aborted = bounds.view.aborted.clone();
    let records = outcome.map(|batches| Some(StoredRecords { batches, aborted }));
    PartitionRead {
        log_start_offset,
        ..reply_with(part, bounds, records)
    }
}

/// Prepares the records of either tier for the fetch's isolation level.
fn reply_with(
    part: &FetchPart,
    bounds: &ReadBounds,
    records: Result<Option<StoredRecords>, Error>,
) -> PartitionRead {
    let mut listed_aborts = Vec::new();
    let outcome = match records {
        Ok(Some(StoredRecords {
            mut batches,
            aborted,
        })) => {
            let hides_aborted = bounds.isolation == Isolation::HideAborted;
            replace_gaps(&mut batches, bounds.end, hides_aborted);

            match bounds.isolation {
                Isolation::ReadCommitted => listed_aborts = aborted.listed_for(&batches),
                Isolation::HideAborted => aborted.hide_in(&mut batches),
                Isolation::ReadUncommitted => {}
            }
            Ok(batches)
        }
        Ok(None) => Ok(Vec::new()),
        Err(error) => Err(error),
    };

    PartitionRead {
        key: part.key,
        log_start_offset: bounds.view.log_start_offset,
        high_watermark: bounds.view.high_watermark,
        last_stable_offset: bounds.view.last_stable_offset,
        aborted: listed_aborts,
        leader_epoch: bounds.leader_epoch,
        outcome,
    }
}

pub(super) fn failed(part: &FetchPart, error: Error) -> PartitionRead {
    let unknown = Offset(-1);
    PartitionRead {
        key: part.key,
        log_start_offset: unknown,
        high_watermark: unknown,
        last_stable_offset: unknown,
        aborted: Vec::new(),
        leader_epoch: error.leader().map_or(LeaderEpoch(-1), |hint| hint.epoch),
        outcome: Err(error),
    }
}
