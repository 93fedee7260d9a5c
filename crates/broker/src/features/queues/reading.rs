//! Finds out which offsets of a read hold deliverable records, and removes the others from a response.
//!
//! Batches are decoded on the blocking pool and cached, unless they are small and uncompressed.

use std::ops::Range;
use std::sync::Arc;

use floe_model::limits::BATCH_BYTES_MAX;
use floe_model::{Offset, RaftGroupId};
use floe_queue::{Acquired, Read};
use floe_record::{Compression, IndexedBatch, Limits, StampedBatch, retain_records};

use super::Queues;
use super::decoded::BatchKey;
use crate::error::Error;
use crate::partition::produce_policy::DECOMPRESSED_BYTES_MAX;

pub(super) const LIMITS: Limits = Limits {
    batch_bytes_max: BATCH_BYTES_MAX,
    decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
};
/// Handing a batch to another thread takes longer than decoding this much.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// Whether decoding the batch is so quick that neither the blocking pool nor the cache would pay.
fn is_light(batch: &StampedBatch) -> bool {
    matches!(batch.header().compression(), Ok(Compression::None))
        && batch.size_bytes() <= INLINE_BYTES_MAX
}

fn record_count(batch: &StampedBatch) -> i64 {
    let header = batch.header();
    if header.is_control() {
        return 0;
    }
    header.record_count.into()
}

/// Whether compaction has removed some records of the batch, but not all.
fn is_sparse(batch: &StampedBatch) -> bool {
    (1..batch.offset_count().into()).contains(&record_count(batch))
}

/// The acquired offsets within a batch.
fn acquired_in(acquired: &[Acquired], batch: &StampedBatch) -> impl Iterator<Item = Range<Offset>> {
    let start = batch.base_offset();
    let end = batch.next_offset();

    let first_index = acquired.partition_point(|range| range.offsets.end <= start);
    acquired[first_index..]
        .iter()
        .take_while(move |range| range.offsets.start < end)
        .map(move |range| range.offsets.start.max(start)..range.offsets.end.min(end))
}

/// Keeps the many light batches of one read from occupying the task's thread.
#[derive(Default)]
struct InlineWork {
    bytes: usize,
}

impl InlineWork {
    async fn add(&mut self, batch: &StampedBatch) {
        if self.bytes >= INLINE_BYTES_MAX {
            self.bytes = 0;
            tokio::task::yield_now().await;
        }
        self.bytes += batch.size_bytes();
    }
}

impl Queues {
    /// Describes the batches that a read from the offset `from` has returned. There must be at least one.
    pub(super) async fn describe_read(
        &self,
        group: RaftGroupId,
        from: Offset,
        batches: &[StampedBatch],
    ) -> Result<Read, Error> {
        let mut present = Vec::<Range<Offset>>::new();
        let mut add = |offsets: Range<Offset>| match present.last_mut() {
            Some(last) if last.end >= offsets.start => last.end = last.end.max(offsets.end),
            Some(_) | None => present.push(offsets),
        };

        let mut work = InlineWork::default();
        for batch in batches {
            if is_sparse(batch) {
                work.add(batch).await;
                if let Some(decoded) = Box::pin(self.decode(group, batch)).await? {
                    for offset in decoded.offsets() {
                        add(offset..offset + 1);
                    }
                    continue;
                }
            }

            // Consumers must also see a batch that cannot be decoded, or its records would be finished unnoticed.
            if record_count(batch) > 0 {
                add(batch.base_offset()..batch.next_offset());
            }
        }

        let covered = from..batches.last().map_or(from, StampedBatch::next_offset);
        Ok(Read { covered, present })
    }

    /// Keeps the batches with acquired records, and reduces those of which fewer than half were acquired.
    pub(super) async fn reduce(
        &self,
        group: RaftGroupId,
        batches: &mut Vec<StampedBatch>,
        acquired: &[Acquired],
    ) -> Result<(), Error> {
        batches.retain(|batch| acquired_in(acquired, batch).next().is_some());

        let mut work = InlineWork::default();
        for batch in batches {
            let count: i64 = acquired_in(acquired, batch)
                .map(|offsets| offsets.end - offsets.start)
                .sum();
            if 2 * count >= record_count(batch) {
                continue;
            }

            work.add(batch).await;
            let wanted: Vec<_> = acquired_in(acquired, batch).collect();
            let part = if is_light(batch) {
                light_part(batch, &wanted)
            } else {
                Box::pin(self.cached_part(group, batch, wanted)).await?
            };

            // The whole batch is a valid response too, and the reserved memory covers no more than that.
            if let Some(part) = part
                && part.size_bytes() <= batch.size_bytes()
            {
                *batch = part;
            }
        }
        Ok(())
    }

    /// Builds a batch of only the wanted records, from the cached decoding of `batch`.
    async fn cached_part(
        &self,
        group: RaftGroupId,
        batch: &StampedBatch,
        wanted: Vec<Range<Offset>>,
    ) -> Result<Option<StampedBatch>, Error> {
        let Some(decoded) = self.decode(group, batch).await? else {
            return Ok(None);
        };

        // Only retries return to a batch whose last record is delivered, so an empty queue leaves little in the cache.
        let wanted_end = wanted.last().map(|offsets| offsets.end);
        let last_offset = decoded.offsets().next_back();
        if wanted_end > last_offset {
            self.decoded.lock().remove(BatchKey::new(group, batch));
        }

        if decoded.is_small_part(&wanted) {
            return Ok(decoded.part(&wanted));
        }
        let part = self.core.env.spawn.blocking(move || decoded.part(&wanted));
        part.await.map_err(|_| Error::ShuttingDown)
    }

    /// Returns `None` if the batch is malformed.
    async fn decode(
        &self,
        group: RaftGroupId,
        batch: &StampedBatch,
    ) -> Result<Option<Arc<IndexedBatch>>, Error> {
        let index = |batch: &StampedBatch| IndexedBatch::new(batch, &LIMITS).ok().map(Arc::new);
        if is_light(batch) {
            return Ok(index(batch));
        }

        let key = BatchKey::new(group, batch);
        let cached = self.decoded.lock().get(key);
        if cached.is_some() {
            return Ok(cached);
        }

        let batch = batch.clone();
        let decoding = self.core.env.spawn.blocking(move || index(&batch));
        let decoded = decoding.await.map_err(|_| Error::ShuttingDown)?;
        if let Some(decoded) = &decoded {
            self.decoded.lock().insert(key, Arc::clone(decoded));
        }
        Ok(decoded)
    }
}

/// Builds a batch of only the wanted records, without the cache.
fn light_part(batch: &StampedBatch, wanted: &[Range<Offset>]) -> Option<StampedBatch> {
    let is_wanted = |offset| {
        let index = wanted.partition_point(|offsets| offsets.end <= offset);
        wanted
            .get(index)
            .is_some_and(|offsets| offsets.contains(&offset))
    };
    retain_records(batch, &LIMITS, |record| is_wanted(record.offset)).ok()?
}
