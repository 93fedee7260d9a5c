//! Finds out which offsets of a read hold deliverable records and what their keys are, and removes the others from a response.
//!
//! Batches are decoded on the decoder threads and cached, unless they are small and uncompressed.

use std::ops::Range;
use std::sync::Arc;

use floe_model::limits::BATCH_BYTES_MAX;
use floe_model::{Offset, RaftGroupId};
use floe_queue::{Acquired, KeyHash, KeyedRecord, Keys, Read};
use floe_record::{
    Compression, IndexedBatch, Limits, RecordKey, StampedBatch, retain_records, visit_keys,
};

use super::Queues;
use super::decoded::{BatchKey, DecodedBatches};
use super::fetch::Source;
use super::recent::LogView;
use crate::core::remote::Load;
use crate::error::Error;
use crate::features::fetch::Isolation;
use crate::partition::produce_policy::DECOMPRESSED_BYTES_MAX;

pub(super) const LIMITS: Limits = Limits {
    batch_bytes_max: BATCH_BYTES_MAX,
    decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
};
/// Handing a batch to another thread takes longer than decoding this much.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// A read ends after this many ranges of offsets, because a small compacted batch can have millions of holes.
const RANGES_MAX: usize = 1 << 16;
/// A read finds at most this many keys, because a batch can have far more records than a queue may open.
const KEYS_MAX: usize = 4_096;

/// Whether decoding the batch is so quick that neither another thread nor the cache would pay.
fn is_light(batch: &StampedBatch) -> bool {
    matches!(batch.header().compression(), Ok(Compression::None))
        && batch.size_bytes() <= INLINE_BYTES_MAX
}

