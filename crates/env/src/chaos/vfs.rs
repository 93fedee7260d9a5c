//! A file system wrapper that injects failed syncs, a full disk or slow I/O.
//!
//! Invariant: an operation that fails because of an injected fault writes nothing.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use super::{DiskFault, Faults};
use crate::platform::os;
use crate::{DirEntry, DirLock, OpenMode, Vfs, VfsFile};

pub(super) struct BreakableVfs {
    inner: Arc<dyn Vfs>,
    faults: Faults,
}

impl BreakableVfs {
    pub(super) fn new(inner: &Arc<dyn Vfs>, faults: &Faults) -> Self {
        Self {
            inner: Arc::clone(inner),
            faults: faults.clone(),
        }
    }
}

/// Applies a fault to the current call by failing or delaying it.
fn suffer(fault: Option<DiskFault>) -> io::Result<()> {
    match fault {
        None => Ok(()),
        Some(DiskFault::SyncFails) => Err(io::Error::from_raw_os_error(os::EIO)),
        Some(DiskFault::Full) => Err(io::Error::from_raw_os_error(os::ENOSPC)),
        Some(DiskFault::Slow(delay)) => {
            // Sleeping is fine, because file operations run on threads that may block.
            std::thread::sleep(delay);
            Ok(())
        }
    }
}

fn concerns_syncs(fault: DiskFault) -> bool {
    match fault {
        DiskFault::SyncFails | DiskFault::Slow(_) => true,
        DiskFault::Full => false,
    }
}

impl Vfs for BreakableVfs {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn VfsFile>> {
        Ok(Arc::new(BreakableFile {
            inner: self.inner.open(path, mode)?,
            is_synchronous: mode.direct_sync,
            faults: self.faults.clone(),
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inner.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn run_overlapped(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        self.inner.run_overlapped(count, work);
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        suffer(self.faults.disk_fault(concerns_syncs))?;
        self.inner.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.inner.lock(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        let full = self.faults.disk_fault(|fault| fault == DiskFault::Full);
        if full.is_some() {
            return Ok(0);
        }
        self.inner.available_bytes(path)
    }

    fn size_bytes(&self, path: &Path) -> io::Result<u64> {
        self.inner.size_bytes(path)
    }

    fn is_out_of_inodes(&self, path: &Path) -> bool {
        self.inner.is_out_of_inodes(path)
    }

    fn is_in_memory(&self, path: &Path) -> bool {
        self.inner.is_in_memory(path)
    }
}

struct BreakableFile {
    inner: Arc<dyn VfsFile>,
    /// Whether the file was opened for synchronous writes.
    is_synchronous: bool,
    faults: Faults,
}

impl BreakableFile {
    fn before_write(&self, end: u64) -> io::Result<()> {
        let concerns = |fault| match fault {
            DiskFault::SyncFails => self.is_synchronous,
            // If the length cannot be read, assume that the write grows the file.
            DiskFault::Full => self.inner.len_bytes().map_or(true, |length| end > length),
            DiskFault::Slow(_) => true,
        };
        suffer(self.faults.disk_fault(concerns))
    }
}

impl VfsFile for BreakableFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buffer, offset)
    }

    fn read_into(&self, buffer: Vec<u8>, len_bytes: usize, offset: u64) -> io::Result<Vec<u8>> {
        self.inner.read_into(buffer, len_bytes, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.before_write(offset.saturating_add(bytes.len() as u64))?;
        self.inner.write_at(bytes, offset)
    }

    fn write_vectored_at(&self, slices: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        self.before_write(offset.saturating_add(length as u64))?;
        self.inner.write_vectored_at(slices, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        suffer(self.faults.disk_fault(concerns_syncs))?;
        self.inner.sync_data()
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        self.inner.set_len(len_bytes)
    }

    fn len_bytes(&self) -> io::Result<u64> {
        self.inner.len_bytes()
    }

    fn is_unlinked(&self) -> bool {
        self.inner.is_unlinked()
    }

    fn read_ahead(&self, range: std::ops::Range<u64>) {
        self.inner.read_ahead(range);
    }

    fn is_uncached(&self, range: std::ops::Range<u64>) -> bool {
        self.inner.is_uncached(range)
    }

    fn evict_from_cache(&self, range: std::ops::Range<u64>) {
        self.inner.evict_from_cache(range);
    }
}
