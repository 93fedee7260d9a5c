//! Unencrypted connections between nodes, which a port can end all at once.
//!
//! Peer connections last for days, so a port that starts to require TLS must also end the existing ones. The sender
//! has to stop, too: when the receiver rejects a request, its records have already crossed the network.
//!
//! Invariant: after `end_all` returns, every read and write on a stream that was registered before it fails.

use std::future::Future as _;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use floe_env::Stream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// The unencrypted connections of one port.
#[derive(Default)]
pub(crate) struct PlaintextConnections {
    /// The token that `end_all` cancels to end the registered connections. It is replaced after each cancellation,
    /// because plaintext connections can be allowed again later.
    ended: Mutex<CancellationToken>,
}

impl PlaintextConnections {
    /// Returns a stream that works until the next `end_all`.
    pub(crate) fn register(&self, stream: Stream) -> Stream {
        let ended = self.ended.lock().child_token();
        Box::new(Plaintext {
            stream,
            wakes_reader: Box::pin(ended.clone().cancelled_owned()),
            ended,
        })
    }

    /// Makes all registered streams fail, and wakes their readers.
    pub(crate) fn end_all(&self) {
        let mut ended = self.ended.lock();
        std::mem::take(&mut *ended).cancel();
    }
}

struct Plaintext {
    stream: Stream,
    ended: CancellationToken,
    wakes_reader: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Plaintext {
    fn open(&mut self) -> io::Result<Pin<&mut Stream>> {
        match self.ended.is_cancelled() {
            true => Err(ended()),
            false => Ok(Pin::new(&mut self.stream)),
        }
    }
}

fn ended() -> io::Error {
    let reason = "the unencrypted connection was closed in order to switch to TLS";
    io::Error::new(io::ErrorKind::ConnectionAborted, reason)
}

impl AsyncRead for Plaintext {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.open()?.poll_read(context, buffer) {
            Poll::Pending => self
                .wakes_reader
                .as_mut()
                .poll(context)
                .map(|()| Err(ended())),
            ready => ready,
        }
    }
}

impl AsyncWrite for Plaintext {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.open()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.open()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
