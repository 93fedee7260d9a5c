//! Keeps the progress of searches beyond the last stable offset that ran out of time, so that a retry continues them.
//!
//! Invariants:
//! - A scanned range has no selected committed record that the search has missed.
//! - The node keeps a bounded number and size of searches, and drops the oldest first.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use floe_key_index::Position;
use floe_model::{Offset, ProducerId};
use floe_rpc::{KeySelection, Latest};
use parking_lot::Mutex;

use crate::features::tables::decoding::KeyedRecord;
use crate::partition::Partition;

const SEARCHES_MAX: usize = 256;
const SEARCHES_BYTES_MAX: usize = 4 << 20;
/// The memory of one key, range or transaction, without the bytes of the key.
const ENTRY_BYTES: usize = 96;

/// The newest committed record of the first selected keys.
#[derive(Clone, Default)]
pub(crate) struct TailKeys {
    pub(crate) keys: BTreeMap<Bytes, Position>,
    /// The last key, if later ones were left out.
    pub(crate) resume_after: Option<Bytes>,
    key_bytes: usize,
}

impl TailKeys {
    pub(crate) fn insert(&mut self, record: &KeyedRecord) {
        let position = Position {
            offset: record.offset,
            is_tombstone: record.is_tombstone(),
        };
        if let Some(known) = self.keys.get_mut(&record.key) {
            *known = std::cmp::max_by_key(*known, position, |one| one.offset);
        } else if self
            .resume_after
            .as_ref()
            .is_none_or(|last| record.key < *last)
        {
            self.key_bytes += record.key.len();
            self.keys
                .insert(Bytes::copy_from_slice(&record.key), position);
        }
        while self.keys.len() > Latest::KEYS_MAX
            || (self.keys.len() > 1 && self.key_bytes > Latest::BYTES_MAX)
        {
            self.key_bytes -= self.keys.pop_last().map_or(0, |(key, _)| key.len());
            self.resume_after = self.keys.last_key_value().map(|(key, _)| key.clone());
        }
    }
}

/// What a search has read and found so far.
#[derive(Clone, Default)]
pub(crate) struct SearchProgress {
    pub(crate) found: TailKeys,
    /// The start and the end of each scanned range.
    scanned: BTreeMap<Offset, Offset>,
    /// The first offset of each transaction whose records were ignored because it was open.
    open: BTreeMap<ProducerId, Offset>,
}

impl SearchProgress {
    /// Moves `offset` past the ranges that were scanned.
    pub(crate) fn skip_scanned(&self, mut offset: Offset) -> Offset {
        while let Some((_, &end)) = self.scanned.range(..=offset).next_back()
            && end > offset
        {
            offset = end;
        }
        offset
    }

    pub(crate) fn mark_scanned(&mut self, offsets: Range<Offset>) {
        self.scanned.insert(offsets.start, offsets.end);
    }

    /// Sets the open transactions. One that has ended may have committed, so its offsets must be scanned again.
    pub(crate) fn set_open(&mut self, open: &BTreeMap<ProducerId, Offset>) {
        let ended = self
            .open
            .iter()
            .filter(|&(id, first)| open.get(id) != Some(first));
        if let Some(first) = ended.map(|(_, first)| *first).min() {
            self.scanned.retain(|start, end| {
                *end = first.min(*end);
                *start < first
            });
        }
        self.open.clone_from(open);
    }
}

struct PausedSearch {
    partition: Weak<Partition>,
    request: Arc<Latest>,
    progress: SearchProgress,
    size_bytes: usize,
}

impl PausedSearch {
    fn serves(&self, partition: &Arc<Partition>, request: &Latest) -> bool {
        std::ptr::eq(self.partition.as_ptr(), Arc::as_ptr(partition))
            && self.request.selection == request.selection
            && self.request.from == request.from
            && self.request.after == request.after
    }
}

/// The unfinished searches of a node, oldest first.
#[derive(Default)]
pub(crate) struct PausedSearches(Mutex<VecDeque<PausedSearch>>);

impl PausedSearches {
    /// Returns a copy, so that a canceled request does not lose the progress.
    pub(crate) fn get(&self, partition: &Arc<Partition>, request: &Latest) -> SearchProgress {
        let searches = self.0.lock();
        let paused = searches.iter().find(|one| one.serves(partition, request));
        paused.map(|one| one.progress.clone()).unwrap_or_default()
    }

    pub(crate) fn remove(&self, partition: &Arc<Partition>, request: &Latest) {
        self.0.lock().retain(|one| !one.serves(partition, request));
    }

    pub(crate) fn insert(
        &self,
        partition: &Arc<Partition>,
        request: Arc<Latest>,
        progress: SearchProgress,
    ) {
        let request_bytes = match &request.selection {
            KeySelection::Keys(keys) => keys.iter().map(|key| key.len() + ENTRY_BYTES).sum(),
            KeySelection::Prefix(prefix) => prefix.len(),
        };
        let after_bytes = request.after.as_ref().map_or(0, |key| key.len());
        let entries = progress.found.keys.len() + progress.scanned.len() + progress.open.len();
        let mut searches = self.0.lock();
        searches.push_back(PausedSearch {
            partition: Arc::downgrade(partition),
            size_bytes: request_bytes
                + after_bytes
                + progress.found.key_bytes
                + entries * ENTRY_BYTES,
            request,
            progress,
        });
        let mut size_bytes: usize = searches.iter().map(|one| one.size_bytes).sum();
        while searches.len() > SEARCHES_MAX
            || (searches.len() > 1 && size_bytes > SEARCHES_BYTES_MAX)
        {
            size_bytes -= searches.pop_front().map_or(0, |one| one.size_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_scans_again_only_from_the_start_of_a_transaction_that_has_ended() {
        let open = |second| [(ProducerId(1), Offset(0)), (ProducerId(2), Offset(second))].into();
        let mut progress = SearchProgress::default();
        progress.set_open(&open(15));
        for (start, end) in [(30, 40), (10, 20), (0, 10)] {
            progress.mark_scanned(Offset(start)..Offset(end));
        }
        for (second, expected) in [(15, [20, 25, 40]), (50, [15, 25, 30])] {
            progress.set_open(&open(second));
            assert_eq!(
                [5, 25, 30].map(|at| progress.skip_scanned(Offset(at)).0),
                expected
            );
        }
    }
}
