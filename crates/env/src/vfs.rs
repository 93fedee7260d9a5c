//! Files. All calls block; they run on I/O threads or through [`crate::Spawn::blocking`].

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::fs::{IFlags, OFlags};

use crate::dir_lock::RealLock;
use crate::task_guard::check_may_block;

/// `O_DSYNC`, which makes a write return once its data is on disk. The rustix constant with that
/// name is really `O_SYNC`, which also waits for a file system transaction to update timestamps.
const DSYNC: OFlags = OFlags::from_bits_retain(0o10_000);

/// The number of threads that [`Vfs::run_overlapped`] uses at most.
const OVERLAPPED_MAX: usize = 8;
/// With this niceness, the additional threads together get about the CPU share of one ordinary thread, so that they
/// cannot starve the threads that serve requests.
#[cfg(target_os = "linux")]
const OVERLAPPED_NICENESS: i32 = 9;

/// How a file is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenMode {
    /// Allow writes.
    pub write: bool,
    /// Make the file when it is missing.
    pub create: bool,
    /// Bypass the page cache. Offsets, lengths and buffers must be multiples of 4096. Opening fails
    /// with `InvalidInput` where the file system cannot do it.
    pub direct: bool,
    /// Bypass the page cache and make every write durable before it returns. Offsets, lengths
    /// and buffers must be multiples of 4096. Opening fails with `InvalidInput` where the file
    /// system cannot do it.
    pub direct_sync: bool,
}

impl OpenMode {
    /// An existing file, read only.
    pub const READ: Self = Self {
        write: false,
        create: false,
        direct: false,
        direct_sync: false,
    };
    /// Read and write, made when missing.
    pub const CREATE: Self = Self {
        write: true,
        create: true,
        direct: false,
        direct_sync: false,
    };
    /// Read and write an existing file.
    pub const WRITE: Self = Self {
        write: true,
        create: false,
        direct: false,
        direct_sync: false,
    };
}

/// One name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The name without its directory.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// File length in bytes; 0 for directories.
    pub len_bytes: u64,
}

