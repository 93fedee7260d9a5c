//! Rewrites data that a previous process wrote but may not have made durable.
//!
//! After a failed writeback, Linux keeps the data readable in the page cache but marks the pages
//! clean, so a later sync succeeds without writing them.
//!
//! Invariant: recovery rewrites all data that is not known to be synced before it trusts a sync of
//! that data.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use floe_env::{OpenMode, Vfs, VfsFile};

const CHUNK_BYTES: u64 = 1 << 20;

/// Rewrites the bytes in `range` unchanged, so that the next sync writes them to disk.
pub(crate) fn write_back(file: &dyn VfsFile, range: Range<u64>) -> io::Result<()> {
    let mut at = range.start;
    let mut chunk = Vec::new();
    while at < range.end {
        let len = (range.end - at).min(CHUNK_BYTES);
        chunk.resize(usize::try_from(len).map_err(io::Error::other)?, 0);
        let read = file.read_at(&mut chunk, at)?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.write_at(&chunk[..read], at)?;
        at += read as u64;
    }
    Ok(())
}

/// Rewrites a whole file unchanged and returns the open file.
pub(crate) fn write_back_all(vfs: &dyn Vfs, path: &Path) -> io::Result<Arc<dyn VfsFile>> {
    let file = vfs.open(path, OpenMode::WRITE)?;
    write_back(&*file, 0..file.len_bytes()?)?;
    Ok(file)
}

/// Writes `bytes` to the start of the file and syncs the file. The caller passes bytes that it read from there
/// earlier. Reading the file again could return older data, because the kernel may have dropped the cached pages.
pub(crate) fn keep(file: &dyn VfsFile, bytes: &[u8]) -> io::Result<()> {
    file.write_at(bytes, 0)?;
    file.sync_data()
}
