//! Encoding and validation of Kafka v2 record batches and the Raft entries that carry them. The
//! crate does no I/O.
//!
//! `StampedBatch` keeps a batch's prefix separate from its shared body, so a leader can assign
//! offsets without copying the body. `Entry` is the single form of a Raft entry in the journal, in
//! partition segments and on the wire; [`entry`] documents its layout.
//!
//! Invariants:
//! - No input can make this crate panic, loop forever or allocate beyond the caller's limits.
//!   Lengths and counts are checked against the available bytes before anything is allocated.
//! - Decoded keys and values are slices of the input or of its decompressed form, never copies.
//! - Except for [`records`], a function needs at most a few times the memory of the decompressed payload.

mod batch;
mod builder;
mod compression;
mod decode;
pub mod entry;
mod error;
mod filter;
mod gap;
mod header;
mod indexed;
mod legacy;
mod marker;
mod mirrored;
mod record;
mod select;
mod stored;
mod timestamps;
mod validate;
mod varint;

pub use batch::{BATCH_PREFIX_BYTES, StampedBatch};
pub use builder::BatchBuilder;
pub use compression::{Compression, UnknownCompression};
pub use entry::{ENTRY_HEADER_BYTES, ENTRY_VERSION, Entry, EntryBody, EntryKind, EntryOutline};
pub use error::{BatchError, EntryError, RecordFault};
pub use filter::{RecordKey, emptied, hidden, retain_records, visit_keys};
pub use gap::{LostMarkers, UncommittedTransaction, gap_batches, gap_for_client, read_gap};
pub use header::{BATCH_HEADER_BYTES, BatchHeader, TimestampType};
pub use indexed::IndexedBatch;
pub use legacy::{LegacyConverter, LegacyError};
pub use marker::{MARKER_BYTES, marker_batch, read_marker};
pub use mirrored::{skip_batches, without_producer};
pub use record::{Header, Record};
pub use select::select_records;
pub use stored::{BatchRecords, EncodedHeaders, StoredRecord, records};
pub use timestamps::{TimestampMatches, search_timestamps};
pub use validate::{
    BatchSummary, HEADERS_MAX, Limits, RecordObserver, validate, validate_and_observe,
    validate_and_summarize,
};
