//! Decides which records the cleaner keeps.
//!
//! Invariants:
//! - A record is removed for a newer record of the same key only if that record is committed.
//! - A tombstone is removed only after an earlier pass has removed all older records of its key.
//! - Aborted records are removed when they are first copied. Consumers therefore need no transaction markers in the
//!   compacted segments, and those are removed too.

use std::sync::Arc;

use floe_model::{Offset, limits};
use floe_record::{Limits, RecordKey, StampedBatch, emptied, retain_records, visit_keys};

use crate::compacted::key_map::KeyMap;
use crate::compacted::manifest::NO_OFFSET;

/// The limits of the largest batch that any topic setting has ever allowed. A topic's current limits may be lower than
/// those under which its batches were accepted.
const LIMITS: Limits = Limits {
    batch_bytes_max: limits::BATCH_BYTES_MAX,
    decompressed_bytes_max: 64 << 20,
};

/// The limits for a batch that is compressed again. If older releases can read the batch, they can read the result.
fn rewrite_limits(batch: &StampedBatch) -> Limits {
    match batch.size_bytes() <= limits::LEGACY_BATCH_BYTES_MAX {
        true => Limits {
            batch_bytes_max: limits::LEGACY_BATCH_BYTES_MAX,
            ..LIMITS
        },
        false => LIMITS,
    }
}

/// Whether a batch holds records of an aborted transaction.
pub(super) type IsAborted = Arc<dyn Fn(&StampedBatch) -> bool + Send + Sync>;

/// Adds the keys of the records from offset `from` on to `map`. If the map becomes full, returns the offset of the
/// first record that was not added, and the end of that record's batch.
pub(super) fn map_keys(
    map: &mut KeyMap,
    batches: &[StampedBatch],
    from: Offset,
) -> Option<(Offset, Offset)> {
    let mut with_keys = batches.iter().filter(|batch| !batch.header().is_control());
    with_keys.find_map(|batch| {
        let mut refused = None;
        // A batch that cannot be decoded stays as it is. `RecordFilter::apply` reports it.
        let _undecodable = visit_keys(batch, &LIMITS, |record| {
            let key = record
                .key
                .filter(|_| refused.is_none() && record.offset >= from);
            if key.is_some_and(|key| !map.insert(key, record.offset)) {
                refused = Some(record.offset);
            }
        });
        Some((refused?, batch.next_offset()))
    })
}

/// The rules of one pass.
pub(super) struct RecordFilter {
    /// The newest offset of each key among the records that the pass has mapped.
    pub(super) newest: KeyMap,
    /// The pass has mapped the records below this offset.
    pub(super) mapped_before: Offset,
    pub(super) tombstones_before: Offset,
    pub(super) log_start_offset: Offset,
    /// The record at this offset stays even if it has no key.
    pub(super) last_offset: Option<Offset>,
    pub(super) is_aborted: IsAborted,
}

/// What remains of consecutive batches.
pub(super) struct Filtered {
    pub(super) kept: Vec<StampedBatch>,
    /// The last batch without its records, if none of them remains. A marker keeps its record.
    pub(super) emptied_last: Option<StampedBatch>,
    pub(super) first_tombstone: Offset,
    /// The base offset of the first batch that could not be rewritten and was kept whole.
    pub(super) unfiltered_from: Offset,
}

impl RecordFilter {
    pub(super) fn apply(&self, batches: Vec<StampedBatch>) -> Filtered {
        let mut out = Filtered {
            kept: Vec::new(),
            emptied_last: None,
            first_tombstone: NO_OFFSET,
            unfiltered_from: NO_OFFSET,
        };
        let mut removed_last = None;
        for batch in batches {
            let keep = |record: RecordKey<'_>| {
                let is_kept = self.keeps(&record);
                if is_kept && record.is_tombstone && record.key.is_some() {
                    out.first_tombstone = out.first_tombstone.min(record.offset);
                }
                is_kept
            };
            let kept = match batch.header().is_control() || (self.is_aborted)(&batch) {
                true => Ok(None),
                false => retain_records(&batch, &rewrite_limits(&batch), keep),
            };
            let kept = kept.unwrap_or_else(|error| {
                let offset = batch.base_offset();
                tracing::warn!(%offset, %error, "compaction keeps a batch that it cannot rewrite");
                out.unfiltered_from = out.unfiltered_from.min(offset);
                Some(batch.clone())
            });
            removed_last = kept.is_none().then_some(batch);
            out.kept.extend(kept);
        }
        out.emptied_last = removed_last.map(|last| match last.header().is_control() {
            // Some clients fail on a control batch without a record.
            true => last,
            false => emptied(&last),
        });
        out
    }

    fn keeps(&self, record: &RecordKey<'_>) -> bool {
        let offset = record.offset;
        let is_expired = record.is_tombstone && offset < self.tombstones_before;
        if is_expired || offset < self.log_start_offset {
            return false;
        }
        match record.key {
            _ if offset >= self.mapped_before => true,
            Some(key) => self.newest.get(key).is_none_or(|newest| newest <= offset),
            // The record was written before the topic required keys.
            None => Some(offset) == self.last_offset,
        }
    }
}
