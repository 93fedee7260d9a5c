//! Iterates over the records of a batch, one at a time.
//!
//! A record of 7 bytes takes about 100 as a [`Record`], and a header of 2 bytes takes 64. With compression, a batch of a few
//! kilobytes would decode to gigabytes, so readers build only the records and headers that they keep.
//!
//! Invariant: nothing is allocated for a record or a header until the caller converts it.

use bytes::Bytes;
use floe_model::Offset;

use crate::decode::{RecordSlices, read_header, read_record};
use crate::filter::assemble_within;
use crate::header::COMPRESSION_MASK;
use crate::record::size_bytes_max;
use crate::validate::{check_end, check_header_count, open};
use crate::{
    BatchError, BatchHeader, Compression, Header, Limits, Record, RecordFault, StampedBatch,
    TimestampType,
};

/// A record of a batch. Its fields are slices of the batch or of its decompressed payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    /// The offset.
    pub offset: Offset,
    /// Milliseconds since the epoch.
    pub timestamp_ms: i64,
    /// The key; none and empty are different.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone on a compacted topic.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: EncodedHeaders,
}

impl StoredRecord {
    /// `slices` must be parts of `payload`.
    #[inline(always)]
    pub(crate) fn new(header: &BatchHeader, payload: &Bytes, slices: &RecordSlices<'_>) -> Self {
        let timestamp_ms = match header.timestamp_type() {
            TimestampType::CreateTime => header
                .base_timestamp_ms
                .wrapping_add(slices.timestamp_delta_ms),
            TimestampType::LogAppendTime => header.max_timestamp_ms,
        };

        Self {
            offset: slices.offset_in(header),
            timestamp_ms,
            key: slices.key.map(|key| payload.slice_ref(key)),
            value: slices.value.map(|value| payload.slice_ref(value)),
            headers: EncodedHeaders {
                count: slices.header_count,
                encoded: payload.slice_ref(slices.headers),
            },
        }
    }

    /// The same bound as [`Record::size_bytes_max`].
    #[must_use]
    pub fn size_bytes_max(&self) -> usize {
        size_bytes_max(
            self.key.as_deref(),
            self.value.as_deref(),
            self.headers.iter(),
        )
    }

    /// Decodes the headers, which allocates [`EncodedHeaders::decoded_bytes`].
    #[must_use]
    #[inline]
    pub fn into_record(self) -> Record {
        Record {
            timestamp_ms: self.timestamp_ms,
            key: self.key,
            value: self.value,
            headers: self.headers.to_vec(),
        }
    }
}

/// The well-formed headers of a record, in the encoding of its batch.
#[derive(Clone, Debug, Default, Eq)]
pub struct EncodedHeaders {
    count: usize,
    encoded: Bytes,
}

impl EncodedHeaders {
    /// How many headers there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Checks that there are at most [`HEADERS_MAX`](crate::HEADERS_MAX). Earlier releases and mirrors can have stored more.
    ///
    /// # Errors
    /// There are more.
    #[inline]
    pub fn check_count(&self) -> Result<(), BatchError> {
        check_header_count(self.count)
    }

    /// The memory that [`Self::to_vec`] allocates.
    #[must_use]
    pub fn decoded_bytes(&self) -> usize {
        self.count * size_of::<Header>()
    }

    /// The keys and values, in the producer's order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let mut rest = &self.encoded[..];
        (0..self.count).map_while(move |_| read_header(&mut rest).ok())
    }

    /// Decodes the headers. Their keys and values are not copied.
    #[must_use]
    #[inline]
    pub fn to_vec(&self) -> Vec<Header> {
        let mut headers = Vec::with_capacity(self.count);
        headers.extend(self.iter().map(|(key, value)| Header {
            key: self.encoded.slice_ref(key),
            value: value.map(|value| self.encoded.slice_ref(value)),
        }));
        headers
    }
}

impl PartialEq for EncodedHeaders {
    /// A length has several encodings, so different bytes can hold equal headers.
    fn eq(&self, other: &Self) -> bool {
        self.encoded == other.encoded || self.iter().eq(other.iter())
    }
}

/// The records of a well-formed batch, in offset order. A clone shares the decompressed payload.
#[derive(Clone, Debug)]
pub struct BatchRecords {
    header: BatchHeader,
    payload: Bytes,
    /// Where the next record begins in the payload.
    position: usize,
}

impl BatchRecords {
    /// Checks a batch's size and CRC, decompresses it, and checks the format of all its records. Offset gaps from
    /// compaction are accepted, and a control batch yields its control record.
    ///
    /// # Errors
    /// Returns the first check that fails.
    pub fn open(batch: &StampedBatch, limits: &Limits) -> Result<Self, BatchError> {
        let header = batch.header();
        let payload = open(batch, &header, limits)?;

        let mut rest = &payload[..];
        let mut lowest_delta = 0;
        for index in 0..header.record_count {
            let fault = |fault| BatchError::Record {
                index: index.unsigned_abs(),
                fault,
            };
            let found = read_record(&mut rest, |_, _| ())
                .map_err(fault)?
                .offset_delta;
            if !(lowest_delta..=header.last_offset_delta).contains(&found) {
                return Err(fault(RecordFault::OffsetDelta { found }));
            }
            lowest_delta = found.saturating_add(1);
        }
        check_end(rest)?;

        Ok(Self {
            header,
            payload,
            position: 0,
        })
    }

    /// The size of the decompressed payload, which stays in memory as long as any field of a record does.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        self.payload.len()
    }

    /// Returns the whole batch with another codec. Its records keep their bytes.
    ///
    /// # Errors
    /// The result exceeds `limits`.
    pub fn recompressed(
        self,
        compression: Compression,
        limits: &Limits,
    ) -> Result<StampedBatch, BatchError> {
        let header = BatchHeader {
            attributes: self.header.attributes & !COMPRESSION_MASK | compression as i16,
            ..self.header
        };
        assemble_within(&header, &compression.compress(self.payload), limits)
    }
}

impl Iterator for BatchRecords {
    type Item = StoredRecord;

    #[inline]
    fn next(&mut self) -> Option<StoredRecord> {
        // All records are well-formed, so this fails only at the end of the payload.
        let mut rest = &self.payload[self.position..];
        let slices = read_record(&mut rest, |_, _| ()).ok()?;

        self.position = self.payload.len() - rest.len();
        Some(StoredRecord::new(&self.header, &self.payload, &slices))
    }
}

/// Decodes all records of a batch at once. That takes up to 32 times the size of the decompressed payload, so use
/// [`BatchRecords`] unless the batch is your own or `limits` are small.
///
/// # Errors
/// Those of [`BatchRecords::open`].
pub fn records(batch: &StampedBatch, limits: &Limits) -> Result<Vec<(Offset, Record)>, BatchError> {
    let records = BatchRecords::open(batch, limits)?;
    Ok(records.map(|it| (it.offset, it.into_record())).collect())
}
