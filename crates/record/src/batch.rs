//! The broker's in-memory form of a record batch: a small owned prefix and a shared body.
//!
//! The leader writes the base offset and leader epoch into the 21-byte prefix, which the batch's
//! CRC does not cover. The body can therefore stay a slice of the socket buffer and is never
//! modified.
//!
//! A slice keeps its whole buffer alive. Code that slices a body out of a larger buffer calls
//! `held_in`, so that memory limits count the real usage.
//!
//! Invariant: a `StampedBatch` has magic 2, a correct length field and consistent counts. Its CRC
//! and records are not checked until `validate` is called.

use bytes::{Bytes, BytesMut};
use floe_model::{LeaderEpoch, Offset};

use crate::header::{BATCH_HEADER_BYTES, LOG_APPEND_TIME};
use crate::{BatchError, BatchHeader};

/// Bytes before the checksummed part: base offset, length, leader epoch, magic, crc.
pub const BATCH_PREFIX_BYTES: usize = 21;

/// The size of the base offset and length fields, which the batch length excludes.
const LENGTH_END: usize = 12;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
const MAGIC: i8 = 2;
/// The position of the max timestamp field within the body.
const MAX_TIMESTAMP_AT: usize = 14;

/// A body that is smaller than `1 / SHARE_MIN` of its buffer is copied instead of shared.
const SHARE_MIN: usize = 4;

/// A batch body together with a value, such as a memory permit, that must live as long as the body.
struct SharedBody<T> {
    body: Bytes,
    _companion: T,
}

impl<T> AsRef<[u8]> for SharedBody<T> {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// A Kafka v2 record batch, stored as an owned 21-byte prefix and a reference-counted body. Clones share the body.
#[derive(Clone)]
pub struct StampedBatch {
    prefix: [u8; BATCH_PREFIX_BYTES],
    body: Bytes,
    /// The size of the buffer that the body keeps alive, if known, or else the body's own size.
    held_bytes: u32,
    /// Copied from the body, which is usually not in the CPU cache when offsets are computed.
    offset_count: u32,
}

impl PartialEq for StampedBatch {
    /// Compares the bytes of the batches and ignores how they are allocated.
    fn eq(&self, other: &Self) -> bool {
        self.prefix == other.prefix && self.body == other.body
    }
}

impl Eq for StampedBatch {}

impl StampedBatch {
    /// Splits an encoded batch into prefix and body without copying the body.
    ///
    /// # Errors
    /// Fails if the input is shorter than a batch header or `from_parts` rejects it.
    pub fn split(mut batch: Bytes) -> Result<Self, BatchError> {
        let prefix = *batch.first_chunk().ok_or(BatchError::Truncated {
            actual_bytes: batch.len(),
            needed_bytes: BATCH_HEADER_BYTES,
        })?;
        Self::from_parts(prefix, batch.split_off(BATCH_PREFIX_BYTES))
    }

    /// Builds a batch from a prefix and a body, without checking the CRC.
    ///
    /// # Errors
    /// Fails if the header is truncated, the length field is wrong, the magic is not 2, or the
    /// counts are inconsistent. A batch may have fewer records than offsets, because compaction
    /// removes records.
    pub fn from_parts(prefix: [u8; BATCH_PREFIX_BYTES], body: Bytes) -> Result<Self, BatchError> {
        let size_bytes = BATCH_PREFIX_BYTES + body.len();
        let mut batch = Self {
            prefix,
            held_bytes: saturated(body.len()),
            body,
            offset_count: 0,
        };
        if batch.magic() != MAGIC {
            return Err(BatchError::Magic {
                magic: batch.magic(),
            });
        }
        if size_bytes < BATCH_HEADER_BYTES {
            return Err(BatchError::Truncated {
                actual_bytes: size_bytes,
                needed_bytes: BATCH_HEADER_BYTES,
            });
        }
        let stated = batch.length_field();
        if usize::try_from(stated) != Ok(size_bytes - LENGTH_END) {
            return Err(BatchError::Length {
                stated,
                actual_bytes: size_bytes - LENGTH_END,
            });
        }
        let header = batch.header();
        let (record_count, last_offset_delta) = (header.record_count, header.last_offset_delta);
        if last_offset_delta < 0
            || record_count < 0
            || i64::from(record_count) > i64::from(last_offset_delta) + 1
        {
            return Err(BatchError::Counts {
                record_count,
                last_offset_delta,
            });
        }
        batch.offset_count = last_offset_delta.unsigned_abs() + 1;
        Ok(batch)
    }

    /// Declares that the body is a slice of a buffer of `buffer_bytes`. A small body is copied so that it does not
    /// keep the large buffer alive. For a larger body, `held_bytes` reports the full size of the buffer.
    #[must_use]
    pub fn held_in(mut self, buffer_bytes: usize) -> Self {
        Self::all_held_in(std::slice::from_mut(&mut self), buffer_bytes);
        self
    }

    /// Like [`held_in`](Self::held_in) for batches that are dropped together. Their small bodies are copied into one
    /// allocation.
    pub fn all_held_in(batches: &mut [Self], buffer_bytes: usize) {
        let is_small = |batch: &Self| batch.body.len() < buffer_bytes / SHARE_MIN;
        let small = batches.iter().filter(|batch| is_small(batch));
        let mut copies = BytesMut::with_capacity(small.map(|batch| batch.body.len()).sum());
        for batch in batches {
            let mut held_bytes = batch.body.len();
            if is_small(batch) {
                copies.extend_from_slice(&batch.body);
                batch.body = copies.split().freeze();
            } else {
                held_bytes = held_bytes.max(buffer_bytes);
            }
            batch.held_bytes = saturated(held_bytes);
        }
    }

