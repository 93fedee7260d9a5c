//! The aborted transactions of a partition, which is the equivalent of Kafka's transaction index.
//!
//! A reader takes a copy of the list before it reads the log, so that a concurrent trim cannot make aborted records
//! pass for committed ones. Copies share their chunks, and a change copies only the chunk that it affects.
//!
//! A state file omits the transactions that earlier state files hold, so that each is stored only once.
//!
//! Invariants:
//! - The list is sorted by marker offset. No chunk is empty, and all but the first and the last are full.
//! - The list has every transaction whose marker is at or above both `omitted_before` and the start of the log.

use std::ops::Range;
use std::sync::Arc;

use floe_model::{Offset, ProducerId};
use floe_record::{StampedBatch, hidden};
use floe_remote::AbortedRange;

const CHUNK_ENTRIES_MAX: usize = 256;

/// A transaction that wrote to a partition and was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The transaction's producer.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// The offset of the transaction's abort marker.
    pub marker_offset: Offset,
}

#[derive(Clone, Debug)]
struct Chunk {
    entries: Vec<AbortedTransaction>,
    /// No entry has a lower first offset.
    lowest_first_offset: Offset,
}

impl Chunk {
    fn ends_before(&self, offset: Offset) -> bool {
        let last = self.entries.last();
        last.is_none_or(|last| last.marker_offset < offset)
    }
}

/// The aborted transactions of a partition. Cloning takes constant time.
#[derive(Clone, Debug, Default)]
pub(crate) struct AbortedList {
    chunks: Option<Arc<Vec<Arc<Chunk>>>>,
    /// One past the marker of the last transaction that was left out of the saved state that this list comes from.
    pub(in crate::partition) omitted_before: Option<Offset>,
}

impl PartialEq for AbortedList {
    /// Compares the entries and ignores where the chunks end.
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for AbortedList {}

impl AbortedList {
    fn chunks(&self) -> &[Arc<Chunk>] {
        match &self.chunks {
            Some(chunks) => chunks.as_slice(),
            None => &[],
        }
    }

    /// The list in the footer of an object.
    pub(crate) fn of_object<'a>(ranges: impl Iterator<Item = &'a AbortedRange>) -> Self {
        let mut list = Self::default();
        for &AbortedRange {
            producer_id,
            first_offset,
            marker_offset,
        } in ranges
        {
            list.push(AbortedTransaction {
                producer_id,
                first_offset,
                marker_offset,
            });
        }
        list
    }

    /// The list for the footer of an object with these offsets.
    pub(crate) fn for_object(&self, offsets: Range<Offset>) -> Vec<AbortedRange> {
        let mut overlapping = self.overlapping(offsets).by_producer;
        overlapping.sort_unstable_by_key(|one| one.marker_offset);
        let range = |AbortedTransaction {
                         producer_id,
                         first_offset,
                         marker_offset,
                     }| AbortedRange {
            producer_id,
            first_offset,
            marker_offset,
        };
        overlapping.into_iter().map(range).collect()
    }

    /// Whether transactions were left out of the list, but only those whose markers lie below `offset`.
    pub(crate) fn lacks_some_before(&self, offset: Offset) -> bool {
        self.omitted_before.is_some_and(|before| before <= offset)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_none()
    }

