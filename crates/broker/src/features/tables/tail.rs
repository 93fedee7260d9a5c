//! Remembers roughly where each key occurs beyond the last stable offset, which the key index does not cover.
//!
//! The log is divided into windows. For each window, the summary has the key hashes of each transactional producer,
//! and those of all other producers together. It knows no outcomes, so the end of a transaction does not outdate it.
//!
//! Invariants:
//! - Every key between the last stable offset and `end` is in a run, unless its record was aborted.
//! - Every run holds its share of the node's memory limit. Without memory, `end` stops advancing.

use std::hash::{DefaultHasher, Hasher as _};
use std::ops::Range;
use std::sync::Arc;

use floe_model::{Offset, ProducerId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A window ends with the batch that reaches this size.
pub(crate) const WINDOW_BYTES: usize = 128 << 10;
/// The memory of a run without its hashes, including spare capacity of the list.
const RUN_BYTES: usize = 160;

pub(crate) fn hash_of(key: &[u8]) -> u32 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish() as u32
}

/// The batches of one producer in one window.
#[derive(Clone)]
pub(crate) struct Run {
    /// `None` for batches outside of transactions.
    pub(crate) producer: Option<ProducerId>,
    pub(crate) offsets: Range<Offset>,
    /// Sorted and distinct.
    hashes: Arc<[u32]>,
}

impl Run {
    pub(crate) fn new(
        producer: Option<ProducerId>,
        offsets: Range<Offset>,
        mut hashes: Vec<u32>,
    ) -> Self {
        hashes.sort();
        hashes.dedup();
        Self {
            producer,
            offsets,
            hashes: hashes.into(),
        }
    }

    pub(crate) fn has(&self, hash: u32) -> bool {
        self.hashes.binary_search(&hash).is_ok()
    }
}

#[derive(Default)]
pub(crate) struct TailSummary {
    /// In the order of their first offsets.
    runs: Vec<(Run, OwnedSemaphorePermit)>,
    start: Offset,
    end: Offset,
    window_start: Offset,
    window_bytes: usize,
}

impl TailSummary {
    /// The first offset that is not summarized.
    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    pub(crate) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().map(|(run, _)| run)
    }

    pub(crate) fn forget_before(&mut self, stable_end: Offset) {
        if stable_end < self.start || stable_end >= self.end {
            *self = Self {
                end: stable_end,
                ..Self::default()
            };
        } else if stable_end > self.start {
            self.runs.retain(|(run, _)| run.offsets.end > stable_end);
            self.runs.shrink_to_fit();
        }
        self.start = stable_end;
    }

    /// Drops the runs that have only records of the aborted transaction at `offsets`.
    pub(crate) fn forget_aborted(&mut self, producer: ProducerId, offsets: &Range<Offset>) {
        self.runs.retain(|(run, _)| {
            run.producer != Some(producer)
                || run.offsets.start < offsets.start
                || run.offsets.end > offsets.end
        });
    }

    /// Adds the next batch of the log, which has `size_bytes`. Returns false if there is no memory for it.
    pub(crate) fn push(&mut self, batch: Run, size_bytes: usize, memory: &Arc<Semaphore>) -> bool {
        let end = batch.offsets.end;
        if !batch.hashes.is_empty() && self.insert(batch, memory).is_none() {
            return false;
        }
        self.end = end;
        self.window_bytes += size_bytes;
        if self.window_bytes >= WINDOW_BYTES {
            (self.window_start, self.window_bytes) = (end, 0);
        }
        true
    }

    fn insert(&mut self, batch: Run, memory: &Arc<Semaphore>) -> Option<()> {
        let reserve = |bytes: usize| {
            Arc::clone(memory)
                .try_acquire_many_owned(u32::try_from(bytes).ok()?)
                .ok()
        };
        let newest_first = self.runs.iter_mut().rev();
        let mut window = newest_first.take_while(|(run, _)| run.offsets.start >= self.window_start);
        if let Some((run, reserved)) = window.find(|(run, _)| run.producer == batch.producer) {
            let hashes = [&run.hashes[..], &batch.hashes[..]].concat();
            let merged = Run::new(run.producer, run.offsets.start..batch.offsets.end, hashes);
            reserved.merge(reserve(
                size_of_val(&*merged.hashes) - size_of_val(&*run.hashes),
            )?);
            *run = merged;
        } else {
            let reserved = reserve(RUN_BYTES + size_of_val(&*batch.hashes))?;
            self.runs.push((batch, reserved));
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_stops_at_the_memory_limit_and_returns_its_memory() {
        let limit = 2 * RUN_BYTES + 12;
        let (memory, mut summary) = (Arc::new(Semaphore::new(limit)), TailSummary::default());
        let producer = ProducerId(7);
        let mut push = |producer, offset, hash| {
            let batch = Run::new(producer, Offset(offset)..Offset(offset + 1), vec![hash]);
            summary.push(batch, 100, &memory)
        };
        assert!(push(Some(producer), 0, 1) && push(None, 1, 3) && push(None, 2, 2));
        assert!(push(None, 3, 3), "a repeated key needs no memory");
        assert!(!push(None, 4, 4));
        assert_eq!(summary.end(), Offset(4));
        summary.forget_aborted(producer, &(Offset(0)..Offset(5)));
        summary.forget_before(Offset(3));
        let left: Vec<_> = summary.runs().map(|run| run.hashes.to_vec()).collect();
        assert_eq!(left, [[2, 3]]);
        summary.forget_before(Offset(9));
        assert_eq!(
            (summary.end(), memory.available_permits()),
            (Offset(9), limit)
        );
    }
}
