//! Files. All calls block; they run on I/O threads or through [`crate::Spawn::blocking`].

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::dir_lock::RealLock;
use crate::platform::{self, os};
use crate::task_guard::check_may_block;

/// The number of threads that [`Vfs::run_overlapped`] uses at most.
pub(crate) const OVERLAPPED_MAX: usize = 8;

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

    /// The options without those for direct I/O.
    pub(crate) fn options(self) -> OpenOptions {
        let mut options = OpenOptions::new();
        options.read(true).write(self.write).create(self.create);
        options
    }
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
    /// Gives a file a second name, which must be free. Durable only after `sync_dir`.
    ///
    /// # Errors
    /// Returns `AlreadyExists` if the name is taken, or the operating system's error.
    fn hard_link(&self, _original: &Path, _link: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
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
        self.read_into(Vec::with_capacity(len_bytes), len_bytes, offset)
    }
    /// Like [`read_vec`](Self::read_vec), into an empty buffer that the caller has allocated for `len_bytes`.
    ///
    /// # Errors
    /// Returns the operating system's error.
    fn read_into(&self, mut buffer: Vec<u8>, len_bytes: usize, offset: u64) -> io::Result<Vec<u8>> {
        buffer.resize(len_bytes, 0);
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
    /// Whether some of this range of bytes is known to be missing from the page cache, so that a read would wait for the
    /// disk. This call does not wait for it.
    fn is_uncached(&self, _range: Range<u64>) -> bool {
        false
    }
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
        check_may_block();
        let file = if mode.direct || mode.direct_sync {
            platform::current().open_direct(path, mode)?
        } else {
            mode.options().open(path)?
        };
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

    fn hard_link(&self, original: &Path, link: &Path) -> io::Result<()> {
        check_may_block();
        fs::hard_link(original, link)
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
        os::full_sync(&File::open(path)?)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        Ok(Box::new(RealLock::acquire(path)?))
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        Ok(os::disk_space(path)?.available_bytes)
    }

    fn size_bytes(&self, path: &Path) -> io::Result<u64> {
        Ok(os::disk_space(path)?.size_bytes)
    }

    fn is_out_of_inodes(&self, path: &Path) -> bool {
        os::disk_space(path).is_ok_and(|space| space.is_out_of_inodes)
    }

    fn is_in_memory(&self, path: &Path) -> bool {
        platform::current().is_in_memory(path)
    }

    fn run_overlapped(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        let next = AtomicUsize::new(0);
        let take_turns = || {
            let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            numbers.take_while(|number| *number < count).for_each(work);
        };
        let assist = || {
            // The additional threads must not starve those that serve requests.
            platform::current().lower_thread_priority();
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

struct RealFile(File);

impl VfsFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match os::read_at(&self.0, &mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn read_into(&self, mut buffer: Vec<u8>, len_bytes: usize, offset: u64) -> io::Result<Vec<u8>> {
        check_may_block();
        debug_assert!(buffer.is_empty() && buffer.capacity() >= len_bytes);

        while buffer.len() < len_bytes {
            let at = offset + buffer.len() as u64;
            match os::read_into_spare(&self.0, &mut buffer, at) {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        buffer.truncate(len_bytes);
        Ok(buffer)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        check_may_block();
        os::write_all_at(&self.0, bytes, offset)
    }

    fn write_vectored_at(&self, mut slices: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        check_may_block();
        IoSlice::advance_slices(&mut slices, 0);
        while !slices.is_empty() {
            match os::write_vectored_at(&self.0, slices, offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    IoSlice::advance_slices(&mut slices, count);
                    offset += count as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        check_may_block();
        platform::current().sync_data(&self.0)
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        check_may_block();
        self.0.set_len(len_bytes)
    }

    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn is_unlinked(&self) -> bool {
        os::is_unlinked(&self.0)
    }

    fn evict_from_cache(&self, range: Range<u64>) {
        platform::current().evict_from_cache(&self.0, range);
    }

    fn read_ahead(&self, range: Range<u64>) {
        platform::current().read_ahead(&self.0, range);
    }

    fn is_uncached(&self, range: Range<u64>) -> bool {
        check_may_block();
        platform::current().is_uncached(&self.0, range)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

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