pub(super) fn size_of_all(batches: &[StampedBatch]) -> usize {
    batches.iter().map(StampedBatch::size_bytes).sum()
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
    /// Reads the first of the wanted offsets. The inner error is a download to wait for.
    pub(super) async fn read_for(
        &self,
        source: &Source,
        wanted: &Range<Offset>,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<Result<Vec<StampedBatch>, Load>, Error> {
        let leader = &source.leader;
        let partition = &*leader.partition;
        let read = self
            .fetching
            .read_range(partition, wanted.clone(), bytes_max, isolation);
        if leader.query(source.id, |it| Some(it.is_ordered())) != Some(true) {
            return read.await;
        }

        let now = self.core.env.clock.now();
        let view = LogView {
            group: partition.group(),
            epoch: leader.epoch,
            isolation,
        };
        if let Some(batches) = self.recent.lock().get(view, wanted, bytes_max, now) {
            return Ok(Ok(batches));
        }

        let outcome = read.await?;
        if let Ok(batches) = &outcome {
            self.recent.lock().insert(view, wanted.start, batches, now);
        }
        Ok(outcome)
    }

    /// Describes the batches that a read of the wanted offsets has returned, with their keys if the queue needs those.
    pub(super) async fn describe_for(
        &self,
        source: &Source,
        wanted: &Range<Offset>,
        batches: &[StampedBatch],
    ) -> Result<Read, Error> {
        let group = source.leader.partition.group();
        let mut read = self.describe_read(group, wanted.start, batches).await?;

        let first_unknown = source
            .leader
            .query(source.id, |it| it.first_unknown_key(wanted));
        if let Some(from) = first_unknown
            && from < read.covered.end
        {
            let keys = self.read_keys(group, from..read.covered.end, batches);
            read.keys = Some(Box::pin(keys).await?);
        }
        Ok(read)
    }

    /// Describes the batches that a read from the offset `from` has returned. There must be at least one.
    pub(super) async fn describe_read(
        &self,
        group: RaftGroupId,
        from: Offset,
        batches: &[StampedBatch],
    ) -> Result<Read, Error> {
        let mut present = Vec::new();
        let mut end = from;

        let mut work = InlineWork::default();
        for batch in batches {
            end = batch.next_offset();

            let mut sparse = None;
            if is_sparse(batch) {
                work.add(batch).await;
                let list = move |decoded: &IndexedBatch| present_from(decoded, from);
                sparse = Box::pin(self.inspect(group, batch, list)).await?;
            }

            match sparse {
                Some(ranges) => ranges.into_iter().for_each(|it| extend(&mut present, it)),
                // Consumers must also see a batch that cannot be decoded, or its records would be finished unnoticed.
                None if record_count(batch) > 0 => extend(&mut present, batch.base_offset()..end),
                None => {}
            }

            if present.len() >= RANGES_MAX {
                end = present.last().map_or(end, |last| last.end);
                break;
            }
        }

        Ok(Read {
            covered: from..end,
            present,
            keys: None,
        })
    }

    /// Finds the keys of the first records within `offsets`, which the batches must cover.
    async fn read_keys(
        &self,
        group: RaftGroupId,
        offsets: Range<Offset>,
        batches: &[StampedBatch],
    ) -> Result<Keys, Error> {
        let from = offsets.start;
        let mut keys = Keys {
            offsets,
            keyed: Vec::new(),
            undecodable: Vec::new(),
        };

        let mut work = InlineWork::default();
        for batch in batches {
            if batch.next_offset() <= from || record_count(batch) == 0 {
                continue;
            }

            work.add(batch).await;
            let count_max = KEYS_MAX - keys.keyed.len();
            let keyed = if is_light(batch) {
                light_keys_from(batch, from, count_max)
            } else {
                let list = move |decoded: &IndexedBatch| keys_from(decoded, from, count_max);
                self.inspect(group, batch, list).await?
            };

            match keyed {
                Some(keyed) => keys.keyed.extend(keyed),
                None => keys
                    .undecodable
                    .push(batch.base_offset()..batch.next_offset()),
            }

            if let Some(last) = keys.keyed.get(KEYS_MAX - 1) {
                keys.offsets.end = keys.offsets.end.min(last.offset + 1);
                break;
            }
        }
        Ok(keys)
    }

    /// Passes the decoded batch to `list`, or returns `None` if the batch is malformed.
    async fn inspect<T: Send + 'static>(
        &self,
        group: RaftGroupId,
        batch: &StampedBatch,
        list: impl FnOnce(&IndexedBatch) -> T + Send + 'static,
    ) -> Result<Option<T>, Error> {
        if is_light(batch) {
            return Ok(IndexedBatch::new(batch, &LIMITS).as_ref().ok().map(list));
        }

        let cached = self.decoded.lock().get(BatchKey::new(group, batch));
        match cached {
            Some(decoded) => Ok(Some(list(&decoded))),
            None => self.decode(group, batch, list).await,
        }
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
        let key = BatchKey::new(group, batch);
        let cached = self.decoded.lock().get(key);

        let part = match cached {
            Some(decoded) if decoded.is_small_part(&wanted) => Some(Part::of(&decoded, &wanted)),
            Some(decoded) => {
                let building = move || Part::of(&decoded, &wanted);
                let built = self.core.decoders.blocking(building).await;
                Some(built.map_err(|_| Error::ShuttingDown)?)
            }
            None => {
                let build = move |decoded: &IndexedBatch| Part::of(decoded, &wanted);
                self.decode(group, batch, build).await?
            }
        };
        let Some(part) = part else {
            return Ok(None);
        };

        // Only retries return to a batch whose last record is delivered, so an empty queue leaves little in the cache.
        if part.reaches_end {
            self.decoded.lock().remove(key);
        }
        Ok(part.batch)
    }

    /// Decodes a batch, passes it to `read` and caches it. Returns `None` if the batch is malformed.
    async fn decode<T: Send + 'static>(
        &self,
        group: RaftGroupId,
        batch: &StampedBatch,
        read: impl FnOnce(&IndexedBatch) -> T + Send + 'static,
    ) -> Result<Option<T>, Error> {
        let key = BatchKey::new(group, batch);
        let batch = batch.clone();

        // What the cache cannot hold is freed on the thread, so that the number of threads limits its memory.
        let decoding = self.core.decoders.blocking(move || {
            let decoded = IndexedBatch::new(&batch, &LIMITS).ok()?;
            Some((read(&decoded), Some(decoded).filter(DecodedBatches::fits)))
        });
        let Some((outcome, cacheable)) = decoding.await.map_err(|_| Error::ShuttingDown)? else {
            return Ok(None);
        };

        if let Some(decoded) = cacheable {
            self.decoded.lock().insert(key, Arc::new(decoded));
        }
        Ok(Some(outcome))
    }
}

