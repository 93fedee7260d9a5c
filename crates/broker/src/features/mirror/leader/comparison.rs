//! Compares the records of a partition with those of its source, by offset.
//!
//! Both sides compact on their own. In a compacted topic, a record may therefore be on one side only, if it is a tombstone
//! or if either side has a later record of its key.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

use floe_model::Offset;
use floe_model::limits::BATCH_BYTES_MAX;
use floe_record::{BatchHeader, Limits, Record, StampedBatch, records};

use crate::partition::produce_policy::DECOMPRESSED_BYTES_MAX;

const LIMITS: Limits = Limits {
    batch_bytes_max: BATCH_BYTES_MAX,
    decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
};
const ONLY_HERE: &str = "the source lacks this record";
pub(super) const ONLY_THERE: &str = "only the source has this record";

/// The first offset at which the sides differ, and how.
pub(super) type Difference = (Offset, &'static str);

/// One pass over a partition.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) is_compacted: bool,
    /// The pass keeps track of the keys whose hash leaves the remainder `.0` when it is divided by 2^`.1`.
    pub(super) keys: (u64, u32),
    /// The records on one side that no later record has replaced so far, by the hashes of their keys.
    pub(super) pending: BTreeMap<u64, Difference>,
    pub(super) equal: u64,
}

impl Comparison {
    /// Compares the batches that have records. Of a record beyond `offsets`, only the key counts.
    pub(super) fn add(
        &mut self,
        here: Vec<StampedBatch>,
        there: Vec<StampedBatch>,
        offsets: &Range<Offset>,
    ) -> Result<(), Difference> {
        let mut pairs = BTreeMap::<_, [Option<StampedBatch>; 2]>::new();
        for (side, batches) in [here, there].into_iter().enumerate() {
            for batch in batches {
                let pair = pairs.entry(batch.base_offset()).or_default();
                pair[side] = Some(batch);
            }
        }
        pairs.into_values().try_for_each(|pair| match &pair {
            [Some(here), Some(there)]
                if self.pending.is_empty()
                    && here.base_offset() >= offsets.start
                    && is_same(here, there) =>
            {
                self.equal += u64::from(here.header().record_count.unsigned_abs());
                Ok(())
            }
            _ => self.add_records(&pair, offsets),
        })
    }

    fn add_records(
        &mut self,
        pair: &[Option<StampedBatch>; 2],
        offsets: &Range<Offset>,
    ) -> Result<(), Difference> {
        let mut pairs = BTreeMap::<_, [Option<Record>; 2]>::new();
        for (side, batch) in pair
            .iter()
            .enumerate()
            .filter_map(|(side, it)| Some((side, it.as_ref()?)))
        {
            for (offset, record) in records(batch, &LIMITS)
                .map_err(|_| (batch.base_offset(), "the batch cannot be decoded"))?
            {
                pairs.entry(offset).or_default()[side] = Some(record);
            }
        }
        for (offset, pair) in pairs.split_off(&offsets.start) {
            let (record, alone) = match pair {
                [Some(here), Some(there)] if here != there && offset < offsets.end => {
                    return Err((offset, "the records differ"));
                }
                [Some(here), Some(_)] => (here, None),
                [Some(here), None] => (here, Some(ONLY_HERE)),
                [None, there] => (there.unwrap_or_default(), Some(ONLY_THERE)),
            };
            self.equal += u64::from(alone.is_none() && offset < offsets.end);
            let alone = alone
                .filter(|_| offset < offsets.end)
                .map(|how| (offset, how));
            if !self.is_compacted {
                alone.map_or(Ok(()), Err)?;
            } else if let Some(hash) = record
                .key
                .map(|key| hash_of(&key))
                .filter(|it| it & ((1 << self.keys.1) - 1) == self.keys.0)
            {
                self.pending.remove(&hash);
                self.pending.extend(
                    alone
                        .filter(|_| record.value.is_some())
                        .map(|it| (hash, it)),
                );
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
    let fields = |it: BatchHeader| {
        (
            it.compression().ok(),
            it.timestamp_type(),
            it.base_timestamp_ms,
            it.max_timestamp_ms,
            it.record_count,
        )
    };
    fields(one.header()) == fields(other.header()) && one.payload() == other.payload()
}

#[cfg(test)]
mod tests {
    use floe_model::LeaderEpoch;
    use floe_record::{BatchBuilder, Compression};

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
            .add(batches(here), batches(there), &(Offset(1)..Offset(8)))
            .err();
        found
            .or(comparison.pending.into_values().min())
            .map(|it| it.0.0)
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
