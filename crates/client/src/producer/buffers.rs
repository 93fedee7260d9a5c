//! The producer's record accumulator: a list of unsent batches per partition, of which only the
//! last accepts more records.
//!
//! Callers add records under a short lock, and the sender task takes whole batches. The caller has
//! already reserved the memory for each record.
//!
//! Invariants:
//! - The records of a partition leave in the order in which they were added.
//! - While the sender has batches of a partition, that partition is held: it is not listed as
//!   ready.

mod ready;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use floe_env::Rng;
use floe_model::PartitionIndex;
use floe_record::{BatchBuilder, Compression};

pub(super) use self::ready::ReadyPartition;
use super::delivery::{BatchSlot, Delivery};
use super::undelivered::FailedBatches;
use crate::error::Cause;
use crate::partitioner::partition_for_key;
use crate::{Error, Record};

/// A batch that is still accumulating records.
pub(super) struct OpenBatch {
    pub(super) builder: BatchBuilder,
    pub(super) slot: Arc<BatchSlot>,
    /// Increases with every batch of the producer.
    pub(super) number: u64,
    /// When the first record was added.
    pub(super) opened_at: Duration,
    /// When `enqueue` was called for the first record. The delivery timeout counts from this time.
    pub(super) called_at: Duration,
    /// The bytes to return to the memory budget when the batch completes.
    pub(super) charged_bytes: usize,
    /// Whether the batch accepts no more records.
    pub(super) is_full: bool,
}

#[derive(Default)]
struct Queue {
    batches: VecDeque<OpenBatch>,
    /// The sender has batches of this partition.
    is_held: bool,
}

/// The unsent batches of all partitions, and the delivery state shared by the producer's clones.
pub(super) struct Buffers {
    batch_bytes: usize,
    /// The maximum time between the `enqueue` calls for the first and the last record of a batch. This time is
    /// limited because all records of a batch reach their delivery timeout together.
    call_span: Duration,
    compression: Compression,
    queues: Vec<Queue>,
    /// The partitions that have batches for the sender task to take, as pairs of (number of the oldest batch,
    /// partition), oldest first. A partition is omitted while the sender still has earlier batches of it.
    by_age: BTreeSet<(u64, u32)>,
    /// The partitions in `by_age` whose oldest batch is full.
    full: BTreeSet<u32>,
    /// The partition that receives records without a key, until its batch is full or sent.
    sticky: u32,
    rng: Rng,
    next_number: u64,
    /// The serial numbers of the batches that have been neither acknowledged nor failed.
    unsettled: BTreeSet<u64>,
    /// A lower bound on the enqueue time of every record that is neither acknowledged nor failed.
    pub(super) oldest_call: Duration,
    pub(super) pending_records: u64,
    /// The number of flushes in progress. While there is one, batches are sent without lingering.
    pub(super) flushes: u32,
    /// Why no more records are accepted.
    pub(super) refusal: Option<Error>,
    /// The error for new records while the topic does not exist.
    pub(super) missing_topic: Option<Error>,
    /// The first failure since the last flush.
    pub(super) failure: Option<Error>,
    /// Partitions that accept no more records, each with the failure that stopped it.
    pub(super) stopped: BTreeMap<PartitionIndex, Error>,
    pub(super) failed: FailedBatches,
}

impl Buffers {
    pub(super) fn new(
        partition_count: u32,
        batch_bytes: usize,
        call_span: Duration,
        compression: Compression,
        rng: Rng,
    ) -> Self {
        let mut buffers = Self {
            batch_bytes,
            call_span,
            compression,
            queues: (0..partition_count).map(|_| Queue::default()).collect(),
            by_age: BTreeSet::new(),
            full: BTreeSet::new(),
            sticky: 0,
            rng,
            next_number: 0,
            unsettled: BTreeSet::new(),
            oldest_call: Duration::MAX,
            pending_records: 0,
            flushes: 0,
            refusal: None,
            missing_topic: None,
            failure: None,
            stopped: BTreeMap::new(),
            failed: FailedBatches::default(),
        };
        buffers.switch_sticky_partition();
        buffers
    }

