//! Interrupts a read that is about to do what its thread must not do, so that it can continue on another one.
//!
//! The few threads that serve the page cache must not wait for the disk. The many threads that wait for the disk must not
//! allocate buffers for records, because the allocator would keep several MiB for each of them.
//!
//! Invariant: an interruption is an I/O error that the read passes on, and is never taken for damage.

use std::io;
use std::ops::Range;

use floe_env::VfsFile;

/// Any thread may allocate a buffer of this size, which is enough for headers.
const SMALL_BUFFER_BYTES: usize = 8 << 10;

/// What one step of a read may do with files.
pub(crate) struct FileAccess {
    mode: Mode,
    /// Set by an interruption, to the size of the buffer that the next step needs.
    wanted_bytes: Option<usize>,
}

enum Mode {
    Unrestricted,
    CacheOnly,
    Disk { buffer: Vec<u8> },
}

impl FileAccess {
    /// For a read that is never interrupted.
    pub(crate) fn unrestricted() -> Self {
        Self::of(Mode::Unrestricted)
    }

    /// For a step that ends before it would wait for the disk.
    pub(super) fn cache_only() -> Self {
        Self::of(Mode::CacheOnly)
    }

    /// For a step that makes one large read from the disk, into a buffer that the calling thread allocates now.
    pub(super) fn disk(buffer_bytes: usize) -> Self {
        let buffer = Vec::with_capacity(buffer_bytes);
        Self::of(Mode::Disk { buffer })
    }

    fn of(mode: Mode) -> Self {
        Self {
            mode,
            wanted_bytes: None,
        }
    }

    /// The size of the buffer that the next step needs, if this one was interrupted.
    pub(super) fn wanted_bytes(&self) -> Option<usize> {
        self.wanted_bytes
    }

    /// Like [`VfsFile::read_vec`].
    pub(crate) fn read(
        &mut self,
        file: &dyn VfsFile,
        len_bytes: usize,
        position: u64,
    ) -> io::Result<Vec<u8>> {
        match &mut self.mode {
            Mode::CacheOnly if file.is_uncached(position..position + len_bytes as u64) => {
                Err(self.interrupt(len_bytes))
            }
            Mode::Disk { buffer } if len_bytes > SMALL_BUFFER_BYTES => {
                if buffer.capacity() < len_bytes {
                    return Err(self.interrupt(len_bytes));
                }
                file.read_into(std::mem::take(buffer), len_bytes, position)
            }
            Mode::Unrestricted | Mode::CacheOnly | Mode::Disk { .. } => {
                file.read_vec(len_bytes, position)
            }
        }
    }

    /// Checks that this step may load an index from `range`, which it then reads itself.
    pub(crate) fn check_range(&mut self, file: &dyn VfsFile, range: Range<u64>) -> io::Result<()> {
        if matches!(self.mode, Mode::CacheOnly) && file.is_uncached(range) {
            return Err(self.interrupt(0));
        }
        Ok(())
    }

    /// Checks that this step may wait for the disk.
    pub(crate) fn check_may_wait(&mut self) -> io::Result<()> {
        if matches!(self.mode, Mode::CacheOnly) {
            return Err(self.interrupt(0));
        }
        Ok(())
    }

    fn interrupt(&mut self, len_bytes: usize) -> io::Error {
        let is_large = len_bytes > SMALL_BUFFER_BYTES;
        self.wanted_bytes = Some(if is_large { len_bytes } else { 0 });
        io::ErrorKind::WouldBlock.into()
    }
}
