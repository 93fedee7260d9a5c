//! Sizes the kernel's buffers of each client connection from its share of a [`SocketBudget`].
//!
//! Invariants:
//! - A socket takes its current share before each read and write. Data that the kernel has already accepted stays.
//! - A receive buffer starts at its minimum, and grows only with the bytes that were read from it. The kernel drops
//!   what a client sends into a window that the buffer no longer covers, and the client then backs off for seconds.
//! - A share is never below [`SHARE_BYTES_MIN`], so every connection makes progress.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use nix::sys::socket::setsockopt;
use nix::{libc, setsockopt_impl, sockopt_impl};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use crate::SocketBudget;

const SHARE_BYTES_MIN: usize = SocketBudget::SHARE_BYTES_MIN;
const SHARE_BYTES_MAX: usize = 4 << 20;
/// Linux extends its last queued packet to this size without checking the limit on unsent data.
const PACKET_BYTES_MAX: usize = 64 << 10;
/// The first connections leave room for this many, because a full buffer shrinks only when it is read.
const CONNECTIONS_EXPECTED: usize = 64;
/// Two segments must fit the smallest share with the kernel's overhead, or the sender stalls. Ethernet's segments do,
/// but those of loopback and of jumbo frames do not.
const SEGMENT_BYTES_MAX: u32 = 2000;

/// An option of Linux 5.15 that libc does not define for every target.
const SO_BUF_LOCK: libc::c_int = 72;

sockopt_impl!(
    /// Which buffer sizes the kernel may not change.
    BufferLock,
    SetOnly,
    libc::SOL_SOCKET,
    SO_BUF_LOCK,
    usize
);
sockopt_impl!(
    /// The largest window that a socket advertises. It does not follow a receive buffer that grows.
    WindowClamp,
    SetOnly,
    libc::IPPROTO_TCP,
    libc::TCP_WINDOW_CLAMP,
    usize
);

/// The share of each connection. It is a power of two, so that it rarely changes.
fn share_bytes(budget: &SocketBudget) -> usize {
    let connections = budget.connections.load(Ordering::Relaxed);
    let even_bytes = budget.total_bytes / connections.max(CONNECTIONS_EXPECTED);
    1 << even_bytes.clamp(SHARE_BYTES_MIN, SHARE_BYTES_MAX).ilog2()
}

/// Prepares the options that a connection negotiates in its handshake, and that cannot be raised afterwards.
pub(super) fn prepare(listener: &TcpListener) -> io::Result<()> {
    let socket = SockRef::from(listener);
    socket.set_tcp_mss(SEGMENT_BYTES_MAX)?;
    set_receive_bytes(&socket, SHARE_BYTES_MIN)?;
    // Setting a size locks it, and the handshake would then choose a window scale that allows no growth.
    setsockopt(listener, BufferLock, &0).or_else(|_| set_receive_bytes(&socket, SHARE_BYTES_MAX))
}

fn set_receive_bytes(socket: &SockRef<'_>, bytes: usize) -> io::Result<()> {
    // Linux doubles the value, and counts its own overhead against the result.
    socket.set_recv_buffer_size(bytes / 2)
}

/// A connection whose buffers follow its share of a [`SocketBudget`].
pub(super) struct BudgetedStream {
    stream: TcpStream,
    budget: SocketBudget,
    share_bytes: usize,
    receive_bytes: usize,
    read_bytes: usize,
}

impl BudgetedStream {
    /// Counts `stream` against the budget until it is dropped.
    pub(super) fn new(stream: TcpStream, budget: &SocketBudget) -> Self {
        budget.connections.fetch_add(1, Ordering::Relaxed);

        let mut stream = Self {
            stream,
            budget: budget.clone(),
            share_bytes: 0,
            receive_bytes: 0,
            read_bytes: 0,
        };
        stream.resized();
        stream
    }

    fn resized(&mut self) -> Pin<&mut TcpStream> {
        let share_bytes = share_bytes(&self.budget);
        let receive_bytes = 1 << self.read_bytes.clamp(SHARE_BYTES_MIN, share_bytes).ilog2();
        // A kernel that refuses an option only buffers more, or transfers more slowly.
        let socket = SockRef::from(&self.stream);
        if std::mem::replace(&mut self.share_bytes, share_bytes) != share_bytes {
            drop(socket.set_tcp_notsent_lowat((share_bytes / 2) as u32));
        }
        if std::mem::replace(&mut self.receive_bytes, receive_bytes) != receive_bytes {
            drop(set_receive_bytes(&socket, receive_bytes));
            drop(setsockopt(&self.stream, WindowClamp, &receive_bytes).map_err(io::Error::from));
        }
        Pin::new(&mut self.stream)
    }