    pub(super) fn partition_count(&self) -> u32 {
        u32::try_from(self.queues.len()).unwrap_or(u32::MAX)
    }

    /// Adapts to the topic's partition count, which can decrease if the topic is recreated. Returns
    /// the batches of partitions that no longer exist.
    pub(super) fn resize(&mut self, partition_count: u32) -> Vec<OpenBatch> {
        let mut stranded = Vec::new();
        for partition in partition_count..self.partition_count() {
            self.unlist(partition);
            stranded.extend(self.queues[index_of(partition)].batches.drain(..));
        }
        self.queues
            .resize_with(index_of(partition_count), Queue::default);
        if self.sticky >= partition_count {
            self.sticky = 0;
            self.switch_sticky_partition();
        }
        stranded
    }

    /// Adds a record for which `enqueue` was called at `called_at`. Returns its `Delivery`, and
    /// whether the sender task must be woken.
    pub(super) fn push(
        &mut self,
        record: Record,
        charged_bytes: usize,
        called_at: Duration,
        wall_ms: impl FnOnce() -> i64,
        now: impl FnOnce() -> Duration,
    ) -> Result<(Delivery, bool), Error> {
        if let Some(refusal) = self.refusal.as_ref().or(self.missing_topic.as_ref()) {
            return Err(refusal.clone());
        }
        let partition = self.partition_of(&record)?;
        if let Some(failure) = self.stopped.get(&PartitionIndex(partition)) {
            return Err(failure.clone());
        }
        let record = floe_record::Record {
            timestamp_ms: record.timestamp_ms.unwrap_or_else(wall_ms),
            key: record.key,
            value: record.value,
            headers: record.headers,
        };
        let size_bytes = record.size_bytes_max();
        let position = index_of(partition);
        let opens = self.queues[position].batches.back().is_none_or(|batch| {
            batch.is_full
                || batch.builder.size_bytes() + size_bytes > self.batch_bytes
                || called_at > batch.called_at + self.call_span
        });
        if opens {
            self.open(partition, called_at, now());
        }
        let queue = &mut self.queues[position];
        let batch = queue.batches.back_mut().expect("a batch is open");
        let index = batch.builder.record_count();
        batch.builder.push(&record);
        batch.charged_bytes += charged_bytes;
        batch.is_full = batch.builder.size_bytes() >= self.batch_bytes;
        let delivery = batch.slot.delivery(index);
        let (is_full, is_held) = (batch.is_full, queue.is_held);
        if is_full && queue.batches.len() == 1 && !is_held {
            self.full.insert(partition);
        }
        if is_full && partition == self.sticky {
            self.switch_sticky_partition();
        }
        self.pending_records += 1;
        let expires_first = called_at < self.oldest_call;
        self.oldest_call = self.oldest_call.min(called_at);
        let has_news = expires_first || (!is_held && (opens || is_full));
        Ok((delivery, has_news))
    }

    /// Takes up to `count_max` batches of a partition, stopping once `bytes_max` is reached. The partition is not
    /// listed as ready to send again until `release` is called.
    pub(super) fn take(
        &mut self,
        partition: PartitionIndex,
        count_max: usize,
        bytes_max: usize,
    ) -> Vec<OpenBatch> {
        self.unlist(partition.0);
        let Some(queue) = self.queues.get_mut(index_of(partition.0)) else {
            return Vec::new();
        };
        queue.is_held = true;
        let mut taken = Vec::new();
        let mut bytes = 0;
        while taken.len() < count_max && bytes < bytes_max {
            let Some(batch) = queue.batches.pop_front() else {
                break;
            };
            bytes += batch.builder.size_bytes();
            taken.push(batch);
        }
        let is_empty = queue.batches.is_empty();
        if is_empty && partition.0 == self.sticky {
            self.switch_sticky_partition();
        }
        taken
    }

