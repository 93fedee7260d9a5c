//! The batches that a mirror stores, from feature level 15 on.
//!
//! A copied batch has no producer and belongs to no transaction, so no code has to tell it from a local one. A *skip batch*
//! covers offsets at which the source has no readable record. It has no records, no producer and the base sequence -2.
//!
//! Invariant: clients never receive a skip batch, because some of them stall on batches without records.

use std::ops::Range;

use floe_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};

use crate::filter::assemble;
use crate::gap::header;
use crate::header::TRANSACTIONAL;
use crate::{BatchHeader, StampedBatch};

const SKIP: Sequence = Sequence(-2);

/// Builds the skip batches for `offsets`. One batch covers fewer than 2^31 offsets.
#[must_use]
pub fn skip_batches(offsets: Range<Offset>) -> Vec<StampedBatch> {
    let (mut batches, mut next) = (Vec::new(), offsets.start);
    while next < offsets.end {
        let count = i32::try_from(offsets.end - next).unwrap_or(i32::MAX);
        let header = BatchHeader {
            base_sequence: SKIP,
            ..header(next, count, LeaderEpoch(-1), 0)
        };
        batches.push(assemble(&header, &[]));
        next = next + i64::from(count);
    }
    batches
}

/// Copies a batch without its producer and transaction. The records keep their bytes. The caller must have checked the
/// CRC, because the copy gets a new one.
#[must_use]
pub fn without_producer(batch: &StampedBatch) -> StampedBatch {
    let header = batch.header();
    let header = BatchHeader {
        attributes: header.attributes & !TRANSACTIONAL,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Compression, Record, emptied};

    #[test]
    fn skip_batches_cover_any_range_and_have_these_bytes() {
        let batches = skip_batches(Offset(5)..Offset(1 << 40));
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
            floe_model::to_hex(skip_batches(Offset(5)..Offset(8))[0].body()),
            format!("000000000002{}fffffffe00000000", "ff".repeat(26))
        );
    }

    #[test]
    fn a_copy_keeps_its_records_and_loses_its_transaction() {
        let mut builder = BatchBuilder::new(Compression::Gzip);
        builder.producer(ProducerId(7), ProducerEpoch(1), Sequence(3));
        builder.transactional().push(&Record::default());
        let original = StampedBatch::split(builder.build()).unwrap();
        let copy = without_producer(&original);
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