    /// The part of `bufs` to write now, if writing everything could exceed a small share.
    fn piece_of(&self, bufs: &[IoSlice<'_>]) -> Option<Vec<u8>> {
        let piece_bytes = self.share_bytes / 2;
        if self.share_bytes > PACKET_BYTES_MAX
            || bufs.iter().map(|buf| buf.len()).sum::<usize>() < piece_bytes
        {
            return None;
        }
        let mut piece = Vec::with_capacity(piece_bytes);
        for buf in bufs {
            piece.extend_from_slice(&buf[..buf.len().min(piece_bytes - piece.len())]);
        }
        Some(piece)
    }

    /// Writes a packet that later writes cannot extend.
    fn poll_write_piece(&self, cx: &mut Context<'_>, piece: &[u8]) -> Poll<io::Result<usize>> {
        let socket = SockRef::from(&self.stream);
        loop {
            ready!(self.stream.poll_write_ready(cx))?;
            let send = || socket.send_with_flags(piece, libc::MSG_EOR | libc::MSG_NOSIGNAL);
            match self.stream.try_io(Interest::WRITABLE, send) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }
}

impl Drop for BudgetedStream {
    fn drop(&mut self) {
        self.budget.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl AsyncRead for BudgetedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, filled_bytes) = (self.get_mut(), buf.filled().len());
        let read = this.resized().poll_read(cx, buf);
        this.read_bytes = this
            .read_bytes
            .saturating_add(buf.filled().len() - filled_bytes);
        read
    }
}

impl AsyncWrite for BudgetedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.resized();
        match this.piece_of(bufs) {
            Some(piece) => this.poll_write_piece(cx, &piece),
            None => Pin::new(&mut this.stream).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn connect(budget: &SocketBudget, listener: &TcpListener) -> (TcpStream, BudgetedStream) {
        let client = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (accepted, _) = listener.accept().await.unwrap();
        (client.unwrap(), BudgetedStream::new(accepted, budget))
    }

    /// Sends data through a connection, and returns the size of its receive buffer afterwards.
    async fn buffer_bytes((client, server): &mut (TcpStream, BudgetedStream)) -> usize {
        let (sent, mut received) = (vec![7; 1 << 20], vec![0; 1 << 20]);
        tokio::try_join!(client.write_all(&sent), server.read_exact(&mut received)).unwrap();
        assert!(sent == received);
        SockRef::from(&server.stream).recv_buffer_size().unwrap()
    }

    #[tokio::test]
    async fn a_large_response_passes_the_smallest_share_in_pieces() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        prepare(&listener).unwrap();
        let (mut client, mut server) = connect(&SocketBudget::new(0), &listener).await;
        let sent: Vec<u8> = (0..251).cycle().take(1 << 20).collect();
        let parts = [&sent[..10], &sent[10..9000], &sent[9000..]].map(IoSlice::new);
        let first_bytes = server.write_vectored(&parts).await.unwrap();
        assert_eq!(first_bytes, SHARE_BYTES_MIN / 2);
        let (rest, mut received) = (&sent[first_bytes..], vec![0; sent.len()]);
        tokio::try_join!(server.write_all(rest), client.read_exact(&mut received)).unwrap();
        assert!(sent == received);
    }

    #[tokio::test]
    async fn a_new_connection_has_the_smallest_buffer_from_its_handshake_on() {
        let budget = SocketBudget::new(8 << 20);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let can_unlock = setsockopt(&listener, BufferLock, &0).is_ok();
        prepare(&listener).unwrap();
        let offered_bytes = SockRef::from(&listener).recv_buffer_size().unwrap();
        assert_eq!(offered_bytes == SHARE_BYTES_MIN, can_unlock);
        let (_client, server) = connect(&budget, &listener).await;
        assert_eq!(
            SockRef::from(&server.stream).recv_buffer_size().unwrap(),
            SHARE_BYTES_MIN
        );
    }

    #[tokio::test]
    async fn a_buffer_shrinks_when_more_clients_connect_and_grows_when_they_leave() {
        let budget = SocketBudget::new(4 << 20);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        prepare(&listener).unwrap();
        let mut first = connect(&budget, &listener).await;
        assert_eq!(buffer_bytes(&mut first).await, 64 << 10);
        let mut others = Vec::new();
        for _ in 0..300 {
            others.push(connect(&budget, &listener).await);
        }
        assert_eq!(buffer_bytes(&mut first).await, SHARE_BYTES_MIN);
        assert_eq!(buffer_bytes(&mut others[299]).await, SHARE_BYTES_MIN);
        others.clear();
        assert_eq!(buffer_bytes(&mut first).await, 64 << 10);
    }
}
