//! The errors for invalid batches, records and entries. Each protocol layer maps them to its own
//! error codes.

use floe_model::{LeaderEpoch, Offset};

use crate::{Compression, HEADERS_MAX};

/// Why a record batch is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// Fewer bytes than the fixed header of a batch.
    #[error("batch of {actual_bytes} bytes is shorter than its header of {needed_bytes}")]
    Truncated {
        /// Bytes given.
        actual_bytes: usize,
        /// Bytes of a header.
        needed_bytes: usize,
    },
    /// The length field disagrees with the bytes given.
    #[error("batch length field is {stated}, but {actual_bytes} bytes follow it")]
    Length {
        /// The field's value.
        stated: i32,
        /// Bytes behind the field.
        actual_bytes: usize,
    },
    /// A format other than v2.
    #[error("batch has magic {magic}, but only 2 is supported")]
    Magic {
        /// The magic byte.
        magic: i8,
    },
    /// The record count or last offset delta is out of range, or the two are inconsistent.
    #[error("invalid record count {record_count} for last offset delta {last_offset_delta}")]
    Counts {
        /// Records the header claims.
        record_count: i32,
        /// Offset delta of the last record.
        last_offset_delta: i32,
    },
    /// An idempotent producer without epoch or sequence.
    #[error(
        "producer {producer_id} sent an invalid epoch or sequence ({producer_epoch}, {base_sequence})"
    )]
    Producer {
        /// The producer id, not negative.
        producer_id: i64,
        /// Its epoch.
        producer_epoch: i16,
        /// Sequence of the first record.
        base_sequence: i32,
    },
    /// Larger than the limit, as stored.
    #[error("batch of {size_bytes} bytes exceeds the limit of {limit_bytes}")]
    TooLarge {
        /// Bytes of the batch.
        size_bytes: usize,
        /// Bytes allowed.
        limit_bytes: usize,
    },
    /// The checksum over the body disagrees.
    #[error("batch CRC mismatch: stored {stated:08x}, computed {computed:08x}")]
    Crc {
        /// The field's value.
        stated: u32,
        /// What the bytes give.
        computed: u32,
    },
    /// Compression codes 5 to 7.
    #[error("unknown compression code {code}")]
    UnknownCompression {
        /// Bits 0 to 2 of the attributes.
        code: u8,
    },
    /// The compressed records are not valid in their format.
    #[error("records are not valid {compression} data")]
    Decompression {
        /// The format the attributes name.
        compression: Compression,
    },
    /// The records use an LZ4 variant that Kafka's Java client cannot read.
    #[error(
        "lz4 records have linked blocks, a dictionary or several frames, which Java consumers \
         cannot read: compress them as one frame of independent blocks"
    )]
    Lz4Dialect,
    /// The records exceed the limit when decompressed.
    #[error("records exceed {limit_bytes} bytes when decompressed")]
    DecompressedTooLarge {
        /// Bytes allowed.
        limit_bytes: usize,
    },
    /// One record breaks the format.
    #[error("record {index}: {fault}")]
    Record {
        /// Place in the batch, from 0.
        index: u32,
        /// What is wrong with it.
        #[source]
        fault: RecordFault,
    },
    /// A record has more than [`HEADERS_MAX`] headers.
    #[error("a record has {count} headers, which exceeds the limit of {HEADERS_MAX}")]
    TooManyHeaders {
        /// How many it has.
        count: usize,
    },
    /// Bytes follow the last record.
    #[error("{count} bytes follow the last record")]
    TrailingBytes {
        /// How many.
        count: usize,
    },
}

/// What is wrong with one record inside a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// A field extends past the end of its record, or the record past the end of the batch.
    #[error("a field extends past the end of the record or batch")]
    Truncated,
    /// A variable-length number has too many bytes or bits.
    #[error("a varint is too large for its type")]
    Varint,
    /// A length or count below what its field allows.
    #[error("length {length} is not allowed")]
    Length {
        /// The value read.
        length: i32,
    },
    /// The record's declared length is larger than its fields.
    #[error("{count} bytes follow the fields of the record")]
    TrailingBytes {
        /// How many.
        count: usize,
    },
    /// The offset delta breaks the order.
    #[error("offset delta {found} is out of order")]
    OffsetDelta {
        /// The value read.
        found: i32,
    },
}

/// The reason why an encoded Raft entry is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The bytes end before the entry does.
    #[error("incomplete entry: {needed} bytes are needed")]
    Incomplete {
        /// The number of bytes, counted from the start of the entry, needed to continue decoding.
        needed: usize,
    },
    /// The entry has an unknown layout version. Version 0 indicates zero-filled space.
    #[error("unknown entry version {version}")]
    Version {
        /// The first byte.
        version: u8,
    },
    /// A kind this version does not know.
    #[error("unknown entry kind {kind}")]
    Kind {
        /// The second byte.
        kind: u8,
    },
    /// The entry is larger than `limits::DATA_ENTRY_BYTES_MAX`, or its stated size is smaller than the sum of its parts.
    #[error("invalid entry size of {size_bytes} bytes")]
    Size {
        /// The size stated or reached.
        size_bytes: usize,
    },
    /// A `Data` entry has no batches or more than `limits::ENTRY_BATCHES_MAX`, or another kind of
    /// entry has batches.
    #[error("invalid batch count {count} for this kind of entry")]
    BatchCount {
        /// The count stated or found.
        count: usize,
    },
    /// The checksum of the header and batch prefixes does not match.
    #[error("entry header CRC mismatch: stored {stated:08x}, computed {computed:08x}")]
    HeaderCrc {
        /// The field's value.
        stated: u32,
        /// What the bytes give.
        computed: u32,
    },
    /// The checksum of a `Membership` or `Control` body does not match.
    #[error("entry body CRC mismatch: stored {stated:08x}, computed {computed:08x}")]
    BodyCrc {
        /// The field's value.
        stated: u32,
        /// What the bytes give.
        computed: u32,
    },
    /// The header's offset count is not the sum over the batches.
    #[error("entry header has an offset count of {stated}, but its batches have {found}")]
    OffsetCount {
        /// The header's value.
        stated: u64,
        /// The sum.
        found: u64,
    },
    /// A base offset does not continue from the preceding entry or batch.
    #[error("base offset is {found}, but the log expects {expected}")]
    BaseOffset {
        /// What the log gives.
        expected: Offset,
        /// What the entry or batch says.
        found: Offset,
    },
    /// A batch's leader epoch differs from its entry's term.
    #[error("batch has leader epoch {found}, but its entry has {expected:?}")]
    Epoch {
        /// The epoch for the entry's term, or `None` if the term is too large for an epoch.
        expected: Option<LeaderEpoch>,
        /// What the batch says.
        found: LeaderEpoch,
    },
    /// One of the batches is malformed.
    #[error("entry batch {index}: {source}")]
    Batch {
        /// Place in the entry, from 0.
        index: usize,
        /// What is wrong with it.
        source: BatchError,
    },
}
