//! The implementation for production: direct I/O, control of the page cache, and bounded socket buffers.

#[cfg(feature = "node")]
mod cgroup;
#[cfg(feature = "node")]
mod processes;
#[cfg(feature = "node")]
mod program_lock;
#[cfg(feature = "node")]
mod socket_buffers;

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Advice, IFlags, OFlags};
use rustix::io::{Errno, ReadWriteFlags};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpStream};

use super::{Platform, bound_addr};
use crate::{OpenMode, ReservedPort};
#[cfg(feature = "node")]
use crate::{SocketBudget, Stream, process::Processes};

/// `O_DSYNC`, which makes a write return once its data is on disk. The rustix constant with that
/// name is really `O_SYNC`, which also waits for a file system transaction to update timestamps.
const DSYNC: OFlags = OFlags::from_bits_retain(0o10_000);
const PAGE_BYTES: u64 = 4096;
const LOW_PRIORITY_NICENESS: i32 = 9;
const TMPFS_MAGIC: u32 = 0x0102_1994;
const RAMFS_MAGIC: u32 = 0x8584_58f6;

pub(super) struct Linux;

impl Platform for Linux {
    fn open_direct(&self, path: &Path, mode: OpenMode) -> io::Result<File> {
        let mut flags = OFlags::DIRECT;
        if mode.direct_sync {
            flags |= DSYNC;
        }

        let file = mode
            .options()
            .custom_flags(flags.bits().cast_signed())
            .open(path)?;
        if mode.create && file.metadata()?.len() == 0 {
            write_in_place(&file);
        }
        Ok(file)
    }

    fn sync_data(&self, file: &File) -> io::Result<()> {
        file.sync_data()
    }

    fn evict_from_cache(&self, file: &File, range: Range<u64>) {
        advise(file, range, Advice::DontNeed);
    }

    fn read_ahead(&self, file: &File, range: Range<u64>) {
        advise(file, range, Advice::WillNeed);
    }

    /// Takes two samples, because reading the whole range without waiting would need a buffer that is zeroed first. One
    /// is in the middle, since a direct write leaves only its two ends in the page cache.
    fn is_uncached(&self, file: &File, range: Range<u64>) -> bool {
        if range.is_empty() {
            return false;
        }

        let has_middle = range.end - range.start > PAGE_BYTES;
        (has_middle && is_byte_uncached(file, range.start.midpoint(range.end)))
            || is_byte_uncached(file, range.end - 1)
    }

    fn is_in_memory(&self, path: &Path) -> bool {
        // The width and sign of `f_type` depend on the architecture.
        let kind = rustix::fs::statfs(path).map(|stat| stat.f_type as u32);
        matches!(kind, Ok(TMPFS_MAGIC | RAMFS_MAGIC))
    }

    fn lower_thread_priority(&self) {
        // Only Linux has a priority for each thread. If the change is refused, the work is still correct.
        let _refused = rustix::process::nice(LOW_PRIORITY_NICENESS);
    }

    /// Binds a socket without listening. Another socket can listen on the same port, because both set `SO_REUSEADDR`.
    fn reserve_port(&self, any_port: SocketAddr) -> io::Result<ReservedPort> {
        let socket = Socket::new(Domain::for_address(any_port), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&any_port.into())?;

        let addr = bound_addr(&socket)?;
        Ok(ReservedPort::held_by(vec![socket], addr))
    }

    fn limit_unacknowledged(&self, stream: &TcpStream, limit: Duration) -> io::Result<()> {
        SockRef::from(stream).set_tcp_user_timeout(Some(limit))
    }

    fn limit_unsent(&self, listener: &TcpListener, bytes_max: u32) {
        // Accepted sockets inherit the option. A kernel that lacks it only buffers more.
        drop(SockRef::from(listener).set_tcp_notsent_lowat(bytes_max));
    }

    #[cfg(feature = "node")]
    fn prepare_for_budget(&self, listener: &TcpListener) -> io::Result<()> {
        socket_buffers::prepare(listener)
    }

    #[cfg(feature = "node")]
    fn apply_budget(&self, stream: TcpStream, budget: &SocketBudget) -> Stream {
        Box::new(socket_buffers::BudgetedStream::new(stream, budget))
    }

    #[cfg(feature = "node")]
    fn processes(&self) -> &dyn Processes {
        self
    }
}

/// Disables copy-on-write for a new file on Btrfs, so that a preallocated journal file can still
/// record Raft votes on a full disk. File systems that do not support the flag are unaffected.
fn write_in_place(file: &File) {
    let flags = rustix::fs::ioctl_getflags(file);
    let _refused = flags.and_then(|flags| rustix::fs::ioctl_setflags(file, flags | IFlags::NOCOW));
}

/// A file system that cannot tell, such as tmpfs or ZFS, returns another error.
fn is_byte_uncached(file: &File, position: u64) -> bool {
    let mut byte = [0];
    let buffers = &mut [IoSliceMut::new(&mut byte)];
    rustix::io::preadv2(file, buffers, position, ReadWriteFlags::NOWAIT) == Err(Errno::AGAIN)
}

fn advise(file: &File, range: Range<u64>, advice: Advice) {
    let Some(len_bytes) = NonZeroU64::new(range.end.saturating_sub(range.start)) else {
        return;
    };
    if let Err(error) = rustix::fs::fadvise(file, range.start, Some(len_bytes), advice) {
        tracing::debug!(%error, ?advice, "the operating system refused advice about the page cache");
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, OpenOptions};
    use std::os::unix::fs::FileExt as _;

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
    fn a_range_is_uncached_if_its_middle_has_left_the_page_cache() {
        const LEN_BYTES: u64 = 16 << 20;
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&vec![1; LEN_BYTES as usize], 0).unwrap();
        assert!(!Linux.is_uncached(&file, 0..LEN_BYTES));

        // The kernel may start to read a sample that is missing, so each attempt evicts again.
        file.sync_data().unwrap();
        let is_noticed = (0..100).any(|_| {
            Linux.evict_from_cache(&file, LEN_BYTES / 4..LEN_BYTES / 4 * 3);
            Linux.is_uncached(&file, 0..LEN_BYTES)
        });

        let mut byte = [0];
        let buffers = &mut [IoSliceMut::new(&mut byte)];
        let probe = rustix::io::preadv2(&file, buffers, 0, ReadWriteFlags::NOWAIT);
        let can_tell = probe != Err(Errno::OPNOTSUPP) && !Linux.is_in_memory(&std::env::temp_dir());
        assert_eq!(is_noticed, can_tell);
    }

    #[tokio::test]
    async fn accepted_connections_inherit_the_limit_of_unsent_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Linux.limit_unsent(&listener, 4096);

        let _client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        assert_eq!(SockRef::from(&stream).tcp_notsent_lowat().unwrap(), 4096);
    }
}
