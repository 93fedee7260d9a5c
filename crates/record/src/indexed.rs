//! A batch that is decoded once, so that a few records at a time can be taken from it cheaply.
//!
//! Invariant: a part keeps the offsets and producer fields of its batch, and its records keep their bytes.

use std::ops::Range;

use floe_model::Offset;

use crate::filter::{assemble, walk};
use crate::header::COMPRESSION_MASK;
use crate::{BatchError, BatchHeader, Limits, StampedBatch, TimestampType};

/// Starting a compressor costs more than sending this much.
const UNCOMPRESSED_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
struct Position {
    offset: Offset,
    timestamp_ms: i64,
    bytes: Range<usize>,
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
        let mut payload = Vec::new();
        let mut positions = Vec::new();
        walk(batch, limits, |record, timestamp_ms, encoded| {
            let start = payload.len();
            payload.extend_from_slice(encoded);
            positions.push(Position {
                offset: record.offset,
                timestamp_ms,
                bytes: start..payload.len(),
            });
        })?;

        Ok(Self {
            header: batch.header(),
            uncompressed_bytes_max: UNCOMPRESSED_BYTES_MAX.min(batch.payload().len()),
            payload: payload.into(),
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
        self.positions.iter().map(|it| it.offset)
    }

    /// Whether [`Self::part`] returns these records without compressing them.
    #[must_use]
    pub fn is_small_part(&self, wanted: &[Range<Offset>]) -> bool {
        self.within(wanted).map(|it| it.bytes.len()).sum::<usize>() <= self.uncompressed_bytes_max
    }

    /// Returns a batch with the records in the ascending ranges, or `None` if there are none.
    #[must_use]
    pub fn part(&self, wanted: &[Range<Offset>]) -> Option<StampedBatch> {
        let newest_ms = self.within(wanted).map(|it| it.timestamp_ms).max()?;
        let mut header = BatchHeader {
            record_count: 0,
            ..self.header
        };
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp_ms = newest_ms;
        }

        let mut payload = Vec::new();
        for position in self.within(wanted) {
            payload.extend_from_slice(&self.payload[position.bytes.clone()]);
            header.record_count += 1;
        }

        if payload.len() > self.uncompressed_bytes_max {
            return Some(assemble(
                &header,
                &header.compression().ok()?.compress(payload),
            ));
        }
        header.attributes &= !COMPRESSION_MASK;
        Some(assemble(&header, &payload))
    }

    fn within<'a>(&'a self, wanted: &'a [Range<Offset>]) -> impl Iterator<Item = &'a Position> {
        wanted.iter().flat_map(move |offsets| {
            let first = self
                .positions
                .partition_point(|it| it.offset < offsets.start);
            self.positions[first..]
                .iter()
                .take_while(move |it| it.offset < offsets.end)
        })
    }
}
