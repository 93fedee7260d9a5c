//! Opens journal files for direct, synchronous I/O, or for buffered I/O if the file system does not
//! support that.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use floe_env::{OpenMode, Vfs, VfsFile};

/// How journal writes reach the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalWrites {
    /// Writes bypass the page cache and are durable when they return.
    Direct,
    /// Writes go through the page cache and are each followed by a sync, because the file system
    /// does not support direct I/O.
    Buffered,
}

/// The store's write mode, determined when the first journal file is opened. All journal files are
/// in one directory and use the same mode.
#[derive(Default)]
pub(crate) struct WriteMode {
    writes: OnceLock<JournalWrites>,
}

impl WriteMode {
    /// Records and logs whether the journal uses direct or buffered I/O. Only the call for the first journal file
    /// that is opened has an effect.
    pub(crate) fn note(&self, path: &Path, direct: bool) {
        let writes = if direct {
            JournalWrites::Direct
        } else {
            JournalWrites::Buffered
        };
        if self.writes.set(writes).is_err() {
            return;
        }
        let path = path.display();
        match writes {
            JournalWrites::Direct => tracing::info!(%path, "the journal uses direct I/O"),
            JournalWrites::Buffered if floe_env::is_portable_platform() => {
                tracing::info!(%path, "the journal uses buffered writes with a sync after each");
            }
            JournalWrites::Buffered => tracing::warn!(
                %path,
                "the file system does not support direct I/O; the journal uses buffered writes with a sync after each"
            ),
        }
    }

    pub(crate) fn seen(&self) -> Option<JournalWrites> {
        self.writes.get().copied()
    }
}

/// Opens or creates a journal file for writing. The returned `bool` is `true` if writes are durable without a
/// separate sync.
pub(crate) fn open_for_writing(vfs: &dyn Vfs, path: &Path) -> io::Result<(Arc<dyn VfsFile>, bool)> {
    let direct = OpenMode {
        direct_sync: true,
        ..OpenMode::CREATE
    };
    match vfs.open(path, direct) {
        Ok(file) => Ok((file, true)),
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            Ok((vfs.open(path, OpenMode::CREATE)?, false))
        }
        Err(error) => Err(error),
    }
}