/// The wanted records of a batch.
struct Part {
    batch: Option<StampedBatch>,
    /// Whether the batch has no later record.
    reaches_end: bool,
}

impl Part {
    fn of(decoded: &IndexedBatch, wanted: &[Range<Offset>]) -> Self {
        let wanted_end = wanted.last().map(|offsets| offsets.end);
        Self {
            batch: decoded.part(wanted),
            reaches_end: wanted_end > decoded.offsets().next_back(),
        }
    }
}

/// Appends `offsets` to the ascending ranges, as a part of the last one if they touch it.
fn extend(ranges: &mut Vec<Range<Offset>>, offsets: Range<Offset>) {
    match ranges.last_mut() {
        Some(last) if last.end >= offsets.start => last.end = last.end.max(offsets.end),
        Some(_) | None => ranges.push(offsets),
    }
}

/// The offsets of the records from `from` on. They end early only with [`RANGES_MAX`] ranges.
fn present_from(decoded: &IndexedBatch, from: Offset) -> Vec<Range<Offset>> {
    let mut present = Vec::new();
    for offset in decoded.offsets().filter(|offset| *offset >= from) {
        extend(&mut present, offset..offset + 1);
        if present.len() == RANGES_MAX {
            break;
        }
    }
    present
}

/// The first `count_max` records from the offset `from` on that have a key.
fn keys_from(decoded: &IndexedBatch, from: Offset, count_max: usize) -> Vec<KeyedRecord> {
    let keyed = decoded.keys_from(from).filter_map(|(offset, key)| {
        let key = KeyHash::of(key?);
        Some(KeyedRecord { key, offset })
    });
    keyed.take(count_max).collect()
}

/// Like [`keys_from`], but without copying the batch. Returns `None` if it is malformed.
fn light_keys_from(
    batch: &StampedBatch,
    from: Offset,
    count_max: usize,
) -> Option<Vec<KeyedRecord>> {
    let mut keyed = Vec::new();
    let visited = visit_keys(batch, &LIMITS, |RecordKey { offset, key, .. }| {
        if let Some(key) = key.filter(|_| offset >= from && keyed.len() < count_max) {
            let key = KeyHash::of(key);
            keyed.push(KeyedRecord { key, offset });
        }
    });

    visited.ok().map(|()| keyed)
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

#[cfg(test)]
mod tests {
    use floe_record::{BatchBuilder, Record};

    use super::*;

    #[test]
    fn the_ranges_of_a_batch_with_very_many_holes_are_listed_in_parts() {
        let count = 2 * RANGES_MAX as i64 + 4;
        let mut builder = BatchBuilder::new(Compression::None);
        (0..count).for_each(|_| builder.push(&Record::default()));
        let whole = StampedBatch::split(builder.build()).unwrap();
        let sparse = retain_records(&whole, &LIMITS, |it| it.offset.0 % 2 == 1).unwrap();
        let decoded = IndexedBatch::new(&sparse.unwrap(), &LIMITS).unwrap();

        let first = present_from(&decoded, Offset(0));
        assert_eq!(first.len(), RANGES_MAX);

        let rest = present_from(&decoded, first[RANGES_MAX - 1].end);
        let expected = [count - 3, count - 1].map(|at| Offset(at)..Offset(at + 1));
        assert_eq!(rest, expected);
    }
}
