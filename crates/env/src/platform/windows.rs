//! The counterpart of `unix.rs`. It serves the client library, which reads certificates. A node does not run on Windows.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::windows::fs::FileExt as _;
use std::path::Path;

use tokio::net::TcpStream;

use super::DiskSpace;

/// `ERROR_IO_DEVICE`.
pub(crate) const EIO: i32 = 1117;
/// `ERROR_INVALID_HANDLE`.
pub(crate) const EBADF: i32 = 6;
/// `ERROR_DISK_FULL`.
pub(crate) const ENOSPC: i32 = 112;

pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.seek_read(buffer, offset)
}

/// Appends to `buffer`, up to its capacity.
pub(crate) fn read_into_spare(file: &File, buffer: &mut Vec<u8>, offset: u64) -> io::Result<usize> {
    let mut spare = vec![0; buffer.capacity() - buffer.len()];
    let read_bytes = file.seek_read(&mut spare, offset)?;

    buffer.extend_from_slice(&spare[..read_bytes]);
    Ok(read_bytes)
}

pub(crate) fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while done < bytes.len() {
        match file.seek_write(&bytes[done..], offset + done as u64)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => done += count,
        }
    }
    Ok(())
}

pub(crate) fn write_vectored_at(
    file: &File,
    slices: &[IoSlice<'_>],
    offset: u64,
) -> io::Result<usize> {
    slices
        .first()
        .map_or(Ok(0), |first| file.seek_write(first, offset))
}

pub(crate) fn full_sync(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// The standard library does not report the number of links on Windows.
pub(crate) fn is_unlinked(_file: &File) -> bool {
    false
}

pub(crate) fn disk_space(_path: &Path) -> io::Result<DiskSpace> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Windows has no limit on open files.
pub(crate) fn files_left(_newest: &TcpStream) -> u64 {
    u64::MAX
}
