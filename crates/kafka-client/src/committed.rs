//! Turns a fetch response into the batches that a mirror appends.
//!
//! Invariants:
//! - The batches cover consecutive offsets, and have exactly the records that a `read_committed` consumer would see.
//! - An empty response alone never proves that offsets are empty.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::{Buf as _, Bytes};
use floe_model::limits::BATCH_BYTES_MAX;
use floe_model::{LeaderEpoch, Offset, ProducerId};
use floe_record::{
    LegacyConverter, LegacyError, Limits, StampedBatch, records, retain_records, skip_batches,
    without_producer,
};

use crate::{BatchFault, Fetched, OpenTransactions};

const OFFSET_MAX: Offset = Offset(1 << 48);
const NO_EPOCH: LeaderEpoch = LeaderEpoch(-1);
const LIMITS: Limits = Limits {
    batch_bytes_max: BATCH_BYTES_MAX,
    decompressed_bytes_max: 64 << 20,
};
/// The base offset and the length, which all formats have. The format's number follows after four more bytes.
const LENGTH_END: usize = 12;
const MAGIC_AT: usize = 16;

/// Consecutive batches of one leader epoch of the source.
#[derive(Clone, Debug)]
pub struct EpochRun {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// Its batches. A skip batch counts toward the epoch of the batch that proved it.
    pub batches: Vec<StampedBatch>,
}

/// The batches of one response.
#[derive(Clone, Debug, Default)]
pub struct Copied {
    /// The batches, by their leader epochs at the source.
    pub runs: Vec<EpochRun>,
    /// The offset after the last batch.
    pub end: Offset,
    /// Whether compaction has removed records among them.
    pub has_holes: bool,
    /// The base offsets of the batches that were skipped because they were aborted.
    pub aborted: BTreeSet<Offset>,
    /// The transactions that are open at `end`.
    pub open: OpenTransactions,
    /// Why the batch at `end` cannot be copied.
    pub fault: Option<BatchFault>,
}

impl Copied {
    /// The offset of the first batch.
    #[must_use]
    pub fn start(&self) -> Option<Offset> {
        let batch = self.runs.first()?.batches.first()?;
        Some(batch.base_offset())
    }

    /// Adds skip batches up to `skipped_until`, and then `batch`.
    fn push(
        &mut self,
        epoch: LeaderEpoch,
        skipped_until: Offset,
        batch: Option<&StampedBatch>,
        open_since: Option<Offset>,
    ) {
        if self.runs.last().is_none_or(|run| run.epoch != epoch) {
            self.runs.push(EpochRun {
                epoch,
                batches: Vec::new(),
            });
        }

        let skipped = skip_batches(self.end..skipped_until, open_since);
        let batch = batch.map(|batch| without_producer(batch, open_since));
        self.end = batch
            .as_ref()
            .map_or(skipped_until, StampedBatch::next_offset);
        if let Some(run) = self.runs.last_mut() {
            run.batches.extend(skipped.into_iter().chain(batch));
        }
    }

    fn add_all(&mut self, fetched: &Fetched, from: Offset) -> Result<(), BatchFault> {
        if fetched.is_gap {
            return self.add_gap(fetched.stable);
        }

        let mut rest = fetched.records.clone();
        let mut aborts = Aborts::new(fetched);
        while let Some(frame) = Frame::peek(&rest)?
            && frame.offset < fetched.stable
        {
            if frame.is_old_format {
                self.add_old_format(&mut rest, self.end.max(from)..fetched.stable)?;
                continue;
            }

            let batch = checked(rest.split_to(frame.size_bytes))
                .ok_or(BatchFault::Corrupt(frame.offset))?;
            let is_aborted = aborts.advance(&batch);
            let open_since = self.open.advance(&batch.header(), fetched.end);
            self.add_batch(batch, is_aborted, from, open_since)?;
        }
        Ok(())
    }

    fn add_gap(&mut self, until: Offset) -> Result<(), BatchFault> {
        if until > OFFSET_MAX {
            return Err(BatchFault::OffsetTooHigh(until));
        }

        if until > self.end {
            self.has_holes = true;
            self.push(NO_EPOCH, until, None, self.open.first_offset());
        }
        Ok(())
    }

