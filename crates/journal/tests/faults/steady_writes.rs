//! Segments reach the disk in large writes, and never so much at once that the journal waits long.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_env::{DirEntry, DirLock, Env, OpenMode, Vfs, VfsFile};
use floe_journal::{Journal, JournalConfig};
use floe_model::NodeId;
use parking_lot::Mutex;

use super::{GROUP, append, applied, config, create, disk, life, replicate, until};

/// What the page cache was given.
#[derive(Default)]
struct Cache {
    /// Bytes of each file that no sync has brought to the disk.
    unsynced_bytes: Mutex<BTreeMap<PathBuf, u64>>,
    /// The most that this was for one file.
    most_bytes: AtomicU64,
    segment_writes: AtomicU64,
    /// The bytes of partition segments that were written through the page cache.
    cached_segment_bytes: AtomicU64,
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
fn only_a_leader_keeps_its_segments_in_the_page_cache() {
    for (is_leader, has_direct_io) in [(true, true), (false, true), (false, false)] {
        let vfs = disk();
        vfs.set_refuses_direct(!has_direct_io);
        life(&vfs, async |env| {
            let (env, cache) = watched(env);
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
                match is_leader {
                    true => append(&log, index, 100_000).await.unwrap(),
                    false => assert!(replicate(&log, index, 100_000).await),
                }
                applied(&log, index);
            }
            journal.shutdown().await.unwrap();
            let cached_bytes = cache.cached_segment_bytes.load(Ordering::Relaxed);
            match is_leader || !has_direct_io {
                true => assert!(cached_bytes > 4_000_000, "{cached_bytes}"),
                false => assert!(cached_bytes < 400_000, "{cached_bytes}"),
            }
            assert_eq!(cache.evictions.load(Ordering::Relaxed) == 0, is_leader);
        });
    }
}
