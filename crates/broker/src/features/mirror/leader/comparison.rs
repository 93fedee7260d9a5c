//! Compares the records of a partition with those of its source, by offset.
//!
//! Both sides compact on their own. In a compacted topic, a record may therefore be on one side only, if it is a tombstone
//! or if either side has a later record of its key. The sides may also divide their records into different batches, if those
//! were converted from an old format.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

use floe_model::Offset;
use floe_model::limits::BATCH_BYTES_MAX;
use floe_record::{BatchHeader, BatchRecords, Limits, StampedBatch, StoredRecord};

use crate::partition::produce_policy::DECOMPRESSED_BYTES_MAX;

const LIMITS: Limits = Limits {
    batch_bytes_max: BATCH_BYTES_MAX,
    decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
};
/// These take about 12 MB.
const PENDING_MAX: usize = 200_000;

/// How the sides differ at one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("only the source has this record")]
    OnlyThere,
    #[error("the batch cannot be decoded")]
    Undecodable,
    #[error("the records differ")]
    Unequal,
    #[error("the source lacks this record")]
    OnlyHere,
    #[error("the source's log ends before this offset")]
    BeyondSourceEnd,
}

/// The first offset at which the sides differ, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Difference {
    pub(super) offset: Offset,
    pub(super) reason: Mismatch,
}

impl Difference {
    pub(super) fn at(offset: Offset, reason: Mismatch) -> Self {
        Self { offset, reason }
    }
}

/// The keys whose hashes end with the same `bits` bits as `suffix`. The default has all keys.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KeyShard {
    suffix: u64,
    bits: u32,
}

impl KeyShard {
    fn contains(self, hash: u64) -> bool {
        hash & ((1 << self.bits) - 1) == self.suffix
    }

    pub(super) fn halves(self) -> [Self; 2] {
        let bits = self.bits + 1;
        [self.suffix, self.suffix | 1 << self.bits].map(|suffix| Self { suffix, bits })
    }
}

/// One pass over a partition.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) is_compacted: bool,
    /// The keys that this pass keeps track of.
    pub(super) keys: KeyShard,
    /// The records on one side that no later record has replaced so far, by the hashes of their keys.
    pub(super) pending: BTreeMap<u64, Difference>,
    /// Whether a record is missing from `pending`, because that was full.
    pub(super) has_overflowed: bool,
    pub(super) equal: u64,
}

/// One side's records in the order of their offsets. It decodes one batch at a time.
struct Cursor {
    batches: VecDeque<StampedBatch>,
    /// The next record of the batch that is being decoded, and the records after it.
    next: Option<StoredRecord>,
    rest: Option<BatchRecords>,
}

impl Cursor {
    fn new(batches: Vec<StampedBatch>) -> Self {
        Self {
            batches: batches.into(),
            next: None,
            rest: None,
        }
    }

    /// No record that remains has a lower offset.
    fn position(&self) -> Option<Offset> {
        let decoded = self.next.as_ref().map(|record| record.offset);
        decoded.or_else(|| self.batches.front().map(StampedBatch::base_offset))
    }

    /// The next batch, unless the previous one has records left.
    fn whole_batch(&self) -> Option<&StampedBatch> {
        if self.next.is_none() {
            self.batches.front()
        } else {
            None
        }
    }

    /// Takes the next record if it has this offset.
    fn take(&mut self, offset: Offset) -> Result<Option<StoredRecord>, Difference> {
        if self.next.is_none()
            && self.position() == Some(offset)
            && let Some(batch) = self.batches.pop_front()
        {
            let opened = BatchRecords::open(&batch, &LIMITS);
            self.rest = Some(opened.map_err(|_| Difference::at(offset, Mismatch::Undecodable))?);
            self.advance();
        }

        let taken = self.next.take_if(|record| record.offset == offset);
        if taken.is_some() {
            self.advance();
        }
        Ok(taken)
    }

    fn advance(&mut self) {
        self.next = self.rest.as_mut().and_then(Iterator::next);
        if self.next.is_none() {
            self.rest = None;
        }
    }
}

impl Comparison {
    /// Compares the records in `offsets`, for which both sides must be complete. From `end` on, only their keys count.
    pub(super) fn add(
        &mut self,
        here: Vec<StampedBatch>,
        there: Vec<StampedBatch>,
        offsets: &Range<Offset>,
        end: Offset,
    ) -> Result<(), Difference> {
        let mut here = Cursor::new(here);
        let mut there = Cursor::new(there);

        while let Some(offset) = here.position().into_iter().chain(there.position()).min()
            && offset < offsets.end
        {
            // Equal batches need no decoding, unless one of their keys could replace a pending record.
            if let Some((one, other)) = here.whole_batch().zip(there.whole_batch())
                && self.pending.is_empty()
                && offset >= offsets.start
                && one.next_offset() <= offsets.end.min(end)
                && is_same(one, other)
            {
                self.equal += u64::from(one.header().record_count.unsigned_abs());
                here.batches.pop_front();
                there.batches.pop_front();
                continue;
            }

            let local = here.take(offset)?;
            let source = there.take(offset)?;
            if offset >= offsets.start {
                self.add_record(offset, local, source, offset < end)?;
            }
        }
        Ok(())
    }