    /// Adds the committed records of a batch from offset `from` on, and skips its other offsets.
    fn add_batch(
        &mut self,
        batch: StampedBatch,
        is_aborted: bool,
        from: Offset,
        open_since: Option<Offset>,
    ) -> Result<(), BatchFault> {
        let header = batch.header();
        let base = batch.base_offset();
        let next = batch.next_offset();
        if next <= self.end.max(from) {
            return Ok(());
        }

        self.has_holes |= base > self.end.max(from) || i64::from(header.record_count) < next - base;

        if is_aborted {
            self.aborted.insert(base);
        }

        let kept = if is_aborted || header.is_control() || header.record_count == 0 {
            None
        } else if base < self.end {
            return Err(BatchFault::Overlap(base));
        } else if base < from {
            // The source's log starts inside this batch.
            retain_records(&batch, &LIMITS, |record| record.offset >= from)
                .map_err(|_| BatchFault::Corrupt(base))?
        } else {
            Some(batch)
        };

        let skipped_until = if kept.is_some() { base } else { next };
        self.push(
            header.leader_epoch,
            skipped_until,
            kept.as_ref(),
            open_since,
        );
        Ok(())
    }

    /// Takes consecutive messages of formats 0 and 1, which have neither transactions nor epochs. A wrapper may overlap
    /// the copy, because compaction changes its first and last offsets on each replica independently.
    fn add_old_format(
        &mut self,
        rest: &mut Bytes,
        offsets: Range<Offset>,
    ) -> Result<(), BatchFault> {
        let mut converter = LegacyConverter::new(offsets.start, &LIMITS);
        let mut reached = offsets.start;
        let mut fault = None;

        while fault.is_none()
            && let Ok(Some(frame)) = Frame::peek(rest)
            && frame.is_old_format
            && frame.offset < offsets.end
        {
            match converter.push(rest.split_to(frame.size_bytes)) {
                Ok(()) => reached = reached.max(frame.offset + 1),
                // The next fetch returns this message again.
                Err(LegacyError::Full) => rest.clear(),
                Err(LegacyError::Corrupt) => fault = Some(BatchFault::Corrupt(frame.offset)),
                Err(LegacyError::TooLarge) => fault = Some(BatchFault::TooLarge(frame.offset)),
            }
        }

        for batch in converter.finish() {
            self.add_batch(batch, false, offsets.start, self.open.first_offset())?;
        }

        // The next fetch would otherwise return the same wrapper, if its offset is beyond its last record.
        if reached > offsets.start {
            self.add_gap(reached)?;
        }
        fault.map_or(Ok(()), Err)
    }
}

/// The aborted transactions of a response, while its batches are read in order.
struct Aborts {
    /// Those that have not begun yet, with the earliest one last.
    pending: Vec<(Offset, ProducerId)>,
    open: BTreeSet<ProducerId>,
}

impl Aborts {
    fn new(fetched: &Fetched) -> Self {
        let mut pending = fetched.aborted.clone();
        pending.sort_unstable_by(|one, other| other.cmp(one));
        Self {
            pending,
            open: BTreeSet::new(),
        }
    }

    /// Moves past a batch, and returns whether it was aborted.
    fn advance(&mut self, batch: &StampedBatch) -> bool {
        while let Some((_, producer)) = self
            .pending
            .pop_if(|(first, _)| *first < batch.next_offset())
        {
            self.open.insert(producer);
        }

        let header = batch.header();
        if header.is_control() && is_abort_marker(batch) {
            self.open.remove(&header.producer_id);
        }
        header.is_transactional() && self.open.contains(&header.producer_id)
    }
}

/// Converts the response to a fetch at offset `from`, for a log that ends at `end`. They differ if the source has deleted
/// the records in between. `open` has the transactions that are open where the response begins.
#[must_use]
pub fn copy_committed(
    fetched: &Fetched,
    end: Offset,
    from: Offset,
    open: OpenTransactions,
) -> Copied {
    let mut copied = Copied {
        end,
        open,
        ..Copied::default()
    };
    copied.fault = if from > OFFSET_MAX {
        Some(BatchFault::OffsetTooHigh(from))
    } else {
        copied.add_all(fetched, from).err()
    };

    // In a log with records, the start may lie inside a batch, whose earlier offsets must stay free.
    if copied.fault.is_none() && copied.end < from && fetched.end == from {
        copied.push(NO_EPOCH, from, None, None);
    }
    copied
}