    /// Called when the sender task has finished the batches that it took from a partition. Allows the partition to
    /// be listed as ready to send again.
    pub(super) fn release(&mut self, partition: PartitionIndex) {
        if let Some(queue) = self.queues.get_mut(index_of(partition.0)) {
            queue.is_held = false;
            self.list(partition.0);
        }
    }

    /// Takes every batch whose first record was enqueued at or before the time `called_by`. This includes
    /// partitions for which the sender task is still sending earlier batches.
    pub(super) fn take_called_by(&mut self, called_by: Duration) -> Vec<OpenBatch> {
        let mut taken = Vec::new();
        for partition in 0..self.partition_count() {
            self.unlist(partition);
            let queue = &mut self.queues[index_of(partition)].batches;
            while queue
                .front()
                .is_some_and(|batch| batch.called_at <= called_by)
            {
                taken.extend(queue.pop_front());
            }
            self.list(partition);
        }
        taken
    }

    /// Returns the enqueue time of the oldest buffered batch.
    pub(super) fn oldest_called_at(&self) -> Option<Duration> {
        let oldest = self.queues.iter().filter_map(|queue| queue.batches.front());
        oldest.map(|batch| batch.called_at).min()
    }

    /// Notes that a batch is acknowledged or has failed.
    pub(super) fn settled(&mut self, number: u64, record_count: u32) {
        if self.unsettled.remove(&number) {
            let left = self.pending_records.saturating_sub(u64::from(record_count));
            self.pending_records = left;
        }
    }

    /// Closes all open batches to further records, and returns the serial number that the next batch will get.
    /// Every record accepted so far is in a batch with a lower serial number.
    pub(super) fn close_batches(&mut self) -> u64 {
        for partition in 0..self.partition_count() {
            let queue = &mut self.queues[index_of(partition)];
            if let Some(batch) = queue.batches.back_mut() {
                batch.is_full = true;
                if !queue.is_held {
                    self.full.insert(partition);
                }
            }
        }
        self.next_number
    }

    /// Whether every batch whose serial number is below `number` has been acknowledged or has failed.
    pub(super) fn is_settled_below(&self, number: u64) -> bool {
        self.unsettled.first().is_none_or(|&first| first >= number)
    }

    fn partition_of(&self, record: &Record) -> Result<u32, Error> {
        let partition_count = self.partition_count();
        match (record.partition, &record.key) {
            (Some(partition), _) if partition.0 >= partition_count => {
                Err(Cause::NoSuchPartition { partition_count }.into())
            }
            (Some(partition), _) => Ok(partition.0),
            (None, Some(key)) => Ok(partition_for_key(key, partition_count)),
            (None, None) => Ok(self.sticky),
        }
    }

    fn open(&mut self, partition: u32, called_at: Duration, now: Duration) {
        let queue = &mut self.queues[index_of(partition)];
        if let Some(previous) = queue.batches.back_mut() {
            previous.is_full = true;
        }
        queue.batches.push_back(OpenBatch {
            builder: BatchBuilder::new(self.compression),
            slot: BatchSlot::new(PartitionIndex(partition)),
            number: self.next_number,
            opened_at: now,
            called_at,
            charged_bytes: 0,
            is_full: false,
        });
        self.unsettled.insert(self.next_number);
        self.next_number += 1;
        self.list(partition);
    }

    /// Picks another random partition for records without a key.
    fn switch_sticky_partition(&mut self) {
        let count = u64::from(self.partition_count());
        if count > 1 {
            let step = 1 + self.rng.below(count - 1);
            let next = (u64::from(self.sticky) + step) % count;
            self.sticky = u32::try_from(next).unwrap_or(0);
        }
    }
}

fn index_of(partition: u32) -> usize {
    usize::try_from(partition).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
