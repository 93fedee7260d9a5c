//! Fault injection for the simulated disk.
//!
//! Each fault applies to one disk and can be set or cleared at any time. A simulated crash clears
//! the transient faults: the operation budget, failing syncs and reads, and stalls.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::file_state::{FileState, SECTOR_BYTES, sectors};
use super::vfs::Node;
use super::{CrashPlan, SimVfs};

/// What reads return of the pages that a failed writeback has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostPages {
    /// The written bytes, until the pages are evicted or read with direct I/O.
    Cached,
    /// What the disk held before, or zeros.
    Evicted,
    /// An I/O error, as on ext4.
    Unreadable,
}

impl SimVfs {
    /// Fails the kernel's background write of the files under `dir` whose names end with `suffix`, so that their unsynced
    /// bytes never reach the disk. Returns the number of files that had any.
    ///
    /// Only the descriptors that are open now report the failure, each in its next sync. Linux behaves like that once it
    /// has evicted the inode, or another program has synced the file.
    pub fn fail_writeback(&self, dir: &Path, suffix: &str, pages: LostPages) -> usize {
        let disk = &mut *self.disk.lock();
        let mut count = 0;
        for (path, node) in &disk.live {
            if let Node::File(id) = node
                && path.starts_with(dir)
                && path.to_string_lossy().ends_with(suffix)
            {
                count += usize::from(disk.files[*id].fail_writeback(pages));
            }
        }
        count
    }

    /// Allows `operations` more modifying operations and then fails all further ones with EIO,
    /// which simulates a crash at exactly that point. `None` removes the limit.
    pub fn set_budget(&self, operations: Option<u64>) {
        self.disk.lock().budget = operations;
    }

    /// Sets the disk's capacity. If it is below the current usage, no file can grow.
    pub fn set_capacity(&self, capacity_bytes: u64) {
        self.disk.lock().capacity_bytes = capacity_bytes;
    }

    /// Makes every sync and every `direct_sync` write fail with EIO; a failed sync drops what was
    /// not synced, as Linux does.
    pub fn set_fail_syncs(&self, fail: bool) {
        self.disk.lock().fail_syncs = fail;
    }

    /// Makes syncs report success without persisting anything. Tests use this to prove that they
    /// would detect data that was acknowledged before it was durable.
    pub fn set_lies(&self, lies: bool) {
        self.disk.lock().lies = lies;
    }

    /// Selects what reads return after a failed sync. With `true` they return the unsynced data, as
    /// on ext4 and XFS, although no later sync persists it. With `false` they return the data on
    /// disk, as on Btrfs.
    pub fn set_shows_lost(&self, shows: bool) {
        self.disk.lock().shows_lost = shows;
    }

    /// If set, data lost in a failed sync can be read only once, as if it were then evicted from
    /// the page cache.
    pub fn set_evicts(&self, evicts: bool) {
        self.disk.lock().evicts = evicts;
    }

    /// Simulates a copy-on-write file system such as Btrfs or ZFS, where overwrites also fail when
    /// the disk is full.
    pub fn set_copies_on_write(&self, copies: bool) {
        self.disk.lock().copies_on_write = copies;
    }

    /// Simulates a file system that does not support direct I/O.
    pub fn set_refuses_direct(&self, refuses: bool) {
        self.disk.lock().refuses_direct = refuses;
    }

    /// Makes the next `count` syncs fail with EIO and later ones succeed, like a kernel that
    /// reports a writeback error only once.
    pub fn fail_next_syncs(&self, count: u32) {
        self.disk.lock().failing_syncs = count;
    }

    /// Adds a random delay to every I/O step, averaging `stall` and at most twice that.
    pub fn set_stall(&self, stall: Duration) {
        self.disk.lock().stall = stall;
    }

    /// Makes each read that misses the page cache occupy its [blocking thread](crate::Spawn::blocking) for `latency`. Any
    /// number of reads can overlap, and nothing is read ahead.
    pub fn set_read_latency(&self, latency: Duration) {
        self.disk.lock().read_latency = latency;
    }

    /// Empties the page cache, without changing what reads return.
    pub fn drop_page_cache(&self) {
        for file in &mut self.disk.lock().files {
            file.drop_cached_pages();
        }
    }

    /// The average extra delay of an I/O step.
    #[must_use]
    pub fn stall(&self) -> Duration {
        self.disk.lock().stall
    }

    /// Simulates bit rot by flipping up to `count` random bits in the written parts of files under
    /// `dir` whose names end with `suffix`. Returns the number of bits flipped.
    ///
    /// The latest `direct_sync` write is never corrupted. Corruption of that write is indistinguishable from a torn
    /// write, so the replica would silently lose acknowledged entries. Floe is not designed to survive such a loss
    /// together with the loss of the leader.
    pub fn rot(&self, dir: &Path, suffix: &str, count: u32) -> u32 {
        let mut disk = self.disk.lock();
        let rng = disk.rng.clone();
        let is_target =
            |path: &Path| path.starts_with(dir) && path.to_string_lossy().ends_with(suffix);
        let of_path = |(path, node): (&PathBuf, &Node)| match node {
            Node::File(id) if is_target(path) => Some(*id),
            Node::File(_) | Node::Dir => None,
        };
        let files: Vec<usize> = disk.live.iter().filter_map(of_path).collect();
        let newest = disk.newest.clone();
        let mut hurt = 0;
        for _ in 0..count {
            let index = usize::try_from(rng.below(files.len() as u64)).unwrap_or(0);
            let Some(&id) = files.get(index) else {
                break;
            };
            let file = &mut disk.files[id];
            let from = usize::try_from(rng.below(file.live.len() as u64)).unwrap_or(0);
            let written = file.live.iter().skip(from).position(|byte| *byte != 0);
            let Some(at) = written.map(|ahead| from + ahead) else {
                continue;
            };
            let mask = 1 << rng.below(8);
            let is_newest =
                |(file, range): &(usize, Range<usize>)| *file == id && range.contains(&at);
            if !newest.iter().any(is_newest) {
                hurt += u32::from(file.flip(at, mask));
            }
        }
        hurt
    }