impl Fetched {
    /// Whether the response has a whole batch, or enough of one to show that it cannot be copied.
    #[must_use]
    pub fn has_batch(&self) -> bool {
        !matches!(Frame::peek(&self.records), Ok(None))
    }

    /// Whether the response has a message of format 0 or 1, whose conversion may decompress and compress it.
    #[must_use]
    pub fn has_old_format(&self) -> bool {
        let mut rest = &self.records[..];
        while let Ok(Some(frame)) = Frame::peek(rest) {
            if frame.is_old_format {
                return true;
            }
            rest = &rest[frame.size_bytes..];
        }
        false
    }
}

/// The fields with which a batch or a message begins in every format.
struct Frame {
    /// The first offset in format 2, and the last one in the older formats.
    offset: Offset,
    size_bytes: usize,
    is_old_format: bool,
}

impl Frame {
    /// Describes the next batch, unless the response ends inside it.
    fn peek(rest: &[u8]) -> Result<Option<Self>, BatchFault> {
        let Some(&magic) = rest.get(MAGIC_AT) else {
            return Ok(None);
        };

        let mut fields = rest;
        let offset = Offset(fields.get_i64());
        let size_bytes = LENGTH_END + fields.get_u32() as usize;

        if size_bytes > BATCH_BYTES_MAX {
            return Err(BatchFault::TooLarge(offset));
        }
        if offset > OFFSET_MAX {
            return Err(BatchFault::OffsetTooHigh(offset));
        }
        if size_bytes > rest.len() {
            return Ok(None);
        }

        Ok(Some(Self {
            offset,
            size_bytes,
            is_old_format: magic < 2,
        }))
    }
}

fn checked(encoded: Bytes) -> Option<StampedBatch> {
    let batch = StampedBatch::split(encoded).ok()?;
    let is_valid = batch.base_offset() >= Offset::ZERO
        && batch.crc_is_valid()
        && batch.header().compression().is_ok();
    if is_valid { Some(batch) } else { None }
}

fn is_abort_marker(batch: &StampedBatch) -> bool {
    // A marker has a few dozen bytes, so a control batch is never worth a long decompression.
    let limits = Limits {
        decompressed_bytes_max: 4 << 10,
        ..LIMITS
    };

    // The key has a version and a type, of two bytes each. Type 0 is an abort.
    let marker = records(batch, &limits).ok().and_then(|mut all| all.pop());
    marker
        .and_then(|(_, record)| record.key)
        .is_some_and(|key| key.get(2..4) == Some(&[0, 0]))
}

#[cfg(test)]
mod tests {
    use floe_model::{
        ProducerEpoch, ProducerId, Sequence, TransactionMarker, TransactionNumber,
        TransactionOutcome,
    };
    use floe_record::{BatchBuilder, Compression, Record, marker_batch};

    use super::*;

    fn data(base: i64, count: usize, producer: i64) -> StampedBatch {
        let mut builder = BatchBuilder::new(Compression::None);
        builder
            .producer(ProducerId(producer), ProducerEpoch(0), Sequence(0))
            .transactional();
        (0..count).for_each(|_| builder.push(&Record::default()));
        let mut batch = StampedBatch::split(builder.build()).unwrap();
        batch.stamp(Offset(base), LeaderEpoch(1));
        batch
    }

    fn abort(at: i64, producer: i64) -> StampedBatch {
        let marker = TransactionMarker {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            number: TransactionNumber(1),
            outcome: TransactionOutcome::Abort,
            coordinator_epoch: LeaderEpoch(0),
        };
        let mut batch = marker_batch(&marker, 0);
        batch.stamp(Offset(at), LeaderEpoch(2));
        batch
    }

