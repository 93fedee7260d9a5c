//! An in-memory file system that loses unsynced data in a simulated crash.
//!
//! After a power failure, each file keeps its synced data and, depending on the [`CrashPlan`], a
//! random subset of its unsynced 512-byte sectors. Each directory keeps only its synced entries.
//! Writes to a `direct_sync` file are durable immediately, except that the latest one can be torn
//! until [`SimVfs::settle`] is called. A power failure also empties the page cache.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::disk_speed::{Operation, Timeline};
use super::file_state::{FileState, SECTOR_BYTES, resize, sectors};
use crate::platform::os;
use crate::vfs::OVERLAPPED_MAX;
use crate::{DirEntry, DirLock, OpenMode, Rng, Vfs, VfsFile};

/// What a crash does to data that was not synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashPlan {
    /// Only the process crashes, so all written data is kept.
    Process,
    /// The power fails, and all unsynced data is lost.
    LoseUnsynced,
    /// The power fails, and a random subset of the unsynced sectors survives.
    KeepRandomSectors,
}

/// The simulated file system of one host. Clones share the same files, which persist across the host's crashes.
#[derive(Clone)]
pub struct SimVfs {
    /// The state of the simulated disk. The lock is held for one file operation, which never waits while holding
    /// it.
    pub(super) disk: Arc<Mutex<Disk>>,
}

pub(super) struct Disk {
    /// The directory entries that are visible now. `durable` holds those that survive a power
    /// failure.
    pub(super) live: BTreeMap<PathBuf, Node>,
    pub(super) durable: BTreeMap<PathBuf, Node>,
    pub(super) files: Vec<FileState>,
    pub(super) rng: Rng,
    pub(super) capacity_bytes: u64,
    /// The number of modifying operations that may still succeed. See `set_budget`.
    pub(super) budget: Option<u64>,
    pub(super) fail_syncs: bool,
    /// The number of upcoming syncs that will fail.
    pub(super) failing_syncs: u32,
    /// The number of upcoming reads that will fail.
    pub(super) failing_reads: u32,
    /// The number of reads that have failed with EIO.
    pub(super) failed_reads: u64,
    /// The average extra delay of an I/O step.
    pub(super) stall: Duration,
    /// How long a read takes that misses the page cache.
    pub(super) read_latency: Duration,
    /// The latency of the reads since [`SimVfs::take_read_time`] was last called.
    read_time: Duration,
    pub(super) lies: bool,
    /// Whether reads still return the unsynced data after a sync has failed.
    pub(super) shows_lost: bool,
    /// Whether data lost in a failed sync disappears after it is first read.
    pub(super) evicts: bool,
    /// Whether overwriting data needs free space, as on a copy-on-write file system.
    pub(super) copies_on_write: bool,
    /// Whether opening a file for direct I/O fails.
    pub(super) refuses_direct: bool,
    /// Bytes handed out by reads.
    bytes_read: u64,
    /// Files with a write in flight.
    pub(super) in_flight: Vec<usize>,
    /// The file and byte range of the latest `direct_sync` write. While the latest write is in flight, the list
    /// also keeps the write before it.
    pub(super) newest: Vec<(usize, Range<usize>)>,
    pub(super) timeline: Timeline,
    locked: BTreeMap<PathBuf, u64>,
    generation: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Node {
    Dir,
    File(usize),
}

impl SimVfs {
    /// An empty disk of `capacity_bytes`.
    #[must_use]
    pub fn new(rng: Rng, capacity_bytes: u64) -> Self {
        let root = BTreeMap::from([(PathBuf::from("/"), Node::Dir)]);
        Self {
            disk: Arc::new(Mutex::new(Disk {
                live: root.clone(),
                durable: root,
                files: Vec::new(),
                rng,
                capacity_bytes,
                budget: None,
                fail_syncs: false,
                failing_syncs: 0,
                failing_reads: 0,
                failed_reads: 0,
                stall: Duration::ZERO,
                read_latency: Duration::ZERO,
                read_time: Duration::ZERO,
                lies: false,
                shows_lost: false,
                evicts: false,
                copies_on_write: false,
                refuses_direct: false,
                bytes_read: 0,
                in_flight: Vec::new(),
                newest: Vec::new(),
                timeline: Timeline::default(),
                locked: BTreeMap::new(),
                generation: 0,
            })),
        }
    }

