//! A batch that is decoded once, so that a few records at a time can be taken from it cheaply.
//!
//! Invariants:
//! - A part keeps the offsets and producer fields of its batch, and its records keep their bytes.
//! - The index is about as large as the payload at most, because a record has at least 7 bytes.

use std::ops::Range;

use floe_model::Offset;

use crate::decode::read_record;
use crate::filter::assemble;
use crate::header::COMPRESSION_MASK;
use crate::validate::{check_end, open};
use crate::{BatchError, BatchHeader, Limits, StampedBatch, TimestampType};

/// Starting a compressor costs more than sending this much.
const UNCOMPRESSED_BYTES_MAX: usize = 16 << 10;
/// The size of the shortest record: six one-byte fields and a length.
const RECORD_BYTES_MIN: usize = 7;

#[derive(Debug)]
struct Position {
    offset_delta: i32,
    /// Where the record begins in the payload.
    start: u32,
}

/// The decompressed records of a batch, with their positions.
#[derive(Debug)]
pub struct IndexedBatch {
    header: BatchHeader,
    /// A larger part is compressed, because it would be large, or larger than the whole batch.
    uncompressed_bytes_max: usize,
    payload: Box<[u8]>,
    positions: Box<[Position]>,
}

impl IndexedBatch {
    /// Decodes a batch. The result shares no memory with it.
    ///
    /// # Errors
    /// The batch exceeds `limits` or cannot be decoded.
    pub fn new(batch: &StampedBatch, limits: &Limits) -> Result<Self, BatchError> {
        let header = batch.header();
        let limits = Limits {
            decompressed_bytes_max: limits.decompressed_bytes_max.min(u32::MAX as usize),
            ..*limits
        };
        // This copies the payload only if the batch still refers to it.
        let payload = Vec::from(open(batch, &header, &limits)?).into_boxed_slice();

        let claimed_count = usize::try_from(header.record_count).unwrap_or(0);
        let mut positions = Vec::with_capacity(claimed_count.min(payload.len() / RECORD_BYTES_MIN));
        let mut rest = &payload[..];
        for index in 0..header.record_count {
            let start = (payload.len() - rest.len()) as u32;
            let record = read_record(&mut rest, |_, _| ()).map_err(|fault| BatchError::Record {
                index: index.unsigned_abs(),
                fault,
            })?;
            positions.push(Position {
                offset_delta: record.offset_delta,
                start,
            });
        }
        check_end(rest)?;

        Ok(Self {
            header,
            uncompressed_bytes_max: UNCOMPRESSED_BYTES_MAX.min(batch.payload().len()),
            payload,
            positions: positions.into(),
        })
    }

    /// The memory that it takes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.payload.len() + size_of_val(&*self.positions)
    }

    /// The offsets of its records, in ascending order.
    pub fn offsets(&self) -> impl DoubleEndedIterator<Item = Offset> {
        self.positions.iter().map(|it| self.offset_of(it))
    }

    /// The offsets and keys of its records from the offset `from` on, in ascending order.
    pub fn keys_from(&self, from: Offset) -> impl Iterator<Item = (Offset, Option<&[u8]>)> {
        let mut rest = &self.payload[self.start_of(from)..];
        std::iter::from_fn(move || {
            let record = read_record(&mut rest, |_, _| ()).ok()?;
            Some((record.offset_in(&self.header), record.key))
        })
    }

    /// Whether [`Self::part`] returns these records without compressing them.
    #[must_use]
    pub fn is_small_part(&self, wanted: &[Range<Offset>]) -> bool {
        self.within(wanted).map(<[u8]>::len).sum::<usize>() <= self.uncompressed_bytes_max
    }

    /// Returns a batch with the records in the ascending ranges, or `None` if there are none.
    #[must_use]
    pub fn part(&self, wanted: &[Range<Offset>]) -> Option<StampedBatch> {
        let payload = self.within(wanted).collect::<Vec<_>>().concat();
        let mut header = BatchHeader {
            record_count: 0,
            ..self.header
        };

        let mut newest_ms = None;
        let mut rest = &payload[..];
        while let Ok(record) = read_record(&mut rest, |_, _| ()) {
            let delta_ms = record.timestamp_delta_ms;
            newest_ms = newest_ms.max(Some(header.base_timestamp_ms.wrapping_add(delta_ms)));
            header.record_count += 1;
        }

        let newest_ms = newest_ms?;
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp_ms = newest_ms;
        }

        if payload.len() > self.uncompressed_bytes_max {
            let packed = header.compression().ok()?.compress(payload);
            return Some(assemble(&header, &packed));
        }
        header.attributes &= !COMPRESSION_MASK;
        Some(assemble(&header, &payload))
    }

    fn offset_of(&self, position: &Position) -> Offset {
        let base = self.header.base_offset;
        Offset(base.0.saturating_add(position.offset_delta.into()))
    }

    /// The encoded records of each range.
    fn within<'a>(&'a self, wanted: &'a [Range<Offset>]) -> impl Iterator<Item = &'a [u8]> {
        wanted.iter().filter_map(|offsets| {
            self.payload
                .get(self.start_of(offsets.start)..self.start_of(offsets.end))
        })
    }

    /// Where the first record at or after `offset` begins in the payload.
    fn start_of(&self, offset: Offset) -> usize {
        let index = self
            .positions
            .partition_point(|it| self.offset_of(it) < offset);
        self.positions
            .get(index)
            .map_or(self.payload.len(), |it| it.start as usize)
    }
}
