//! Builds v2 record batches.
//!
//! Records are encoded when they are added. Compression and the checksum are deferred to `build`,
//! so a producer can set the sequence number last. Every non-empty batch with consecutive offsets
//! passes `validate`.

use bytes::{BufMut, Bytes};
use floe_model::{ProducerEpoch, ProducerId, Sequence};

use crate::batch::BATCH_PREFIX_BYTES;
use crate::header::{BATCH_HEADER_BYTES, CONTROL, LOG_APPEND_TIME, TRANSACTIONAL};
use crate::{Compression, Record, varint};

/// Collects records into one batch. The caller must keep the size below `limits::BATCH_BYTES_MAX`.
#[derive(Debug)]
pub struct BatchBuilder {
    compression: Compression,
    /// The attribute bits other than the compression.
    flags: i16,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    base_sequence: Sequence,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
    last_offset_delta: i32,
    record_count: u32,
    records: Vec<u8>,
}

impl BatchBuilder {
    /// An empty batch, not idempotent.
    #[must_use]
    pub fn new(compression: Compression) -> Self {
        Self {
            compression,
            flags: 0,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch(-1),
            base_sequence: Sequence(-1),
            base_timestamp_ms: 0,
            max_timestamp_ms: i64::MIN,
            last_offset_delta: -1,
            record_count: 0,
            records: Vec::new(),
        }
    }

    /// Sets the id, epoch and base sequence of an idempotent producer.
    pub fn producer(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        base_sequence: Sequence,
    ) -> &mut Self {
        self.producer_id = id;
        self.producer_epoch = epoch;
        self.base_sequence = base_sequence;
        self
    }

    /// Marks the batch as part of its producer's current transaction.
    pub fn transactional(&mut self) -> &mut Self {
        self.flags |= TRANSACTIONAL;
        self
    }

    /// Marks the batch as a control batch.
    pub(crate) fn control(&mut self) -> &mut Self {
        self.flags |= CONTROL;
        self
    }

    /// Declares that a broker has set the timestamps, which must all be the same.
    pub(crate) fn log_append_time(&mut self) -> &mut Self {
        self.flags |= LOG_APPEND_TIME;
        self
    }

    /// Appends a record.
    ///
    /// # Panics
    /// If a key, value or header is larger than `i32::MAX`, which no limit of Floe allows.
    pub fn push(&mut self, record: &Record) {
        self.push_at(self.last_offset_delta + 1, record);
    }

    /// Like [`Self::push`], but may leave out offsets, as compaction does.
    pub(crate) fn push_at(&mut self, offset_delta: i32, record: &Record) {
        debug_assert!(offset_delta > self.last_offset_delta);
        self.last_offset_delta = offset_delta;

        if self.record_count == 0 {
            self.base_timestamp_ms = record.timestamp_ms;
        }
        self.max_timestamp_ms = self.max_timestamp_ms.max(record.timestamp_ms);
        // Use wrapping arithmetic, as the decoder does, so that any two timestamps have a valid
        // delta.
        let timestamp_delta_ms = record.timestamp_ms.wrapping_sub(self.base_timestamp_ms);
        let offset_delta = i64::from(offset_delta);

        let headers = record.headers.iter();
        let headers = headers.map(|h| bytes_len(Some(&h.key)) + bytes_len(h.value.as_ref()));
        let length = 1
            + varint::len(timestamp_delta_ms)
            + varint::len(offset_delta)
            + bytes_len(record.key.as_ref())
            + bytes_len(record.value.as_ref())
            + varint::len(as_i64(record.headers.len()))
            + headers.sum::<usize>();

        let out = &mut self.records;
        varint::put(out, as_i64(length));
        out.push(0);
        varint::put(out, timestamp_delta_ms);
        varint::put(out, offset_delta);
        put_bytes(out, record.key.as_ref());
        put_bytes(out, record.value.as_ref());
        varint::put(out, as_i64(record.headers.len()));
        for header in &record.headers {
            put_bytes(out, Some(&header.key));
            put_bytes(out, header.value.as_ref());
        }
        self.record_count += 1;
    }

    /// The size of the batch in bytes before compression.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        BATCH_HEADER_BYTES + self.records.len()
    }

    /// Records so far.
    #[must_use]
    pub fn record_count(&self) -> u32 {
        self.record_count
    }

    /// Encodes the batch with base offset 0 and leader epoch -1. A batch without records can be encoded, but
    /// `StampedBatch` refuses to parse it.
    ///
    /// # Panics
    /// If the batch is larger than `i32::MAX`.
    #[must_use]
    pub fn build(self) -> Bytes {
        let record_count = i32::try_from(self.record_count).expect(SMALL);
        let payload = self.compression.compress(self.records);
        let size_bytes = BATCH_HEADER_BYTES + payload.len();

        let mut batch = Vec::with_capacity(size_bytes);
        batch.put_i64(0);
        batch.put_i32(i32::try_from(size_bytes - 12).expect(SMALL));
        batch.put_i32(-1);
        batch.put_i8(2);
        batch.put_u32(0);
        batch.put_i16(self.compression as i16 | self.flags);
        batch.put_i32(self.last_offset_delta);
        batch.put_i64(self.base_timestamp_ms);
        batch.put_i64(self.max_timestamp_ms);
        batch.put_i64(self.producer_id.0);
        batch.put_i16(self.producer_epoch.0);
        batch.put_i32(self.base_sequence.0);
        batch.put_i32(record_count);
        batch.extend_from_slice(&payload);

        let crc = crc32c::crc32c(&batch[BATCH_PREFIX_BYTES..]);
        batch[BATCH_PREFIX_BYTES - 4..BATCH_PREFIX_BYTES].copy_from_slice(&crc.to_be_bytes());
        batch.into()
    }
}

const SMALL: &str = "callers keep batches far below i32::MAX";

fn as_i64(length: usize) -> i64 {
    i32::try_from(length).expect(SMALL).into()
}

fn bytes_len(bytes: Option<&Bytes>) -> usize {
    bytes.map_or(varint::len(-1), |bytes| {
        varint::len(as_i64(bytes.len())) + bytes.len()
    })
}

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&Bytes>) {
    match bytes {
        None => varint::put(out, -1),
        Some(bytes) => {
            varint::put(out, as_i64(bytes.len()));
            out.extend_from_slice(bytes);
        }
    }
}