    pub(crate) fn len(&self) -> usize {
        match self.chunks() {
            [] => 0,
            [only] => only.entries.len(),
            [first, full @ .., last] => {
                first.entries.len() + full.len() * CHUNK_ENTRIES_MAX + last.entries.len()
            }
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &AbortedTransaction> {
        self.chunks().iter().flat_map(|chunk| &chunk.entries)
    }

    /// Appends a transaction whose marker follows those of all others.
    pub(super) fn push(&mut self, aborted: AbortedTransaction) {
        let chunks = Arc::make_mut(self.chunks.get_or_insert_with(Arc::default));
        match chunks.last_mut() {
            Some(last) if last.entries.len() < CHUNK_ENTRIES_MAX => {
                let last = Arc::make_mut(last);
                last.entries.push(aborted);
                last.lowest_first_offset = last.lowest_first_offset.min(aborted.first_offset);
            }
            Some(_) | None => chunks.push(Arc::new(Chunk {
                entries: vec![aborted],
                lowest_first_offset: aborted.first_offset,
            })),
        }
    }

    /// A copy without the transactions whose markers lie below `offset`, which records where they end.
    pub(in crate::partition) fn omitting_before(&self, offset: Offset) -> Self {
        let chunks = self.chunks();
        let reached = chunks.partition_point(|chunk| chunk.ends_before(offset));
        let near = chunks.iter().take(reached + 1).rev();
        let mut near = near.flat_map(|chunk| chunk.entries.iter().rev());
        let last = near.find(|one| one.marker_offset < offset);
        let mut rest = self.clone();
        rest.forget_before(offset);
        rest.omitted_before = last
            .map(|last| last.marker_offset + 1)
            .max(self.omitted_before);
        rest
    }

    /// Adds the omitted transactions from the list of an earlier state that reaches up to `omitted_before`.
    pub(in crate::partition) fn restore_omitted(&mut self, earlier: &Self) {
        let Some(before) = self.omitted_before else {
            return;
        };
        let omitted = earlier.iter().take_while(|one| one.marker_offset < before);
        let (first, later) = self.chunks().split_at(self.chunks().len().min(1));
        let first = first.iter().flat_map(|chunk| &chunk.entries);
        let front: Vec<_> = omitted.chain(first).copied().collect();
        let front = front.rchunks(CHUNK_ENTRIES_MAX).rev().map(|entries| {
            let first_offsets = entries.iter().map(|one| one.first_offset);
            Arc::new(Chunk {
                lowest_first_offset: first_offsets.min().unwrap_or_default(),
                entries: entries.to_vec(),
            })
        });
        let chunks: Vec<_> = front.chain(later.iter().cloned()).collect();
        self.chunks = (!chunks.is_empty()).then(|| Arc::new(chunks));
        self.omitted_before = self.omitted_before.min(earlier.omitted_before);
    }

    /// Takes the transactions whose markers lie below `offset`, and any that this list omits, from `other` instead.
    pub(in crate::partition) fn keep_earlier(&mut self, other: &Self, offset: Offset) {
        let boundary = self
            .omitted_before
            .map_or(offset, |before| before.max(offset));
        let earlier = other.iter().take_while(|one| one.marker_offset < boundary);
        let later = self.iter().skip_while(|one| one.marker_offset < boundary);

        let mut joined = Self {
            chunks: None,
            omitted_before: other.omitted_before.map(|before| before.min(boundary)),
        };
        for one in earlier.chain(later) {
            joined.push(*one);
        }
        *self = joined;
    }

    /// Removes the transactions whose markers lie below `offset`.
    pub(crate) fn forget_before(&mut self, offset: Offset) {
        self.omitted_before = self.omitted_before.filter(|before| *before > offset);
        let is_gone = |aborted: &AbortedTransaction| aborted.marker_offset < offset;
        if !self.iter().next().is_some_and(is_gone) {
            return;
        }
        let mut chunks = self.chunks().to_vec();
        chunks.retain(|chunk| !chunk.ends_before(offset));
        if let Some(first) = chunks.first_mut() {
            let entries = &mut Arc::make_mut(first).entries;
            entries.retain(|aborted| !is_gone(aborted));
        }
        self.chunks = (!chunks.is_empty()).then(|| Arc::new(chunks));
    }

    /// The transactions that may have a batch or their marker in `offsets`.
    pub(crate) fn overlapping(&self, offsets: Range<Offset>) -> AbortedSet {
        let chunks = self.chunks();
        let skipped = chunks.partition_point(|chunk| chunk.ends_before(offsets.start));
        let mut by_producer: Vec<AbortedTransaction> = chunks[skipped..]
            .iter()
            .filter(|chunk| chunk.lowest_first_offset < offsets.end)
            .flat_map(|chunk| &chunk.entries)
            .filter(|one| one.marker_offset >= offsets.start && one.first_offset < offsets.end)
            .copied()
            .collect();
        by_producer.sort_unstable_by_key(|one| (one.producer_id, one.marker_offset));
        AbortedSet { by_producer }
    }

    fn overlapping_batches(&self, batches: &[StampedBatch]) -> Option<AbortedSet> {
        let (first, last) = batches.first().zip(batches.last())?;
        let set = self.overlapping(first.base_offset()..last.next_offset());
        (!set.by_producer.is_empty()).then_some(set)
    }

    /// The list for a fetch response with these batches, sorted by first offset.
    ///
    /// It has only the transactions that have records or their marker among the batches. Compaction removes both, and
    /// a consumer that was told of such a transaction would never find its end, and would skip committed records.
    pub(crate) fn listed_for(&self, batches: &[StampedBatch]) -> Vec<AbortedTransaction> {
        let Some(set) = self.overlapping_batches(batches) else {
            return Vec::new();
        };
        let mut listed: Vec<_> = batches.iter().filter_map(|one| set.find(one)).collect();
        listed.sort_unstable_by_key(|one| one.first_offset);
        listed.dedup();
        listed
    }

    /// Replaces each batch of an aborted transaction with a control batch without records.
    pub(crate) fn hide_in(&self, batches: &mut [StampedBatch]) {
        let Some(set) = self.overlapping_batches(batches) else {
            return;
        };
        for batch in batches.iter_mut().filter(|batch| set.has_records_of(batch)) {
            *batch = hidden(batch);
        }
    }
}

/// Some aborted transactions, arranged for looking up batches.
pub(crate) struct AbortedSet {
    /// Sorted by producer id, and then by marker offset.
    by_producer: Vec<AbortedTransaction>,
}

impl AbortedSet {
    /// Whether `batch` holds records of one of the transactions.
    pub(crate) fn has_records_of(&self, batch: &StampedBatch) -> bool {
        !batch.header().is_control() && self.find(batch).is_some()
    }

    /// The transaction whose records or marker `batch` holds.
    fn find(&self, batch: &StampedBatch) -> Option<AbortedTransaction> {
        let header = batch.header();
        if !header.is_transactional() || header.record_count == 0 {
            return None;
        }
        let (id, offset) = (header.producer_id, header.base_offset);
        let all = &self.by_producer;
        let earlier =
            all.partition_point(|one| (one.producer_id, one.marker_offset) < (id, offset));
        let next = all.get(earlier).copied();
        next.filter(|next| next.producer_id == id && next.first_offset <= offset)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The list behaves like a vector wherever its chunks end, and a copy is not affected by later changes.
        #[test]
        fn chunks_are_invisible(
            lengths in prop::collection::vec(1..900_i64, 0..3 * CHUNK_ENTRIES_MAX),
            trimmed in 0..1800_i64,
            start in 0..1800_i64,
            count in 1..40_i64,
        ) {
            let (mut list, mut model) = (AbortedList::default(), Vec::new());
            for (id, length) in (0_i64..).zip(lengths) {
                let aborted = AbortedTransaction {
                    producer_id: ProducerId(id),
                    first_offset: Offset(1000 + id - length),
                    marker_offset: Offset(1000 + id),
                };
                list.push(aborted);
                model.push(aborted);
            }
            let copy = list.clone();
            let mut saved = list.omitting_before(Offset(trimmed));
            prop_assert!(saved.iter().all(|one| one.marker_offset.0 >= trimmed));
            for earlier in [list.omitting_before(Offset(start)), copy.clone()] {
                saved.restore_omitted(&earlier);
            }
            prop_assert!(saved.iter().eq(&model));
            prop_assert_eq!((saved.len(), saved.omitted_before), (model.len(), None));
            list.forget_before(Offset(trimmed));
            prop_assert!(copy.iter().eq(&model));
            model.retain(|one| one.marker_offset.0 >= trimmed);
            prop_assert!(list.iter().eq(&model));
            prop_assert_eq!((list.len(), list.is_empty()), (model.len(), model.is_empty()));
            model.retain(|one| one.marker_offset.0 >= start && one.first_offset.0 < start + count);
            let found = list.overlapping(Offset(start)..Offset(start + count));
            prop_assert_eq!(found.by_producer, model);
        }
    }
}
