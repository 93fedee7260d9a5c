//! Classifies I/O errors as retryable or fatal.
//!
//! Invariants:
//! - Running out of space during a write is retryable. Nothing was acknowledged yet, and the same
//!   bytes are written again later.
//! - Running out of file descriptors is retryable. Only opening a file reports it, so no write or
//!   sync was attempted.
//! - Every other error is fatal. In particular, a failed sync leaves the file's contents unknown,
//!   whatever the error code.

use std::io;
use std::path::{Path, PathBuf};

/// The error codes for too many open files, system-wide and per process. Their values are the same
/// on every Unix.
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

/// An I/O failure, classified by whether the operation can be retried.
#[derive(Debug)]
pub(crate) enum IoFailure {
    /// No space; try again later.
    Space,
    /// No file descriptor is available. Retry later.
    Unopened { path: PathBuf, source: io::Error },
    /// The operation cannot be retried, and the node's storage stops accepting changes.
    Fatal { path: PathBuf, source: io::Error },
}

impl IoFailure {
    /// Classifies an error from opening, writing or truncating a file.
    pub(crate) fn write(path: &Path, source: io::Error) -> Self {
        match is_out_of_space(&source) {
            true => Self::Space,
            false => Self::sync(path, source),
        }
    }

    /// Classifies an error from a sync, or from opening a directory in order to sync it.
    pub(crate) fn sync(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match is_out_of_descriptors(&source) {
            true => Self::Unopened { path, source },
            false => Self::Fatal { path, source },
        }
    }
}

/// Whether an operation failed for lack of blocks, inodes or quota.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Whether a file could not be opened only because too many are open.
pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

/// Whether a read failed because the disk or the file system could not return the stored bytes. File systems report a
/// failed checksum of their own as `EBADMSG` or `EUCLEAN`.
pub(crate) fn is_read_fault(error: &io::Error) -> bool {
    const EIO: i32 = 5;
    const EBADMSG: i32 = 74;
    const EUCLEAN: i32 = 117;
    matches!(error.raw_os_error(), Some(EIO | EBADMSG | EUCLEAN))
}
