//! Hides the machine's other files from a test node.
//!
//! A node warns about a disk that is 80% full, and moves no replicas to it. Many developers' disks are fuller than that.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use floe_env::{DirEntry, DirLock, OpenMode, RealVfs, Vfs, VfsFile};

/// A file system whose size is the free space of the real one, unless a test has made it smaller.
pub(crate) struct UnsharedDisk {
    pub(crate) inner: Arc<dyn Vfs>,
    /// A directory on the real file system.
    pub(crate) real_dir: PathBuf,
}

impl Vfs for UnsharedDisk {
    fn size_bytes(&self, path: &Path) -> io::Result<u64> {
        let really_free_bytes = RealVfs.available_bytes(&self.real_dir)?;
        let free_bytes = really_free_bytes.max(self.available_bytes(path)?);
        Ok(self.inner.size_bytes(path)?.min(free_bytes))
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.inner.available_bytes(path)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn VfsFile>> {
        self.inner.open(path, mode)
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

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.inner.lock(path)
    }

    fn is_out_of_inodes(&self, path: &Path) -> bool {
        self.inner.is_out_of_inodes(path)
    }

    fn is_in_memory(&self, path: &Path) -> bool {
        self.inner.is_in_memory(path)
    }

    fn run_overlapped(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        self.inner.run_overlapped(count, work);
    }
}
