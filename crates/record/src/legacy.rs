//! Converts messages of Kafka's formats 0 and 1 into batches of format 2, for mirrors.
//!
//! A message is: offset i64, size i32, CRC-32 of the rest, magic i8, attributes i8, in format 1 a timestamp i64, and then
//! the key and the value as {length i32 or -1, bytes}. A compressed message is a *wrapper*. Its value is a sequence of
//! messages, and its offset is that of the last one. Their offsets are absolute in format 0, and relative in format 1.
//!
//! Invariants:
//! - The batches have the offsets, timestamps, keys and values that Kafka's Java consumer returns, and the same codecs.
//! - The batches take at most a few times the memory of the messages, plus one batch.
//! - A corrupt wrapper contributes no record.
//! - The boundaries between batches depend on where the conversion began, so compare records instead of batches.

use bytes::{Buf as _, Bytes};
use floe_model::{LeaderEpoch, Offset};

use crate::compression::with_lz4_header_checksum;
use crate::filter::NO_TIMESTAMP;
use crate::header::{COMPRESSION_MASK, LOG_APPEND_TIME};
use crate::{BatchBuilder, BatchError, Compression, Limits, Record, StampedBatch};

/// Before compression. None of the old formats' codecs looks back further, so larger batches would not compress better.
const BATCH_BYTES: usize = 64 << 10;
/// A conversion ends once its batches take this much memory, plus [`GROWTH_MAX`] times the size of its messages.
const ROOM_BYTES: usize = 1 << 20;
/// Ordinary messages shrink, but in a wrapper each record can need a batch of its own.
const GROWTH_MAX: usize = 4;

/// Why a message cannot be converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LegacyError {
    /// A checksum, a length, an offset or the compressed data is wrong.
    #[error("the message is corrupt")]
    Corrupt,
    /// Its content or one of its records exceeds the limits.
    #[error("the message is too large")]
    TooLarge,
    /// The batches have reached their limit. Another conversion must continue after the last one.
    #[error("the conversion is full")]
    Full,
}

/// Collects the records of consecutive messages into batches.
#[derive(Debug)]
pub struct LegacyConverter {
    limits: Limits,
    /// Records before this offset are left out.
    next: Offset,
    open: Option<OpenBatch>,
    batches: Vec<StampedBatch>,
    /// The memory that further batches may take.
    room_bytes: usize,
}

#[derive(Debug)]
struct OpenBatch {
    base: Offset,
    kind: Kind,
    builder: BatchBuilder,
}

/// What all records of a batch have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Kind {
    compression: Compression,
    /// The timestamp, if the broker has set it.
    appended_at_ms: Option<i64>,
}

struct Message {
    offset: i64,
    is_format_1: bool,
    kind: Kind,
    record: Record,
}

impl LegacyConverter {
    /// Starts a conversion that leaves out the records before `from`.
    #[must_use]
    pub fn new(from: Offset, limits: &Limits) -> Self {
        Self {
            limits: *limits,
            next: from,
            open: None,
            batches: Vec::new(),
            room_bytes: ROOM_BYTES,
        }
    }

    /// Adds exactly one message, which begins with its offset and its size.
    ///
    /// # Errors
    /// It is corrupt or too large, or the conversion is full. The earlier records are still converted.
    pub fn push(&mut self, mut encoded: Bytes) -> Result<(), LegacyError> {
        if self.room_bytes == 0 {
            return Err(LegacyError::Full);
        }
        self.room_bytes += GROWTH_MAX * encoded.len();

        let message = Message::take(&mut encoded)?.ok_or(LegacyError::Corrupt)?;
        if !encoded.is_empty() {
            return Err(LegacyError::Corrupt);
        }

        match message.kind.compression {
            Compression::None => self.add(Offset(message.offset), message.kind, &message.record),
            Compression::Gzip | Compression::Snappy | Compression::Lz4 => {
                self.add_wrapped(&message)
            }
            Compression::Zstd => Err(LegacyError::Corrupt),
        }
    }

    /// Returns the batches in the order of their offsets. They have no producer, and the leader epoch -1.
    #[must_use]
    pub fn finish(mut self) -> Vec<StampedBatch> {
        self.close();
        self.batches
    }

    fn add_wrapped(&mut self, wrapper: &Message) -> Result<(), LegacyError> {
        let mut content = wrapper.content(&self.limits)?;
        let last = last_offset(content.clone())?;
        if last > wrapper.offset {
            return Err(LegacyError::Corrupt);
        }

        // Compaction leaves holes between relative offsets, so only the last one ties them to the log.
        let base = if wrapper.is_format_1 {
            wrapper.offset - last
        } else {
            0
        };

        while let Some(mut inner) = Message::take(&mut content)? {
            // Some releases of Kafka have written messages of format 0 into wrappers of format 1.
            let mut kind = wrapper.kind;
            if !inner.is_format_1 {
                kind.appended_at_ms = None;
            }
            if let Some(at_ms) = kind.appended_at_ms {
                inner.record.timestamp_ms = at_ms;
            }

            self.add(Offset(base + inner.offset), kind, &inner.record)?;
        }
        Ok(())
    }

