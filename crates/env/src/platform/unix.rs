//! The calls on files and descriptors that Linux and macOS share. Reads and writes may be partial or interrupted.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpStream;

use super::DiskSpace;

pub(crate) const EIO: i32 = Errno::IO.raw_os_error();
pub(crate) const EBADF: i32 = Errno::BADF.raw_os_error();
pub(crate) const ENOSPC: i32 = Errno::NOSPC.raw_os_error();

/// Both systems reject more slices than this in one call.
const IOV_MAX: usize = 1024;

pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

/// Appends to `buffer`, up to its capacity.
pub(crate) fn read_into_spare(file: &File, buffer: &mut Vec<u8>, offset: u64) -> io::Result<usize> {
    let spare = rustix::buffer::spare_capacity(buffer);
    Ok(rustix::io::pread(file, spare, offset)?)
}

pub(crate) fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}

pub(crate) fn write_vectored_at(
    file: &File,
    slices: &[IoSlice<'_>],
    offset: u64,
) -> io::Result<usize> {
    let count = slices.len().min(IOV_MAX);
    Ok(rustix::io::pwritev(file, &slices[..count], offset)?)
}

/// Makes a file or a directory durable. On macOS, `fsync` leaves the data in the drive's cache, and only `F_FULLFSYNC`
/// flushes that. A file system that refuses it fails the sync.
#[cfg(target_vendor = "apple")]
pub(crate) fn full_sync(file: &File) -> io::Result<()> {
    Ok(rustix::io::retry_on_intr(|| {
        rustix::fs::fcntl_fullfsync(file)
    })?)
}

/// Makes a file or a directory durable.
#[cfg(not(target_vendor = "apple"))]
pub(crate) fn full_sync(file: &File) -> io::Result<()> {
    file.sync_all()
}

pub(crate) fn is_unlinked(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
}

pub(crate) fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    let stat = rustix::fs::statvfs(path)?;
    let used_blocks = stat.f_blocks.saturating_sub(stat.f_bfree);

    Ok(DiskSpace {
        available_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        size_bytes: (used_blocks + stat.f_bavail).saturating_mul(stat.f_frsize),
        // A file system without a fixed number of inodes reports none at all.
        is_out_of_inodes: stat.f_files > 0 && stat.f_favail == 0,
    })
}

/// Estimates how many more file descriptors the process can open. The kernel assigns the lowest
/// free number, so all numbers below that of `newest` are in use.
pub(crate) fn files_left(newest: &TcpStream) -> u64 {
    let number = u64::try_from(newest.as_raw_fd()).unwrap_or(0);
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    limit.saturating_sub(number + 1)
}
