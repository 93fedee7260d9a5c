//! Finds out which offsets of a read hold deliverable records, and removes the others from a response.
//!
//! Batches are decoded on the blocking pool, unless they are small and uncompressed.

use std::ops::Range;

use floe_model::Offset;
use floe_model::limits::BATCH_BYTES_MAX;
use floe_queue::{Acquired, Read};
use floe_record::{Compression, Limits, StampedBatch, retain_records, visit_keys};

use crate::core::Core;
use crate::error::Error;
use crate::partition::produce_policy::DECOMPRESSED_BYTES_MAX;

pub(super) const LIMITS: Limits = Limits {
    batch_bytes_max: BATCH_BYTES_MAX,
    decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
};
/// Handing a batch to another thread takes longer than decoding this much.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// Runs `work` on the batches, of which it decodes those that are `decoded`.
async fn process<T: Send + 'static>(
    core: &Core,
    batches: Vec<StampedBatch>,
    decoded: impl Fn(&StampedBatch) -> bool,
    work: impl FnOnce(Vec<StampedBatch>) -> T + Send + 'static,
) -> Result<T, Error> {
    let cost = |batch: &StampedBatch| match batch.header().compression() {
        Ok(Compression::None) => batch.size_bytes(),
        _ => INLINE_BYTES_MAX + 1,
    };
    match batches
        .iter()
        .filter(|it| decoded(it))
        .map(cost)
        .sum::<usize>()
        <= INLINE_BYTES_MAX
    {
        true => Ok(work(batches)),
        false => core
            .env
            .spawn
            .blocking(move || work(batches))
            .await
            .map_err(|_| Error::ShuttingDown),
    }
}

fn record_count(batch: &StampedBatch) -> i64 {
    match batch.header() {
        header if header.is_control() => 0,
        header => header.record_count.into(),
    }
}

/// Whether compaction has removed some records of the batch, but not all.
fn is_sparse(batch: &StampedBatch) -> bool {
    (1..batch.offset_count().into()).contains(&record_count(batch))
}

/// Describes the batches that a read from the offset `from` has returned. There must be at least one.
pub(super) async fn describe(
    core: &Core,
    from: Offset,
    batches: Vec<StampedBatch>,
) -> Result<(Read, Vec<StampedBatch>), Error> {
    let work = move |batches: Vec<StampedBatch>| {
        let mut present = Vec::<Range<Offset>>::new();
        let mut add = |offsets: Range<Offset>| match present.last_mut() {
            Some(last) if last.end >= offsets.start => last.end = last.end.max(offsets.end),
            Some(_) | None => present.push(offsets),
        };
        for batch in batches.iter().filter(|it| record_count(it) > 0) {
            // Consumers must see a batch that cannot be decoded, or its records would be finished unnoticed.
            if !is_sparse(batch)
                || visit_keys(batch, &LIMITS, |it| add(it.offset..it.offset + 1)).is_err()
            {
                add(batch.base_offset()..batch.next_offset());
            }
        }
        let covered = from..batches.last().map_or(from, StampedBatch::next_offset);
        (Read { covered, present }, batches)
    };
    process(core, batches, is_sparse, work).await
}

fn acquired_in(acquired: &[Acquired], batch: &StampedBatch) -> i64 {
    let (start, end) = (batch.base_offset(), batch.next_offset());
    let from_first = acquired[acquired.partition_point(|it| it.offsets.end <= start)..].iter();
    let overlapping = from_first.take_while(|it| it.offsets.start < end);
    overlapping
        .map(|it| it.offsets.end.min(end) - it.offsets.start.max(start))
        .sum()
}

/// Keeps the batches with acquired records, and reduces those of which fewer than half were acquired.
pub(super) async fn reduce(
    core: &Core,
    mut batches: Vec<StampedBatch>,
    acquired: &[Acquired],
) -> Result<Vec<StampedBatch>, Error> {
    batches.retain(|batch| acquired_in(acquired, batch) > 0);
    let is_wasteful = |acquired: &[Acquired], batch: &StampedBatch| {
        2 * acquired_in(acquired, batch) < record_count(batch)
    };
    let owned = acquired.to_vec();
    let work = move |mut batches: Vec<StampedBatch>| {
        let is_acquired = |offset| {
            let first = owned.get(owned.partition_point(|it| it.offsets.end <= offset));
            first.is_some_and(|it| it.offsets.contains(&offset))
        };
        for batch in batches.iter_mut().filter(|it| is_wasteful(&owned, it)) {
            // The whole batch is a valid response too.
            if let Ok(Some(reduced)) = retain_records(batch, &LIMITS, |it| is_acquired(it.offset)) {
                *batch = reduced;
            }
        }
        batches
    };
    process(core, batches, |batch| is_wasteful(acquired, batch), work).await
}
