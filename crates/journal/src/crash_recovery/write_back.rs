//! Rewrites data that a previous process wrote but may not have made durable.
//!
//! After a failed writeback, Linux keeps the data readable in the page cache but marks the pages
//! clean, so a later sync succeeds without writing them.
//!
//! Invariant: recovery rewrites all data that is not known to be synced before it trusts a sync of
//! that data.

use std::io;
use std::ops::Range;

use floe_env::VfsFile;

use crate::io_failure::is_out_of_space;

const CHUNK_BYTES: u64 = 1 << 20;
/// The smallest block of a file system.
const BLOCK_BYTES_MIN: u64 = 512;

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

        match file.write_at(&chunk[..read], at) {
            Err(error) if is_out_of_space(&error) => write_around_holes(file, &chunk[..read], at)?,
            written => written?,
        }
        at += read as u64;
    }
    Ok(())
}

/// Writes the blocks of `bytes` that are not all zeros. A power failure can leave holes, which a full disk cannot fill.
fn write_around_holes(file: &dyn VfsFile, mut bytes: &[u8], mut at: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        let block_bytes = (BLOCK_BYTES_MIN - at % BLOCK_BYTES_MIN) as usize;
        let (block, rest) = bytes.split_at(block_bytes.min(bytes.len()));
        if block.iter().any(|byte| *byte != 0) {
            file.write_at(block, at)?;
        }

        at += block.len() as u64;
        bytes = rest;
    }
    Ok(())
}

/// Like [`write_back`], and syncs the file while this descriptor can still report a failure.
pub(crate) fn write_back_and_sync(file: &dyn VfsFile, range: Range<u64>) -> io::Result<()> {
    write_back(file, range)?;
    file.sync_data()
}

/// Writes `bytes` to the start of the file and syncs the file. The caller passes bytes that it read from there
/// earlier. Reading the file again could return older data, because the kernel may have dropped the cached pages.
pub(crate) fn rewrite_and_sync(file: &dyn VfsFile, bytes: &[u8]) -> io::Result<()> {
    file.write_at(bytes, 0)?;
    file.sync_data()
}
