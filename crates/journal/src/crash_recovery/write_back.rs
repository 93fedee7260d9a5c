//! Writes again what an earlier life wrote and no sync may ever have brought to the disk.
//!
//! After a failed write-back Linux shows the data as if it were there, calls the pages clean, and
//! lets every later sync succeed without them. So what a recovery reads and nothing proves to be
//! synced is made dirty again, before a sync is believed.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use floe_env::{OpenMode, Vfs, VfsFile};

const CHUNK_BYTES: u64 = 1 << 20;

/// Writes the bytes of `range` over themselves; the next sync of the file has them on the disk.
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

/// The same for a whole file, which is given back open.
pub(crate) fn write_back_all(vfs: &dyn Vfs, path: &Path) -> io::Result<Arc<dyn VfsFile>> {
    let file = vfs.open(path, OpenMode::WRITE)?;
    write_back(&*file, 0..file.len_bytes()?)?;
    Ok(file)
}

/// Has the disk hold `bytes`, which were read from the start of the file. Written from memory: a
/// second look at the file may show older bytes, since clean pages can be dropped at any time.
pub(crate) fn keep(file: &dyn VfsFile, bytes: &[u8]) -> io::Result<()> {
    file.write_at(bytes, 0)?;
    file.sync_data()
}