/// An exclusive lock on a directory, released when it is dropped.
pub trait DirLock: Send + Sync {
    /// Creates the directory's lock file if it is missing, and locks it, which also excludes other
    /// machines that mount the directory. [`Vfs::lock`] never creates the file, so that it leaves
    /// the directory unchanged.
    ///
    /// # Errors
    /// Returns `WouldBlock` if another process holds the lock.
    fn create_lock_file(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A file system.
pub trait Vfs: Send + Sync {
    /// Opens a file.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn VfsFile>>;
    /// Makes a directory and its parents. Durable only after `sync_dir` of the parent.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// The entries of a directory, sorted by name.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Moves a file, replacing the target. Durable only after `sync_dir`.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and all in it.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in a directory durable.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Locks the directory exclusively for this process.
    ///
    /// # Errors
    /// Returns `WouldBlock` if another process holds the lock, or the operating system's error.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;
    /// The free space available on the file system of `path`, in bytes.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn available_bytes(&self, path: &Path) -> io::Result<u64>;
    /// The used plus available space of the file system of `path`, in bytes. Reserved blocks are
    /// not counted.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn size_bytes(&self, path: &Path) -> io::Result<u64>;
    /// Whether the file system of `path` is known to have no inode left for another file.
    fn is_out_of_inodes(&self, _path: &Path) -> bool {
        false
    }
    /// Whether the file system of `path` is known to keep its files in memory only, as tmpfs does.
    fn is_in_memory(&self, _path: &Path) -> bool {
        false
    }
    /// Calls `work` once for each number below `count`, and returns when all calls have returned. A real file system
    /// runs several calls at a time, so that their waits for the disk overlap.
    fn run_overlapped(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        (0..count).for_each(work);
    }
}

/// An open file; positions are explicit, so threads can share it.
pub trait VfsFile: Send + Sync {
    /// Reads up to `buffer.len()` bytes at `offset`; fewer only at the end of the file.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Like [`read_at`](Self::read_at), into a new buffer. A real file does not fill the buffer with zeros first.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn read_vec(&self, len_bytes: usize, offset: u64) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; len_bytes];
        let read = self.read_at(&mut buffer, offset)?;
        buffer.truncate(read);
        Ok(buffer)
    }
    /// Writes all of `bytes` at `offset`.
    ///
    /// # Errors
    /// Returns the operating system's error. Some of the bytes may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Writes all slices in order from `offset`, without joining them first.
    ///
    /// # Errors
    /// Returns the operating system's error. Some of the bytes may have been written.
    fn write_vectored_at(&self, slices: &mut [IoSlice<'_>], offset: u64) -> io::Result<()>;
    /// Makes the file's contents and length durable, but not its directory entry. After a failure
    /// the contents are unknown, and the sync must not be retried.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn sync_data(&self) -> io::Result<()>;
    /// Cuts or extends with zeros.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn set_len(&self, len_bytes: u64) -> io::Result<()>;
    /// Length in bytes.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn len_bytes(&self) -> io::Result<u64>;
    /// Advises the operating system that the synced content in this range of bytes need not stay in the page cache.
    fn evict_from_cache(&self, _range: Range<u64>) {}
    /// Advises the operating system to start reading this range of bytes into the page cache.
    fn read_ahead(&self, _range: Range<u64>) {}
    /// Whether the file is known to have no name left, so that it exists only while it is open.
    fn is_unlinked(&self) -> bool {
        false
    }
}

/// The operating system's files.
#[derive(Debug)]
pub struct RealVfs;

impl Vfs for RealVfs {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn VfsFile>> {
        if !path.starts_with("/proc") {
            check_may_block();
        }
        let file = options_of(mode)?.open(path)?;
        if mode.create && (mode.direct || mode.direct_sync) && file.metadata()?.len() == 0 {
            write_in_place(&file);
        }
        Ok(Arc::new(RealFile(file)))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        check_may_block();
        fs::create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        check_may_block();
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                // Another thread has removed or renamed the file during the listing.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            // Skip names that are not UTF-8, because Floe never creates such files.
            if let Ok(name) = entry.file_name().into_string() {
                let is_dir = metadata.is_dir();
                let len_bytes = if is_dir { 0 } else { metadata.len() };
                entries.push(DirEntry {
                    name,
                    is_dir,
                    len_bytes,
                });
            }
        }
        entries.sort();
        Ok(entries)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        check_may_block();
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        check_may_block();
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        check_may_block();
        fs::remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        check_may_block();
        File::open(path)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        Ok(Box::new(RealLock::acquire(path)?))
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn size_bytes(&self, path: &Path) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(path)?;
        let used = stat.f_blocks.saturating_sub(stat.f_bfree);
        Ok((used + stat.f_bavail).saturating_mul(stat.f_frsize))
    }

    fn is_out_of_inodes(&self, path: &Path) -> bool {
        // A file system without a fixed number of inodes reports none at all.
        rustix::fs::statvfs(path).is_ok_and(|stat| stat.f_files > 0 && stat.f_favail == 0)
    }

    #[cfg(target_os = "linux")]
    fn is_in_memory(&self, path: &Path) -> bool {
        const TMPFS_MAGIC: u32 = 0x0102_1994;
        const RAMFS_MAGIC: u32 = 0x8584_58f6;
        // The width and sign of `f_type` depend on the architecture.
        let kind = rustix::fs::statfs(path).map(|stat| stat.f_type as u32);
        matches!(kind, Ok(TMPFS_MAGIC | RAMFS_MAGIC))
    }

    fn run_overlapped(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        let next = AtomicUsize::new(0);
        let take_turns = || {
            let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            numbers.take_while(|number| *number < count).for_each(work);
        };
        let assist = || {
            // Only Linux has a priority for each thread. If the change is refused, the work is still correct.
            #[cfg(target_os = "linux")]
            let _refused = rustix::process::nice(OVERLAPPED_NICENESS);
            take_turns();
        };
        std::thread::scope(|scope| {
            for _ in 1..count.min(OVERLAPPED_MAX) {
                // If no thread can be started, the calling thread does the work.
                drop(std::thread::Builder::new().spawn_scoped(scope, assist));
            }
            take_turns();
        });
    }
}

/// Disables copy-on-write for a new file on Btrfs, so that a preallocated journal file can still
/// record Raft votes on a full disk. File systems that do not support the flag are unaffected.
fn write_in_place(file: &File) {
    let flags = rustix::fs::ioctl_getflags(file);
    let _refused = flags.and_then(|flags| rustix::fs::ioctl_setflags(file, flags | IFlags::NOCOW));
}

fn options_of(mode: OpenMode) -> io::Result<OpenOptions> {
    let mut options = OpenOptions::new();
    options.read(true).write(mode.write).create(mode.create);
    let flags = match mode {
        OpenMode {
            direct_sync: true, ..
        } => OFlags::DIRECT | DSYNC,
        OpenMode { direct: true, .. } => OFlags::DIRECT,
        _ => OFlags::empty(),
    };
    options.custom_flags(i32::try_from(flags.bits()).map_err(io::Error::other)?);
    Ok(options)
}

struct RealFile(File);

impl VfsFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match self.0.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn read_vec(&self, len_bytes: usize, offset: u64) -> io::Result<Vec<u8>> {
        check_may_block();
        let mut buffer = Vec::with_capacity(len_bytes);
        while buffer.len() < len_bytes {
            let at = offset + buffer.len() as u64;
            match rustix::io::pread(&self.0, rustix::buffer::spare_capacity(&mut buffer), at) {
                Ok(0) => break,
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        buffer.truncate(len_bytes);
        Ok(buffer)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        check_may_block();
        self.0.write_all_at(bytes, offset)
    }

    fn write_vectored_at(&self, mut slices: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        check_may_block();
        // Linux rejects more than `IOV_MAX` slices in one call.
        const SLICES_MAX: usize = 1024;
        IoSlice::advance_slices(&mut slices, 0);
        while !slices.is_empty() {
            let some = slices.len().min(SLICES_MAX);
            match rustix::io::pwritev(&self.0, &slices[..some], offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    IoSlice::advance_slices(&mut slices, count);
                    offset += count as u64;
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        check_may_block();
        self.0.sync_data()
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        check_may_block();
        self.0.set_len(len_bytes)
    }

    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn is_unlinked(&self) -> bool {
        let metadata = self.0.metadata();
        metadata.is_ok_and(|metadata| std::os::unix::fs::MetadataExt::nlink(&metadata) == 0)
    }

    #[cfg(target_os = "linux")]
    fn evict_from_cache(&self, range: Range<u64>) {
        advise(&self.0, range, rustix::fs::Advice::DontNeed);
    }

    #[cfg(target_os = "linux")]
    fn read_ahead(&self, range: Range<u64>) {
        advise(&self.0, range, rustix::fs::Advice::WillNeed);
    }
}

#[cfg(target_os = "linux")]
fn advise(file: &File, range: Range<u64>, advice: rustix::fs::Advice) {
    let Some(len_bytes) = std::num::NonZeroU64::new(range.end.saturating_sub(range.start)) else {
        return;
    };
    if let Err(error) = rustix::fs::fadvise(file, range.start, Some(len_bytes), advice) {
        tracing::debug!(%error, ?advice, "the operating system refused advice about the page cache");
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_synchronous_file_waits_for_its_data_and_not_for_its_timestamps() {
        // Avoid `O_DIRECT`, which some temporary directories do not support.
        let dir = tempfile::tempdir().unwrap();
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .custom_flags(i32::try_from(DSYNC.bits()).unwrap())
            .open(dir.path().join("file"))
            .unwrap();
        let kernel = format!(
            "/proc/self/fdinfo/{}",
            std::os::fd::AsRawFd::as_raw_fd(&file)
        );
        let text = fs::read_to_string(kernel).unwrap();
        let flags = text.lines().find_map(|line| line.strip_prefix("flags:"));
        let flags = u32::from_str_radix(flags.unwrap().trim(), 8).unwrap();
        let (data_only, everything) = (0o10_000, 0o4_010_000);
        assert_eq!(flags & everything, data_only);
    }

    #[test]
    fn overlapped_calls_run_at_the_same_time_and_once_each() {
        let calls: Vec<_> = (0..100).map(|_| AtomicUsize::new(0)).collect();
        // The first call succeeds only if the second one starts while it waits.
        let (started, second_started) = std::sync::mpsc::channel();
        let second_started = parking_lot::Mutex::new(second_started);
        let limit = std::time::Duration::from_secs(30);
        RealVfs.run_overlapped(calls.len(), &|nth| {
            match nth {
                0 => second_started.lock().recv_timeout(limit).unwrap(),
                1 => started.send(()).unwrap(),
                _ => {}
            }
            calls[nth].fetch_add(1, Ordering::Relaxed);
        });
        assert!(calls.iter().all(|count| count.load(Ordering::Relaxed) == 1));
    }

    #[test]
    fn a_read_into_a_new_buffer_ends_at_the_requested_length_or_at_the_end_of_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealVfs.open(&dir.path().join("file"), OpenMode::CREATE);
        let file = file.unwrap();
        file.write_at(b"0123456789", 0).unwrap();
        assert_eq!(file.read_vec(3, 2).unwrap(), b"234");
        assert_eq!(file.read_vec(30, 8).unwrap(), b"89");
        assert_eq!(file.read_vec(3, 20).unwrap(), b"");
    }
}
