//! A simulated disk that records how the store uses the page cache.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use floe_env::{DirEntry, DirLock, Env, OpenMode, Vfs, VfsFile};
use parking_lot::Mutex;

/// What the page cache was given.
#[derive(Default)]
pub(crate) struct Cache {
    /// Bytes of each file that no sync has brought to the disk.
    unsynced_bytes: Mutex<BTreeMap<PathBuf, u64>>,
    /// The most that this was for one file.
    pub(crate) most_bytes: AtomicU64,
    pub(crate) segment_writes: AtomicU64,
    /// The bytes of partition segments that were written through the page cache.
    pub(crate) cached_segment_bytes: AtomicU64,
    /// The ranges of bytes that were evicted.
    pub(crate) evicted: Mutex<Vec<Range<u64>>>,
    /// The largest number of operations that were allowed to overlap.
    pub(crate) most_overlapped: AtomicUsize,
    /// The ranges of bytes that were read ahead.
    pub(crate) read_ahead: Mutex<Vec<Range<u64>>>,
}

struct WatchedDisk {
    disk: Arc<dyn Vfs>,
    cache: Arc<Cache>,
}

struct WatchedFile {
    file: Arc<dyn VfsFile>,
    path: PathBuf,
    cache: Arc<Cache>,
}

pub(crate) fn watched(env: &Env) -> (Env, Arc<Cache>) {
    let cache = Arc::new(Cache::default());
    let disk = WatchedDisk {
        disk: env.vfs.clone(),
        cache: cache.clone(),
    };
    let env = Env {
        vfs: Arc::new(disk),
        ..env.clone()
    };
    (env, cache)
}

impl Vfs for WatchedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn VfsFile>> {
        let file = self.disk.open(path, mode)?;
        let is_segment = path.extension().is_some_and(|extension| extension == "log");
        if mode.direct_sync || (mode.direct && is_segment) {
            return Ok(file);
        }
        Ok(Arc::new(WatchedFile {
            file,
            path: path.to_owned(),
            cache: self.cache.clone(),
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.disk.lock(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.available_bytes(path)
    }

    fn size_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.size_bytes(path)
    }

    fn run_overlapped(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        self.cache
            .most_overlapped
            .fetch_max(count, Ordering::Relaxed);
        // Overlapping operations may complete in any order.
        (0..count).rev().for_each(work);
    }
}

impl VfsFile for WatchedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut unsynced_bytes = self.cache.unsynced_bytes.lock();
        let of_this = unsynced_bytes.entry(self.path.clone()).or_default();
        *of_this += bytes.len() as u64;
        self.cache.most_bytes.fetch_max(*of_this, Ordering::Relaxed);
        if self
            .path
            .extension()
            .is_some_and(|extension| extension == "log")
        {
            self.cache.segment_writes.fetch_add(1, Ordering::Relaxed);
            let cached = &self.cache.cached_segment_bytes;
            cached.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        }
        self.file.write_at(bytes, offset)
    }

    fn write_vectored_at(&self, slices: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        let joined: Vec<u8> = slices.iter().flat_map(|slice| slice.to_vec()).collect();
        self.write_at(&joined, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.cache.unsynced_bytes.lock().remove(&self.path);
        self.file.sync_data()
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        self.file.set_len(len_bytes)
    }

    fn len_bytes(&self) -> io::Result<u64> {
        self.file.len_bytes()
    }

    fn read_ahead(&self, range: Range<u64>) {
        self.cache.read_ahead.lock().push(range);
    }

    fn evict_from_cache(&self, range: Range<u64>) {
        self.cache.evicted.lock().push(range);
    }
}
