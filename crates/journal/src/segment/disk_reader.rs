//! Reads a file from the disk itself, and continues past the blocks that cannot be read. The functions block.
//!
//! A check that reads the page cache says nothing about the disk, and a check that fills the cache evicts the records
//! that consumers need. The reader therefore uses direct I/O where the file system supports it.
//!
//! Invariant: bytes that are missing or fail repeatedly are returned as zeros, and the reader remembers that.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{OpenMode, Vfs, VfsFile};

use crate::io_failure::is_out_of_descriptors;

/// The alignment of direct I/O, and the unit in which a failed read is repeated.
const BLOCK_BYTES: usize = 4096;
/// The smallest read.
pub(crate) const WINDOW_BYTES: usize = 128 << 10;
/// How often a block is read before it counts as unreadable.
const ATTEMPTS: usize = 2;

/// A file, and the part of it that was read last.
pub(crate) struct DiskReader {
    /// `None` if the file is missing or cannot be opened.
    buffered: Option<Arc<dyn VfsFile>>,
    direct: Option<Arc<dyn VfsFile>>,
    len_bytes: u64,
    window_at: u64,
    window: Bytes,
    has_read_errors: bool,
    is_short: bool,
}

impl DiskReader {
    /// Opens a file. A file that is missing or cannot be opened is read as an empty one.
    ///
    /// # Errors
    /// The process is out of file descriptors, which says nothing about the file.
    pub(crate) fn open(vfs: &dyn Vfs, path: &Path) -> io::Result<Self> {
        let open = || {
            let file = vfs.open(path, OpenMode::READ)?;
            io::Result::Ok((file.len_bytes()?, file))
        };
        let (len_bytes, buffered) = match open().or_else(|_| open()) {
            Ok((len_bytes, file)) => (len_bytes, Some(file)),
            Err(error) if is_out_of_descriptors(&error) => return Err(error),
            Err(_) => (0, None),
        };
        let mode = OpenMode {
            direct: true,
            ..OpenMode::READ
        };
        Ok(Self {
            direct: buffered.as_ref().and_then(|_| vfs.open(path, mode).ok()),
            has_read_errors: false,
            is_short: buffered.is_none(),
            buffered,
            len_bytes,
            window_at: 0,
            window: Bytes::new(),
        })
    }

    /// The length that the file had when it was opened.
    pub(crate) fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    /// Whether zeros have taken the place of any bytes. A checksum cannot tell if the lost bytes were zeros too.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_read_errors || self.is_short
    }

    /// Whether the disk has repeatedly failed to return a block.
    pub(crate) fn has_read_errors(&self) -> bool {
        self.has_read_errors
    }

    /// Returns exactly `len_bytes` from `position`.
    pub(crate) fn read(&mut self, position: u64, len_bytes: usize) -> Bytes {
        let end = position + len_bytes as u64;
        self.is_short |= end > self.len_bytes;
        if position < self.window_at || end > self.window_at + self.window.len() as u64 {
            let skipped = (position % BLOCK_BYTES as u64) as usize;
            let left_bytes = self.len_bytes.saturating_sub(position);
            let ahead_bytes = left_bytes.min(WINDOW_BYTES as u64) as usize;
            self.load(
                position - skipped as u64,
                (skipped + len_bytes.max(ahead_bytes)).next_multiple_of(BLOCK_BYTES),
            );
        }
        let start = (position - self.window_at) as usize;
        self.window.slice(start..start + len_bytes)
    }

    /// Moves the window to a range of whole blocks that starts before it or ends after it.
    fn load(&mut self, position: u64, len_bytes: usize) {
        let mut buffer = vec![0; len_bytes + BLOCK_BYTES];
        let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
        // An entry that crosses the window's end would otherwise be read from the disk twice.
        let kept = position
            .checked_sub(self.window_at)
            .and_then(|skipped| self.window.get(usize::try_from(skipped).ok()?..))
            .unwrap_or_default();
        let (front, aligned) = buffer[start..start + len_bytes].split_at_mut(kept.len());
        front.copy_from_slice(kept);
        let from = position + kept.len() as u64;
        if from < self.len_bytes && self.read_at(aligned, from).is_err() {
            let positions = (from..self.len_bytes).step_by(BLOCK_BYTES);
            for (block, at) in aligned.chunks_mut(BLOCK_BYTES).zip(positions) {
                if (0..ATTEMPTS).all(|_| self.read_at(block, at).is_err()) {
                    block.fill(0);
                    self.has_read_errors = true;
                }
            }
        }
        self.window = Bytes::from(buffer).slice(start..start + len_bytes);
        self.window_at = position;
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match self
            .direct
            .as_ref()
            .map(|file| file.read_at(buffer, position))
        {
            // Some file systems refuse direct reads altogether, or of a file's last block.
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => {}
            Some(read) => return read,
            None => {}
        }
        let file = self.buffered.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let range = position..position + buffer.len() as u64;
        file.evict_from_cache(range.clone());
        let read = file.read_at(buffer, position);
        file.evict_from_cache(range);
        read
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use floe_env::{Rng, SimVfs};

    use super::*;

    #[test]
    fn entries_that_cross_the_window_are_read_from_the_disk_once() {
        const ENTRY_BYTES: usize = WINDOW_BYTES / 3 * 2;
        let (vfs, path) = (SimVfs::new(Rng::from_seed(1), u64::MAX), Path::new("/d/f"));
        let bytes: Vec<u8> = (0..251).cycle().take(10 * ENTRY_BYTES).collect();
        vfs.create_dir_all(Path::new("/d")).unwrap();
        let file = vfs.open(path, OpenMode::CREATE).unwrap();
        file.write_at(&bytes, 0).unwrap();
        let mut reader = DiskReader::open(&vfs, path).unwrap();
        for (entry, at) in bytes.chunks(ENTRY_BYTES).zip((0..).step_by(ENTRY_BYTES)) {
            assert_eq!(reader.read(at, 8), entry[..8]);
            assert_eq!(reader.read(at, ENTRY_BYTES), entry);
        }
        assert!(vfs.bytes_read() <= (bytes.len() + BLOCK_BYTES) as u64);
        assert_eq!(reader.read(3, 8), bytes[3..11]);
    }
}