    /// Compares what both sides have at one offset. Beyond the copy, a record can only replace a pending one.
    fn add_record(
        &mut self,
        offset: Offset,
        here: Option<StoredRecord>,
        there: Option<StoredRecord>,
        is_copied: bool,
    ) -> Result<(), Difference> {
        let mut one_sided = None;
        if is_copied {
            match (&here, &there) {
                (Some(here), Some(there)) if here == there => self.equal += 1,
                (Some(_), Some(_)) => return Err(Difference::at(offset, Mismatch::Unequal)),
                (Some(_), None) => one_sided = Some(Difference::at(offset, Mismatch::OnlyHere)),
                (None, Some(_)) => one_sided = Some(Difference::at(offset, Mismatch::OnlyThere)),
                (None, None) => {}
            }
        }
        if !self.is_compacted {
            return one_sided.map_or(Ok(()), Err);
        }

        // Compaction explains a missing tombstone at once, and another missing record once its key appears again.
        if let Some(record) = here.or(there)
            && let Some(hash) = record.key.as_deref().map(hash_of)
            && self.keys.contains(hash)
        {
            self.pending.remove(&hash);
            if let Some(difference) = one_sided.filter(|_| record.value.is_some()) {
                if self.pending.len() < PENDING_MAX {
                    self.pending.insert(hash, difference);
                } else {
                    self.has_overflowed = true;
                }
            }
        }
        Ok(())
    }
}

fn hash_of(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

/// Whether the batches have the same bytes, apart from their producers and epochs.
fn is_same(one: &StampedBatch, other: &StampedBatch) -> bool {
    let fields = |header: BatchHeader| {
        (
            header.base_offset,
            header.compression().ok(),
            header.timestamp_type(),
            header.base_timestamp_ms,
            header.max_timestamp_ms,
            header.record_count,
        )
    };
    fields(one.header()) == fields(other.header()) && one.payload() == other.payload()
}

#[cfg(test)]
mod tests {
    use floe_model::LeaderEpoch;
    use floe_record::{BatchBuilder, Compression, Record};

    use super::*;

    /// Each word is an offset, a key and a value, or `-` for a tombstone.
    fn batches(words: &'static str) -> Vec<StampedBatch> {
        let batch = |word: &'static str| {
            let mut builder = BatchBuilder::new(Compression::None);
            let value = Some(word[2..].into()).filter(|it| it != "-");
            builder.push(&Record {
                key: Some(word[1..2].into()),
                value,
                ..Record::default()
            });
            let mut batch = StampedBatch::split(builder.build()).unwrap();
            batch.stamp(Offset(word[..1].parse().unwrap()), LeaderEpoch(0));
            batch
        };
        words.split_whitespace().map(batch).collect()
    }

    fn first_difference(
        is_compacted: bool,
        here: &'static str,
        there: &'static str,
    ) -> Option<i64> {
        let mut comparison = Comparison {
            is_compacted,
            ..Comparison::default()
        };
        let found = comparison
            .add(
                batches(here),
                batches(there),
                &(Offset(1)..Offset(10)),
                Offset(8),
            )
            .err();
        found
            .or(comparison.pending.into_values().min())
            .map(|difference| difference.offset.0)
    }

    #[test]
    fn an_altered_missing_or_extra_record_is_a_difference() {
        assert_eq!(first_difference(false, "0zz 1ax 2bx", "1ax 2bx 8cx"), None);
        assert_eq!(
            first_difference(true, "1ax 2ax 3ax", "1ax 2ay 3ax"),
            Some(2)
        );
        // After the cutover, each side has records of its own.
        assert_eq!(first_difference(false, "1ax 8bx", "1ax 8cy"), None);
        assert_eq!(first_difference(false, "1ax 3ax", "1ax 2ax 3ax"), Some(2));
        assert_eq!(first_difference(false, "1ax 2ax 3ax", "1ax 3ax"), Some(2));
    }

    #[test]
    fn the_boundaries_of_batches_and_of_steps_do_not_matter() {
        let batch = |offsets: Range<i64>| {
            let mut builder = BatchBuilder::new(Compression::None);
            for timestamp_ms in offsets.clone() {
                builder.push(&Record {
                    timestamp_ms,
                    ..Record::default()
                });
            }
            let mut batch = StampedBatch::split(builder.build()).unwrap();
            batch.stamp(Offset(offsets.start), LeaderEpoch(0));
            batch
        };
        let here = [0..3, 3..6, 6..9].map(batch);
        let there = [0..1, 1..6, 6..9].map(batch);

        for middle in (0..9).map(Offset) {
            let mut comparison = Comparison::default();
            for step in [Offset(0)..middle, middle..Offset(9)] {
                comparison
                    .add(here.to_vec(), there.to_vec(), &step, Offset(9))
                    .unwrap();
            }
            assert_eq!(comparison.equal, 9);
        }
    }

    #[test]
    fn one_batch_cannot_add_more_pending_keys_than_the_limit() {
        let mut builder = BatchBuilder::new(Compression::None);
        for number in 0..=PENDING_MAX {
            builder.push(&Record {
                key: Some(number.to_string().into()),
                value: Some("".into()),
                ..Record::default()
            });
        }
        let batch = StampedBatch::split(builder.build()).unwrap();
        let end = batch.next_offset();

        let mut comparison = Comparison {
            is_compacted: true,
            ..Comparison::default()
        };
        let offsets = Offset(0)..end;
        comparison
            .add(Vec::new(), vec![batch], &offsets, end)
            .unwrap();
        assert!(comparison.has_overflowed && comparison.pending.len() == PENDING_MAX);
    }

    #[test]
    fn compaction_excuses_only_replaced_records_and_tombstones() {
        assert_eq!(
            first_difference(true, "1ax 3ay 4bx 5b- 6cx", "2az 3ay 9cy"),
            None
        );
        // The source has removed the tombstone of b before it was copied.
        assert_eq!(first_difference(true, "1ax 4bx", "1ax"), Some(4));
        assert_eq!(first_difference(true, "1ax", "1ax 4bx"), Some(4));
    }
}
