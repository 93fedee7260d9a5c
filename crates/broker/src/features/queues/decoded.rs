//! Keeps the batches that consumers take a few records at a time, so that each is decoded once.
//!
//! Invariants:
//! - The cache is limited in bytes and in batches. The least recently used ones leave first.
//! - It is consulted only for a batch that was just read from the log, so it never revives a removed record.

use std::collections::VecDeque;
use std::sync::Arc;

use floe_model::RaftGroupId;
use floe_record::{BATCH_PREFIX_BYTES, IndexedBatch, StampedBatch};

const BYTES_MAX: usize = 32 << 20;
const BATCHES_MAX: usize = 256;

/// The prefix has the batch's offset, epoch, length and checksum, so compaction changes it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct BatchKey {
    group: RaftGroupId,
    prefix: [u8; BATCH_PREFIX_BYTES],
}

impl BatchKey {
    pub(super) fn new(group: RaftGroupId, batch: &StampedBatch) -> Self {
        Self {
            group,
            prefix: *batch.prefix(),
        }
    }
}

#[derive(Default)]
pub(super) struct DecodedBatches {
    /// The most recently used one is first.
    batches: VecDeque<(BatchKey, Arc<IndexedBatch>)>,
    bytes: usize,
}

impl DecodedBatches {
    pub(super) fn get(&mut self, key: BatchKey) -> Option<Arc<IndexedBatch>> {
        let batch = self.remove(key)?;
        self.push(key, Arc::clone(&batch));
        Some(batch)
    }

    /// Whether the batch can be inserted.
    pub(super) fn fits(batch: &IndexedBatch) -> bool {
        batch.size_bytes() <= BYTES_MAX
    }

    pub(super) fn insert(&mut self, key: BatchKey, batch: Arc<IndexedBatch>) {
        debug_assert!(Self::fits(&batch));
        self.remove(key);
        self.push(key, batch);

        while (self.bytes > BYTES_MAX || self.batches.len() > BATCHES_MAX)
            && let Some((_, oldest)) = self.batches.pop_back()
        {
            self.bytes -= oldest.size_bytes();
        }
    }

    pub(super) fn remove(&mut self, key: BatchKey) -> Option<Arc<IndexedBatch>> {
        let index = self.batches.iter().position(|(known, _)| *known == key)?;
        let (_, batch) = self.batches.remove(index)?;
        self.bytes -= batch.size_bytes();
        Some(batch)
    }

    fn push(&mut self, key: BatchKey, batch: Arc<IndexedBatch>) {
        self.bytes += batch.size_bytes();
        self.batches.push_front((key, batch));
    }
}

#[cfg(test)]
mod tests {
    use floe_model::Offset;
    use floe_record::{Compression, records, retain_records};

    use super::super::reading::LIMITS;
    use super::*;

    #[test]
    fn the_cache_stays_within_its_limits_and_keeps_the_batch_in_use() {
        for value_bytes in [10, 500_000] {
            let batch = floe_testkit::batch(0, 1, value_bytes);
            let decoded = Arc::new(IndexedBatch::new(&batch, &LIMITS).unwrap());
            let key = |group| BatchKey::new(RaftGroupId(group), &batch);

            let mut cache = DecodedBatches::default();
            for group in 0..300 {
                cache.insert(key(group), Arc::clone(&decoded));
                assert!(cache.get(key(0)).is_some());
            }

            assert_eq!(
                cache.batches.len(),
                BATCHES_MAX.min(BYTES_MAX / decoded.size_bytes())
            );
            assert!(cache.get(key(1)).is_none());
        }
    }

    #[test]
    fn a_part_has_the_records_of_a_compacted_batch_which_has_its_own_key() {
        let all: Vec<_> = (0..1_000).map(|it| floe_testkit::record(it, 50)).collect();
        let batch = floe_testkit::batch_of(Compression::Gzip, &all);
        let decoded = IndexedBatch::new(&batch, &LIMITS).unwrap();

        for (end, compression) in [(12, Compression::None), (2_000, Compression::Gzip)] {
            let wanted = [Offset(3)..Offset(4), Offset(10)..Offset(end)];
            let is_wanted = |offset| wanted.iter().any(|it| it.contains(&offset));
            let compacted = retain_records(&batch, &LIMITS, |it| is_wanted(it.offset))
                .unwrap()
                .unwrap();
            let part = decoded.part(&wanted).unwrap();

            assert_eq!(
                records(&part, &LIMITS).unwrap(),
                records(&compacted, &LIMITS).unwrap()
            );
            assert_eq!(part.header().compression().unwrap(), compression);
            assert!(
                BatchKey::new(RaftGroupId(1), &compacted) != BatchKey::new(RaftGroupId(1), &batch)
            );
        }
    }
}