    fn response(batches: &[StampedBatch]) -> Fetched {
        let records = batches.iter().flat_map(StampedBatch::to_bytes).collect();
        Fetched {
            stable: Offset(1 << 50),
            end: Offset(1 << 50),
            records,
            ..Fetched::default()
        }
    }

    /// The offsets of the records and the end, after checking that the batches are consecutive.
    fn copy(fetched: &Fetched, end: i64, from: i64) -> (Vec<i64>, i64, Option<BatchFault>) {
        let (copied, mut next, mut offsets) = (
            copy_committed(
                fetched,
                Offset(end),
                Offset(from),
                OpenTransactions::default(),
            ),
            Offset(end),
            Vec::new(),
        );
        for batch in copied.runs.iter().flat_map(|run| &run.batches) {
            assert_eq!(
                std::mem::replace(&mut next, batch.next_offset()),
                batch.base_offset()
            );
            offsets.extend(records(batch, &LIMITS).unwrap().iter().map(|it| it.0.0));
        }
        assert_eq!(next, copied.end);
        (offsets, next.0, copied.fault)
    }

    #[test]
    fn aborted_records_markers_and_holes_are_skipped() {
        let mut fetched = response(&[
            data(0, 2, 7),
            data(2, 1, 8),
            abort(3, 7),
            data(1 << 40, 1, 7),
        ]);
        fetched.aborted.push((Offset(0), ProducerId(7)));
        assert_eq!(
            copy(&fetched, 0, 0),
            (vec![2, 1 << 40], (1 << 40) + 1, None)
        );
        fetched.stable = Offset(3);
        assert_eq!(copy(&fetched, 0, 0), (vec![2], 3, None));
    }

    #[test]
    fn every_batch_reaches_back_to_the_open_transactions_until_their_markers_must_have_passed() {
        let mut open = OpenTransactions::default();
        let mut copy_next = |batch: StampedBatch, log_end: i64| {
            let base = batch.base_offset();
            let mut fetched = response(&[batch]);
            fetched.end = Offset(log_end);

            let copied = copy_committed(&fetched, base, base, std::mem::take(&mut open));
            open = copied.open;
            copied.runs[0].batches[0].open_transactions_from().0
        };

        assert_eq!(copy_next(data(100, 1, 7), 110), 100);
        assert_eq!(copy_next(data(101, 2, 8), 110), 100);
        assert_eq!(copy_next(abort(103, 7), 110), 100);
        assert_eq!(copy_next(data(104, 1, 8), 110), 101);
        // Compaction has removed the marker of producer 8.
        assert_eq!(copy_next(data(110, 1, 7), 120), 110);
    }

    #[test]
    fn a_partial_batch_or_an_empty_response_proves_no_gap() {
        let mut fetched = response(&[data(9, 1, 7)]);
        while !fetched.records.is_empty() {
            fetched.records.truncate(fetched.records.len() - 1);
            assert_eq!(copy(&fetched, 2, 5), (vec![], 2, None));
        }
        fetched.end = Offset(5);
        assert_eq!(copy(&fetched, 2, 5), (vec![], 5, None));
    }

    #[test]
    fn deleted_records_of_the_first_batch_are_not_copied() {
        assert_eq!(
            copy(&response(&[data(10, 4, 7)]), 0, 12),
            (vec![12, 13], 14, None)
        );
    }

    #[test]
    fn the_batches_before_a_fault_are_copied() {
        let whole = response(&[data(0, 1, 7), data(1, 2, 7)]);
        let second = data(0, 1, 7).size_bytes();
        for (at, byte, fault) in [
            (MAGIC_AT, 1, BatchFault::Corrupt(Offset(1))),
            (8, 1, BatchFault::TooLarge(Offset(1))),
            (30, 9, BatchFault::Corrupt(Offset(1))),
        ] {
            let mut bytes = whole.records.to_vec();
            bytes[second + at] = byte;
            assert_eq!(
                copy(
                    &Fetched {
                        records: bytes.into(),
                        ..whole.clone()
                    },
                    0,
                    0
                ),
                (vec![0], 1, Some(fault))
            );
        }
        assert_eq!(
            copy(&whole, 2, 2),
            (vec![], 2, Some(BatchFault::Overlap(Offset(1))))
        );
    }
}