    /// Replaces the disk with an empty one. Call it only while the host is stopped.
    pub fn wipe(&self) {
        let mut disk = self.disk.lock();
        let root = BTreeMap::from([(PathBuf::from("/"), Node::Dir)]);
        disk.live.clone_from(&root);
        disk.durable = root;
        disk.in_flight.clear();
        disk.newest.clear();
        disk.files.fill_with(FileState::default);
    }

    /// Whether a multi-sector write is in flight, which a power failure could tear.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        let disk = self.disk.lock();
        let mut writes = disk.in_flight.iter();
        writes.any(|id| {
            let before = disk.files[*id].in_flight.as_ref();
            before.is_some_and(|(_, before)| before.len() > SECTOR_BYTES)
        })
    }

    /// Flips one bit of a file, durably. `false` when the file has no such byte.
    pub fn flip_bit(&self, path: &Path, byte: u64, bit: u8) -> bool {
        let mut disk = self.disk.lock();
        let Some(Node::File(id)) = disk.live.get(path).copied() else {
            return false;
        };
        let at = usize::try_from(byte).unwrap_or(usize::MAX);
        disk.files[id].flip(at, 1 << (bit % 8))
    }

    /// Turns the sectors that hold `bytes` of a file into bad sectors: every read that touches one fails with EIO,
    /// also after a crash, until the sector is written again. Returns `false` if the file has none of these bytes.
    pub fn set_unreadable(&self, path: &Path, bytes: Range<u64>) -> bool {
        let mut disk = self.disk.lock();
        let Some(Node::File(id)) = disk.live.get(path).copied() else {
            return false;
        };
        let file = &mut disk.files[id];
        let within = |at| {
            usize::try_from(at)
                .unwrap_or(usize::MAX)
                .min(file.live.len())
        };
        let bad = sectors(within(bytes.start)..within(bytes.end));
        file.bad_sectors.extend(bad.clone());
        !bad.is_empty()
    }

    /// Makes the next `count` reads of any file fail with EIO, and later ones succeed.
    pub fn fail_next_reads(&self, count: u32) {
        self.disk.lock().failing_reads = count;
    }

    /// The number of reads that have failed with EIO.
    #[must_use]
    pub fn failed_reads(&self) -> u64 {
        self.disk.lock().failed_reads
    }

    /// The files that still have a flipped bit or a bad sector, under their current names.
    #[must_use]
    pub fn damaged_files(&self) -> Vec<PathBuf> {
        let disk = self.disk.lock();
        let is_damaged = |node: &Node| match node {
            Node::File(id) => {
                let file = &disk.files[*id];
                !file.flipped.is_empty() || !file.bad_sectors.is_empty()
            }
            Node::Dir => false,
        };
        let damaged = disk.live.iter().filter(|(_, node)| is_damaged(node));
        damaged.map(|(path, _)| path.clone()).collect()
    }

    /// Whether the latest `direct_sync` write covers this byte of a file. See [`rot`](Self::rot) for why that matters.
    #[must_use]
    pub fn is_latest_write(&self, path: &Path, byte: u64) -> bool {
        let disk = self.disk.lock();
        let at = usize::try_from(byte).unwrap_or(usize::MAX);
        let mut newest = disk.newest.iter();
        newest
            .any(|(id, range)| disk.live.get(path) == Some(&Node::File(*id)) && range.contains(&at))
    }

    /// Takes a crash-consistent snapshot of the volume: a new disk with what a power failure would leave of this one.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        let (rng, capacity_bytes) = {
            let disk = self.disk.lock();
            (disk.rng.fork(), disk.capacity_bytes)
        };
        let snapshot = Self::new(rng, capacity_bytes);
        snapshot.restore(self);
        snapshot
    }

    /// Replaces the contents of this disk with the durable contents of another. Call it only while the host is stopped.
    pub fn restore(&self, snapshot: &Self) {
        let (mut durable, mut files) = (BTreeMap::new(), Vec::new());
        let source = snapshot.disk.lock();
        for (path, node) in &source.durable {
            let node = match node {
                Node::Dir => Node::Dir,
                Node::File(id) => {
                    let mut file = source.files[*id].clone();
                    file.descriptors = Arc::default();
                    files.push(file);
                    Node::File(files.len() - 1)
                }
            };
            durable.insert(path.clone(), node);
        }
        drop(source);
        {
            let mut disk = self.disk.lock();
            (disk.durable, disk.files) = (durable, files);
            disk.newest.clear();
        }
        self.crash(CrashPlan::LoseUnsynced);
    }
}