    /// Marks all in-flight writes as complete, so that a crash can no longer tear them. The driver
    /// of each [`IoMachine`](crate::IoMachine) calls this before every step.
    pub fn settle(&self) {
        let mut disk = self.disk.lock();
        let settled = disk.newest.len().saturating_sub(1);
        disk.newest.drain(..settled);
        for id in std::mem::take(&mut disk.in_flight) {
            disk.files[id].in_flight = None;
        }
    }

    /// Bytes that reads have handed out so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.disk.lock().bytes_read
    }

    /// The number of open descriptors of the files under `dir`.
    #[must_use]
    pub fn open_files(&self, dir: &Path) -> usize {
        let disk = self.disk.lock();
        let count = |(path, node): (&PathBuf, &Node)| match node {
            Node::File(id) if path.starts_with(dir) => {
                Arc::strong_count(&disk.files[*id].descriptors) - 1
            }
            Node::File(_) | Node::Dir => 0,
        };
        disk.live.iter().map(count).sum()
    }

    /// How long the reads since the last call have taken. They return at once, and their caller then waits this long.
    pub(crate) fn take_read_time(&self) -> Duration {
        std::mem::take(&mut self.disk.lock().read_time)
    }

    /// Simulates a crash of the host. Open file handles become invalid, and locks are released.
    pub fn crash(&self, plan: CrashPlan) {
        self.disk.lock().crash(plan);
    }
}

impl std::fmt::Debug for SimVfs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SimVfs")
    }
}