    /// Keeps `companion`, such as a memory permit, alive until the last reference to the body is
    /// dropped.
    #[must_use]
    pub fn with_companion(mut self, companion: impl Send + 'static) -> Self {
        let body = std::mem::take(&mut self.body);
        self.body = Bytes::from_owner(SharedBody {
            body,
            _companion: companion,
        });
        self
    }

    /// Bytes of memory that the body keeps from being freed.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.held_bytes as usize
    }

    /// Writes base offset and leader epoch. The CRC covers neither.
    pub fn stamp(&mut self, base_offset: Offset, epoch: LeaderEpoch) {
        self.prefix[..8].copy_from_slice(&base_offset.0.to_be_bytes());
        self.prefix[LENGTH_END..MAGIC_AT].copy_from_slice(&epoch.0.to_be_bytes());
    }

    /// Returns a copy with the timestamp type set to log append time `at_ms`, and a recomputed CRC.
    /// Copies the body.
    #[must_use]
    pub fn with_append_time(&self, at_ms: i64) -> Self {
        self.restamped(LOG_APPEND_TIME, at_ms)
    }

    /// Returns a copy with the max timestamp set to `at_ms`, and a recomputed CRC. Copies the body.
    #[must_use]
    pub fn with_max_timestamp(&self, at_ms: i64) -> Self {
        self.restamped(0, at_ms)
    }

    fn restamped(&self, attributes_set: i16, max_timestamp_ms: i64) -> Self {
        let mut body = self.body.to_vec();
        let attributes = i16::from_be_bytes(field(&body, 0)) | attributes_set;
        body[..2].copy_from_slice(&attributes.to_be_bytes());
        body[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8]
            .copy_from_slice(&max_timestamp_ms.to_be_bytes());
        let mut stamped = Self {
            prefix: self.prefix,
            held_bytes: saturated(body.len()),
            offset_count: self.offset_count,
            body: body.into(),
        };
        let crc = stamped.computed_crc();
        stamped.prefix[CRC_AT..].copy_from_slice(&crc.to_be_bytes());
        stamped
    }

    /// Offset of the first record.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        Offset(i64::from_be_bytes(field(&self.prefix, 0)))
    }

    /// The offset that follows the batch.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        Offset(
            self.base_offset()
                .0
                .saturating_add(i64::from(self.offset_count())),
        )
    }

    /// The number of offsets that the batch covers. It is at least 1 and can exceed the number of
    /// records.
    #[must_use]
    pub fn offset_count(&self) -> u32 {
        self.offset_count
    }

    /// The epoch of the leader that assigned the batch's offsets.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(i32::from_be_bytes(field(&self.prefix, LENGTH_END)))
    }

    /// Bytes of the whole batch.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        BATCH_PREFIX_BYTES + self.body.len()
    }

    /// All header fields.
    #[must_use]
    #[inline]
    pub fn header(&self) -> BatchHeader {
        BatchHeader::from_parts(&self.prefix, &self.body)
    }

    /// The bytes before the checksummed part.
    #[must_use]
    pub fn prefix(&self) -> &[u8; BATCH_PREFIX_BYTES] {
        &self.prefix
    }

    /// The part of the batch that the CRC covers, from the attributes field to the end of the last record.
    #[must_use]
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// The records as stored, perhaps compressed.
    #[must_use]
    pub fn payload(&self) -> Bytes {
        self.body.slice(BATCH_HEADER_BYTES - BATCH_PREFIX_BYTES..)
    }

    /// Returns the batch as one contiguous buffer. This copies the body, so hot paths write the
    /// prefix and body separately.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.size_bytes());
        bytes.extend_from_slice(&self.prefix);
        bytes.extend_from_slice(&self.body);
        bytes.into()
    }

    /// Whether the body matches the batch's CRC.
    #[must_use]
    pub fn crc_is_valid(&self) -> bool {
        self.stated_crc() == self.computed_crc()
    }

    pub(crate) fn stated_crc(&self) -> u32 {
        u32::from_be_bytes(field(&self.prefix, CRC_AT))
    }

    pub(crate) fn computed_crc(&self) -> u32 {
        crc_fast::crc32_iscsi(&self.body)
    }

    fn magic(&self) -> i8 {
        i8::from_be_bytes([self.prefix[MAGIC_AT]])
    }

    fn length_field(&self) -> i32 {
        i32::from_be_bytes(field(&self.prefix, 8))
    }

    /// The total size of a batch according to the length field in its `prefix`.
    pub(crate) fn stated_size(prefix: &[u8; BATCH_PREFIX_BYTES]) -> Option<usize> {
        let length = i32::from_be_bytes(field(prefix, 8));
        usize::try_from(length)
            .ok()
            .map(|length| length + LENGTH_END)
    }
}

impl std::fmt::Debug for StampedBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "StampedBatch({}..{}, epoch {}, {} bytes)",
            self.base_offset(),
            self.next_offset(),
            self.leader_epoch(),
            self.size_bytes()
        )
    }
}

fn saturated(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// Reads `N` bytes at position `at`. The caller must have checked the bounds.
fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut value = [0; N];
    value.copy_from_slice(&bytes[at..at + N]);
    value
}
