//! The key index of one partition replica, which maps each key to the offset of its newest record.
//!
//! The index is a small log-structured merge tree without values. The newest records are in the *key map*, in
//! memory. A full map is written out as a sorted *key file*, and key files of a similar size are merged. The caller
//! reads the records from the log, and decides when to flush and to merge.
//!
//! Invariants:
//! - The key files and the key map cover consecutive offset ranges, without overlap. For each key, the newest
//!   range that contains the key decides.
//! - The index only repeats what the log says about committed records. Its files are therefore never synced, and a
//!   missing or damaged file is replaced by indexing its records again.
//! - The memory of the key files is bounded, whatever the number and the length of the keys.
//! - Every byte that is read from a file has passed a checksum.

mod block;
mod check;
mod cursor;
mod directory;
mod file;
mod filter;
mod index;
mod map_key;
mod merge;
mod page;
mod query;
mod summary;
#[cfg(test)]
mod tests;
mod writer;

use std::io;
use std::path::PathBuf;

use floe_model::Offset;

pub use check::FileCheck;
pub use index::{KeyIndex, Usage};
pub use merge::{Merge, MergeBounds};
pub use page::SummaryMemory;
pub use query::{Lookup, Scan, ScanPage};

/// Where the newest record of a key is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The record's offset.
    pub offset: Offset,
    /// Whether the record has a null value, which deletes the key.
    pub is_tombstone: bool,
}

/// Why a key file cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// The file is missing, truncated or corrupt. [`KeyIndex::discard_damaged`] removes it from the index.
    #[error("the key file {} is missing or damaged", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// The operation failed, and may succeed later.
    #[error("cannot access {}: {source}", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl IndexError {
    pub(crate) fn io(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        |source| Self::Io {
            path: path.into(),
            source,
        }
    }
}
