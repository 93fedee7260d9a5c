//! Keeps the program's code and constants in memory.
//!
//! The kernel may evict these pages like any other cached file. A thread that needs one then waits for the disk.

use std::io;

use region::LockGuard;

/// The read-only pages of the executable and its libraries stay in memory until this is dropped.
pub struct ProgramLock {
    _guards: Vec<LockGuard>,
}

impl ProgramLock {
    /// Reads the missing pages from the disk, so call it where blocking is allowed.
    ///
    /// # Errors
    /// The limit on locked memory is lower than the size of the program. Nothing is locked then.
    pub fn acquire() -> io::Result<Self> {
        let all = region::query_range(std::ptr::null::<u8>(), usize::MAX);
        let all: Result<Vec<_>, _> = all.and_then(Iterator::collect);
        let read_only = all
            .map_err(io::Error::other)?
            .into_iter()
            .filter(|pages| pages.is_readable() && !pages.is_writable());
        let guards = read_only.map(|pages| region::lock(pages.as_ptr::<u8>(), pages.len()));
        let guards: Result<_, _> = guards.collect();
        Ok(Self {
            _guards: guards.map_err(io::Error::other)?,
        })
    }
}
