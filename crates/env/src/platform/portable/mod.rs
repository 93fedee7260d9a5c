//! The implementation for systems other than Linux. It is as durable, but leaves the page cache and the buffers of
//! sockets to the operating system.

#[cfg(all(unix, feature = "node"))]
mod processes;

use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::{Platform, bound_addr, os};
use crate::{OpenMode, ReservedPort};

const LOOPBACK_CONNECT_LIMIT: Duration = Duration::from_secs(5);

pub(super) struct Portable;

impl Platform for Portable {
    /// On macOS, `O_DSYNC` does not flush the drive's cache. After this error, callers write and then sync.
    fn open_direct(&self, _path: &Path, _mode: OpenMode) -> io::Result<File> {
        Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "direct I/O requires Linux",
        ))
    }

    fn sync_data(&self, file: &File) -> io::Result<()> {
        os::full_sync(file)
    }

    /// On macOS, a socket that is only bound would keep a listener from the port, and make connections time out. An
    /// established connection whose listener has closed does neither.
    fn reserve_port(&self, any_port: SocketAddr) -> io::Result<ReservedPort> {
        let listener = Socket::new(Domain::for_address(any_port), Type::STREAM, None)?;
        listener.bind(&any_port.into())?;
        // Before the bind, this option would let the kernel choose a port that is already reserved.
        listener.set_reuse_address(true)?;
        listener.listen(1)?;

        let addr = bound_addr(&listener)?;
        let client = TcpStream::connect_timeout(&addr, LOOPBACK_CONNECT_LIMIT)?;
        let (server, _) = listener.accept()?;

        Ok(ReservedPort::held_by(vec![client.into(), server], addr))
    }

    /// With `SO_REUSEADDR`, macOS refuses a bind only if a listener has exactly the same address.
    fn may_bind_a_served_port(&self) -> bool {
        true
    }

    #[cfg(all(unix, feature = "node"))]
    fn processes(&self) -> &dyn crate::process::Processes {
        self
    }
}
