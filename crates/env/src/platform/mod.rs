//! Everything that differs between operating systems (ADR 81).
//!
//! Production uses `linux`. Other systems use `portable`, which `FLOE_PLATFORM=portable` also selects on Linux, so that
//! it can be tested there. Both build on `os`, which has the basic calls of Unix, or those that a client needs on Windows.
//!
//! Invariants:
//! - Only the `linux` folder uses calls and files that are specific to Linux.
//! - A process chooses its implementation once.
//! - Both implementations write the same files, and a completed sync is durable in both.

#[cfg(target_os = "linux")]
mod linux;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
pub(crate) mod os;
mod portable;
mod socket_budget;
#[cfg(test)]
#[cfg(all(unix, feature = "node"))]
mod tests;

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use socket2::Socket;
use tokio::net::{TcpListener, TcpStream};

#[cfg(all(unix, feature = "node"))]
use crate::process::Processes;
use crate::{OpenMode, ReservedPort, Stream};

pub use socket_budget::SocketBudget;

/// The environment variable whose value `portable` selects the portable implementation on Linux.
pub const PLATFORM_VARIABLE: &str = "FLOE_PLATFORM";

/// Whether this process uses the portable implementation, which is meant for development.
#[must_use]
pub fn is_portable_platform() -> bool {
    static IS_REQUESTED: LazyLock<bool> = LazyLock::new(|| {
        std::env::var_os(PLATFORM_VARIABLE).is_some_and(|name| name == "portable")
    });

    !cfg!(target_os = "linux") || *IS_REQUESTED
}

pub(crate) fn current() -> &'static dyn Platform {
    #[cfg(target_os = "linux")]
    if !is_portable_platform() {
        return &linux::Linux;
    }

    &portable::Portable
}

/// The calls that have no common form. Those with a default are optional: a node is correct without them.
pub(crate) trait Platform: Sync {
    /// Opens a file whose mode bypasses the page cache, or fails with `InvalidInput`.
    fn open_direct(&self, path: &Path, mode: OpenMode) -> io::Result<File>;

    /// Makes a file's content and length survive a power failure.
    fn sync_data(&self, file: &File) -> io::Result<()>;

    fn evict_from_cache(&self, _file: &File, _range: Range<u64>) {}

    fn read_ahead(&self, _file: &File, _range: Range<u64>) {}

    /// See [`crate::VfsFile::is_uncached`].
    fn is_uncached(&self, _file: &File, _range: Range<u64>) -> bool {
        false
    }

    /// Whether the file system of `path` is known to keep its files in memory only.
    fn is_in_memory(&self, _path: &Path) -> bool {
        false
    }

    /// Gives the calling thread about an eighth of the CPU share of an ordinary one.
    fn lower_thread_priority(&self) {}

    /// Reserves a free port of the address `any_port`, whose port is 0.
    fn reserve_port(&self, any_port: SocketAddr) -> io::Result<ReservedPort>;

    /// Whether a bind can succeed although another server has the port, so that the caller must look for one first.
    fn may_bind_a_served_port(&self) -> bool {
        false
    }

    /// Closes the connection if sent data stays unacknowledged for `limit`.
    fn limit_unacknowledged(&self, _stream: &TcpStream, _limit: Duration) -> io::Result<()> {
        Ok(())
    }

    /// See [`crate::Listener::limit_unsent`].
    fn limit_unsent(&self, _listener: &TcpListener, _bytes_max: u32) {}

    /// Prepares a listener whose connections will be passed to [`Self::apply_budget`].
    fn prepare_for_budget(&self, _listener: &TcpListener) -> io::Result<()> {
        Ok(())
    }

    /// Keeps the kernel's buffers of `stream` within its share of `budget`.
    fn apply_budget(&self, stream: TcpStream, _budget: &SocketBudget) -> Stream {
        Box::new(stream)
    }

    #[cfg(all(unix, feature = "node"))]
    fn processes(&self) -> &dyn Processes;
}

/// The capacity of a file system, without its reserved blocks.
pub(crate) struct DiskSpace {
    pub(crate) available_bytes: u64,
    pub(crate) size_bytes: u64,
    pub(crate) is_out_of_inodes: bool,
}

fn bound_addr(socket: &Socket) -> io::Result<SocketAddr> {
    let addr = socket.local_addr()?.as_socket();
    addr.ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
}