impl Disk {
    fn change(&mut self) -> io::Result<()> {
        match &mut self.budget {
            Some(0) => Err(io::Error::from_raw_os_error(os::EIO)),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Whether the sync asked for now fails.
    /// Begins a sync, and returns whether it fails.
    fn sync_fails(&mut self) -> bool {
        self.timeline.record(Operation::Sync);
        let fails = self.fail_syncs || self.failing_syncs > 0;
        self.failing_syncs = self.failing_syncs.saturating_sub(1);
        fails
    }

    fn used_bytes(&self) -> u64 {
        let files = self.live.values().filter_map(|node| match node {
            Node::File(id) => Some(self.files[*id].live.len() as u64),
            Node::Dir => None,
        });
        files.sum()
    }

    fn grow(&mut self, id: usize, len: usize) -> io::Result<()> {
        let have = self.files[id].live.len();
        if len > have {
            if self.used_bytes() + (len - have) as u64 > self.capacity_bytes {
                return Err(io::ErrorKind::StorageFull.into());
            }
            resize(&mut self.files[id].live, len);
            self.files[id].touch(have..len);
        }
        Ok(())
    }

    fn crash(&mut self, plan: CrashPlan) {
        self.generation += 1;
        self.locked.clear();
        self.budget = None;
        self.fail_syncs = false;
        self.failing_syncs = 0;
        self.failing_reads = 0;
        self.stall = Duration::ZERO;
        if plan == CrashPlan::Process {
            return;
        }
        self.live = self.durable.clone();
        self.in_flight.clear();
        let rng = self.rng.clone();
        for file in &mut self.files {
            file.lose_unsynced(plan, &rng);
        }
    }
}

impl Vfs for SimVfs {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn VfsFile>> {
        let mut disk = self.disk.lock();
        if (mode.direct || mode.direct_sync) && disk.refuses_direct {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let id = match disk.live.get(path).copied() {
            Some(Node::File(id)) => id,
            Some(Node::Dir) => return Err(io::ErrorKind::IsADirectory.into()),
            None if mode.create => {
                let parent = path.parent().unwrap_or(Path::new("/"));
                if disk.live.get(parent) != Some(&Node::Dir) {
                    return Err(io::ErrorKind::NotFound.into());
                }
                disk.change()?;
                let id = disk.files.len();
                disk.files.push(FileState::default());
                disk.live.insert(path.to_owned(), Node::File(id));
                id
            }
            None => return Err(io::ErrorKind::NotFound.into()),
        };
        let generation = disk.generation;
        Ok(Arc::new(SimFile {
            disk: self.disk.clone(),
            id,
            mode,
            generation,
            known_failures: AtomicU64::new(disk.files[id].failed_writebacks),
            _counted: disk.files[id].descriptors.clone(),
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.disk.lock();
        let mut missing: Vec<&Path> = path
            .ancestors()
            .take_while(|dir| !disk.live.contains_key(*dir))
            .collect();
        while let Some(dir) = missing.pop() {
            disk.change()?;
            disk.live.insert(dir.to_owned(), Node::Dir);
        }
        match disk.live.get(path) {
            Some(Node::Dir) => Ok(()),
            _ => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let disk = self.disk.lock();
        if disk.live.get(path) != Some(&Node::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let mut entries = Vec::new();
        for (child, node) in &disk.live {
            if child.parent() != Some(path) {
                continue;
            }
            let Some(name) = child.file_name() else {
                continue;
            };
            let (is_dir, len_bytes) = match node {
                Node::Dir => (true, 0),
                Node::File(id) => (false, disk.files[*id].live.len() as u64),
            };
            entries.push(DirEntry {
                name: name.to_string_lossy().into_owned(),
                is_dir,
                len_bytes,
            });
        }
        entries.sort();
        Ok(entries)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.change()?;
        let node = disk.live.remove(from).ok_or(io::ErrorKind::NotFound)?;
        disk.live.insert(to.to_owned(), node);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.change()?;
        match disk.live.remove(path) {
            Some(Node::File(_)) => Ok(()),
            Some(Node::Dir) => {
                disk.live.insert(path.to_owned(), Node::Dir);
                Err(io::ErrorKind::IsADirectory.into())
            }
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.change()?;
        disk.live.retain(|node, _| !node.starts_with(path));
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.change()?;
        if disk.sync_fails() {
            return Err(io::Error::from_raw_os_error(os::EIO));
        }
        if disk.live.get(path) != Some(&Node::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let gone: Vec<PathBuf> = disk
            .durable
            .keys()
            .filter(|node| node.parent() == Some(path) && !disk.live.contains_key(*node))
            .cloned()
            .collect();
        for name in gone {
            disk.durable.retain(|node, _| !node.starts_with(&name));
        }
        let names: Vec<(PathBuf, Node)> = disk
            .live
            .iter()
            .filter(|(node, _)| node.parent() == Some(path) || *node == path)
            .map(|(node, kind)| (node.clone(), *kind))
            .collect();
        disk.durable.extend(names);
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let mut disk = self.disk.lock();
        let generation = disk.generation;
        if disk.locked.insert(path.to_owned(), generation) == Some(generation) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(SimLock {
            disk: self.disk.clone(),
            path: path.to_owned(),
            generation,
        }))
    }

    fn available_bytes(&self, _path: &Path) -> io::Result<u64> {
        let disk = self.disk.lock();
        Ok(disk.capacity_bytes.saturating_sub(disk.used_bytes()))
    }

    fn run_overlapped(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        for first in (0..count).step_by(OVERLAPPED_MAX) {
            self.as_threads(first..count.min(first + OVERLAPPED_MAX), work);
        }
    }

    fn size_bytes(&self, _path: &Path) -> io::Result<u64> {
        Ok(self.disk.lock().capacity_bytes)
    }
}

struct SimLock {
    disk: Arc<Mutex<Disk>>,
    path: PathBuf,
    generation: u64,
}

impl DirLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut disk = self.disk.lock();
        if disk.locked.get(&self.path) == Some(&self.generation) {
            disk.locked.remove(&self.path);
        }
    }
}

struct SimFile {
    disk: Arc<Mutex<Disk>>,
    id: usize,
    mode: OpenMode,
    generation: u64,
    /// The failed writebacks that precede this descriptor, or that it has reported.
    known_failures: AtomicU64,
    _counted: Arc<()>,
}

impl SimFile {
    /// Fails if the handle was opened before the last simulated crash.
    fn alive(&self, disk: &Disk) -> io::Result<()> {
        if disk.generation == self.generation {
            Ok(())
        } else {
            Err(io::Error::from_raw_os_error(os::EBADF))
        }
    }
}

impl VfsFile for SimFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut disk = self.disk.lock();
        self.alive(&disk)?;
        let (evicts, fails) = (disk.evicts, disk.failing_reads > 0);
        disk.failing_reads = disk.failing_reads.saturating_sub(1);
        let file = &mut disk.files[self.id];
        let start = usize::try_from(offset)
            .unwrap_or(usize::MAX)
            .min(file.live.len());
        let count = buffer.len().min(file.live.len() - start);
        if self.mode.direct {
            file.evict_lost(start..start + count);
        }
        let mut bad_sectors = file.bad_sectors.range(sectors(start..start + count));
        if fails || bad_sectors.next().is_some() {
            disk.failed_reads += 1;
            return Err(io::Error::from_raw_os_error(os::EIO));
        }
        buffer[..count].copy_from_slice(&file.live[start..start + count]);
        if evicts {
            file.evict(start..start + count);
        }
        let is_miss = match self.mode.direct || self.mode.direct_sync {
            true => file.is_uncached(start..start + count),
            false => file.cache(start..start + count),
        };
        if is_miss {
            let latency = disk.read_latency;
            disk.read_time += latency;
        }
        disk.bytes_read += count as u64;
        Ok(count)
    }

    fn is_uncached(&self, range: Range<u64>) -> bool {
        let position = |at| usize::try_from(at).unwrap_or(usize::MAX);
        let disk = self.disk.lock();
        let file = disk.files.get(self.id);
        file.is_some_and(|file| file.is_uncached(position(range.start)..position(range.end)))
    }

    fn evict_from_cache(&self, range: Range<u64>) {
        let position = |at| usize::try_from(at).unwrap_or(usize::MAX);
        let mut disk = self.disk.lock();
        if self.alive(&disk).is_ok() {
            disk.files[self.id].evict_lost(position(range.start)..position(range.end));
        }
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut disk = self.disk.lock();
        self.alive(&disk)?;
        if !self.mode.write {
            return Err(io::Error::from_raw_os_error(os::EBADF));
        }
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let end = start + bytes.len();
        if (self.mode.direct || self.mode.direct_sync)
            && (!start.is_multiple_of(4096) || !bytes.len().is_multiple_of(4096))
        {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        disk.change()?;
        let size_bytes = bytes.len();
        disk.timeline.record(Operation::Write { size_bytes });
        if self.mode.direct_sync && disk.sync_fails() {
            return Err(io::Error::from_raw_os_error(os::EIO));
        }
        if disk.copies_on_write && disk.used_bytes() + bytes.len() as u64 > disk.capacity_bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        disk.grow(self.id, end)?;
        let is_durable = self.mode.direct_sync && !disk.lies;
        let file = &mut disk.files[self.id];
        if is_durable {
            if file.durable.len() < end {
                resize(&mut file.durable, end);
            }
            file.in_flight = Some((start, file.durable[start..end].to_vec()));
            file.durable[start..end].copy_from_slice(bytes);
        } else {
            file.touch(start..end);
        }
        file.live[start..end].copy_from_slice(bytes);
        file.replace(start..end);
        file.cache(start..end);
        if self.mode.direct_sync {
            disk.in_flight.push(self.id);
            let older = disk.newest.len().saturating_sub(1);
            disk.newest.drain(..older);
            disk.newest.push((self.id, start..end));
        }
        Ok(())
    }

    fn write_vectored_at(&self, slices: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        let slices: Vec<&[u8]> = slices.iter().map(|slice| &**slice).collect();
        self.write_at(&slices.concat(), offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut disk = self.disk.lock();
        self.alive(&disk)?;
        disk.change()?;
        let (fail, lies, shows_lost) = (disk.sync_fails(), disk.lies, disk.shows_lost);
        let file = &mut disk.files[self.id];
        file.in_flight = None;
        if fail {
            // Like Linux, mark the pages clean after a failed sync, so that a second sync succeeds
            // without writing them.
            file.dirty = 0..0;
            if !shows_lost {
                file.live.clone_from(&file.durable);
            }
            return Err(io::Error::from_raw_os_error(os::EIO));
        }
        if !lies {
            file.make_durable();
        }

        let failures = file.failed_writebacks;
        if self.known_failures.swap(failures, Ordering::Relaxed) < failures {
            return Err(io::Error::from_raw_os_error(os::EIO));
        }
        Ok(())
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        let mut disk = self.disk.lock();
        self.alive(&disk)?;
        disk.change()?;
        let len = usize::try_from(len_bytes).map_err(io::Error::other)?;
        disk.grow(self.id, len)?;
        let file = &mut disk.files[self.id];
        let before = file.live.len();
        file.live.truncate(len);
        file.touch(len.min(before)..before);
        file.flipped.retain(|at| *at < len);
        file.bad_sectors
            .retain(|sector| sector * SECTOR_BYTES < len);
        Ok(())
    }

    fn len_bytes(&self) -> io::Result<u64> {
        let disk = self.disk.lock();
        self.alive(&disk)?;
        Ok(disk.files[self.id].live.len() as u64)
    }
}

#[cfg(test)]
mod tests;
