//! The network interface and its TCP implementation.
//!
//! Streams are boxed trait objects. One virtual call per read or write is negligible next to the
//! system call.

use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, Socket, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};

use crate::platform::{self, os};
use crate::{CertificateState, Port, RevocationHealth, SocketBudget, Tls};

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Bytes both ways.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

/// A connected byte stream.
pub type Stream = Box<dyn Duplex>;

/// A stream and where it ends.
pub struct Connection {
    /// The bytes.
    pub stream: Stream,
    /// The other end.
    pub peer_addr: SocketAddr,
}

/// Makes connections and listeners.
pub trait Net: Send + Sync {
    /// Resolves the host name in `host:port` in advance, so that the next `connect` does not wait
    /// for DNS. The lookup has its own timeout, which is much longer than a connect timeout.
    fn resolve<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Connects to `host:port`. Callers bound the wait with `tokio::time::timeout`.
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>>;

    /// Listens on `host:port`. With port 0, the operating system chooses a free port.
    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;

    /// Like `listen`, but for client ports. The listener closes new connections when the process is
    /// nearly out of file descriptors.
    fn listen_for_clients<'a>(
        &'a self,
        addr: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.listen(addr)
    }

    /// The TLS configuration of a port, if it has one. The caller must apply it to every connection
    /// that it accepts or opens.
    fn tls(&self, _port: Port) -> Option<Arc<dyn Tls>> {
        None
    }

    /// The distinct certificates that the node's ports present.
    fn certificates(&self) -> Vec<CertificateState> {
        Vec::new()
    }

    /// The problems with the node's certificate revocation lists.
    fn revocation_health(&self) -> RevocationHealth {
        RevocationHealth::default()
    }
}

/// Client connections never take this many last descriptors, even if other uses have exceeded their part of the
/// [`DescriptorShares`](crate::DescriptorShares).
const FILES_KEPT: u64 = 64;

/// Accepts connections.
pub trait Listener: Send {
    /// Accepts the next connection. An error affects only that connection, so the caller should
    /// keep accepting.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>>;

    /// The bound address.
    fn local_addr(&self) -> SocketAddr;

    /// Asks the operating system to block writes to the connections accepted from now on while they have this many
    /// unsent bytes. By default, it buffers megabytes for a client that has stopped reading.
    fn limit_unsent(&mut self, _bytes_max: u32) {}

    /// Sizes the kernel's buffers of the connections that arrive from now on from a shared budget.
    fn limit_buffers(&mut self, _budget: &SocketBudget) {}
}

/// TCP of the operating system.
#[derive(Debug)]
pub struct RealNet;

/// A connection is closed if sent data stays unacknowledged for this long, so that a network
/// partition cannot hang it indefinitely.
pub const TCP_USER_TIMEOUT: Duration = Duration::from_secs(10);
/// Clients that reconnect together wait here. Linux lowers it to `net.core.somaxconn`, which has the same default.
const LISTEN_BACKLOG: u32 = 4096;

impl Net for RealNet {
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let stream = TcpStream::connect(addr).await?;
            prepare(&stream)?;
            let peer_addr = stream.peer_addr()?;
            Ok(Connection {
                stream: Box::new(stream),
                peer_addr,
            })
        })
    }

    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(Box::new(listen(addr, 0).await?) as Box<dyn Listener>) })
    }

    fn listen_for_clients<'a>(
        &'a self,
        addr: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(Box::new(listen(addr, FILES_KEPT).await?) as Box<dyn Listener>) })
    }
}

async fn listen(addr: &str, files_kept: u64) -> io::Result<RealListener> {
    let unresolved = || io::Error::from(io::ErrorKind::AddrNotAvailable);
    let addr = lookup_host(addr).await?.next().ok_or_else(unresolved)?;
    if platform::current().may_bind_a_served_port() && is_served_on_localhost(addr).await {
        return Err(io::ErrorKind::AddrInUse.into());
    }

    let socket = if addr.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;

    let listener = socket.listen(LISTEN_BACKLOG)?;
    let local_addr = listener.local_addr()?;
    Ok(RealListener {
        listener,
        local_addr,
        files_kept,
        budget: None,
    })
}

/// Whether a listener on `addr` would compete with another server for the clients of `localhost`.
async fn is_served_on_localhost(addr: SocketAddr) -> bool {
    /// A loopback connection is accepted or refused at once, unless a firewall drops it.
    const CONNECT_LIMIT: Duration = Duration::from_millis(250);

    let localhost = [
        IpAddr::from(Ipv4Addr::LOCALHOST),
        IpAddr::from(Ipv6Addr::LOCALHOST),
    ];
    let serves_localhost = addr.ip().is_unspecified() || localhost.contains(&addr.ip());
    if addr.port() == 0 || !serves_localhost {
        return false;
    }

    for ip in localhost {
        let connecting = TcpStream::connect((ip, addr.port()));
        if let Ok(Ok(_)) = tokio::time::timeout(CONNECT_LIMIT, connecting).await {
            return true;
        }
    }

    false
}

/// Reserves a free loopback port for a listener that starts later or restarts after a crash.
///
/// While this value exists, the kernel does not assign the port to another socket automatically. A process that is
/// given the address can still listen on the port. Connections are refused until a process listens.
#[derive(Debug)]
pub struct ReservedPort {
    addr: SocketAddr,
    _sockets: Vec<Socket>,
}

impl ReservedPort {
    /// Reserves any port that is free.
    pub fn any() -> io::Result<Self> {
        platform::current().reserve_port((Ipv4Addr::LOCALHOST, 0).into())
    }

    pub(crate) fn held_by(sockets: Vec<Socket>, addr: SocketAddr) -> Self {
        Self {
            addr,
            _sockets: sockets,
        }
    }

    /// The address with the port.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }
}

struct RealListener {
    listener: TcpListener,
    local_addr: SocketAddr,
    /// New connections are closed if fewer than this many file descriptors would remain.
    files_kept: u64,
    budget: Option<SocketBudget>,
}

impl Listener for RealListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let (stream, peer_addr) = self.listener.accept().await?;
            if self.files_kept > 0 && os::files_left(&stream) < self.files_kept {
                return Err(io::Error::other(
                    "too many open files to accept more clients",
                ));
            }
            prepare(&stream)?;
            let stream: Stream = match &self.budget {
                Some(budget) => platform::current().apply_budget(stream, budget),
                None => Box::new(stream),
            };
            Ok(Connection { stream, peer_addr })
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    fn limit_unsent(&mut self, bytes_max: u32) {
        platform::current().limit_unsent(&self.listener, bytes_max);
    }

    fn limit_buffers(&mut self, budget: &SocketBudget) {
        if let Err(error) = platform::current().prepare_for_budget(&self.listener) {
            tracing::warn!(%error, addr = %self.local_addr, "cannot set the socket options for the memory bound");
        }
        self.budget = Some(budget.clone());
    }
}

fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    platform::current().limit_unacknowledged(stream, TCP_USER_TIMEOUT)?;

    let keepalive = TcpKeepalive::new()
        .with_time(TCP_USER_TIMEOUT)
        .with_interval(TCP_USER_TIMEOUT / 5);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}
