//! Segments reach the disk in large writes, and never so much at once that the journal waits long.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_env::{DirEntry, DirLock, Env, OpenMode, SimClock, Vfs, VfsFile};
use floe_journal::{Journal, JournalConfig};
use floe_model::NodeId;
use parking_lot::Mutex;

use super::{GROUP, append, applied, config, create, disk, life, until};

/// What the page cache was given.
#[derive(Default)]
struct Cache {
    /// Bytes of each file that no sync has brought to the disk.
    unsynced_bytes: Mutex<BTreeMap<PathBuf, u64>>,
    /// The most that this was for one file.
    most_bytes: AtomicU64,
    segment_writes: AtomicU64,
    evictions: AtomicU64,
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

fn watched(env: &Env) -> (Env, Arc<Cache>) {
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
        if mode.direct_sync {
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

    fn evict_from_cache(&self, _range: Range<u64>) {
        self.cache.evictions.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn no_file_has_much_to_sync_at_once() {
    const MIB: u64 = 1 << 20;
    life(&disk(), async |env| {
        let (env, cache) = watched(env);
        let config = JournalConfig {
            journal_bytes: 16 * MIB,
            journal_segment_bytes: 4 * MIB,
            partition_segment_bytes: 64 * MIB,
            tail_bytes: 4 * MIB,
            uncommitted_group_bytes: MIB,
            checkpoint_interval_ms: 3_600_000,
            ..config()
        };
        let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
        let log = create(&journal, GROUP).await;
        for index in 0..80 {
            append(&log, index, 100_000).await.unwrap();
            applied(&log, index);
        }
        until(|| journal.metrics().segment_bytes_written > 7 * MIB).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        let most_bytes = cache.most_bytes.load(Ordering::Relaxed);
        assert!((MIB / 4..=2 * MIB).contains(&most_bytes), "{most_bytes}");
    });
}

#[test]
fn small_entries_become_one_write_to_their_segment() {
    life(&disk(), async |env| {
        let (env, cache) = watched(env);
        let config = JournalConfig {
            partition_segment_bytes: 1 << 20,
            checkpoint_interval_ms: 3_600_000,
            ..config()
        };
        let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
        let log = create(&journal, GROUP).await;
        for index in 0..20 {
            append(&log, index, 100).await.unwrap();
            applied(&log, index);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        until(|| journal.metrics().unwritten_bytes == 0).await;
        assert_eq!(cache.segment_writes.load(Ordering::Relaxed), 1);
    });
}

#[test]
fn old_records_leave_the_page_cache_and_new_ones_stay() {
    // The entries of these tests were appended at the start of 1970.
    for (wall_ms, is_evicted) in [(0, false), (3_600_000, true)] {
        life(&disk(), async |env| {
            let (mut env, cache) = watched(env);
            env.clock = Arc::new(SimClock::new(wall_ms));
            let config = JournalConfig {
                journal_bytes: 16 << 20,
                journal_segment_bytes: 4 << 20,
                partition_segment_bytes: 64 << 20,
                tail_bytes: 4 << 20,
                ..config()
            };
            let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
            let log = create(&journal, GROUP).await;
            for index in 0..40 {
                append(&log, index, 100_000).await.unwrap();
                applied(&log, index);
            }
            until(|| journal.metrics().segment_bytes_written > 3 << 20).await;
            assert_eq!(cache.evictions.load(Ordering::Relaxed) > 0, is_evicted);
        });
    }
}