    fn add(&mut self, offset: Offset, kind: Kind, record: &Record) -> Result<(), LegacyError> {
        if offset < self.next {
            return Ok(());
        }
        if self.room_bytes == 0 {
            return Err(LegacyError::Full);
        }
        self.next = Offset(offset.0 + 1);

        if let Some(open) = &mut self.open
            && open.kind == kind
            && open.builder.size_bytes() + record.size_bytes_max() <= BATCH_BYTES
            && let Ok(delta) = i32::try_from(offset - open.base)
            && delta < i32::MAX
        {
            open.builder.push_at(delta, record);
            return Ok(());
        }
        self.close();

        let open = OpenBatch::new(offset, kind, record);
        if open.builder.size_bytes() <= BATCH_BYTES {
            self.open = Some(open);
            return Ok(());
        }

        let batch = open.build();
        if batch.size_bytes() > self.limits.batch_bytes_max {
            return Err(LegacyError::TooLarge);
        }
        self.keep(batch);
        Ok(())
    }

    fn close(&mut self) {
        if let Some(open) = self.open.take() {
            self.keep(open.build());
        }
    }

    fn keep(&mut self, batch: StampedBatch) {
        let memory_bytes = batch.size_bytes() + size_of::<StampedBatch>();
        self.room_bytes = self.room_bytes.saturating_sub(memory_bytes);
        self.batches.push(batch);
    }
}

impl OpenBatch {
    fn new(base: Offset, kind: Kind, first: &Record) -> Self {
        let mut builder = BatchBuilder::new(kind.compression);
        if kind.appended_at_ms.is_some() {
            builder.log_append_time();
        }
        builder.push(first);

        Self {
            base,
            kind,
            builder,
        }
    }

    fn build(self) -> StampedBatch {
        let mut batch = StampedBatch::split(self.builder.build()).expect("the batch has a record");
        batch.stamp(self.base, LeaderEpoch(-1));
        batch
    }
}

impl Message {
    /// Takes the next message, unless the input ends inside it. Kafka ignores such a rest, even in a wrapper.
    fn take(input: &mut Bytes) -> Result<Option<Self>, LegacyError> {
        let Ok(offset) = input.try_get_i64() else {
            return Ok(None);
        };
        let Ok(size_bytes) = input.try_get_i32() else {
            return Ok(None);
        };

        let size_bytes = usize::try_from(size_bytes).map_err(|_| LegacyError::Corrupt)?;
        if size_bytes > input.len() {
            return Ok(None);
        }

        let message = Self::read(offset, input.split_to(size_bytes));
        message.map(Some).ok_or(LegacyError::Corrupt)
    }

    fn read(offset: i64, mut fields: Bytes) -> Option<Self> {
        let stated_crc = fields.try_get_u32().ok()?;
        let mut crc = flate2::Crc::new();
        crc.update(&fields);
        if crc.sum() != stated_crc || !(0..i64::MAX).contains(&offset) {
            return None;
        }

        let magic = fields.try_get_u8().ok()?;
        let attributes = i16::from(fields.try_get_u8().ok()?);
        let timestamp_ms = match magic {
            0 => NO_TIMESTAMP,
            1 => fields.try_get_i64().ok()?,
            _ => return None,
        };

        let is_format_1 = magic == 1;
        let is_stamped = is_format_1 && attributes & LOG_APPEND_TIME != 0;
        let kind = Kind {
            compression: Compression::from_code((attributes & COMPRESSION_MASK) as u8)?,
            appended_at_ms: is_stamped.then_some(timestamp_ms),
        };
        let record = Record {
            timestamp_ms,
            key: take_nullable(&mut fields).ok()?,
            value: take_nullable(&mut fields).ok()?,
            headers: Vec::new(),
        };
        Some(Self {
            offset,
            is_format_1,
            kind,
            record,
        })
    }

    /// The decompressed value of a wrapper.
    fn content(&self, limits: &Limits) -> Result<Bytes, LegacyError> {
        let compression = self.kind.compression;
        let mut packed = self.record.value.clone().ok_or(LegacyError::Corrupt)?;

        // In format 0, Kafka computes this checksum from the wrong bytes (KIP-57). The message's CRC covers them too.
        if compression == Compression::Lz4 && !self.is_format_1 {
            packed = with_lz4_header_checksum(&packed)
                .ok_or(LegacyError::Corrupt)?
                .into();
        }

        match compression.decompress(packed, limits.decompressed_bytes_max) {
            Ok(content) => Ok(content),
            Err(BatchError::DecompressedTooLarge { .. }) => Err(LegacyError::TooLarge),
            Err(_) => Err(LegacyError::Corrupt),
        }
    }
}

/// Checks the messages of a wrapper, and returns the offset that the last one states.
fn last_offset(mut content: Bytes) -> Result<i64, LegacyError> {
    let mut last = None;
    while let Some(inner) = Message::take(&mut content)? {
        if inner.kind.compression != Compression::None || Some(inner.offset) <= last {
            return Err(LegacyError::Corrupt);
        }
        last = Some(inner.offset);
    }
    last.ok_or(LegacyError::Corrupt)
}

fn take_nullable(fields: &mut Bytes) -> Result<Option<Bytes>, LegacyError> {
    let length = fields.try_get_i32().map_err(|_| LegacyError::Corrupt)?;
    match usize::try_from(length) {
        Err(_) => Ok(None),
        Ok(length) if length <= fields.len() => Ok(Some(fields.split_to(length))),
        Ok(_) => Err(LegacyError::Corrupt),
    }
}

#[cfg(test)]
mod tests;
