//! The formats of tiered storage: objects, the manifest that lists those of one partition, and backups.
//!
//! Invariants:
//! - This crate does no I/O and reads no clock.
//! - Decoding never panics, and allocates no more than a small multiple of its input.

mod backup;
mod block;
mod cut;
mod fields;
mod footer;
mod manifest;
mod object;
mod sweep;
mod writer;

pub use backup::{
    BACKUPS_FOLDER, Backup, CHUNKS_FOLDER, CLAIMS_FOLDER, Chunk, CopiedBatches, CopiedSegment,
    CopyIndex, GroupBackup, ManifestEnd, Stamp,
};
pub use block::{BlockInfo, batches_in};
pub use cut::{BackupDetails, Cut};
pub use footer::{AbortedRange, Footer};
pub use manifest::{Fold, Manifest, Row};
pub use object::{RemoteObject, group_folder, marker_name};
pub use sweep::{ObjectName, Verdict};
pub use writer::{ObjectOrigin, ObjectWriter};

/// Why the bytes of an object cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The bytes differ from those that were uploaded.
    #[error("its checksum is wrong")]
    Checksum,
    /// The bytes are not those of an object.
    #[error("it is truncated or malformed")]
    Malformed,
    /// A newer release wrote the object.
    #[error("it has version {0}, which this release cannot read")]
    Version(u8),
    /// The object is intact, but was stored under another name.
    #[error("it has the content of another object")]
    Misplaced,
}
