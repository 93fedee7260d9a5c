//! The batches that a mirror stores, from feature level 15 on.
//!
//! A copied batch has no producer and belongs to no transaction, so no code has to tell it from a local one. A *skip batch*
//! covers offsets at which the source has no readable record. It has no records, no producer and the base sequence -2.
//!
//! Both kinds state how far back the source's open transactions reach, so that every end of the log tells which outcomes
//! the source could still change. The producer epoch, which means nothing without a producer, is -1 if none is open. It is
//! `-2 - n` if all began less than 2^n offsets before the batch.
//!
//! Invariant: clients never receive a skip batch, because some of them stall on batches without records.

use std::ops::Range;

use floe_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};

use crate::filter::assemble;
use crate::gap::header;
use crate::header::TRANSACTIONAL;
use crate::{BatchHeader, StampedBatch};

const SKIP: Sequence = Sequence(-2);

/// The producer epoch of a batch at `base`, if the oldest open transaction began at `open_since`.
fn encode_open_since(base: Offset, open_since: Option<Offset>) -> ProducerEpoch {
    let Some(first) = open_since else {
        return ProducerEpoch(-1);
    };

    let distance = (base - first).max(0);
    let bits = i64::BITS - distance.leading_zeros();
    ProducerEpoch(-2 - bits as i16)
}

/// Builds the skip batches for `offsets`. One batch covers fewer than 2^31 offsets. `open_since` is the first offset of the
/// source's oldest open transaction.
#[must_use]
pub fn skip_batches(offsets: Range<Offset>, open_since: Option<Offset>) -> Vec<StampedBatch> {
    let (mut batches, mut next) = (Vec::new(), offsets.start);
    while next < offsets.end {
        let count = i32::try_from(offsets.end - next).unwrap_or(i32::MAX);
        let header = BatchHeader {
            producer_epoch: encode_open_since(next, open_since),
            base_sequence: SKIP,
            ..header(next, count, LeaderEpoch(-1), 0)
        };
        batches.push(assemble(&header, &[]));
        next = next + i64::from(count);
    }
    batches
}

/// Copies a batch without its producer and transaction. The records keep their bytes. The caller must have checked the
/// CRC, because the copy gets a new one. For `open_since`, see [`skip_batches`].
#[must_use]
pub fn without_producer(batch: &StampedBatch, open_since: Option<Offset>) -> StampedBatch {
    let header = batch.header();
    let header = BatchHeader {
        attributes: header.attributes & !TRANSACTIONAL,
        producer_id: ProducerId::NONE,
        producer_epoch: encode_open_since(header.base_offset, open_since),
        base_sequence: Sequence(-1),
        ..header
    };
    assemble(&header, &batch.payload())
}

impl StampedBatch {
    /// Whether this batch covers offsets at which the source of a mirror had no readable record.
    #[must_use]
    pub fn is_skip(&self) -> bool {
        self.size_bytes() == crate::BATCH_HEADER_BYTES && self.header().base_sequence == SKIP
    }

    /// An offset before which none of the transactions began that the source of a mirror had open at this batch. It is at
    /// most twice as far back as necessary, and at most the base offset.
    #[must_use]
    pub fn open_transactions_from(&self) -> Offset {
        let header = self.header();
        let bits = (-2 - i32::from(header.producer_epoch.0)).clamp(0, 62);
        let distance = (1_i64 << bits) - 1;
        Offset(header.base_offset.0.saturating_sub(distance).max(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Compression, Record, emptied};

    #[test]
    fn skip_batches_cover_any_range_and_have_these_bytes() {
        let batches = skip_batches(Offset(5)..Offset(1 << 40), None);
        assert!(
            batches
                .windows(2)
                .all(|it| it[0].next_offset() == it[1].base_offset())
        );
        assert_eq!(batches.last().unwrap().next_offset(), Offset(1 << 40));
        assert!(
            batches
                .iter()
                .all(|it| it.is_skip() && !it.is_gap() && emptied(it).is_skip())
        );
        assert_eq!(
            floe_model::to_hex(skip_batches(Offset(5)..Offset(8), None)[0].body()),
            format!("000000000002{}fffffffe00000000", "ff".repeat(26))
        );
    }

    #[test]
    fn a_batch_reaches_back_to_the_open_transactions_but_at_most_twice_as_far() {
        let base = Offset(1 << 47);
        let skip = |open_since| skip_batches(base..base + 1, open_since).remove(0);
        assert_eq!(skip(None).open_transactions_from(), base);
        assert_eq!(skip(Some(base + 1)).open_transactions_from(), base);

        for distance in (0..70).chain([1 << 46, 1 << 47]) {
            let batch = skip(Some(Offset(base.0 - distance)));
            let found = base - batch.open_transactions_from();
            assert!(batch.is_skip() && (distance..=2 * distance).contains(&found));
        }
        assert_eq!(skip(Some(Offset(base.0 - 5))).header().producer_epoch.0, -5);
    }

    #[test]
    fn a_copy_keeps_its_records_and_loses_its_transaction() {
        let mut builder = BatchBuilder::new(Compression::Gzip);
        builder.producer(ProducerId(7), ProducerEpoch(1), Sequence(3));
        builder.transactional().push(&Record::default());
        let original = StampedBatch::split(builder.build()).unwrap();
        let copy = without_producer(&original, None);
        assert!(
            copy.crc_is_valid()
                && !copy.header().has_producer()
                && !copy.header().is_transactional()
        );
        assert_eq!(
            (copy.payload(), copy.header().compression()),
            (original.payload(), Ok(Compression::Gzip))
        );
    }
}
